//! Scripted runs: one fixed fault, with the calls that it must affect. A script replaces the random schedule, so that a
//! bug that needs this coincidence shows in every run.

use std::time::Duration;

use super::faults::{Action, Fault, Scope};
use super::nemesis::Profile;
use super::workload::Focus;

/// A fault and its workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Script {
    /// Partition the leader until the other nodes have taken writes, while a client keeps reading from it.
    IsolatedLeader,
    /// Drop the leader's responses while pipelines register, so that they send the same writes to another node.
    LostResponses,
}

/// Long enough for an election and many writes, or for a pipeline to try a second node.
const FAULT_DURATION: Duration = Duration::from_secs(6);

impl Script {
    /// Returns the profile that has the script's fault.
    pub fn profile(self) -> Profile {
        match self {
            Self::IsolatedLeader => Profile::Partition,
            Self::LostResponses => Profile::Clients,
        }
    }

    /// Returns the only fault of the run.
    pub fn fault(self, seed: u64) -> Fault {
        let action = match self {
            Self::IsolatedLeader => Action::Cut,
            Self::LostResponses => Action::Answers,
        };
        let mut rng = super::rng(seed, "script");
        let (rule, machine) = (action.rule(&mut rng), action.machine(&mut rng));
        let (at, lasts) = (Duration::ZERO, FAULT_DURATION);
        Fault { id: 1, at, lasts, action, scope: Scope::Leader, rule, machine, alone: false }
    }

    /// Returns the calls of the first client that is bound to each node.
    pub fn node_focus(self) -> Option<Focus> {
        (self == Self::IsolatedLeader).then_some(Focus::Lists)
    }

    /// Returns the calls of the clients with a pipeline.
    pub fn pipeline_focus(self) -> Option<Focus> {
        (self == Self::LostResponses).then_some(Focus::Registrations)
    }
}
