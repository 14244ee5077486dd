//! The deadlines of checks on one leader in one term, as a pure state machine.
//!
//! A check has at most one deadline. A critical check with a removal delay removes its instance at the deadline. A TTL
//! check in any other state becomes critical.
//!
//! An instance has at most one pending change. Until the caller settles it, no report for that instance is accepted and
//! none of its deadlines comes due. An accepted report therefore cannot be overtaken by a miss or a removal that was
//! decided earlier.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use failpoints::Bug;
use registry_catalog::{Check, CheckKind, Health, InstanceId, Record, Spec};

/// The maximum number of instances with a pending change. It is a quarter of the proposer's queue.
pub const PENDING_MAX: usize = 4_096;

/// The result of a report or a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The call is complete and changes nothing in the catalog.
    Accepted,
    /// The health changes. The caller must propose that and then call [`Deadlines::settle`].
    Propose,
    /// The caller must try again after a pending change is settled.
    Wait,
    /// The incarnation or its check does not exist.
    Gone,
}

/// The instances that have deadlines or checks that the leader runs.
#[derive(Debug, Default)]
pub struct Deadlines {
    instances: BTreeMap<InstanceId, Instance>,
    /// The earliest deadline of each instance that has no pending change.
    schedule: BTreeSet<(Instant, InstanceId)>,
    /// The ids with a pending change. An id stays here even if it is deregistered or registered again.
    pending: BTreeSet<InstanceId>,
}

#[derive(Debug)]
struct Instance {
    record: Arc<Record>,
    /// The deadline of each check of `record`.
    deadlines: Vec<Option<Instant>>,
}

/// Returns whether any check of `spec` can have a deadline.
pub fn has_deadlines(spec: &Spec) -> bool {
    let is_timed =
        |check: &Check| matches!(check.kind, CheckKind::Ttl { .. }) || check.remove_after_ms.is_some();
    spec.checks().iter().any(is_timed)
}

/// Returns whether the leader runs `check`.
pub fn is_probe(check: &Check) -> bool {
    matches!(check.kind, CheckKind::Http { .. } | CheckKind::Tcp { .. } | CheckKind::Grpc { .. })
}

/// Returns whether [`Deadlines`] keeps an instance with this spec.
pub fn is_tracked(spec: &Spec) -> bool {
    has_deadlines(spec) || spec.checks().iter().any(is_probe)
}

impl Deadlines {
    /// Adds or updates an instance. A new incarnation restarts all deadlines, and a change of health restarts that of
    /// its check.
    pub fn put(&mut self, record: &Arc<Record>, now: Instant) {
        let id = &record.spec.id;
        let old = self.take(id).filter(|old| old.record.reg_rev == record.reg_rev);
        if !is_tracked(&record.spec) {
            return;
        }
        let deadlines = record.spec.checks().iter().enumerate().map(|(at, check)| match &old {
            // The list of checks is fixed within an incarnation.
            Some(old) if old.record.spec.checks()[at].health == check.health => old.deadlines[at],
            _ => deadline(check, now, None),
        });
        self.insert(Instance { record: record.clone(), deadlines: deadlines.collect() });
    }

    /// Adds an instance that was registered under an earlier leader. Its deadlines get a grace period, because reports
    /// may have been lost during the election, which takes up to `election`.
    pub fn inherit(&mut self, record: &Arc<Record>, now: Instant, election: Duration) {
        self.put(record, now);
        self.update(&record.spec.id, |instance| match failpoints::is(Bug::NoGrace) {
            true => instance.deadlines.iter_mut().flatten().for_each(|due| *due = now),
            false => instance.restart(now, Some(election)),
        });
    }

    /// Removes an instance.
    pub fn remove(&mut self, id: &InstanceId) {
        self.take(id);
    }

    /// Applies the result of a check. It restarts a TTL even if the caller must wait, but never a removal delay.
    pub fn report(
        &mut self,
        id: &InstanceId,
        reg_rev: u64,
        check: &str,
        health: Health,
        now: Instant,
    ) -> Decision {
        let is_known = self.update(id, |Instance { record, deadlines }| {
            let checks = if record.reg_rev == reg_rev { record.spec.checks() } else { &[] };
            let (check, due) = checks.iter().zip(deadlines).find(|(known, _)| known.id == check)?;
            if check.health != Health::Critical {
                *due = deadline(check, now, None).max(*due);
            }
            // The balancers keep an instance that has only missed its TTL, so they must learn that it reports a failure.
            Some(check.health == health && !check.has_missed_ttl())
        });
        match is_known.flatten() {
            None => Decision::Gone,
            Some(_) if self.pending.contains(id) => Decision::Wait,
            Some(true) => Decision::Accepted,
            Some(_) if self.pending.len() >= PENDING_MAX => Decision::Wait,
            Some(_) => {
                self.set_pending(id, true);
                Decision::Propose
            }
        }
    }

