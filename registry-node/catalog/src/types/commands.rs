//! Commands, and the outcomes and events that they produce.

use std::sync::Arc;

use compact_str::CompactString;

use super::{Foreign, Health, InstanceId, Provenance, Record, ServiceName, Spec, Status};
use crate::{
    Guard, Settings, SettingsChange, Token,
    types::keys::{
        commands::KeyCommand,
        outcomes::{KeyBatch, KeyOutcome, KeyRefusal, KeyResult},
    },
    types::lineage::LineageCommand,
    types::presence::{Phase, Place},
    types::routes::RoutesChange,
    types::rows::{RowWrite, Table, Written},
};

/// A change to the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Registers an instance as a new incarnation. A foreign instance keeps the results of its checks, and keeps its
    /// record if nothing else differs: see [`Catalog::unchanged`](crate::Catalog::unchanged).
    Register {
        /// The instance to register.
        spec: Arc<Spec>,
        /// If set, the record's `mod_rev` must equal this value. 0 requires that the id is not registered.
        expected: Option<u64>,
    },
    /// Removes an instance.
    Deregister {
        /// The instance id.
        id: InstanceId,
        /// If set, only this incarnation is removed.
        reg_rev: Option<u64>,
    },
    /// Changes only the status of an instance.
    SetStatus {
        /// The instance id.
        id: InstanceId,
        /// The new status.
        status: Status,
        /// If set, only this incarnation is changed.
        reg_rev: Option<u64>,
    },
    /// Removes instances whose leases expired on the leader of `term`.
    Expire {
        /// The term of the leader that proposed the expiry.
        term: u64,
        /// The id and `reg_rev` of each expired instance.
        victims: Vec<(InstanceId, u64)>,
    },
    /// Raises the feature level that every member is known to support.
    SetFeatureLevel {
        /// The new level; a lower one changes nothing.
        level: u32,
    },
    /// Adds a participant to the roster, or replaces it.
    Join {
        /// The participant's id.
        id: String,
        /// The name shown to operators.
        name: String,
        /// The only service that the participant sends requests to. `None` means any service.
        service: Option<ServiceName>,
    },
    /// Like [`Command::Join`], for a balancer.
    JoinAt {
        /// The balancer's id.
        id: String,
        /// The name shown to operators.
        name: String,
        /// Where it runs.
        place: Place,
    },
    /// Records the phase of a balancer, unless it has joined again.
    SetPhase {
        /// The balancer's id.
        id: String,
        /// The roster version that its join created.
        version: u64,
        /// The phase.
        phase: Phase,
    },
    /// Removes a participant from the roster.
    Leave {
        /// The participant's id.
        id: String,
    },
    /// Changes the settings of a service.
    SetSettings {
        /// The service, which need not have instances.
        service: ServiceName,
        /// The fields to change.
        change: SettingsChange,
    },
    /// Sets an instance that is up to draining, if its service's `min_ready` allows it.
    Drain {
        /// The term of the leader that judged which instances are ready.
        term: u64,
        /// The instance id.
        id: InstanceId,
        /// The incarnation to drain.
        reg_rev: u64,
        /// The `mod_rev` of other instances that the leader saw as ready. Each identifies one incarnation and its status.
        /// At least `min_ready` of them must be unchanged. `None` skips the check.
        ready: Option<Vec<u64>>,
    },
    /// Like [`Command::Drain`], but marks the incarnation as retiring instead of giving an order.
    #[expect(missing_docs, reason = "`Drain` describes the fields")]
    Retire { term: u64, id: InstanceId, reg_rev: u64, ready: Option<Vec<u64>> },
    /// Adds a token.
    CreateToken {
        /// The token.
        token: Arc<Token>,
        /// Whether the token comes from a backup, and so may have been revoked long ago.
        restored: bool,
    },
    /// Revokes a token permanently.
    RevokeToken {
        /// The token's name.
        name: String,
    },
    /// Changes the result of a check. The outcome is [`Outcome::StatusSet`], or [`Refusal::NotFound`] for an unknown
    /// instance or check.
    SetHealth {
        /// The term of the leader that judged the health.
        term: u64,
        /// The instance id.
        id: InstanceId,
        /// The incarnation that was checked.
        reg_rev: u64,
        /// The check's id.
        check: CompactString,
        /// The new health.
        health: Health,
        /// The check's output. The catalog stores [`clip_output`](crate::clip_output) of it.
        output: CompactString,
    },
    /// Changes rows of a table, all or none.
    WriteRows {
        /// The table.
        table: Table,
        /// The changes, which have passed [`validate`](crate::tables::validate).
        writes: Vec<RowWrite>,
    },
    /// Changes the routes of a service, all or none.
    SetRoutes(Arc<RoutesChange>),
    /// Changes the key store.
    Keys(Arc<KeyCommand>),
    /// Changes the lineage.
    Lineage(LineageCommand),
}

impl From<KeyCommand> for Command {
    fn from(command: KeyCommand) -> Command {
        Command::Keys(Arc::new(command))
    }
}

impl Command {
    /// Returns the foreign part of the spec that the command registers.
    pub(crate) fn foreign(&self) -> Option<&Foreign> {
        match self {
            Command::Register { spec, .. } => spec.foreign.as_deref(),
            _ => None,
        }
    }
}

/// Identifies a command so that a retry is applied only once.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Origin {
    /// The client id.
    pub client: CompactString,
    /// The sequence number, which is unique and increasing per client.
    pub seq: u64,
}

