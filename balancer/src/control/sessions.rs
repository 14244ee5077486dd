//! Decides how long a draining endpoint keeps its sticky sessions: until it has had no request for the idle timeout.

use std::time::{Duration, Instant};

use super::record::Record;
use crate::picker::Strategy;
use crate::pool::Endpoint;
use crate::route::{Action, Routes};

/// How often the endpoint's request counter is read, which spares the data path a timestamp per request.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The sticky sessions of a draining endpoint.
#[derive(Clone, Copy, Debug)]
pub struct KeptSessions {
    /// The value of `stickyDrainIdleTimeout`.
    pub idle_timeout: Duration,
    /// When [`KeptSessions::check`] is due.
    pub check_at: Instant,
    idle_since: Instant,
    /// [`Endpoint::served`] at the last check.
    served: u64,
}

impl KeptSessions {
    /// Starts the idle timeout of an endpoint that has just begun to drain.
    pub fn new(endpoint: &Endpoint, idle_timeout: Duration, now: Instant) -> KeptSessions {
        let check_at = now + idle_timeout.min(CHECK_INTERVAL);
        KeptSessions { idle_timeout, check_at, idle_since: now, served: endpoint.served() }
    }

    /// Returns the next state, or `None` once the idle timeout has expired.
    pub fn check(self, endpoint: &Endpoint, now: Instant) -> Option<KeptSessions> {
        if endpoint.served() != self.served || endpoint.in_flight() > 0 {
            return Some(KeptSessions::new(endpoint, self.idle_timeout, now));
        }
        let left = self.idle_timeout.saturating_sub(now.saturating_duration_since(self.idle_since));
        (!left.is_zero()).then(|| KeptSessions { check_at: now + left.min(CHECK_INTERVAL), ..self })
    }
}

/// Returns the idle timeout if a route keeps sticky sessions on the instance of `record` while it drains.
pub fn idle_timeout(routes: &Routes, record: &Record) -> Option<Duration> {
    let of_file = routes.all().iter().find_map(|route| {
        let settings = &route.load_balancing;
        let timeout = settings.sticky_drain.filter(|_| settings.strategy == Strategy::StickySessions)?;
        let Action::Forward(targets) = &route.action else { return None };
        let mut selectors = targets.iter().filter(|t| t.weight > 0).map(|t| &routes.selectors()[t.selector]);
        selectors.any(|selector| selector.matches(&record.service, &record.version)).then_some(timeout)
    });
    let service = record.service.as_str().into();
    of_file.or_else(|| {
        routes.subsets_of(&service).find_map(|(of, timeout)| timeout.filter(|_| record.is_in(of)))
    })
}
