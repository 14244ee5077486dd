//! The calls that a node sends to the leader or to another member. Nodes of different versions exchange them, so a
//! change to their encoding needs a new feature level.

use std::{sync::Arc, time::Duration};

use registry_catalog::{
    InstanceId, Provenance, ServiceName,
    barriers::{
        Acknowledgement, Barrier, BarrierFilter, BarrierList, Budget, Failure, ParticipantStatus, Receipt,
        Rotation, RotationList, Verdict,
    },
};
use serde::{Deserialize, Serialize};

use super::NodeReport;
use crate::{consensus, health::CheckCall};

/// A call to the leader. Each is safe to repeat unless noted. `hold` is how long the leader may wait for a positive
/// result.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Call {
    /// Returns [`Response::Receipt`].
    Acknowledge(Acknowledgement),
    /// Returns [`Response::Participants`].
    ListParticipants,
    /// Returns [`Response::Verdict`].
    Wait { barrier: Barrier, cause: Cause, hold: Duration },
    /// Returns [`Response::Draining`] or [`Response::Budget`].
    Drain { id: InstanceId, reg_rev: Option<u64>, force: bool, cause: Cause, hold: Duration },
    /// Returns [`Response::Rotation`].
    Rotation(InstanceId),
    /// Returns [`Response::Rotations`].
    ListRotation(Option<ServiceName>),
    /// Returns [`Response::Barriers`].
    ListBarriers(BarrierFilter),
    /// Returns [`Response::Status`]. Every node serves it.
    Status,
    /// Returns [`Response::Moved`]. It must not be repeated.
    MoveLeader { to: Option<u64> },
    /// Returns [`Response::Checked`]. Needs feature level 3.
    Check(CheckCall),
}

/// The actor of a call. The fields are those of [`Provenance`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Cause {
    pub by: String,
    pub why: String,
    pub identity: String,
}

impl Cause {
    /// Returns the provenance of an action that happens now.
    pub fn now(&self) -> Arc<Provenance> {
        let anonymous = Arc::unwrap_or_clone(consensus::provenance(self.by.clone(), self.why.clone()));
        Arc::new(Provenance { identity: self.identity.as_str().into(), ..anonymous })
    }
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
    /// The instance's service, and its state at each participant.
    Rotation(ServiceName, Vec<Rotation>),
    Rotations(RotationList),
    Barriers(BarrierList),
    Status(Box<NodeReport>),
    Moved,
    /// Whether the incarnation and its check exist.
    Checked {
        found: bool,
    },
}
