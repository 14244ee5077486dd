//! The leader's lease deadlines, as a pure state machine.
//!
//! Deadlines use monotonic time and are not replicated. A new leader restarts every lease with a grace period, so a
//! leader change only extends deadlines and never removes an instance that keeps sending heartbeats. The lessor does
//! not modify the catalog. The caller proposes each expiry, and until then a late heartbeat still renews the lease.
//!
//! A renewal is one lookup. It updates the deadline but not the lease's position in the schedule. When that position
//! comes due, the lease is rescheduled at its current deadline.
//!
//! # Why not a timer wheel
//! A revoked lease would stay in its bucket until the bucket came due, so an instance that registers and deregisters in
//! a loop with a one-hour TTL would fill memory. An ordered set removes the entry immediately.

mod preservation;

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    time::{Duration, Instant},
};

use failpoints::Bug;

pub use self::preservation::PRESERVATION_MAX;
use self::preservation::Preservation;
use crate::InstanceId;

/// The brake (mass-expiry protection) engages when more than this percentage of all leases expire within one TTL.
pub const BRAKE_PERCENT: usize = 15;

/// The brake also requires more than this many expiries, because half of a small system can really fail at once.
pub const BRAKE_INSTANCES: usize = 50;

/// Upper bound on the TTL that the brake uses. The brake delays every expiry, so abandoned one-hour leases would
/// otherwise keep all dead instances listed for an hour. It still detects a network failure among one-hour leases:
/// heartbeats are sent every third of the TTL, so a quarter of those leases expire within this time.
const BRAKE_TTL_MAX: Duration = Duration::from_secs(300);

/// Expiries per second after the brake's pause. Expiring 300 000 instances takes 5 minutes, which gives an operator
/// time to react.
pub const BRAKE_RATE_PER_S: u128 = 1_000;

/// The result of a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The lease is valid for at least its TTL from now.
    Renewed,
    /// The lease does not exist or belongs to another incarnation.
    Lost,
    /// The lease's expiry has been proposed. The caller must wait for the outcome and retry.
    Expiring,
}

/// The state of mass-expiry protection. Many simultaneous expiries are more likely a network failure than dead
/// instances.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BrakeState {
    /// Leases expire without delay.
    #[default]
    Released,
    /// No lease expires until the pause ends.
    Paused {
        /// The end of the pause.
        until: Instant,
        /// The TTL that determined the length of the pause.
        ttl: Duration,
    },
    /// At most 1 000 leases expire per second.
    Slow {
        /// The time from which the expiry allowance accumulates.
        since: Instant,
        /// The TTL over which expiries are counted.
        ttl: Duration,
    },
    /// An operator has forced all overdue leases to expire.
    Overridden,
}

/// The leases of one leader in one term.
#[derive(Debug, Default)]
pub struct Lessor {
    leases: HashMap<InstanceId, Lease>,
    /// Active leases, ordered by the time of their next check, which is never after their deadline.
    scheduled: BTreeSet<(Instant, InstanceId)>,
    /// Leases past their deadlines whose expiry is not proposed yet.
    overdue: BTreeSet<(Instant, InstanceId)>,
    /// Times and counts of the expiries within the last TTL, for the brake.
    taken: VecDeque<(Instant, usize)>,
    brake: BrakeState,
    /// Leases past their deadlines that self-preservation keeps.
    preserved: BTreeSet<InstanceId>,
    /// Set while `preserved` is not empty.
    preservation: Option<Preservation>,
}

#[derive(Debug)]
struct Lease {
    reg_rev: u64,
    ttl: Duration,
    deadline: Instant,
    state: LeaseState,
    /// Whether self-preservation applies.
    is_eureka: bool,
}

impl Lease {
    fn scheduled(reg_rev: u64, ttl: Duration, deadline: Instant) -> Lease {
        Lease { reg_rev, ttl, deadline, state: LeaseState::Scheduled(deadline), is_eureka: false }
    }
}

/// The set that holds a lease. The instant is the lease's key in that set.
#[derive(Clone, Copy, Debug)]
enum LeaseState {
    Scheduled(Instant),
    Overdue(Instant),
    Preserved,
    Expiring,
}

