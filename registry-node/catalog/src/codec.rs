//! Encoding of proposals and outcomes in envelopes. `snapshot` reuses the same structs.
//!
//! The version 1 structs are frozen. A change to the catalog types needs a `V2` struct, a conversion from `V1`, a new
//! golden test beside the old one, and the next [`FEATURE_LEVEL`]. A new enum variant goes at the end, which leaves the
//! encoding of the others unchanged. Each value is written with the lowest version that has its variant.

use std::{borrow::Cow, sync::Arc};

use registry_envelope::{self as envelope, Kind};
use serde::{Deserialize, Serialize};

use super::{
    metadata::Metadata,
    settings::{Settings, SettingsChange, Traffic},
    types::{
        Command, InstanceId, Invalid, Origin, Outcome, Proposal, Provenance, Record, Refusal, ServiceName,
        Spec, Status,
    },
};

/// The newest format version of proposals and outcomes. Version 2 adds the variants of feature level 1.
const VERSION: u16 = 2;

/// The highest feature level that this binary supports. Anything that older binaries cannot read, or would apply
/// differently, needs the next level. It must not be replicated until
/// [`Catalog::feature_level`](super::Catalog::feature_level) has reached that level, which means that every member
/// supports it.
pub const FEATURE_LEVEL: u32 = 1;

/// The feature level that adds deploy barriers and service settings, and makes maintenance outlast a registration.
pub const DEPLOYS_LEVEL: u32 = 1;

/// Encodes a proposal for replication.
pub fn encode_proposal(proposal: &Proposal) -> Vec<u8> {
    let version = match proposal.command {
        Command::Register { .. }
        | Command::Deregister { .. }
        | Command::SetStatus { .. }
        | Command::Expire { .. }
        | Command::SetFeatureLevel { .. } => 1,
        Command::Join { .. }
        | Command::Leave { .. }
        | Command::SetSettings { .. }
        | Command::Drain { .. } => 2,
    };
    envelope::seal(Kind::COMMAND, version, &ProposalV1::from(proposal))
}

/// Decodes the output of [`encode_proposal`].
pub fn decode_proposal(bytes: &[u8]) -> Result<Proposal, envelope::Error> {
    let proposal: ProposalV1<'_> = open(bytes, Kind::COMMAND)?;
    proposal.try_into().map_err(invalid)
}

/// Encodes an outcome for sending to another node.
pub fn encode_outcome(outcome: &Outcome) -> Vec<u8> {
    let version = match outcome {
        Outcome::Joined
        | Outcome::Left { .. }
        | Outcome::SettingsSet { .. }
        | Outcome::Refused(Refusal::BudgetNotMet | Refusal::Full) => 2,
        _ => 1,
    };
    envelope::seal(Kind::OUTCOME, version, &OutcomeV1::from(outcome))
}

/// Decodes the output of [`encode_outcome`].
pub fn decode_outcome(bytes: &[u8]) -> Result<Outcome, envelope::Error> {
    let outcome: OutcomeV1<'_> = open(bytes, Kind::OUTCOME)?;
    outcome.try_into().map_err(invalid)
}

fn open<'a, T: Deserialize<'a>>(bytes: &'a [u8], kind: Kind) -> Result<T, envelope::Error> {
    let (version, payload) = envelope::open(bytes, kind)?;
    envelope::require_version(kind, version, VERSION)?;
    envelope::decode(payload)
}

/// Converts a validation error in an otherwise intact payload.
pub fn invalid(error: Invalid) -> envelope::Error {
    envelope::Error::Payload(error.to_string())
}

// ---- frozen: version 1, except where noted ----
// The structs borrow their data, because every node encodes every command to compute its digest and record hash.

#[derive(Serialize, Deserialize)]
struct ProposalV1<'a> {
    #[serde(borrow)]
    command: CommandV1<'a>,
    #[serde(borrow)]
    cause: ProvenanceV1<'a>,
    #[serde(borrow)]
    origin: Option<OriginV1<'a>>,
}

