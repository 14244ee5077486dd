//! Encoding of proposals and outcomes in envelopes. `snapshot` reuses the same structs.
//!
//! The version 1 structs are frozen. A change to the catalog types needs a `V2` struct, a conversion from `V1`, a new
//! golden test beside the old one, and the next [`FEATURE_LEVEL`]. A new enum variant goes at the end, which leaves the
//! encoding of the others unchanged. Every value is written with the newest version.
//!
//! The catalog hash covers the encoding of each numbered command, so the variant that a command is encoded as must not
//! change either.

mod access;
mod convert;
mod foreign;
mod routes;
mod tables;

use std::{borrow::Cow, sync::Arc};

use flux_records::calls::{CallSettings, CallsChange};
use registry_envelope::{self as envelope, Kind};
use serde::{Deserialize, Serialize};

use self::{access::ScopeV3, foreign::HealthV4, routes::RoutesChangeV5, tables::RowWriteV5};
pub use self::{
    access::TokenV3,
    foreign::{ForeignV4, decode_foreign, encode_foreign},
};
use super::{
    metadata::Metadata,
    types::keys::{commands::KeyCommand, outcomes::KeyOutcome},
    types::lineage::LineageCommand,
    types::presence::{Phase, Place},
    types::rows::Table,
    types::{Health, Invalid, Outcome, Proposal, Refusal, Status, Traffic},
};

/// The format version of proposals and outcomes. The last release must be able to read it.
const VERSION: u16 = 11;

/// The highest feature level that this binary supports. Anything that older binaries cannot read, or would apply
/// differently, needs the next level. It must not be replicated until
/// [`Catalog::feature_level`](super::Catalog::feature_level) has reached that level, which means that every member
/// supports it.
pub const FEATURE_LEVEL: u32 = 11;

/// The lowest feature level at which a node serves. A leader raises a new cluster, or one that has stored a lower level,
/// to this level first.
pub const FEATURE_LEVEL_MIN: u32 = 10;

/// Encodes a proposal for replication.
pub fn encode_proposal(proposal: &Proposal) -> Vec<u8> {
    let guard = proposal.guard.as_ref().map(|guard| guard.scopes().iter().map(ScopeV3::from).collect());
    let base = ProposalV3 { base: proposal.into(), identity: &proposal.cause.identity, guard };
    let foreign = proposal.command.foreign().map(Into::into);
    envelope::seal(Kind::COMMAND, VERSION, &ProposalV4 { base, foreign })
}

/// Encodes an outcome for sending to another node.
pub fn encode_outcome(outcome: &Outcome) -> Vec<u8> {
    let base = OutcomeV3 { base: outcome.into(), identity: outcome.identity() };
    envelope::seal(Kind::OUTCOME, VERSION, &OutcomeV4 { base, foreign: outcome.foreign().map(Into::into) })
}

/// Returns the version and the payload.
pub fn open(bytes: &[u8], kind: Kind) -> Result<(u16, &[u8]), envelope::Error> {
    let (version, payload) = envelope::open(bytes, kind)?;
    envelope::require_version(kind, version, VERSION)?;
    Ok((version, payload))
}

/// Converts a validation error in an otherwise intact payload.
pub fn invalid(error: Invalid) -> envelope::Error {
    envelope::Error::Payload(error.to_string())
}

// ---- frozen: version 1, except where noted ----
// The structs borrow their data, because every node encodes every command to compute its digest and record hash.

#[derive(Serialize, Deserialize)]
pub struct ProposalV1<'a> {
    #[serde(borrow)]
    command: CommandV1<'a>,
    #[serde(borrow)]
    cause: ProvenanceV1<'a>,
    #[serde(borrow)]
    origin: Option<OriginV1<'a>>,
}

#[derive(Serialize, Deserialize)]
pub struct ProposalV3<'a> {
    #[serde(borrow)]
    pub base: ProposalV1<'a>,
    pub identity: &'a str,
    pub guard: Option<Vec<ScopeV3<'a>>>,
}

#[derive(Serialize, Deserialize)]
pub struct OutcomeV3<'a> {
    #[serde(borrow)]
    pub base: OutcomeV1<'a>,
    /// The identity in the provenance of the outcome's record.
    pub identity: &'a str,
}

#[derive(Serialize, Deserialize)]
pub struct ProposalV4<'a> {
    #[serde(borrow)]
    pub base: ProposalV3<'a>,
    /// The foreign part of the spec that the command registers.
    #[serde(borrow)]
    pub foreign: Option<ForeignV4<'a>>,
}

