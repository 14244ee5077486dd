//! The calls that a node sends to the leader or to another member. Nodes of different versions exchange them, so a
//! change to their encoding needs a new feature level.

use std::{collections::BTreeSet, time::Duration};

use flux_records::{ExpiredInstance, json_only, observations::Observations};
use registry_catalog::{InstanceId, ServiceName, tables::Table};
use registry_deploys::{
    barriers::{
        Acknowledgement, Barrier, BarrierFilter, BarrierList, Budget, Details, Extension, Failure,
        NoticeFilter, ParticipantReport, ParticipantStatus, Receipt, Rotation, RotationList, Shortage,
        TableBarrier, TableVerdict, UnservedRoutes, Verdict,
    },
    engine::{Assignment, Deploy, Placement, Progress, Request, RunningCommand, SupervisorReport},
    host_states::{ExpectedHost, HostReport},
    jobs,
    service_states::ServiceState,
    traffic::{TrafficFilter, TrafficList},
};
use serde::{Deserialize, Serialize};

use super::{
    readers::Reader,
    relay::{LogQuery, LogSource},
};
use crate::{
    cause::Cause,
    consensus::{NodeStatus, Role},
    health::CheckCall,
};

/// A call to the leader. Each is safe to repeat unless noted. `hold` is how long the leader may wait for a positive
/// result.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Call {
    /// Returns [`Response::Receipt`].
    Acknowledge(Acknowledgement),
    /// Returns [`Response::Participants`].
    ListParticipants,
    /// Returns [`Response::Verdict`].
    Wait {
        barrier: Barrier,
        cause: Cause,
        hold: Duration,
    },
    /// Returns [`Response::Draining`] or [`Response::Budget`].
    Drain {
        id: InstanceId,
        reg_rev: Option<u64>,
        force: bool,
        cause: Cause,
        hold: Duration,
    },
    /// Returns [`Response::Rotation`].
    Rotation(InstanceId),
    /// Returns [`Response::Rotations`].
    ListRotation(Option<ServiceName>),
    /// Returns [`Response::Barriers`].
    ListBarriers(BarrierFilter),
    /// Returns [`Response::Status`]. Every node serves it.
    Status,
    /// Returns [`Response::Moved`]. It must not be repeated.
    MoveLeader {
        to: Option<u64>,
    },
    /// Returns [`Response::Checked`].
    Check(CheckCall),
    /// Returns [`Response::Readers`]. Every node serves it.
    Readers(ServiceName),
    /// Returns [`Response::Receipt`].
    Report(Acknowledgement, Box<Extension>),
    /// Returns [`Response::TableVerdict`].
    WaitTable {
        barrier: TableBarrier,
        hold: Duration,
    },
    /// Returns [`Response::Reports`].
    ListReports {
        table: Option<Table>,
        prefix: String,
        #[serde(default, with = "json_only")]
        notices: Option<NoticeFilter>,
    },
    /// Returns [`Response::Traffic`].
    Traffic(TrafficFilter),
    Unused(Unused),
    /// A [`DeployCall`] in JSON. Returns [`Response::Json`].
    Json(String),
    /// [`Call::Report`] with the observations of its traffic.
    ObservedReport(Acknowledgement, Box<Extension>, Vec<(usize, Observations)>),
    /// Returns [`Response::UnservedRoutes`].
    UnservedRoutes,
    /// A call about the output of a service's programs.
    Logs(ServiceName, Box<LogCall>),
    /// Returns [`Response::Renewed`].
    RenewSession(String),
    /// [`Call::ObservedReport`] with the details of its extension.
    DetailedReport(Acknowledgement, Box<Extension>, Vec<(usize, Observations)>, Details),
    /// Returns [`Response::Losses`].
    Losses {
        service: Option<ServiceName>,
        hosts: BTreeSet<String>,
    },
    /// Like [`Call::Drain`], from the instance's owner.
    Retire {
        id: InstanceId,
        reg_rev: Option<u64>,
        force: bool,
        cause: Cause,
        hold: Duration,
    },
    /// Returns [`Response::HostStates`].
    HostStates(Vec<ExpectedHost>),
    /// Another call in JSON. The reply is JSON too.
    InJson(String),
}

/// The feature level from which nodes understand [`Call::InJson`].
pub const JSON_CALLS_LEVEL: u32 = 11;

impl Call {
    /// Returns whether the call or its reply has fields that bincode leaves out.
    pub fn needs_json(&self) -> bool {
        match self {
            Call::Report(_, extension)
            | Call::ObservedReport(_, extension, _)
            | Call::DetailedReport(_, extension, ..) => extension.follows_feed(),
            Call::Acknowledge(ack) => !ack.obstacles.is_empty(),
            Call::Wait { .. }
            | Call::WaitTable { .. }
            | Call::ListReports { .. }
            | Call::Rotation(_)
            | Call::ListRotation(_) => true,
            _ => false,
        }
    }
}