impl Lessor {
    /// Creates a lessor without leases.
    pub fn new() -> Lessor {
        Lessor::default()
    }

    /// Grants incarnation `reg_rev` a lease of `ttl` from `now`, replacing the lease of an earlier incarnation. A grant
    /// for an older incarnation is ignored, and one for the current incarnation can only extend the lease.
    pub fn grant(&mut self, id: InstanceId, reg_rev: u64, ttl: Duration, now: Instant) {
        let mut deadline = now + ttl;
        if let Some(lease) = self.leases.get_mut(&id) {
            if lease.reg_rev > reg_rev {
                return;
            }
            if lease.reg_rev == reg_rev {
                deadline = deadline.max(lease.deadline);
            }
            // Like a renewal, this keeps a position in the schedule that comes due in time.
            if matches!(lease.state, LeaseState::Scheduled(key) if key <= deadline) {
                (lease.reg_rev, lease.ttl, lease.deadline, lease.is_eureka) = (reg_rev, ttl, deadline, false);
                return;
            }
        }
        self.remove(&id);
        self.arm(id, reg_rev, ttl, deadline);
    }

    /// Revokes the lease if it belongs to incarnation `reg_rev`.
    pub fn revoke(&mut self, id: &InstanceId, reg_rev: u64) {
        if self.leases.get(id).is_some_and(|lease| lease.reg_rev == reg_rev) {
            self.remove(id);
        }
    }

    /// Renews the lease of incarnation `reg_rev`, or of any incarnation if it is `None`. A deadline never moves
    /// earlier, so a new leader's grace period is preserved.
    pub fn renew(&mut self, id: &InstanceId, reg_rev: Option<u64>, now: Instant) -> Renewal {
        let Some(lease) = self.leases.get_mut(id) else { return Renewal::Lost };
        if reg_rev.is_some_and(|reg_rev| reg_rev != lease.reg_rev) {
            return Renewal::Lost;
        }
        match lease.state {
            LeaseState::Expiring => return Renewal::Expiring,
            LeaseState::Scheduled(_) => lease.deadline = lease.deadline.max(now + lease.ttl),
            LeaseState::Overdue(key) => {
                lease.deadline = now + lease.ttl;
                lease.state = LeaseState::Scheduled(lease.deadline);
                self.scheduled.insert((lease.deadline, id.clone()));
                self.overdue.remove(&(key, id.clone()));
            }
            LeaseState::Preserved => {
                lease.deadline = now + lease.ttl;
                lease.state = LeaseState::Scheduled(lease.deadline);
                self.scheduled.insert((lease.deadline, id.clone()));
                self.preserved.remove(id);
            }
        }
        Renewal::Renewed
    }

    /// Replaces all leases with `instances`, given as (id, reg_rev, ttl). Each deadline is `now` plus the TTL, a third
    /// of the TTL for a heartbeat in transit, and `grace`. A new leader calls this after applying the first entry of
    /// its term.
    pub fn arm_all(
        &mut self,
        instances: impl IntoIterator<Item = (InstanceId, u64, Duration)>,
        now: Instant,
        grace: Duration,
    ) {
        self.clear();
        self.leases.extend(instances.into_iter().map(|(id, reg_rev, ttl)| {
            let late = if failpoints::is(Bug::NoGrace) { Duration::ZERO } else { ttl + ttl / 3 + grace };
            let deadline = now + late;
            (id, Lease::scheduled(reg_rev, ttl, deadline))
        }));
        // Build the set in bulk. Inserting one by one takes half a second for a large registry.
        self.scheduled = self.leases.iter().map(|(id, lease)| (lease.deadline, id.clone())).collect();
    }