#[derive(Serialize, Deserialize)]
pub struct OutcomeV4<'a> {
    #[serde(borrow)]
    pub base: OutcomeV3<'a>,
    /// The foreign part of the outcome's record.
    #[serde(borrow)]
    pub foreign: Option<ForeignV4<'a>>,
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
    /// Since version 3, like the variant below.
    CreateToken {
        token: Box<TokenV3<'a>>,
        restored: bool,
    },
    RevokeToken {
        name: Cow<'a, str>,
    },
    /// Since version 4.
    SetHealth {
        term: u64,
        id: &'a str,
        reg_rev: u64,
        check: &'a str,
        #[serde(with = "HealthV4")]
        health: Health,
        output: &'a str,
    },
    /// Since version 5. A change that sets one of the last two fields.
    SetSettingsV5 {
        service: Cow<'a, str>,
        min_ready: Option<u32>,
        traffic: Option<Cow<'a, Traffic>>,
        min_drain_ms: Option<u32>,
        previous_traffic: Option<Cow<'a, [Traffic]>>,
    },
    /// Since version 5.
    WriteRows {
        table: Table,
        #[serde(borrow)]
        writes: Vec<RowWriteV5<'a>>,
    },
    /// Since version 5.
    #[serde(borrow)]
    SetRoutes(Box<RoutesChangeV5<'a>>),
    /// Since version 7. A change that sets `internal` or `max_requests`.
    SetSettingsV7 {
        service: Cow<'a, str>,
        change: ChangeV7<'a>,
    },
    /// Since version 8.
    Keys(Arc<KeyCommand>),
    /// Since version 9.
    Lineage(Cow<'a, LineageCommand>),
    /// Since version 9. A change that has `calls`.
    SetSettingsV9 {
        service: Cow<'a, str>,
        change: ChangeV7<'a>,
        calls: Cow<'a, CallsChange>,
    },
    /// Since version 10, like the variant below.
    JoinAt {
        id: Cow<'a, str>,
        name: Cow<'a, str>,
        place: Cow<'a, Place>,
    },
    SetPhase {
        id: Cow<'a, str>,
        version: u64,
        phase: Phase,
    },
    /// Since version 11.
    Retire {
        term: u64,
        id: Cow<'a, str>,
        reg_rev: u64,
        ready: Option<Cow<'a, [u64]>>,
    },
    /// Since version 11. A change that sets `alerts_off`.
    SetSettingsV11 {
        service: Cow<'a, str>,
        change: ChangeV7<'a>,
        calls: Cow<'a, CallsChange>,
        alerts_off: bool,
    },
}

#[derive(Serialize, Deserialize)]
pub struct ChangeV7<'a> {
    min_ready: Option<u32>,
    traffic: Option<Cow<'a, Traffic>>,
    min_drain_ms: Option<u32>,
    previous_traffic: Option<Cow<'a, [Traffic]>>,
    internal: Option<bool>,
    max_requests: Option<u32>,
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
    /// Since version 3, like the variant below.
    TokenCreated,
    TokenRevoked {
        found: bool,
    },
    /// Since version 5.
    SettingsSetV5 {
        settings: SettingsV5<'a>,
        revision: u64,
    },
    /// Since version 5.
    RowsWritten {
        revision: u64,
        mod_revs: Cow<'a, [u64]>,
    },
    /// Since version 7.
    SettingsSetV7 {
        settings: SettingsV7<'a>,
        revision: u64,
    },
    /// Since version 8.
    Keys(Cow<'a, KeyOutcome>),
    /// Since version 9.
    Lineage {
        changed: bool,
    },
    /// Since version 9.
    SettingsSetV9 {
        settings: SettingsV9<'a>,
        revision: u64,
    },
    /// Since version 11. The settings also have `alerts_off`.
    SettingsSetV11 {
        settings: SettingsV9<'a>,
        revision: u64,
    },
}

/// Settings that have `calls`.
#[derive(Serialize, Deserialize)]
pub struct SettingsV9<'a> {
    base: SettingsV7<'a>,
    calls: Cow<'a, CallSettings>,
}

/// Settings that have one of the last two fields.
#[derive(Serialize, Deserialize)]
pub struct SettingsV7<'a> {
    base: SettingsV5<'a>,
    internal: bool,
    max_requests: u32,
}

/// Settings that have one of the last two fields.
#[derive(Serialize, Deserialize)]
pub struct SettingsV5<'a> {
    min_ready: u32,
    traffic: Cow<'a, Traffic>,
    min_drain_ms: u32,
    previous_traffic: Cow<'a, [Traffic]>,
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
    // Since version 3.
    Forbidden,
    TokenExists,
    Revoked,
    // Since version 5.
    CheckTaken,
    RowChanged { write: u32, current: u64 },
    RouteTaken,
    // Since version 9.
    PortUnavailable,
}
