//! Tells systemd when the start is over, and how the service is doing.
//!
//! The start is also over if it has failed or is overdue. Otherwise it would hold up the boot, no reload could repair it,
//! and systemd would stop a copy that some balancers use. The [`UnitStatus`] tells these cases apart.

use std::fmt;

use flux_runtime::systemd;

const FAILED: (&str, &str) = ("failed: ", "; trying again");
const NOT_READY: &str = "not ready: ";
const RESTARTS: &str = "restarts in the last ten minutes: ";

/// How a supervisor's service is doing. It travels as the unit's `StatusText`, whose forms other releases read and write too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum UnitStatus {
    /// The service is ready.
    #[default]
    Ready,
    /// It is ready, but its copies have exited this often recently.
    Restarted(u32),
    /// The start waits for the registry or a balancer, for this reason.
    NotReady(String),
    /// A copy has failed for this reason, and has no ready successor.
    Failed(String),
    /// Something that is no problem, such as the outcome of a reload.
    Remark(String),
}

impl UnitStatus {
    /// Reads a unit's `StatusText`.
    pub fn parse(text: &str) -> UnitStatus {
        if let Some(reason) = text.strip_prefix(FAILED.0) {
            UnitStatus::Failed(reason.strip_suffix(FAILED.1).unwrap_or(reason).to_owned())
        } else if let Some(reason) = text.strip_prefix(NOT_READY) {
            UnitStatus::NotReady(reason.to_owned())
        } else if let Some(count) = text.strip_prefix(RESTARTS).and_then(|count| count.parse().ok()) {
            UnitStatus::Restarted(count)
        } else if text.is_empty() {
            UnitStatus::Ready
        } else {
            UnitStatus::Remark(text.to_owned())
        }
    }

    /// Returns the number of restarts that the status reports, or 0.
    pub fn restarts(&self) -> u32 {
        if let UnitStatus::Restarted(count) = self { *count } else { 0 }
    }

    /// Returns whether the status reports a failure.
    pub fn has_failed(&self) -> bool {
        matches!(self, UnitStatus::Failed(_))
    }

    /// Returns whether the service lacks a ready copy.
    pub fn is_problem(&self) -> bool {
        matches!(self, UnitStatus::Failed(_) | UnitStatus::NotReady(_))
    }
}

impl fmt::Display for UnitStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UnitStatus::Ready => Ok(()),
            UnitStatus::Restarted(count) => write!(f, "{RESTARTS}{count}"),
            UnitStatus::NotReady(reason) => write!(f, "{NOT_READY}{reason}"),
            UnitStatus::Failed(reason) => write!(f, "{}{reason}{}", FAILED.0, FAILED.1),
            UnitStatus::Remark(text) => f.write_str(text),
        }
    }
}

#[derive(Clone, Default)]
pub(crate) struct Readiness {
    has_started: bool,
    status: UnitStatus,
}

impl Readiness {
    /// After a handover, the unit still has the predecessor's status, which this clears.
    pub fn new(is_successor: bool) -> Readiness {
        if is_successor {
            systemd::status("");
        }
        Readiness::default()
    }

    pub fn has_started(&self) -> bool {
        self.has_started
    }

    /// Sets the status, and ends the start.
    pub fn announce(&mut self, status: UnitStatus) {
        if status != self.status {
            systemd::status(&status.to_string());
            self.status = status;
        }
        if !std::mem::replace(&mut self.has_started, true) {
            systemd::ready();
        }
    }

    /// Ends a reload. Its outcome does not hide a problem.
    pub fn reloaded(&self, outcome: &str) {
        systemd::ready();
        if matches!(self.status, UnitStatus::Ready | UnitStatus::Restarted(_)) {
            systemd::status(outcome);
        }
    }
}