/// The unit of replication. A log entry contains one or more proposals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// The command to apply.
    pub command: Command,
    /// The provenance of the command.
    pub cause: Arc<Provenance>,
    /// Set if the client requests deduplication of retries.
    pub origin: Option<Origin>,
    /// Set if the caller may touch only some services or participants. A registration with a guard
    /// is also refused if it has a [`Conflict`](crate::Conflict).
    pub guard: Option<Guard>,
}

impl Proposal {
    /// Creates a proposal without deduplication or a guard.
    pub fn new(command: Command, cause: Arc<Provenance>) -> Proposal {
        Proposal { command, cause, origin: None, guard: None }
    }
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The instance was registered with this record.
    Registered(Arc<Record>),
    /// The instance is no longer registered.
    Deregistered {
        /// False if the id was not registered.
        found: bool,
    },
    /// The record after a change of status or health.
    StatusSet(Arc<Record>),
    /// An expiry was applied.
    Expired {
        /// The ids that were removed, in the order of the command.
        ids: Vec<InstanceId>,
    },
    /// The feature level after the command.
    FeatureLevel(u32),
    /// The command was rejected and changed nothing.
    Refused(Refusal),
    /// The participant is on the roster.
    Joined,
    /// The participant is no longer on the roster.
    Left {
        /// False if it was not on the roster.
        found: bool,
    },
    /// The settings of a service after a change.
    SettingsSet {
        /// The service's settings.
        settings: Settings,
        /// The settings revision.
        revision: u64,
    },
    /// The token is in the table.
    TokenCreated,
    /// The table has no token of that name.
    TokenRevoked {
        /// False if it had none before.
        found: bool,
    },
    /// The rows have been changed.
    RowsWritten(Written),
    /// The result of a command of the key store.
    Keys(KeyOutcome),
    /// A command of the lineage was applied.
    Lineage {
        /// False if it had nothing to change.
        changed: bool,
    },
}

impl Outcome {
    /// Returns whether a retry with the same sequence number gets this outcome too.
    pub(crate) fn is_final(&self) -> bool {
        !matches!(self, Outcome::Keys(KeyOutcome { result: KeyResult::Refused(KeyRefusal::UploadLost), .. }))
    }

    /// Returns the identity that last changed the outcome's record. Empty if there is no record or no identity.
    pub(crate) fn identity(&self) -> &str {
        self.record().map_or("", |record| &record.changed.identity)
    }

    /// Returns the foreign part of the outcome's record.
    pub(crate) fn foreign(&self) -> Option<&Foreign> {
        self.record()?.spec.foreign.as_deref()
    }

    fn record(&self) -> Option<&Record> {
        match self {
            Outcome::Registered(record) | Outcome::StatusSet(record) => Some(record),
            _ => None,
        }
    }
}

/// The reason why a command was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// `expected` does not match.
    Precondition {
        /// The record's `mod_rev`, or `None` if the id is not registered.
        current: Option<u64>,
    },
    /// The id is not registered, or the instance has no such check.
    NotFound,
    /// Another incarnation holds the id.
    Superseded {
        /// The `reg_rev` of the current incarnation.
        current: u64,
    },
    /// The expiry, drain or change of health was proposed in an earlier term.
    StaleTerm,
    /// The sequence number is older than the stored outcomes, so it is unknown whether the command was applied.
    StaleSequence,
    /// The client has already used the sequence number for another command.
    SequenceReused,
    /// The drain would leave fewer than `min_ready` instances ready.
    BudgetNotMet,
    /// The roster, the settings, the tokens or a table have reached their size limit.
    Full,
    /// The proposal's guard does not allow a service that the command touches, another identity owns the participant,
    /// a deploy owns the shares, or the row of a service's versions cannot be decoded.
    Forbidden,
    /// Another token has the same name or secret.
    TokenExists,
    /// The token was revoked.
    Revoked,
    /// Another instance on the same Consul node has the id of one of the checks.
    CheckTaken,
    /// Another service owns a host of the route, or has an identical match.
    RouteTaken,
    /// The service cannot have the TCP port or the tag.
    PortUnavailable,
    /// A row does not have the `mod_rev` that a write expects.
    RowChanged {
        /// The index of the write.
        write: u32,
        /// The row's `mod_rev`, or 0 if it does not exist.
        current: u64,
    },
}

/// A change to one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The revision of the change. Several events may share a revision.
    pub revision: u64,
    /// The kind of change.
    pub kind: EventKind,
    /// The new record for a put, or the removed record otherwise.
    pub record: Arc<Record>,
    /// The record that a put replaced, which allows the change to be undone.
    pub previous: Option<Arc<Record>>,
    /// The provenance of the change.
    pub cause: Arc<Provenance>,
}

/// The kind of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EventKind {
    /// The instance was registered or changed.
    Put,
    /// The instance was deregistered or moved to another service.
    Delete,
    /// The instance's lease expired.
    Expire,
}

/// The outcome of a proposal and the catalog's revision after it.
#[derive(Debug, Clone)]
pub struct Effect {
    /// The catalog's revision after the proposal.
    pub revision: u64,
    /// The outcome of the proposal.
    pub outcome: Outcome,
}

/// The full result of applying one proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The catalog's revision after the proposal.
    pub revision: u64,
    /// The outcome to return to the proposer.
    pub outcome: Outcome,
    /// The events for watchers: none, or all events of `revision`.
    pub events: Vec<Event>,
    /// The changes of the key store, if its revision has moved.
    pub keys: Option<KeyBatch>,
}

impl Event {
    /// Returns the affected service. A move between services produces one event for each.
    pub fn service(&self) -> &ServiceName {
        &self.record.spec.service
    }
}