#[derive(Serialize, Deserialize)]
pub enum CommandV1<'a> {
    Register {
        #[serde(borrow)]
        spec: Box<SpecV1<'a>>,
        expected: Option<u64>,
    },
    Deregister {
        #[serde(borrow)]
        id: Cow<'a, str>,
        reg_rev: Option<u64>,
    },
    SetStatus {
        #[serde(borrow)]
        id: Cow<'a, str>,
        #[serde(with = "StatusV1")]
        status: Status,
        reg_rev: Option<u64>,
    },
    Expire {
        term: u64,
        victims: Vec<(Cow<'a, str>, u64)>,
    },
    SetFeatureLevel {
        level: u32,
    },
    /// Since version 2, like the variants below.
    Join {
        id: Cow<'a, str>,
        name: Cow<'a, str>,
        service: Option<Cow<'a, str>>,
    },
    Leave {
        id: Cow<'a, str>,
    },
    SetSettings {
        service: Cow<'a, str>,
        min_ready: Option<u32>,
        traffic: Option<Cow<'a, Traffic>>,
    },
    Drain {
        term: u64,
        id: Cow<'a, str>,
        reg_rev: u64,
        ready: Option<Cow<'a, [u64]>>,
    },
}

#[derive(Serialize, Deserialize)]
struct ProvenanceV1<'a> {
    #[serde(borrow)]
    by: Cow<'a, str>,
    #[serde(borrow)]
    why: Cow<'a, str>,
    at_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct OriginV1<'a> {
    #[serde(borrow)]
    client: Cow<'a, str>,
    seq: u64,
}

#[derive(Serialize, Deserialize)]
pub struct SpecV1<'a> {
    #[serde(borrow)]
    id: Cow<'a, str>,
    #[serde(borrow)]
    service: Cow<'a, str>,
    #[serde(borrow)]
    host: Cow<'a, str>,
    port: u16,
    #[serde(borrow)]
    url: Cow<'a, str>,
    #[serde(borrow)]
    health_path: Cow<'a, str>,
    ttl_ms: u32,
    weight: u32,
    #[serde(borrow)]
    zone: Cow<'a, str>,
    #[serde(borrow)]
    version: Cow<'a, str>,
    tags: Cow<'a, [String]>,
    metadata: Cow<'a, Metadata>,
    #[serde(with = "StatusV1")]
    status: Status,
}

#[derive(Serialize, Deserialize)]
pub struct RecordV1<'a> {
    #[serde(borrow)]
    spec: SpecV1<'a>,
    #[serde(borrow)]
    tail: RecordTailV1<'a>,
}

/// The fields of a record after its spec, so that hashing can continue from a `SpecHash`. Nesting a struct does not
/// change the encoding.
#[derive(Serialize, Deserialize)]
pub struct RecordTailV1<'a> {
    reg_rev: u64,
    mod_rev: u64,
    #[serde(borrow)]
    changed: ProvenanceV1<'a>,
}

/// Version 1 encoding of [`Status`], which has not changed since. A change to `Status` causes a compile error here.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Status")]
enum StatusV1 {
    Up,
    Draining,
    Maintenance,
}

