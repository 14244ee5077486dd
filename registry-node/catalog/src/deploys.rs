//! The part of deploys that every node applies: the [`Versions`] of each service, and their effect on the shares, the pauses
//! and the readers that ignore shares. The leader's decisions are in the package `registry-deploys`.

mod apply;
mod format;
mod orders;
mod versions;

pub use self::{
    format::{UnreadableRow, decode, encode},
    orders::{AssignedTask, ServiceOrders, Standby, StartStep, Turn},
    versions::{DeployOutcome, Phase, Routing, Versions},
};