    /// Asks for a proposal if a check has this health and another output. It never waits, and leaves half of the pending
    /// changes to those of health.
    pub fn explain(
        &mut self,
        id: &InstanceId,
        reg_rev: u64,
        check: &str,
        health: Health,
        output: &str,
    ) -> Decision {
        let record =
            self.instances.get(id).map(|instance| &instance.record).filter(|it| it.reg_rev == reg_rev);
        let Some(check) =
            record.and_then(|record| record.spec.checks().iter().find(|known| known.id == check))
        else {
            return Decision::Gone;
        };
        let is_busy = self.pending.contains(id) || self.pending.len() >= PENDING_MAX / 2;
        if is_busy || check.health != health || check.output == output {
            return Decision::Accepted;
        }
        self.set_pending(id, true);
        Decision::Propose
    }

    /// Restarts the TTLs and removal delays of an incarnation.
    pub fn restart(&mut self, id: &InstanceId, reg_rev: u64, now: Instant) -> Decision {
        if self.instances.get(id).is_none_or(|instance| instance.record.reg_rev != reg_rev) {
            return Decision::Gone;
        }
        self.update(id, |instance| instance.restart(now, None));
        if self.pending.contains(id) { Decision::Wait } else { Decision::Accepted }
    }

    /// Takes the instances whose deadline has passed, oldest first, each with the position of the check. The caller must
    /// propose a removal if that check is critical and a miss otherwise, and then call [`Deadlines::settle`].
    pub fn take_due(&mut self, now: Instant) -> Vec<(Arc<Record>, usize)> {
        let mut due = Vec::new();
        while self.pending.len() < PENDING_MAX
            && let Some((at, id)) = self.schedule.first().filter(|(at, _)| *at <= now).cloned()
        {
            self.set_pending(&id, true);
            let Instance { record, deadlines } = &self.instances[&id];
            let check = deadlines.iter().position(|deadline| *deadline == Some(at));
            due.push((record.clone(), check.expect("the schedule holds a deadline of the instance")));
        }
        due
    }

    /// Ends the pending change of `id`, which must have been applied or be unable to take effect. After a failure the
    /// deadlines restart, so that a leader that cannot write does not try again on every tick.
    pub fn settle(&mut self, id: &InstanceId, failed: bool, now: Instant) {
        self.set_pending(id, false);
        if failed {
            self.update(id, |instance| instance.restart(now, None));
        }
    }

    /// Discounts a time of `stall` that ended at `now` and in which no report could be received. After a stall longer
    /// than `election`, all deadlines restart as they do for a new leader.
    pub fn discount(&mut self, stall: Duration, now: Instant, election: Duration) {
        for instance in self.instances.values_mut() {
            if stall > election {
                instance.restart(now, Some(election));
            } else {
                instance
                    .deadlines
                    .iter_mut()
                    .for_each(|due| *due = due.and_then(|due| due.checked_add(stall)));
            }
        }
        // Build the set in bulk. Inserting one by one could take long enough to count as the next stall.
        let idle = self.instances.iter().filter(|(id, _)| !self.pending.contains(id));
        self.schedule = idle.filter_map(|(id, instance)| Some((instance.earliest()?, id.clone()))).collect();
    }

    /// Iterates over the records in id order.
    pub fn records(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.instances.values().map(|instance| &instance.record)
    }

    fn set_pending(&mut self, id: &InstanceId, pending: bool) {
        match pending {
            true => self.pending.insert(id.clone()),
            false => self.pending.remove(id),
        };
        self.update(id, |_| ());
    }

    /// Changes an instance, if it exists, and its place in the schedule.
    fn update<T>(&mut self, id: &InstanceId, change: impl FnOnce(&mut Instance) -> T) -> Option<T> {
        let mut instance = self.take(id)?;
        let result = change(&mut instance);
        self.insert(instance);
        Some(result)
    }

    fn take(&mut self, id: &InstanceId) -> Option<Instance> {
        let (id, instance) = self.instances.remove_entry(id)?;
        if let Some(earliest) = instance.earliest() {
            self.schedule.remove(&(earliest, id));
        }
        Some(instance)
    }

    fn insert(&mut self, instance: Instance) {
        let id = instance.record.spec.id.clone();
        if let Some(earliest) = instance.earliest().filter(|_| !self.pending.contains(&id)) {
            self.schedule.insert((earliest, id.clone()));
        }
        self.instances.insert(id, instance);
    }
}

impl Instance {
    fn earliest(&self) -> Option<Instant> {
        self.deadlines.iter().flatten().min().copied()
    }

    /// A deadline never moves earlier, so a grace period is preserved.
    fn restart(&mut self, now: Instant, election: Option<Duration>) {
        for (check, due) in self.record.spec.checks().iter().zip(&mut self.deadlines) {
            *due = deadline(check, now, election).max(*due);
        }
    }
}

/// Returns the deadline of a check that starts at `now`. After an election it is later by `election`, and for a TTL
/// also by a third of the TTL, as for a lease.
fn deadline(check: &Check, now: Instant, election: Option<Duration>) -> Option<Instant> {
    let wait = match (check.health, &check.kind) {
        (Health::Critical, _) => Duration::from_millis(check.remove_after_ms?) + election.unwrap_or_default(),
        (_, CheckKind::Ttl { ttl_ms }) => {
            let ttl = Duration::from_millis((*ttl_ms).into());
            ttl + election.map_or(Duration::ZERO, |election| ttl / 3 + election)
        }
        _ => return None,
    };
    now.checked_add(wait)
}

#[cfg(test)]
mod tests;
