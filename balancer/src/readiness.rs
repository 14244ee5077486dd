//! The state behind the readiness URL, with which keepalived and outside load balancers decide where visitors go.
//!
//! The balancer remembers who checks it, and how often. It can therefore tell when they all have seen that it is out of
//! service, whatever their intervals are.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The path of the URL.
pub const PATH: &str = "/.well-known/flux/ready";

/// The number of failed checks after which the common load balancers stop sending requests by default.
const REFUSALS_NEEDED: u32 = 3;
/// A client that checks less often than this is not waited for.
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// keepalived checks every second.
const LOCAL_CHECK_AGE_MAX: Duration = Duration::from_secs(4);
const CHECKERS_MAX: usize = 64;
/// A drained balancer has no visitors once none has come for this long.
const QUIET_TIME: Duration = Duration::from_secs(2);

/// Whether this balancer is in service, and who knows that.
#[derive(Default)]
pub struct Readiness {
    is_drained: AtomicBool,
    is_stopping: AtomicBool,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    checkers: BTreeMap<String, Checker>,
    /// The time of the last visit while the balancer is out of service, or else that of the drain.
    last_visit: Option<Instant>,
    last_local_check: Option<Instant>,
}

struct Checker {
    last: Instant,
    /// The longest time between two of its checks. It is `None` after the first.
    interval: Option<Duration>,
    /// How often it has got 503 since its last 200.
    refusals: u32,
}

impl Readiness {
    /// Returns whether the host is drained, or a shutdown has started.
    #[inline]
    pub fn is_out(&self) -> bool {
        self.is_drained() || self.is_stopping.load(Ordering::Relaxed)
    }

    /// Returns whether the host is drained, so that clients should reconnect. A shutdown tells them only once its listeners are
    /// closed, because a closing listener drops new connections.
    #[inline]
    pub fn is_drained(&self) -> bool {
        self.is_drained.load(Ordering::Relaxed)
    }

    /// Applies the host's drain, or its end.
    pub fn set_drained(&self, is_drained: bool, now: Instant) {
        if self.is_drained.swap(is_drained, Ordering::Relaxed) != is_drained {
            self.note_visit(now);
        }
    }

    /// Takes the balancer out of service for good.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Records a check by `client`, and returns its result.
    pub fn check(&self, client: &str, has_catalog: bool, now: Instant) -> bool {
        let (is_ready, mut seen) = (has_catalog && !self.is_out(), self.seen());
        if client.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback()) {
            seen.last_local_check = Some(now);
        }
        let checkers = &mut seen.checkers;
        checkers.retain(|_, it| now.saturating_duration_since(it.last) <= INTERVAL_MAX);
        if let Some(known) = checkers.get_mut(client) {
            known.interval = known.interval.max(Some(now.saturating_duration_since(known.last)));
            (known.last, known.refusals) = (now, if is_ready { 0 } else { known.refusals.saturating_add(1) });
        } else if checkers.len() < CHECKERS_MAX {
            checkers.insert(
                client.to_owned(),
                Checker { last: now, interval: None, refusals: u32::from(!is_ready) },
            );
        }
        is_ready
    }

    /// Returns whether a program on this host, such as keepalived, has just checked the balancer.
    pub fn is_checked_locally(&self, now: Instant) -> bool {
        self.seen().last_local_check.is_some_and(|at| now < at + LOCAL_CHECK_AGE_MAX)
    }

    /// Records a request or a TCP connection at a public listener.
    pub fn note_visit(&self, now: Instant) {
        self.seen().last_visit = Some(now);
    }

    /// Returns a client that checks regularly, and has not had enough failures to send its visitors elsewhere.
    pub fn unaware_checker(&self, now: Instant) -> Option<String> {
        let is_unaware = |checker: &Checker| {
            let is_due = |interval: Duration| now < checker.last + interval * 3 / 2 + Duration::from_secs(1);
            checker.refusals < REFUSALS_NEEDED && checker.interval.is_some_and(is_due)
        };
        self.seen().checkers.iter().find(|(_, checker)| is_unaware(checker)).map(|(client, _)| client.clone())
    }

    /// Describes why visitors would still notice if this balancer stopped.
    pub fn obstacle(&self, now: Instant) -> Option<String> {
        let has_visitors = self.seen().last_visit.is_some_and(|at| now < at + QUIET_TIME);
        match self.unaware_checker(now) {
            Some(client) => {
                Some(format!("the load balancer or keepalived at {client} has not seen the drain yet"))
            }
            None => has_visitors.then(|| "visitors still send requests to it".to_owned()),
        }
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drain_lasts_until_regular_checkers_know_and_visitors_stay_away() {
        let (readiness, start) = (Readiness::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let [regular, once, gone] = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];
        for (client, second) in [(regular, 0), (once, 0), (gone, 0), (gone, 2), (regular, 10)] {
            assert!(readiness.check(client, true, at(second)));
        }
        readiness.set_drained(true, at(11));
        for second in [20, 30, 40] {
            assert_eq!(readiness.unaware_checker(at(second)).as_deref(), Some(regular));
            assert!(!readiness.check(regular, true, at(second)));
        }
        readiness.note_visit(at(41));
        assert_eq!(readiness.obstacle(at(42)).unwrap(), "visitors still send requests to it");
        assert_eq!(readiness.obstacle(at(43)), None);
        readiness.set_drained(false, at(44));
        assert!(readiness.check(regular, true, at(50)) && !readiness.check(regular, false, at(60)));
    }
}
