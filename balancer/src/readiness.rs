//! The state behind the readiness URL, with which outside load balancers and the guards of a floating address decide where
//! visitors go.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use flux_records::FloatingAddress;
use flux_records::floating::{GuardReply, Standing};

/// The path of the URL.
pub const PATH: &str = "/.well-known/flux/ready";

/// Checks that are further apart than this do not count as those of a load balancer.
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// The keepalived of a host without a guard checks every second.
const LOCAL_CHECK_AGE_MAX: Duration = Duration::from_secs(4);
/// A drained balancer has no visitors once none has come for this long.
const QUIET_TIME: Duration = Duration::from_secs(2);

/// Whether this balancer is in service, and whether anyone asks.
#[derive(Default)]
pub struct Readiness {
    is_drained: AtomicBool,
    is_stopping: AtomicBool,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// The last check that did not come from a guard.
    last_check: Option<Instant>,
    /// The longest time between two such checks. It is `None` after the first.
    check_interval: Option<Duration>,
    last_local_check: Option<Instant>,
    /// The time of the last visit while the balancer is out of service, or else that of the drain.
    last_visit: Option<Instant>,
    /// When a worker has last had an open request and an open stream of a visitor, while the host is drained.
    last_open_request: Option<Instant>,
    last_open_stream: Option<Instant>,
    /// When the host's drain began, and how long it must fail a load balancer's checks.
    drain: Option<(Instant, Duration)>,
    floating: Option<FloatingAddress>,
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

    /// Applies the host's drain with its `--min-unready`, or with `None` its end.
    pub fn set_drain(&self, min_unready: Option<Duration>, now: Instant) {
        let mut seen = self.seen();
        let since = seen.drain.map_or(now, |(since, _)| since);
        seen.drain = min_unready.map(|time| (since, time));
        if self.is_drained.swap(min_unready.is_some(), Ordering::Relaxed) != min_unready.is_some() {
            seen.last_visit = Some(now);
        }
    }

    /// Takes the balancer out of service for good.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Records a check by `client`, which is not a guard.
    pub fn note_check(&self, client: &str, now: Instant) {
        let mut seen = self.seen();
        if client.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback()) {
            seen.last_local_check = Some(now);
        }
        seen.check_interval = match seen.last_check.map(|last| now.saturating_duration_since(last)) {
            Some(interval) if interval <= INTERVAL_MAX => seen.check_interval.max(Some(interval)),
            _ => None,
        };
        seen.last_check = Some(now);
    }

    /// Returns whether checks keep coming, as those of a load balancer do.
    pub fn is_checked(&self, now: Instant) -> bool {
        let seen = self.seen();
        let (Some(last), Some(interval)) = (seen.last_check, seen.check_interval) else { return false };
        now < last + interval * 3 / 2 + Duration::from_secs(1)
    }

    /// Returns whether a program on this host, such as a keepalived without a guard, has just checked the balancer.
    pub fn is_checked_locally(&self, now: Instant) -> bool {
        self.seen().last_local_check.is_some_and(|at| now < at + LOCAL_CHECK_AGE_MAX)
    }

    /// Records the state of the host's floating address.
    pub fn set_floating(&self, state: Option<FloatingAddress>) {
        self.seen().floating = state;
    }

    /// Returns whether the host has its floating address, and a guard that may hand it to another host.
    pub fn may_yield_address(&self) -> bool {
        self.seen().floating.is_some_and(|it| it.is_held && it.guard.is_some_and(|guard| !guard.is_cut_off))
    }

    /// Returns the reply to the guard of `address`.
    pub fn reply_to_guard(&self, address: Option<IpAddr>, is_ready: bool) -> GuardReply {
        let standing = match self.seen().floating {
            Some(own) if is_ready && own.can_take && Some(own.address) == address => {
                if own.guard.is_some_and(|it| it.is_cut_off) { Standing::CutOff } else { Standing::Fit }
            }
            _ => Standing::Out,
        };
        GuardReply { is_drained: self.is_drained(), standing }
    }

    /// Records a request or a TCP connection at a public listener.
    pub fn note_visit(&self, now: Instant) {
        self.seen().last_visit = Some(now);
    }

    /// Records that a visitor's request is still open.
    pub fn note_open_request(&self, now: Instant) {
        self.seen().last_open_request = Some(now);
    }

    /// Records that a visitor's stream is still open.
    pub fn note_open_stream(&self, now: Instant) {
        self.seen().last_open_stream = Some(now);
    }

    /// Describes why visitors would still notice if this drained balancer stopped. A stream may never end, so streams count
    /// only for `stream_deadline` after the last visit.
    pub fn obstacle(&self, now: Instant, stream_deadline: impl FnOnce() -> Duration) -> Option<String> {
        let Seen { last_visit, last_open_request, last_open_stream, drain, .. } = *self.seen();
        let is_within = |time: Option<Instant>, limit| time.is_some_and(|at| now < at + limit);
        if is_within(last_visit, QUIET_TIME) {
            return Some("visitors still send requests to it".to_owned());
        }
        if is_within(last_open_request, QUIET_TIME) {
            return Some("it still carries requests of visitors".to_owned());
        }
        if is_within(last_open_stream, QUIET_TIME) && is_within(last_visit, stream_deadline()) {
            return Some("it still carries calls or connections of visitors".to_owned());
        }
        let (since, min_unready) = drain?;
        (now.saturating_duration_since(since) < min_unready && self.is_checked(now)).then(|| {
            let seconds = min_unready.as_secs_f32();
            format!("a load balancer checks it, and has {seconds} s to notice the drain (--min-unready)")
        })
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEADLINE: Duration = Duration::from_secs(30);

    #[test]
    fn only_a_stream_stops_counting_at_the_deadline() {
        let (readiness, start) = (Readiness::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        readiness.set_drain(Some(Duration::ZERO), start);
        for (second, is_in_use) in [(29, true), (31, false)] {
            readiness.note_open_stream(at(second));
            assert_eq!(readiness.obstacle(at(second), || DEADLINE).is_some(), is_in_use);
        }
        readiness.note_open_request(at(90));
        assert!(readiness.obstacle(at(91), || DEADLINE).is_some());
        assert_eq!(readiness.obstacle(at(93), || DEADLINE), None);
    }

    #[test]
    fn drain_lasts_its_least_time_however_many_checks_fail() {
        let (readiness, start) = (Readiness::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        // Two backends of one load balancer check every 5 s.
        let check_twice = |second| (0..2).for_each(|_| readiness.note_check("10.0.0.1", at(second)));
        [0, 5].into_iter().for_each(check_twice);
        readiness.set_drain(Some(Duration::from_secs(20)), at(6));
        for second in [10, 15, 20, 25] {
            check_twice(second);
            assert!(readiness.obstacle(at(second), || DEADLINE).unwrap().contains("has 20 s"));
        }
        assert_eq!(readiness.obstacle(at(26), || DEADLINE), None);
        readiness.note_visit(at(27));
        assert_eq!(readiness.obstacle(at(28), || DEADLINE).unwrap(), "visitors still send requests to it");
    }

    #[test]
    fn drain_does_not_wait_for_checks_that_have_ended() {
        for seconds in [&[][..], &[9], &[0, 2, 4]] {
            let (readiness, start) = (Readiness::default(), Instant::now());
            let at = |seconds| start + Duration::from_secs(seconds);
            seconds.iter().for_each(|second| readiness.note_check("10.0.0.1", at(*second)));
            readiness.set_drain(Some(Duration::from_secs(20)), at(10));
            assert_eq!(readiness.obstacle(at(12), || DEADLINE), None, "{seconds:?}");
        }
    }
}
