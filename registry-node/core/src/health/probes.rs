//! The interface between the leader's check keeper and the task that runs HTTP and TCP checks.

use std::sync::Arc;

use registry_catalog::{Check, Health, InstanceId, Record};
use tracing::debug;

use super::{
    Report,
    deadlines::is_probe,
    keeper::{CheckKeeper, Probed},
};
use crate::{cause::registry_cause, ordered_watch};

/// Identifies a probe. Probes with equal keys have the same target and settings.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProbeKey {
    term: u64,
    id: InstanceId,
    reg_rev: u64,
    check: usize,
}

/// An HTTP or TCP check to run.
#[derive(Clone, Debug)]
pub struct Probe {
    /// Changes with the leader's term and the instance's incarnation.
    pub key: ProbeKey,
    /// The instance. Its health and status may be out of date.
    pub record: Arc<Record>,
    /// The check.
    pub check: Check,
}

/// Tells the node which checks to run, and takes their results. Cheap to clone.
#[derive(Clone)]
pub struct Probes {
    keeper: CheckKeeper,
    probed: ordered_watch::Receiver<Probed>,
}

impl Probes {
    /// Creates the handle for the HTTP and TCP checks of `keeper`. Call it before [`CheckKeeper::run`].
    pub(crate) fn new(keeper: &CheckKeeper) -> Self {
        Self { keeper: keeper.clone(), probed: keeper.subscribe_probed() }
    }

    /// Waits until the set of probes changes, and returns all of them. The set is empty at first, and whenever this node
    /// is not the leader. Cancel-safe.
    pub async fn changed(&mut self) -> Vec<Probe> {
        self.probed.changed().await.expect("the keeper holds the sender");
        let probed = self.probed.borrow_and_update();
        let mut probes = Vec::new();
        for record in &probed.records {
            for (at, check) in record.spec.checks().iter().enumerate().filter(|(_, check)| is_probe(check)) {
                let key = ProbeKey {
                    term: probed.term,
                    id: record.spec.id.clone(),
                    reg_rev: record.reg_rev,
                    check: at,
                };
                probes.push(Probe { key, record: record.clone(), check: check.clone() });
            }
        }
        probes
    }

    /// Records a result, and commits it if the health or the reason of a failure has changed. A result from an earlier term or incarnation has no
    /// effect. A failure is not returned, because the next result repeats the attempt. Cancel-safe.
    pub async fn report(&self, probe: &Probe, health: Health, output: &str) {
        let cause = registry_cause("the result of a check has changed");
        let report = Report::new(&probe.record, &probe.check.id, health, output, cause);
        let mut result = self.keeper.report(probe.key.term, &report).await;
        if health != Health::Passing && matches!(result, Ok(true)) {
            result = self.keeper.explain(probe.key.term, &report).await;
        }
        if let Err(error) = result {
            debug!(instance = %report.id, check = report.check, %error, "failed to record the result of a check");
        }
    }
}