    /// Repeats [`Lessor::arm_all`] within a term. Expiring leases stay expiring, because their expiry may still be
    /// applied.
    pub fn rearm_all(
        &mut self,
        instances: impl IntoIterator<Item = (InstanceId, u64, Duration)>,
        now: Instant,
        grace: Duration,
    ) {
        let expiring = |(id, lease): (&InstanceId, &Lease)| {
            matches!(lease.state, LeaseState::Expiring).then(|| (id.clone(), lease.reg_rev))
        };
        let expiring: Vec<_> = self.leases.iter().filter_map(expiring).collect();
        self.arm_all(instances, now, grace);
        for (id, reg_rev) in expiring {
            if let Some(lease) = self.leases.get_mut(&id).filter(|lease| lease.reg_rev == reg_rev) {
                self.scheduled.remove(&(lease.deadline, id));
                lease.state = LeaseState::Expiring;
            }
        }
    }

    /// Takes up to `limit` overdue leases, oldest first, for the caller to propose their expiry. The brake may reduce
    /// the number. These leases cannot be renewed until the caller resolves each with a revoke or grant (the outcome
    /// was applied) or with [`Lessor::expiry_failed`].
    pub fn take_overdue(&mut self, now: Instant, limit: usize) -> Vec<(InstanceId, u64)> {
        self.collect_overdue(now);
        self.review_preserved(now);
        let allowed = self.brake_allowance(now).min(limit);
        let mut victims = Vec::with_capacity(allowed.min(self.overdue.len()));
        while victims.len() < allowed
            && let Some((_, id)) = self.overdue.pop_first()
        {
            let lease = self.leases.get_mut(&id).expect("every overdue id has a lease");
            lease.state = LeaseState::Expiring;
            victims.push((id, lease.reg_rev));
        }
        self.note_taken(now, victims.len());
        victims
    }

    /// Restarts, with a full TTL from `now`, the `victims` that are still the same incarnation and still expiring. Call
    /// it only if the expiry can never be applied, because later renewals are reported as successful.
    pub fn expiry_failed(&mut self, victims: &[(InstanceId, u64)], now: Instant) {
        for (id, reg_rev) in victims {
            let Some(lease) = self.leases.get_mut(id) else { continue };
            if lease.reg_rev == *reg_rev && matches!(lease.state, LeaseState::Expiring) {
                lease.deadline = now + lease.ttl;
                lease.state = LeaseState::Scheduled(lease.deadline);
                self.scheduled.insert((lease.deadline, id.clone()));
            }
        }
    }

    /// Extends every deadline and the brake's pause, to discount time in which heartbeats could not be received.
    pub fn postpone_all(&mut self, by: Duration) {
        if let BrakeState::Paused { until, .. } = &mut self.brake {
            *until += by;
        }
        for (id, lease) in &mut self.leases {
            lease.deadline += by;
            match lease.state {
                LeaseState::Overdue(key) => self.overdue.remove(&(key, id.clone())),
                LeaseState::Preserved => self.preserved.remove(id),
                LeaseState::Scheduled(_) | LeaseState::Expiring => continue,
            };
            self.scheduled.insert((lease.deadline, id.clone()));
            lease.state = LeaseState::Scheduled(lease.deadline);
        }
    }

    /// Lets all overdue leases expire immediately, at an operator's request. The brake is reset afterwards.
    pub fn override_brake(&mut self) {
        self.brake = BrakeState::Overridden;
    }

    /// Returns a lower bound for the time at which [`Lessor::take_overdue`] can next return a lease.
    pub fn next_due(&self) -> Option<Instant> {
        let review = self.preservation.map(Preservation::next_review);
        let scheduled = self.scheduled.first().map(|(key, _)| *key).into_iter().chain(review).min();
        let overdue = self.overdue.first().map(|(key, _)| *key);
        match (self.brake, overdue) {
            (_, None) => scheduled,
            // No lease expires during the pause. Leases that come due meanwhile are checked when it ends.
            (BrakeState::Paused { until, .. }, Some(_)) => Some(until),
            (_, Some(overdue)) => Some(overdue),
        }
    }

    /// Returns the number of leases, including expiring ones.
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Returns whether there are no leases.
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Returns the number of overdue leases whose expiry has not been proposed.
    pub fn overdue(&self) -> usize {
        self.overdue.len()
    }

    /// Returns the state of the brake.
    pub fn brake(&self) -> BrakeState {
        self.brake
    }