#[derive(Serialize, Deserialize)]
pub enum OutcomeV1<'a> {
    #[serde(borrow)]
    Registered(Box<RecordV1<'a>>),
    Deregistered {
        found: bool,
    },
    #[serde(borrow)]
    StatusSet(Box<RecordV1<'a>>),
    Expired {
        ids: Vec<Cow<'a, str>>,
    },
    FeatureLevel(u32),
    Refused(#[serde(with = "RefusalV1")] Refusal),
    /// Since version 2, like the variants below.
    Joined,
    Left {
        found: bool,
    },
    SettingsSet {
        min_ready: u32,
        traffic: Cow<'a, Traffic>,
        revision: u64,
    },
}

/// Version 1 encoding of [`Refusal`], checked by the compiler in the same way.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Refusal")]
enum RefusalV1 {
    Precondition { current: Option<u64> },
    NotFound,
    Superseded { current: u64 },
    StaleTerm,
    StaleSequence,
    SequenceReused,
    // Since version 2.
    BudgetNotMet,
    Full,
}

impl<'a> From<&'a Proposal> for ProposalV1<'a> {
    fn from(proposal: &'a Proposal) -> ProposalV1<'a> {
        ProposalV1 {
            command: (&proposal.command).into(),
            cause: proposal.cause.as_ref().into(),
            origin: proposal
                .origin
                .as_ref()
                .map(|Origin { client, seq }| OriginV1 { client: client.as_str().into(), seq: *seq }),
        }
    }
}

impl TryFrom<ProposalV1<'_>> for Proposal {
    type Error = Invalid;
    fn try_from(proposal: ProposalV1<'_>) -> Result<Proposal, Invalid> {
        Ok(Proposal {
            command: proposal.command.try_into()?,
            cause: Arc::new(proposal.cause.into()),
            origin: proposal.origin.map(|OriginV1 { client, seq }| Origin { client: client.into(), seq }),
        })
    }
}

impl<'a> From<&'a Command> for CommandV1<'a> {
    fn from(command: &'a Command) -> CommandV1<'a> {
        match command {
            Command::Register { spec, expected } => {
                CommandV1::Register { spec: Box::new(spec.as_ref().into()), expected: *expected }
            }
            Command::Deregister { id, reg_rev } => {
                CommandV1::Deregister { id: id.as_str().into(), reg_rev: *reg_rev }
            }
            Command::SetStatus { id, status, reg_rev } => {
                CommandV1::SetStatus { id: id.as_str().into(), status: *status, reg_rev: *reg_rev }
            }
            Command::Expire { term, victims } => CommandV1::Expire {
                term: *term,
                victims: victims.iter().map(|(id, reg_rev)| (id.as_str().into(), *reg_rev)).collect(),
            },
            Command::SetFeatureLevel { level } => CommandV1::SetFeatureLevel { level: *level },
            Command::Join { id, name, service } => CommandV1::Join {
                id: id.into(),
                name: name.into(),
                service: service.as_ref().map(|service| service.as_str().into()),
            },
            Command::Leave { id } => CommandV1::Leave { id: id.into() },
            Command::SetSettings { service, change } => CommandV1::SetSettings {
                service: service.as_str().into(),
                min_ready: change.min_ready,
                traffic: change.traffic.as_ref().map(Cow::Borrowed),
            },
            Command::Drain { term, id, reg_rev, ready } => CommandV1::Drain {
                term: *term,
                id: id.as_str().into(),
                reg_rev: *reg_rev,
                ready: ready.as_deref().map(Cow::Borrowed),
            },
        }
    }
}

impl TryFrom<CommandV1<'_>> for Command {
    type Error = Invalid;
    fn try_from(command: CommandV1<'_>) -> Result<Command, Invalid> {
        Ok(match command {
            CommandV1::Register { spec, expected } => {
                Command::Register { spec: Arc::new((*spec).try_into()?), expected }
            }
            CommandV1::Deregister { id, reg_rev } => {
                Command::Deregister { id: InstanceId::new(id)?, reg_rev }
            }
            CommandV1::SetStatus { id, status, reg_rev } => {
                Command::SetStatus { id: InstanceId::new(id)?, status, reg_rev }
            }
            CommandV1::Expire { term, victims } => {
                let victims = victims.into_iter().map(|(id, reg_rev)| Ok((InstanceId::new(id)?, reg_rev)));
                Command::Expire { term, victims: victims.collect::<Result<_, Invalid>>()? }
            }
            CommandV1::SetFeatureLevel { level } => Command::SetFeatureLevel { level },
            CommandV1::Join { id, name, service } => {
                let service = service.map(ServiceName::new).transpose()?;
                Command::Join { id: id.into(), name: name.into(), service }
            }
            CommandV1::Leave { id } => Command::Leave { id: id.into() },
            CommandV1::SetSettings { service, min_ready, traffic } => Command::SetSettings {
                service: ServiceName::new(service)?,
                change: SettingsChange { min_ready, traffic: traffic.map(Cow::into_owned) },
            },
            CommandV1::Drain { term, id, reg_rev, ready } => {
                Command::Drain { term, id: InstanceId::new(id)?, reg_rev, ready: ready.map(Cow::into_owned) }
            }
        })
    }
}

impl<'a> From<&'a Provenance> for ProvenanceV1<'a> {
    fn from(provenance: &'a Provenance) -> ProvenanceV1<'a> {
        let Provenance { by, why, at_ms } = provenance;
        ProvenanceV1 { by: by.as_str().into(), why: why.as_str().into(), at_ms: *at_ms }
    }
}

impl From<ProvenanceV1<'_>> for Provenance {
    fn from(ProvenanceV1 { by, why, at_ms }: ProvenanceV1<'_>) -> Provenance {
        Provenance { by: by.into(), why: why.into(), at_ms }
    }
}

