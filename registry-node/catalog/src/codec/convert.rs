//! Conversions between the catalog's types and their frozen encodings.

use std::{borrow::Cow, sync::Arc};

use super::{
    ChangeV7, CommandV1, ForeignV4, OriginV1, OutcomeV1, ProposalV1, ProposalV3, ProposalV4, ProvenanceV1,
    RecordTailV1, RecordV1, SettingsV5, SettingsV7, SettingsV9, SpecV1,
};
use crate::{
    Command, Foreign, InstanceId, Invalid, Origin, Outcome, Proposal, Provenance, Record, Scope, ServiceName,
    Settings, SettingsChange, Spec, types::rows::Written,
};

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

impl TryFrom<ProposalV4<'_>> for Proposal {
    type Error = Invalid;
    fn try_from(ProposalV4 { base, foreign }: ProposalV4<'_>) -> Result<Proposal, Invalid> {
        let ProposalV3 { base, identity, guard } = base;
        Ok(Proposal {
            command: base.command.into_command(foreign.map(ForeignV4::into_foreign))?,
            cause: base.cause.into_provenance(identity),
            origin: base.origin.map(|OriginV1 { client, seq }| Origin { client: client.into(), seq }),
            guard: guard.map(|scopes| scopes.into_iter().map(Scope::try_from).collect()).transpose()?,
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
            Command::JoinAt { id, name, place } => {
                CommandV1::JoinAt { id: id.into(), name: name.into(), place: Cow::Borrowed(place) }
            }
            Command::SetPhase { id, version, phase } => {
                CommandV1::SetPhase { id: id.into(), version: *version, phase: *phase }
            }
            Command::Leave { id } => CommandV1::Leave { id: id.into() },
            Command::SetSettings {
                service,
                change: change @ SettingsChange { alerts_off: Some(off), .. },
            } => CommandV1::SetSettingsV11 {
                service: service.as_str().into(),
                change: change.into(),
                calls: Cow::Borrowed(&change.calls),
                alerts_off: *off,
            },
            Command::SetSettings { service, change } if !change.calls.is_empty() => {
                CommandV1::SetSettingsV9 {
                    service: service.as_str().into(),
                    change: change.into(),
                    calls: Cow::Borrowed(&change.calls),
                }
            }
            Command::SetSettings { service, change } if change.has_v7_fields() => {
                CommandV1::SetSettingsV7 { service: service.as_str().into(), change: change.into() }
            }
            Command::SetSettings { service, change } if change.has_v5_fields() => CommandV1::SetSettingsV5 {
                service: service.as_str().into(),
                min_ready: change.min_ready,
                traffic: change.traffic.as_ref().map(Cow::Borrowed),
                min_drain_ms: change.min_drain_ms,
                previous_traffic: change.previous_traffic.as_deref().map(Cow::Borrowed),
            },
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
            Command::Retire { term, id, reg_rev, ready } => CommandV1::Retire {
                term: *term,
                id: id.as_str().into(),
                reg_rev: *reg_rev,
                ready: ready.as_deref().map(Cow::Borrowed),
            },
            Command::CreateToken { token, restored } => {
                CommandV1::CreateToken { token: Box::new(token.as_ref().into()), restored: *restored }
            }
            Command::Lineage(command) => CommandV1::Lineage(Cow::Borrowed(command)),
            Command::Keys(command) => CommandV1::Keys(command.clone()),
            Command::SetRoutes(change) => CommandV1::SetRoutes(Box::new(change.as_ref().into())),
            Command::WriteRows { table, writes } => {
                CommandV1::WriteRows { table: *table, writes: writes.iter().map(Into::into).collect() }
            }
            Command::RevokeToken { name } => CommandV1::RevokeToken { name: name.into() },
            Command::SetHealth { term, id, reg_rev, check, health, output } => CommandV1::SetHealth {
                term: *term,
                id: id.as_str(),
                reg_rev: *reg_rev,
                check,
                health: *health,
                output,
            },
        }
    }
}