    /// Removes all leases and releases the brake, after a loss of leadership.
    pub fn clear(&mut self) {
        *self = Lessor::new();
    }

    fn arm(&mut self, id: InstanceId, reg_rev: u64, ttl: Duration, deadline: Instant) {
        self.scheduled.insert((deadline, id.clone()));
        self.leases.insert(id, Lease::scheduled(reg_rev, ttl, deadline));
    }

    fn remove(&mut self, id: &InstanceId) {
        let Some(lease) = self.leases.remove(id) else { return };
        match lease.state {
            LeaseState::Scheduled(key) => self.scheduled.remove(&(key, id.clone())),
            LeaseState::Overdue(key) => self.overdue.remove(&(key, id.clone())),
            LeaseState::Preserved => self.preserved.remove(id),
            LeaseState::Expiring => true,
        };
    }

    /// Checks each lease that is due, and marks it overdue or reschedules it at its current deadline.
    fn collect_overdue(&mut self, now: Instant) {
        while self.scheduled.first().is_some_and(|(key, _)| *key <= now)
            && let Some((_, id)) = self.scheduled.pop_first()
        {
            let lease = self.leases.get_mut(&id).expect("every scheduled id has a lease");
            if lease.deadline <= now && lease.is_eureka {
                lease.state = LeaseState::Preserved;
                self.preserved.insert(id);
            } else if lease.deadline <= now {
                lease.state = LeaseState::Overdue(lease.deadline);
                self.overdue.insert((lease.deadline, id));
            } else {
                lease.state = LeaseState::Scheduled(lease.deadline);
                self.scheduled.insert((lease.deadline, id));
            }
        }
    }

    /// Advances the brake to `now` and returns how many leases may expire.
    fn brake_allowance(&mut self, now: Instant) -> usize {
        let brake = self.brake;
        match brake {
            BrakeState::Overridden => usize::MAX,
            BrakeState::Released => match self.shortest_overdue_ttl() {
                Some(ttl) if self.is_mass_expiry(now, ttl) => {
                    self.brake = BrakeState::Paused { until: now + ttl, ttl };
                    0
                }
                _ => usize::MAX,
            },
            BrakeState::Paused { until, .. } if now < until => 0,
            BrakeState::Paused { until, ttl } => {
                self.brake = BrakeState::Slow { since: until, ttl };
                self.brake_allowance(now)
            }
            BrakeState::Slow { ttl, .. } if !self.is_mass_expiry(now, ttl) => {
                self.brake = BrakeState::Released;
                usize::MAX
            }
            BrakeState::Slow { since, .. } => {
                // Cap the allowance at one second's worth, regardless of the time since the last call.
                let passed_ms = now.saturating_duration_since(since).as_millis().min(1_000);
                (passed_ms * BRAKE_RATE_PER_S / 1_000) as usize
            }
        }
    }

    fn note_taken(&mut self, now: Instant, count: usize) {
        if self.brake == BrakeState::Overridden && self.overdue.is_empty() {
            self.taken.clear();
            self.brake = BrakeState::Released;
            return;
        }
        if count == 0 {
            return;
        }
        if let BrakeState::Slow { ttl, .. } = self.brake {
            self.brake = BrakeState::Slow { since: now, ttl };
        }
        self.taken.push_back((now, count));
    }

    /// Returns whether the expiries within the last `ttl` exceed the brake's thresholds.
    fn is_mass_expiry(&mut self, now: Instant, ttl: Duration) -> bool {
        while self.taken.front().is_some_and(|(at, _)| *at + ttl < now) {
            self.taken.pop_front();
        }
        let taken: usize = self.taken.iter().map(|(_, count)| count).sum();
        let out = taken + self.overdue.len();
        out > BRAKE_INSTANCES && out * 100 > BRAKE_PERCENT * (self.leases.len() + taken)
    }

    /// Returns the shortest TTL among overdue leases, so that one long lease does not delay all other expiries.
    fn shortest_overdue_ttl(&self) -> Option<Duration> {
        self.overdue.iter().map(|(_, id)| self.leases[id].ttl.min(BRAKE_TTL_MAX)).min()
    }
}

#[cfg(test)]
mod tests;
