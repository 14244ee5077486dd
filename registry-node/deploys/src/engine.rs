//! Deploys: the replacement of a service's version, with a rollback if the new one fails.
//!
//! `record` defines the rows of the Deploys table, `machine` the transitions between them, and `shares` their effect on
//! the catalog when they are applied. Only the leader runs the rest: `driver` chooses the transitions from what `hosts`
//! sees of the instances and `followers`, and from what `judge` concludes about the balancers' counts. `run`
//! has those of a running deploy, and `upkeep` the others. `lost` has the rules for lost balancers and expired instances.

mod assignment;
mod driver;
mod fleet;
mod followers;
mod hosts;
mod judge;
mod lost;
mod machine;
mod placements;
mod queue;
mod record;
mod run;
#[cfg(test)]
mod tests;
mod upkeep;

pub use flux_records::{
    Placement,
    follow::{Assignment, CopyReport, CopyState},
};

pub use self::{
    driver::{Driver, FEATURE, Heard, Transition},
    followers::{FOLLOWER_KEY, FollowerReport},
    machine::{Request, ServiceDeploys, for_backup},
    record::{
        Deploy, DeployKind, Findings, HISTORY_MAX, HostState, HostStatus, Plan, Stage, check_version, clip,
    },
    run::{Output, Progress},
};
pub use registry_catalog::deploys::{Control, DeployOutcome, Phase, Routing, Versions};