impl CommandV1<'_> {
    /// `foreign` belongs to the command's spec, if it has one.
    fn into_command(self, foreign: Option<Arc<Foreign>>) -> Result<Command, Invalid> {
        Ok(match self {
            CommandV1::Register { spec, expected } => {
                Command::Register { spec: Arc::new(spec.into_spec(foreign)?), expected }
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
            CommandV1::JoinAt { id, name, place } => {
                Command::JoinAt { id: id.into(), name: name.into(), place: place.into_owned() }
            }
            CommandV1::SetPhase { id, version, phase } => Command::SetPhase { id: id.into(), version, phase },
            CommandV1::Leave { id } => Command::Leave { id: id.into() },
            CommandV1::SetSettings { service, min_ready, traffic } => Command::SetSettings {
                service: ServiceName::new(service)?,
                change: SettingsChange {
                    min_ready,
                    traffic: traffic.map(Cow::into_owned),
                    ..SettingsChange::default()
                },
            },
            CommandV1::SetSettingsV5 { service, min_ready, traffic, min_drain_ms, previous_traffic } => {
                let (traffic, previous_traffic) =
                    (traffic.map(Cow::into_owned), previous_traffic.map(Cow::into_owned));
                let change = SettingsChange {
                    min_ready,
                    traffic,
                    min_drain_ms,
                    previous_traffic,
                    ..Default::default()
                };
                Command::SetSettings { service: ServiceName::new(service)?, change }
            }
            CommandV1::SetSettingsV7 { service, change } => {
                Command::SetSettings { service: ServiceName::new(service)?, change: change.into() }
            }
            CommandV1::SetSettingsV9 { service, change, calls } => {
                let change = SettingsChange { calls: calls.into_owned(), ..change.into() };
                Command::SetSettings { service: ServiceName::new(service)?, change }
            }
            CommandV1::SetSettingsV11 { service, change, calls, alerts_off } => {
                let change = SettingsChange {
                    calls: calls.into_owned(),
                    alerts_off: Some(alerts_off),
                    ..change.into()
                };
                Command::SetSettings { service: ServiceName::new(service)?, change }
            }
            CommandV1::Drain { term, id, reg_rev, ready } => {
                Command::Drain { term, id: InstanceId::new(id)?, reg_rev, ready: ready.map(Cow::into_owned) }
            }
            CommandV1::Retire { term, id, reg_rev, ready } => {
                Command::Retire { term, id: InstanceId::new(id)?, reg_rev, ready: ready.map(Cow::into_owned) }
            }
            CommandV1::CreateToken { token, restored } => {
                Command::CreateToken { token: Arc::new((*token).try_into()?), restored }
            }
            CommandV1::Lineage(command) => Command::Lineage(command.into_owned()),
            CommandV1::Keys(command) => Command::Keys(command),
            CommandV1::SetRoutes(change) => Command::SetRoutes(Arc::new((*change).try_into()?)),
            CommandV1::WriteRows { table, writes } => {
                Command::WriteRows { table, writes: writes.into_iter().map(Into::into).collect() }
            }
            CommandV1::RevokeToken { name } => Command::RevokeToken { name: name.into() },
            CommandV1::SetHealth { term, id, reg_rev, check, health, output } => {
                let (check, output) = (check.into(), output.into());
                Command::SetHealth { term, id: InstanceId::new(id)?, reg_rev, check, health, output }
            }
        })
    }
}

impl<'a> From<&'a Settings> for SettingsV5<'a> {
    fn from(settings: &'a Settings) -> SettingsV5<'a> {
        let Settings { min_ready, traffic, min_drain_ms, previous_traffic, .. } = settings;
        SettingsV5 {
            min_ready: *min_ready,
            traffic: Cow::Borrowed(traffic),
            min_drain_ms: *min_drain_ms,
            previous_traffic: Cow::Borrowed(previous_traffic),
        }
    }
}

