//! Tells systemd when the start is over, and how the service is doing.
//!
//! The start is also over if it has failed or is overdue. Otherwise it would hold up the boot, no reload could repair it,
//! and systemd would stop a copy that some balancers use. The status text tells these cases apart.

use flux_runtime::systemd;

/// Begins the status while a copy that has failed has no ready successor.
pub(crate) const FAILED: &str = "failed: ";

/// Begins the status while the start waits for the registry or a balancer.
pub(crate) const NOT_READY: &str = "not ready: ";

#[derive(Clone, Default)]
pub(super) struct Readiness {
    has_started: bool,
    /// Empty while the service is ready.
    status: String,
}

impl Readiness {
    pub fn has_started(&self) -> bool {
        self.has_started
    }

    /// Sets the status, and ends the start.
    pub fn announce(&mut self, status: String) {
        if status != self.status {
            systemd::status(&status);
            self.status = status;
        }
        if !std::mem::replace(&mut self.has_started, true) {
            systemd::ready();
        }
    }

    /// Ends a reload. Its outcome does not hide a problem.
    pub fn reloaded(&self, outcome: &str) {
        systemd::ready();
        if self.status.is_empty() {
            systemd::status(outcome);
        }
    }
}
