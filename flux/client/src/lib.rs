//! The client SDK of the service registry. Applications use it through the package `flux`, which has the overview.

mod access_failures;
mod backoff;
mod barrier;
// Balancers and `registryctl` share this. It is not part of the stable API.
#[doc(hidden)]
pub mod certificates;
mod channel;
mod client;
mod credentials;
mod deploy;
mod deploy_routing;
mod discovery;
mod env;
mod error;
mod failover;
mod home;
mod injected;
mod instance;
#[doc(hidden)]
pub mod internal;
mod keys;
mod latency;
mod leader_hint;
mod lock;
mod log;
mod metrics;
mod network;
mod participant;
mod pipeline;
mod positions;
mod protocol;
mod registration;
mod reported;
mod response;
mod routes;
mod serve;
mod settings;
mod signal;
mod supervision;
mod survey;
// Balancers and `registryctl` use this. It is not part of the stable API.
#[doc(hidden)]
pub mod tables;
mod transport;
mod update;
mod view;
mod watch;
mod withdrawn;
mod write_options;

pub use barrier::{Barrier, BarrierOutcome, BarrierReport, Budget, DEADLINE_DEFAULT, Unconfirmed};
pub use channel::Channel;
pub use client::{
    AttemptTally, InstanceTraffic, ServiceTraffic, Traffic, TrafficPoint, TrafficQuery, TrafficSummary,
    VersionTraffic,
};
pub use client::{Backup, Builder, Client, Identity, NewToken, ParticipantInfo, ParticipantState, TokenInfo};
pub use credentials::TokenFile;
pub use deploy::{
    Deploy, DeployChange, DeployHost, DeployOptions, DeployOutcome, DeployStage, ServiceDeploys,
};
pub use deploy_routing::{DeployPhase, DeployRouting};
pub use discovery::{Changes, Discovery, Picked, Target};
pub use error::{Code, Error};
pub use flux_records::supervision::{Assignment, CopyReport, CopyState};
// The balancer shares this. It is not part of the stable API.
#[doc(hidden)]
pub use flux_records::rotation;
pub use flux_records::{Placement, check_version};
pub use instance::{Instance, Status, TTL_DEFAULT, WEIGHT_DEFAULT};
pub use keys::{
    FailedCheck, KEY_BYTES_MAX, KeyChange, KeyEntry, KeySelector, KeyUpdate, KeyWatch, Keys, OperationResult,
    Transaction, TransactionOutcome, VALUE_BYTES_MAX, check_key,
};
pub use lock::{Acquisition, Lock, LockGuard};
pub use participant::{Participant, Report};
pub use supervision::{SUPERVISOR_ID_KEY, Supervision};
// The balancer counts with this. It is not part of the stable API.
#[doc(hidden)]
pub use participant::attempts;
pub use pipeline::Pipeline;
pub use protocol::Transport;
pub use registration::{DRAIN_MIN, Registration, RegistrationState, ShutdownOptions};
pub use response::{Answer, Change, History, Member, NodeStatus, Role, ServiceSummary};
pub use routes::{RouteAtBalancer, RouteInfo, RouteList, RouteState, RoutesChange, RoutesChanged};
pub use serve::Serve;
// The sample backend serves its metrics with this. It is not part of the stable API.
#[doc(hidden)]
pub use serve::accept::serve as serve_router;
pub use settings::{ServiceSettings, Settings, SettingsChange, SettingsWatch};
pub use signal::asked_to_end;
pub use update::{Event, EventKind, Update};
pub use view::View;
pub use watch::{Watch, WatchStatus};
pub use write_options::WriteOptions;
