//! The deploy calls that a node sends to the leader. Nodes of different versions exchange them, so a change to their
//! encoding needs a new feature level.

use std::time::Duration;

use registry_catalog::{
    InstanceId, ServiceName,
    barriers::{Acknowledgement, Barrier, Budget, Failure, ParticipantStatus, Receipt, Verdict},
};
use serde::{Deserialize, Serialize};

/// A call to the leader. Each is safe to repeat. `hold` is how long the leader may wait for a positive result.
#[derive(Debug, Serialize, Deserialize)]
pub enum Call {
    /// Returns [`Response::Receipt`].
    Acknowledge(Acknowledgement),
    /// Returns [`Response::Participants`].
    ListParticipants,
    /// Returns [`Response::Verdict`].
    Wait { barrier: Barrier, hold: Duration },
    /// Returns [`Response::Draining`] or [`Response::Budget`].
    Drain { id: InstanceId, reg_rev: Option<u64>, force: bool, by: String, why: String, hold: Duration },
}

/// The leader's reply.
#[derive(Debug, Serialize, Deserialize)]
pub struct Reply {
    /// The leader's catalog revision.
    pub revision: u64,
    pub result: Result<Response, Failure>,
}

/// The result of a [`Call`].
#[derive(Debug, Serialize, Deserialize)]
pub enum Response {
    Receipt(Receipt),
    Participants(Vec<ParticipantStatus>),
    Verdict(Verdict),
    /// This incarnation is no longer up.
    Draining {
        reg_rev: u64,
        service: ServiceName,
    },
    /// The instance is still up.
    Budget(Budget),
}