impl<'a> From<&'a Spec> for SpecV1<'a> {
    fn from(spec: &'a Spec) -> SpecV1<'a> {
        SpecV1 {
            id: spec.id.as_str().into(),
            service: spec.service.as_str().into(),
            host: spec.host.as_str().into(),
            port: spec.port,
            url: spec.url.as_str().into(),
            health_path: spec.health_path.as_str().into(),
            ttl_ms: spec.ttl_ms,
            weight: spec.weight,
            zone: spec.zone.as_str().into(),
            version: spec.version.as_str().into(),
            tags: (&spec.tags).into(),
            metadata: Cow::Borrowed(&spec.metadata),
            status: spec.status,
        }
    }
}

impl TryFrom<SpecV1<'_>> for Spec {
    type Error = Invalid;
    fn try_from(spec: SpecV1<'_>) -> Result<Spec, Invalid> {
        Ok(Spec {
            id: InstanceId::new(spec.id)?,
            service: ServiceName::new(spec.service)?,
            host: spec.host.into(),
            port: spec.port,
            url: spec.url.into(),
            health_path: spec.health_path.into(),
            ttl_ms: spec.ttl_ms,
            weight: spec.weight,
            zone: spec.zone.into(),
            version: spec.version.into(),
            tags: spec.tags.into_owned(),
            metadata: spec.metadata.into_owned(),
            status: spec.status,
        })
    }
}

impl<'a> From<&'a Record> for RecordV1<'a> {
    fn from(record: &'a Record) -> RecordV1<'a> {
        RecordV1 { spec: record.spec.as_ref().into(), tail: record.into() }
    }
}

impl<'a> From<&'a Record> for RecordTailV1<'a> {
    fn from(record: &'a Record) -> RecordTailV1<'a> {
        let (reg_rev, mod_rev) = (record.reg_rev, record.mod_rev);
        RecordTailV1 { reg_rev, mod_rev, changed: record.changed.as_ref().into() }
    }
}

impl TryFrom<RecordV1<'_>> for Record {
    type Error = Invalid;
    fn try_from(RecordV1 { spec, tail }: RecordV1<'_>) -> Result<Record, Invalid> {
        let RecordTailV1 { reg_rev, mod_rev, changed } = tail;
        Ok(Record { spec: Arc::new(spec.try_into()?), reg_rev, mod_rev, changed: Arc::new(changed.into()) })
    }
}

impl<'a> From<&'a Outcome> for OutcomeV1<'a> {
    fn from(outcome: &'a Outcome) -> OutcomeV1<'a> {
        match outcome {
            Outcome::Registered(record) => OutcomeV1::Registered(Box::new(record.as_ref().into())),
            Outcome::Deregistered { found } => OutcomeV1::Deregistered { found: *found },
            Outcome::StatusSet(record) => OutcomeV1::StatusSet(Box::new(record.as_ref().into())),
            Outcome::Expired { ids } => {
                OutcomeV1::Expired { ids: ids.iter().map(|id| id.as_str().into()).collect() }
            }
            Outcome::FeatureLevel(level) => OutcomeV1::FeatureLevel(*level),
            Outcome::Refused(refusal) => OutcomeV1::Refused(*refusal),
            Outcome::Joined => OutcomeV1::Joined,
            Outcome::Left { found } => OutcomeV1::Left { found: *found },
            Outcome::SettingsSet { settings, revision } => OutcomeV1::SettingsSet {
                min_ready: settings.min_ready,
                traffic: Cow::Borrowed(&settings.traffic),
                revision: *revision,
            },
        }
    }
}

impl TryFrom<OutcomeV1<'_>> for Outcome {
    type Error = Invalid;
    fn try_from(outcome: OutcomeV1<'_>) -> Result<Outcome, Invalid> {
        Ok(match outcome {
            OutcomeV1::Registered(record) => Outcome::Registered(Arc::new((*record).try_into()?)),
            OutcomeV1::Deregistered { found } => Outcome::Deregistered { found },
            OutcomeV1::StatusSet(record) => Outcome::StatusSet(Arc::new((*record).try_into()?)),
            OutcomeV1::Expired { ids } => Outcome::Expired {
                ids: ids.into_iter().map(InstanceId::new).collect::<Result<_, Invalid>>()?,
            },
            OutcomeV1::FeatureLevel(level) => Outcome::FeatureLevel(level),
            OutcomeV1::Refused(refusal) => Outcome::Refused(refusal),
            OutcomeV1::Joined => Outcome::Joined,
            OutcomeV1::Left { found } => Outcome::Left { found },
            OutcomeV1::SettingsSet { min_ready, traffic, revision } => Outcome::SettingsSet {
                settings: Settings { min_ready, traffic: traffic.into_owned() },
                revision,
            },
        })
    }
}