impl From<SettingsV5<'_>> for Settings {
    fn from(settings: SettingsV5<'_>) -> Settings {
        let SettingsV5 { min_ready, traffic, min_drain_ms, previous_traffic } = settings;
        Settings {
            min_ready,
            traffic: traffic.into_owned(),
            min_drain_ms,
            previous_traffic: previous_traffic.into_owned(),
            ..Settings::default()
        }
    }
}

impl<'a> From<&'a Settings> for SettingsV7<'a> {
    fn from(settings: &'a Settings) -> SettingsV7<'a> {
        SettingsV7 { base: settings.into(), internal: settings.internal, max_requests: settings.max_requests }
    }
}

impl From<SettingsV7<'_>> for Settings {
    fn from(SettingsV7 { base, internal, max_requests }: SettingsV7<'_>) -> Settings {
        Settings { internal, max_requests, ..Settings::from(base) }
    }
}

impl<'a> From<&'a Settings> for SettingsV9<'a> {
    fn from(settings: &'a Settings) -> SettingsV9<'a> {
        SettingsV9 { base: settings.into(), calls: Cow::Borrowed(&settings.calls) }
    }
}

impl From<SettingsV9<'_>> for Settings {
    fn from(SettingsV9 { base, calls }: SettingsV9<'_>) -> Settings {
        Settings { calls: calls.into_owned(), ..Settings::from(base) }
    }
}

impl<'a> From<&'a SettingsChange> for ChangeV7<'a> {
    fn from(change: &'a SettingsChange) -> ChangeV7<'a> {
        ChangeV7 {
            min_ready: change.min_ready,
            traffic: change.traffic.as_ref().map(Cow::Borrowed),
            min_drain_ms: change.min_drain_ms,
            previous_traffic: change.previous_traffic.as_deref().map(Cow::Borrowed),
            internal: change.internal,
            max_requests: change.max_requests,
        }
    }
}

impl From<ChangeV7<'_>> for SettingsChange {
    fn from(change: ChangeV7<'_>) -> SettingsChange {
        SettingsChange {
            min_ready: change.min_ready,
            traffic: change.traffic.map(Cow::into_owned),
            min_drain_ms: change.min_drain_ms,
            previous_traffic: change.previous_traffic.map(Cow::into_owned),
            internal: change.internal,
            max_requests: change.max_requests,
            ..SettingsChange::default()
        }
    }
}

impl<'a> From<&'a Provenance> for ProvenanceV1<'a> {
    fn from(provenance: &'a Provenance) -> ProvenanceV1<'a> {
        let Provenance { by, why, at_ms, identity: _ } = provenance;
        ProvenanceV1 { by: by.as_str().into(), why: why.as_str().into(), at_ms: *at_ms }
    }
}

