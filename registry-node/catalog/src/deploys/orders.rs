//! What the leader has told a service's hosts, beyond the versions. It is replicated, so that the next leader goes on
//! from there.

use flux_records::{ReleaseId, json_only::is_default, supervision::Task};
use serde::{Deserialize, Serialize};

/// Part of a service's row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceOrders {
    /// The last step that the running deploy has begun on the way to starting its copies.
    pub step: StartStep,
    /// The task that has not ended. It can outlast its deploy, and no other deploy starts meanwhile.
    #[serde(rename = "duty")]
    pub assigned: Option<AssignedTask>,
    /// The only supervisor that runs the candidate so far, apart from those up to `turn`.
    pub first: Option<String>,
    /// Whether the supervisors must stop the recorded version.
    pub stops_old: bool,
    /// Only the rows of earlier releases set it. See [`ServiceOrders::end_holds`].
    pub(crate) paused: bool,
    /// Whether the latest deploy keeps the version, and has not ended.
    #[serde(rename = "restarting")]
    pub is_renewing: bool,
    /// The last supervisor that this deploy has reached, if it takes the hosts in turn.
    pub turn: Option<Turn>,
    /// The version that the last deploy has kept running.
    pub standby: Option<Standby>,
    /// The version that may start without `--before-deploy`, because that has run or the version was deployed.
    pub prepared: Option<String>,
    /// The release that goes with the recorded version.
    #[serde(skip_serializing_if = "is_default")]
    pub recorded: ReleaseId,
    /// The last task whose `--before-deploy` a user has asked to stop, or 0.
    #[serde(skip_serializing_if = "is_default")]
    pub aborted_task: u64,
    /// Like `paused`.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) has_gap: bool,
}

/// The steps before a deploy starts its copies. The last three are those of `--stop-first`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StartStep {
    /// No step has begun.
    #[default]
    None,
    /// All hosts pull the image, to learn whether its tag has moved.
    Load,
    /// One host runs `--before-deploy`.
    BeforeDeploy,
    /// All hosts load the new release, and note how their old copies respond to the checks.
    Prepare,
    /// Like `Prepare`, once that has ended. Only the rows of earlier releases have it.
    Pause,
    /// The old copies stop.
    Stop,
}

/// A task and who has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedTask {
    /// The task.
    pub task: Task,
    /// `None` if every supervisor has it.
    #[serde(rename = "follower")]
    pub supervisor: Option<String>,
    /// The host of that supervisor, or empty.
    pub host: String,
    /// 0 for the service's first start.
    pub deploy_id: u64,
}

/// A supervisor's place in a restart. Those with `--before-deploy` come first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Turn {
    /// Whether it lacks `--before-deploy`.
    pub lacks_command: bool,
    /// Its host.
    pub host: String,
    /// Its id.
    #[serde(rename = "follower")]
    pub supervisor: String,
}

/// A replaced version that was kept running. It is remembered until its instances are gone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standby {
    /// The version.
    pub version: String,
    /// How long it stays. A new leader starts that time again. `None` once the supervisors must stop it.
    pub duration_ms: Option<u32>,
}

impl ServiceOrders {
    /// Returns the version that is on standby.
    pub fn standby(&self) -> Option<&str> {
        self.standby.as_ref().filter(|it| it.duration_ms.is_some()).map(|it| it.version.as_str())
    }

    /// Has the supervisors stop the version that is on standby.
    pub fn end_standby(&mut self) {
        self.standby.iter_mut().for_each(|standby| standby.duration_ms = None);
    }

    /// Forgets what belongs to the deploy that ends.
    pub fn end_deploy(&mut self) {
        (self.step, self.first, self.stops_old, self.turn) = (StartStep::None, None, false, None);
    }
}

impl ServiceOrders {
    /// Ends the pauses that a leader of 0.1.6 or earlier has ordered, and returns whether there was one.
    pub fn end_holds(&mut self) -> bool {
        let had_any = self.has_holds();
        (self.paused, self.has_gap) = (false, false);
        had_any
    }

    pub(crate) fn has_holds(&self) -> bool {
        self.holds().contains(&true)
    }

    pub(crate) fn holds(&self) -> [bool; 2] {
        [self.paused, self.has_gap]
    }
}