/// Keeps the place of a variant that was removed, because bincode encodes a variant by its position.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Unused {}

/// A call to the leader's relay. A page is an encoded `LogPage`, which the leader does not read.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum LogCall {
    /// Returns [`Response::LogSources`].
    List,
    /// Returns [`Response::LogPage`].
    Read { source: String, position: u64 },
    /// Returns [`Response::LogQuery`]. `answer` is the id of the previous query, and its page.
    Serve { source: LogSource, answer: Option<(u64, Vec<u8>)>, hold: Duration },
}

/// A call about the deploys of a service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "most calls are those of supervisors")]
pub enum DeployCall {
    /// Returns [`DeployResponse::Applied`] or [`DeployResponse::Refused`].
    Request { service: ServiceName, request: Request, cause: Cause },
    /// Returns [`DeployResponse::Assignment`]. With `holds`, the leader waits a while if its revision is `known`.
    Follow { service: ServiceName, report: SupervisorReport, known: u64, holds: bool },
    /// Returns [`DeployResponse::Progress`], with one entry for each service.
    Progress(Vec<ServiceName>),
    /// Returns [`DeployResponse::Placements`], from after the key `after`.
    Placements { service: Option<ServiceName>, after: String },
    /// Returns [`DeployResponse::Expired`].
    Expired(InstanceId),
    /// Returns [`DeployResponse::States`], from after the name `after`.
    States { service: Option<ServiceName>, after: String },
    /// Returns [`DeployResponse::Run`] or [`DeployResponse::Refused`]. `owner` is the name of the supervisor's token.
    ClaimRun { service: ServiceName, claim: jobs::Claim, owner: String },
    /// Returns the same.
    RequestRun { service: ServiceName, request_id: String },
}

/// The result of a [`DeployCall`].
#[derive(Debug, Serialize, Deserialize)]
pub enum DeployResponse {
    Applied {
        changed: bool,
        current: String,
        deploy: Option<Box<Deploy>>,
    },
    Refused(String),
    Assignment(Box<Assignment>),
    Progress(Vec<Progress>),
    /// What a request that queues is waiting for.
    Queued(String),
    Placements {
        page: Vec<Placement>,
        more: bool,
    },
    /// Like [`DeployResponse::Refused`], because of lost balancers.
    LostBalancers(String),
    /// The instance, if a balancer serves it although its lease has expired.
    Expired(Option<ExpiredInstance>),
    /// The command that a request has had stopped, unless it has ended.
    Command {
        changed: bool,
        running: Option<RunningCommand>,
    },
    States {
        page: Vec<ServiceState>,
        more: bool,
    },
    Run(Box<jobs::Reply>),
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
    /// The clients that have recently read a service on one node.
    Readers(Vec<Reader>),
    TableVerdict(TableVerdict),
    Reports(Vec<ParticipantReport>),
    Traffic(TrafficList),
    Unused(Unused),
    /// A [`DeployResponse`] in JSON.
    Json(String),
    UnservedRoutes(Vec<UnservedRoutes>),
    LogSources(Vec<LogSource>),
    LogPage(Option<Vec<u8>>),
    LogQuery(Option<LogQuery>),
    /// Whether the session exists.
    Renewed {
        found: bool,
    },
    Losses(Vec<Shortage>),
    HostStates(Vec<HostReport>),
}

/// A member's report of its own state. The fields are those of [`NodeStatus`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "NodeStatus describes the fields")]
pub struct NodeReport {
    #[serde(with = "RoleEncoding")]
    pub role: Role,
    pub version: String,
    pub term: u64,
    pub revision: u64,
    pub applied_index: u64,
    pub instances: u64,
    pub watchers: u64,
    pub not_ready: Option<String>,
    pub alarm: Option<String>,
    pub disk_free: Option<u64>,
    pub disk_full: Option<String>,
    pub disk_slow: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Role")]
enum RoleEncoding {
    Leader,
    Follower,
    Learner,
    Candidate,
}

impl From<NodeStatus> for NodeReport {
    fn from(status: NodeStatus) -> Self {
        Self {
            role: status.role,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            term: status.term,
            revision: status.revision,
            applied_index: status.applied_index,
            instances: status.instances as u64,
            watchers: status.watchers as u64,
            not_ready: status.not_ready,
            alarm: status.alarm,
            disk_free: status.disk_free,
            disk_full: status.disk_full,
            disk_slow: status.disk_slow,
        }
    }
}
