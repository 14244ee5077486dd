//! Replaces the release of a service, and returns to the old one if the new one fails.
//!
//! A deploy changes the version. A *renewal* keeps it: that is a restart, or a deploy of an image tag that has moved. Both
//! pass the same phases, and `sides` tells their old copies from their new ones.
//!
//! `record` defines the row of a deploy, and `transitions` the changes to the rows. `leader` chooses the transitions from
//! what `hosts` sees of the instances and `supervisors`, and from what `judge` concludes about the balancers' counts. `running`
//! has those of a running deploy, and `upkeep` the others. `assignment` turns the rows into the orders for one supervisor.
//! `lost` has the rules for lost balancers and expired instances, and `health` those for the supervisors' health checks.
//! `exits` remembers why supervisors have exited. `migrate` reads the rows that earlier releases have stored.

mod assignment;
mod exits;
mod fleet;
mod health;
mod hosts;
mod judge;
mod leader;
mod lost;
mod migrate;
mod placements;
mod queue;
mod record;
mod running;
mod sides;
mod supervisors;
#[cfg(test)]
mod tests;
mod transitions;
mod upkeep;

pub use flux_records::{
    Placement,
    supervision::{Assignment, CopyReport, CopyState},
};

pub(crate) use self::placements::Copies;
pub use self::{
    leader::{Engine, Heard, Transition},
    record::{
        Deploy, DeployKind, DeployPlan, Ending, Findings, HISTORY_MAX, HostState, HostStatus, Lead,
        RESTART_HOLD_MS, Stage, check_version, clip,
    },
    running::{Output, Progress},
    supervisors::{SUPERVISOR_ID_KEY, SupervisorReport, VANISHED_AFTER},
    transitions::{Request, RunningCommand, ServiceDeploys, for_backup},
};
pub use registry_catalog::deploys::{DeployOutcome, Phase, Routing, ServiceOrders, Versions};
