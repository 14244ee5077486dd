//! Deploys: the replacement of a service's version, with a rollback if the new one fails.
//!
//! `record` defines the rows of the Deploys table, `machine` the transitions between them, and `shares` their effect on
//! the catalog when they are applied. Only the leader runs the rest: `engine` chooses the transitions from what `hosts`
//! sees of the instances and `followers`, and from what `judge` concludes about the balancers' counts. `run`
//! has those of a running deploy, and `upkeep` the others. `lost` has the rules for lost balancers and expired instances.

mod assignment;
mod fleet;
mod followers;
mod hosts;
mod judge;
mod leader;
mod lost;
mod placements;
mod queue;
mod record;
mod running;
#[cfg(test)]
mod tests;
mod transitions;
mod upkeep;

pub use flux_records::{
    Placement,
    follow::{Assignment, CopyReport, CopyState},
};

pub use self::{
    followers::{FOLLOWER_KEY, FollowerReport},
    leader::{Engine, FEATURE, Heard, Transition},
    record::{
        Deploy, DeployKind, DeployPlan, Findings, HISTORY_MAX, HostState, HostStatus, Stage, check_version,
        clip,
    },
    running::{Output, Progress},
    transitions::{Request, ServiceDeploys, for_backup},
};
pub use registry_catalog::deploys::{DeployOutcome, Phase, Routing, ServiceOrders, Versions};
