//! The client SDK of the service registry. Applications use it through the package `flux`, which has the overview.

mod client;
mod deploys;
mod env;
mod error;
mod injected;
mod instances;
#[doc(hidden)]
pub mod internal;
mod keys;
mod lock;
mod log;
mod metrics;
mod nodes;
mod values;

pub use client::{
    AttemptTally, InstanceTraffic, ServiceTraffic, Traffic, TrafficPoint, TrafficQuery, TrafficSummary,
    VersionTraffic,
};
pub use client::{Backup, Builder, Client, Identity, NewToken, ParticipantInfo, ParticipantState, TokenInfo};
pub use deploys::barrier::{Barrier, BarrierOutcome, BarrierReport, Budget, DEADLINE_DEFAULT, Unconfirmed};
pub use deploys::deploy::{
    Deploy, DeployChange, DeployHost, DeployHostState, DeployOptions, DeployOutcome, DeployStage,
    ServiceDeploys,
};
pub use deploys::deploy_routing::{DeployPhase, DeployRouting};
pub use deploys::participant::{Participant, Report};
pub use deploys::routes::{RouteAtBalancer, RouteInfo, RouteList, RouteState, RoutesChange, RoutesChanged};
pub use deploys::settings::{ServiceSettings, Settings, SettingsChange, SettingsWatch};
pub use deploys::supervision::{SUPERVISOR_ID_KEY, Supervision};
pub use error::{Code, Error};
pub use flux_records::supervision::{Assignment, CopyReport, CopyState};
pub use flux_records::{Placement, check_version};
pub use instances::channel::Channel;
pub use instances::discovery::{Changes, Discovery, Picked, Target};
pub use instances::pipeline::Pipeline;
pub use instances::registration::{DRAIN_MIN, Registration, RegistrationState, ShutdownOptions};
pub use instances::serve::Serve;
pub use instances::signal::asked_to_end;
pub use instances::view::View;
pub use instances::watch::{Watch, WatchStatus};
pub use keys::{
    FailedCheck, KEY_BYTES_MAX, KeyChange, KeyEntry, KeySelector, KeyUpdate, KeyWatch, Keys, OperationResult,
    Transaction, TransactionOutcome, VALUE_BYTES_MAX, check_key,
};
pub use lock::{Acquisition, Lock, LockGuard};
pub use nodes::credentials::TokenFile;
pub use nodes::protocol::Transport;
pub use values::instance::{Instance, Status, TTL_DEFAULT, WEIGHT_DEFAULT};
pub use values::response::{Answer, Change, History, Member, NodeStatus, Role, ServiceSummary};
pub use values::update::{Event, EventKind, Update};
pub use values::write_options::WriteOptions;

// The balancer, `registryctl` and the sample backend use these. They are not part of the stable API.
#[doc(hidden)]
pub use {
    deploys::{certificates, participant::attempts, tables},
    flux_records::rotation,
    instances::serve::accept::serve as serve_router,
};
