//! Eureka's self-preservation: the leases of Eureka's instances do not expire while too many of them miss heartbeats.
//!
//! Unlike the brake, it protects a catalog of any size. Eureka's clients drop an instance as soon as it is unlisted, so
//! a fault between them and the registry would otherwise stop calls between healthy instances.

use std::time::{Duration, Instant};

use super::{BRAKE_PERCENT, BrakeState, LeaseState, Lessor};
use crate::InstanceId;

/// How long leases are preserved while others are renewed. The silent instances then count as dead. Eureka reviews its
/// threshold at this interval.
pub const PRESERVATION_MAX: Duration = Duration::from_secs(15 * 60);

/// Fewer silent instances than this are ordinary failures, unless there are several and no others.
const SILENT_MIN: usize = 3;

/// The interval between reviews, each of which reads all leases.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// A period of self-preservation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Preservation {
    /// Its start, or the last review at which the instances of all APIs were silent.
    since: Instant,
    reviewed: Instant,
}

impl Preservation {
    pub(super) fn next_review(self) -> Instant {
        self.reviewed + REVIEW_INTERVAL
    }
}

impl Lessor {
    /// Makes self-preservation apply to a lease, until it is granted or armed again.
    pub fn mark_eureka(&mut self, id: &InstanceId) {
        if let Some(lease) = self.leases.get_mut(id) {
            lease.is_eureka = true;
        }
    }

    /// Returns the number of leases that are past their deadlines, but preserved.
    pub fn preserved(&self) -> usize {
        self.preserved.len()
    }

    /// Makes the preserved leases overdue, unless self-preservation applies.
    pub(super) fn review_preserved(&mut self, now: Instant) {
        let may_apply = !self.preserved.is_empty() && self.brake != BrakeState::Overridden;
        self.preservation = match self.preservation {
            _ if !may_apply => None,
            Some(current) if now < current.next_review() => Some(current),
            current => self.review(current.map_or(now, |current| current.since), now),
        };
        while self.preservation.is_none()
            && let Some(id) = self.preserved.pop_first()
        {
            let lease = self.leases.get_mut(&id).expect("every preserved id has a lease");
            lease.state = LeaseState::Overdue(lease.deadline);
            self.overdue.insert((lease.deadline, id));
        }
    }

    /// Clients renew after a third of the TTL. If all stop at once, each has therefore been silent for over half of its
    /// TTL when the first lease ends.
    fn review(&self, since: Instant, now: Instant) -> Option<Preservation> {
        let (mut total, mut silent, mut any_renewed) = (0, 0, false);
        for lease in self.leases.values() {
            let is_silent = lease.deadline < now + lease.ttl / 2;
            any_renewed |= !is_silent;
            total += usize::from(lease.is_eureka);
            silent += usize::from(lease.is_eureka && is_silent);
        }
        let are_many =
            (silent == total && total > 1) || (silent >= SILENT_MIN && silent * 100 > BRAKE_PERCENT * total);
        // A heartbeat through any API shows that clients can reach the registry.
        let since = if any_renewed { since } else { now };
        (are_many && now < since + PRESERVATION_MAX).then_some(Preservation { since, reviewed: now })
    }
}

#[cfg(test)]
mod tests;
