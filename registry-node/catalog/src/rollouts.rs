//! Deploys: the replacement of a service's version, with a rollback if the new one fails.
//!
//! `record` defines the rows of the Deploys table, `machine` the transitions between them, and `shares` their effect on
//! the catalog when they are applied. Only the leader runs the rest: `driver` chooses the transitions from what `hosts`
//! sees of the instances and `followers`, and from what `judge` concludes about the balancers' counts. `run`
//! has those of a running deploy, and `upkeep` the others. `lost` has the rules for lost balancers and expired instances.

mod assignment;
mod control;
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
mod shares;
#[cfg(test)]
mod tests;
mod upkeep;

pub use flux_records::{
    Placement,
    follow::{Assignment, CopyReport, CopyState},
};

pub use self::{
    control::Control,
    driver::{Driver, FEATURE, Heard, Transition},
    followers::{FOLLOWER_KEY, FollowerReport},
    machine::{Request, ServiceDeploys, for_backup},
    record::{
        Deploy, DeployKind, DeployOutcome, Findings, HISTORY_MAX, HostState, HostStatus, Phase, Plan,
        Routing, Stage, Versions, check_version, clip,
    },
    run::{Output, Progress},
};
