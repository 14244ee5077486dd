//! Checks the invariants of TTL checks from what the clients saw and what the log contains.
//!
//! The checker may learn of an entry before or after a client receives a response that it contradicts, so both are kept
//! and compared whenever either arrives.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use registry_catalog::{Catalog, Command, Event, EventKind, Health, InstanceId, Proposal, Record};
use registry_core::registry::Lookup;

use crate::params::{CHECK_TTL, CHECKED_SERVICE, REMOVE_AFTER};

/// The checker sees an entry up to one of its ticks after the leader has applied it.
const SEEN_LATE: Duration = Duration::from_millis(10);

/// The check workload's history in one run. Each method fails with the violation that it finds.
#[derive(Default)]
pub struct CheckHistory {
    /// The acknowledged reports, each with the leader's revision and the time when it was sent.
    reports: Vec<(InstanceId, u64, Duration)>,
    /// The misses, each with its revision and the time when it was first on a disk.
    misses: Vec<(InstanceId, u64, Duration)>,
    /// By `reg_rev`: the earliest time at which the removal delay can have started last.
    delay_began: BTreeMap<u64, Duration>,
    /// By `reg_rev`: when the removal was first on a disk.
    removed: BTreeMap<u64, Duration>,
    /// The service's revision at each revision of the catalog after 0.
    service_revisions: Vec<u64>,
}

impl CheckHistory {
    /// Returns the numbers of misses and removals.
    pub fn counts(&self) -> (u64, u64) {
        (self.misses.len() as u64, self.removed.len() as u64)
    }

    /// Records an acknowledged report that was sent at `called`.
    pub fn reported(&mut self, id: InstanceId, revision: u64, called: Duration) -> Result<(), String> {
        let report = (id, revision, called);
        self.reports.push(report.clone());
        self.misses.iter().try_for_each(|miss| check_miss(&report, miss))
    }

    /// Records an acknowledged registration that was sent at `called`.
    pub fn registered(&mut self, reg_rev: u64, called: Duration) -> Result<(), String> {
        let began = self.delay_began.entry(reg_rev).or_default();
        *began = called.max(*began);
        self.check_removal(reg_rev)
    }

    /// Records a proposal that created a revision. Its entry has `term`, and was first on a disk at `seen`. The first
    /// entry of that term was at `term_began`.
    pub fn committed(
        &mut self,
        proposal: &Proposal,
        events: &[Event],
        catalog: &Catalog,
        (term, term_began, seen): (u64, Duration, Duration),
    ) -> Result<(), String> {
        let (before, after) =
            (self.service_revision(catalog.revision() - 1), catalog.service_revision(CHECKED_SERVICE));
        self.service_revisions.push(after);
        if after < before {
            return Err(format!("K4: the revision of a service fell from {before} to {after}"));
        }
        for Event { revision, kind, record, .. } in
            events.iter().filter(|event| event.record.spec.is_persistent())
        {
            let (id, is_critical) = (&record.spec.id, record.spec.health() == Health::Critical);
            if after != *revision {
                return Err(format!(
                    "K4: {id} changed at revision {revision}, but its service is at {after}"
                ));
            }
            match (kind, &proposal.command) {
                (EventKind::Expire, _) if !is_critical || seen < term_began + REMOVE_AFTER => {
                    return Err(format!(
                        "K2: {record:?} was removed at {seen:?}; the term began at {term_began:?}"
                    ));
                }
                (EventKind::Expire, _) => {
                    self.removed.insert(record.reg_rev, seen);
                    self.check_removal(record.reg_rev)?;
                }
                (_, Command::SetHealth { term: proposed, .. }) if *proposed != term => {
                    return Err(format!(
                        "K3: a change of health of term {proposed} took effect in term {term}"
                    ));
                }
                (_, Command::SetHealth { .. }) if proposal.cause.by == "registry" => {
                    if seen < term_began + CHECK_TTL {
                        return Err(format!(
                            "K1: {id} missed its TTL at {seen:?}; the term began at {term_began:?}"
                        ));
                    }
                    let miss = (id.clone(), *revision, seen);
                    self.misses.push(miss.clone());
                    self.reports.iter().try_for_each(|report| check_miss(report, &miss))?;
                }
                _ => {}
            }
            if *kind == EventKind::Put && is_critical {
                self.registered(record.reg_rev, seen.saturating_sub(SEEN_LATE))?;
            }
        }
        Ok(())
    }

    /// K4: a lookup on any node shows the service's records and revision as of the catalog's `revision`, at which the
    /// catalog has `records`.
    pub fn looked_up(&self, revision: u64, records: &[Arc<Record>], found: &Lookup) -> Result<(), String> {
        let records =
            records.iter().filter(|record| record.service().as_str().eq_ignore_ascii_case(CHECKED_SERVICE));
        let expected = self.service_revision(revision) + 1;
        match found.revision == expected && records.eq(&found.records) {
            true => Ok(()),
            false => {
                Err(format!("K4: a lookup at revision {revision} returned {found:?}, expected {expected}"))
            }
        }
    }

    fn service_revision(&self, revision: u64) -> u64 {
        revision.checked_sub(1).map_or(0, |at| self.service_revisions[at as usize])
    }

    /// K2: an incarnation is removed only after the delay since it became critical or was last registered.
    fn check_removal(&self, reg_rev: u64) -> Result<(), String> {
        match (self.removed.get(&reg_rev), self.delay_began.get(&reg_rev)) {
            (Some(removed), Some(began)) if *removed < *began + REMOVE_AFTER => Err(format!(
                "K2: incarnation {reg_rev} was removed at {removed:?}, but its delay began at {began:?}"
            )),
            _ => Ok(()),
        }
    }
}

/// K1: no miss follows an acknowledged report within the TTL.
fn check_miss(
    report: &(InstanceId, u64, Duration),
    miss: &(InstanceId, u64, Duration),
) -> Result<(), String> {
    let ((id, acknowledged, called), (missed_id, missed, seen)) = (report, miss);
    match id == missed_id && missed > acknowledged && *seen < *called + CHECK_TTL {
        true => Err(format!("K1: {id} missed its TTL at {seen:?} although it was reported at {called:?}")),
        false => Ok(()),
    }
}