impl ProvenanceV1<'_> {
    fn into_provenance(self, identity: &str) -> Arc<Provenance> {
        let ProvenanceV1 { by, why, at_ms } = self;
        Arc::new(Provenance { by: by.into(), why: why.into(), at_ms, identity: identity.into() })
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

impl SpecV1<'_> {
    fn into_spec(self, foreign: Option<Arc<Foreign>>) -> Result<Spec, Invalid> {
        Ok(Spec {
            id: InstanceId::new(self.id)?,
            service: ServiceName::new(self.service)?,
            host: self.host.into(),
            port: self.port,
            url: self.url.into(),
            health_path: self.health_path.into(),
            ttl_ms: self.ttl_ms,
            weight: self.weight,
            zone: self.zone.into(),
            version: self.version.into(),
            tags: self.tags.into_owned(),
            metadata: self.metadata.into_owned(),
            status: self.status,
            foreign,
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

impl RecordV1<'_> {
    /// `identity` (since version 3) and `foreign` (since version 4) are encoded outside the record.
    pub fn into_record(self, identity: &str, foreign: Option<Arc<Foreign>>) -> Result<Arc<Record>, Invalid> {
        let RecordTailV1 { reg_rev, mod_rev, changed } = self.tail;
        let (spec, changed) = (Arc::new(self.spec.into_spec(foreign)?), changed.into_provenance(identity));
        Ok(Arc::new(Record { spec, reg_rev, mod_rev, changed }))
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
            Outcome::SettingsSet { settings, revision } if settings.alerts_off => {
                OutcomeV1::SettingsSetV11 { settings: settings.into(), revision: *revision }
            }
            Outcome::SettingsSet { settings, revision } if !settings.calls.is_default() => {
                OutcomeV1::SettingsSetV9 { settings: settings.into(), revision: *revision }
            }
            Outcome::SettingsSet { settings, revision } if settings.has_v7_fields() => {
                OutcomeV1::SettingsSetV7 { settings: settings.into(), revision: *revision }
            }
            Outcome::SettingsSet { settings, revision } if settings.has_v5_fields() => {
                OutcomeV1::SettingsSetV5 { settings: settings.into(), revision: *revision }
            }
            Outcome::SettingsSet { settings, revision } => OutcomeV1::SettingsSet {
                min_ready: settings.min_ready,
                traffic: Cow::Borrowed(&settings.traffic),
                revision: *revision,
            },
            Outcome::RowsWritten(Written { revision, mod_revs }) => {
                OutcomeV1::RowsWritten { revision: *revision, mod_revs: Cow::Borrowed(mod_revs) }
            }
            Outcome::Lineage { changed } => OutcomeV1::Lineage { changed: *changed },
            Outcome::Keys(outcome) => OutcomeV1::Keys(Cow::Borrowed(outcome)),
            Outcome::TokenCreated => OutcomeV1::TokenCreated,
            Outcome::TokenRevoked { found } => OutcomeV1::TokenRevoked { found: *found },
        }
    }
}

impl OutcomeV1<'_> {
    /// `identity` and `foreign` belong to the outcome's record, if it has one.
    pub fn into_outcome(self, identity: &str, foreign: Option<Arc<Foreign>>) -> Result<Outcome, Invalid> {
        Ok(match self {
            OutcomeV1::Registered(record) => Outcome::Registered(record.into_record(identity, foreign)?),
            OutcomeV1::Deregistered { found } => Outcome::Deregistered { found },
            OutcomeV1::StatusSet(record) => Outcome::StatusSet(record.into_record(identity, foreign)?),
            OutcomeV1::Expired { ids } => Outcome::Expired {
                ids: ids.into_iter().map(InstanceId::new).collect::<Result<_, Invalid>>()?,
            },
            OutcomeV1::FeatureLevel(level) => Outcome::FeatureLevel(level),
            OutcomeV1::Refused(refusal) => Outcome::Refused(refusal),
            OutcomeV1::Joined => Outcome::Joined,
            OutcomeV1::Left { found } => Outcome::Left { found },
            OutcomeV1::SettingsSet { min_ready, traffic, revision } => Outcome::SettingsSet {
                settings: Settings { min_ready, traffic: traffic.into_owned(), ..Settings::default() },
                revision,
            },
            OutcomeV1::SettingsSetV5 { settings, revision } => {
                Outcome::SettingsSet { settings: settings.into(), revision }
            }
            OutcomeV1::SettingsSetV7 { settings, revision } => {
                Outcome::SettingsSet { settings: settings.into(), revision }
            }
            OutcomeV1::SettingsSetV11 { settings, revision } => {
                Outcome::SettingsSet { settings: Settings { alerts_off: true, ..settings.into() }, revision }
            }
            OutcomeV1::SettingsSetV9 { settings, revision } => {
                Outcome::SettingsSet { settings: settings.into(), revision }
            }
            OutcomeV1::RowsWritten { revision, mod_revs } => {
                Outcome::RowsWritten(Written { revision, mod_revs: mod_revs.into_owned() })
            }
            OutcomeV1::Lineage { changed } => Outcome::Lineage { changed },
            OutcomeV1::Keys(outcome) => Outcome::Keys(outcome.into_owned()),
            OutcomeV1::TokenCreated => Outcome::TokenCreated,
            OutcomeV1::TokenRevoked { found } => Outcome::TokenRevoked { found },
        })
    }
}
