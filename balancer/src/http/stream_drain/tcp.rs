//! Decides when a TCP connection can end before its deadline. The balancer does not know the protocol, so it goes by which
//! side has sent last.

use std::time::{Duration, Instant};

/// A shorter silence may be a gap in a response, or between the statements of a transaction.
const QUIET_TIME: Duration = Duration::from_secs(2);

/// A part of a response that nearly fills a packet may be followed by more.
const LARGE_PART_BYTES: u64 = 1024;

/// What has last moved on a TCP connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TcpActivity {
    /// The totals from the client and to the client.
    bytes: (u64, u64),
    /// Whether the server has sent last, and everything has been delivered.
    is_answered: bool,
    moved_at: Instant,
    asked_at: Instant,
    large_part_at: Option<Instant>,
}

impl TcpActivity {
    /// Describes a connection that was opened at `now`.
    pub fn new(now: Instant) -> TcpActivity {
        TcpActivity { bytes: (0, 0), is_answered: true, moved_at: now, asked_at: now, large_part_at: None }
    }

    /// Notes the totals from the client and to the client.
    pub fn observe(&mut self, bytes: (u64, u64), is_answered: bool, now: Instant) {
        if bytes != self.bytes {
            self.moved_at = now;
        }
        if bytes.0 != self.bytes.0 {
            self.asked_at = now;
        }
        if bytes.1 >= self.bytes.1 + LARGE_PART_BYTES {
            self.large_part_at = Some(now);
        }
        self.bytes = bytes;
        self.is_answered = is_answered;
    }

    /// Returns when it will count as quiet, or `None` while the client waits for the server.
    pub(super) fn quiet_at(&self) -> Option<Instant> {
        self.is_answered.then(|| self.moved_at + QUIET_TIME)
    }

    /// Returns when it ends in a drain that began at `since` and holds new connections, or `None` for a running query.
    /// A pool never becomes quiet or ends by itself, so waiting for that would only lengthen the outage.
    pub(super) fn held_end(&self, since: Instant, reconnect_after: Duration) -> Option<Instant> {
        let due = since + reconnect_after;
        if !self.is_answered {
            // Some clients end an exchange with a message that has no reply, as when they close a MySQL statement.
            return (self.moved_at + reconnect_after.max(QUIET_TIME) <= since).then_some(due);
        }
        match self.large_part_at {
            // The result of a query that began in time may still be arriving.
            Some(part_at) if self.asked_at < due => Some(due.max(part_at + QUIET_TIME)),
            _ => Some(due),
        }
    }

    /// Returns when it will have been quiet for `time`.
    pub(super) fn idle_for(&self, time: Duration) -> Option<Instant> {
        Some(self.quiet_at()?.max(self.moved_at + time))
    }

    /// Whether a close now would interrupt no exchange.
    pub(super) fn is_answered(&self) -> bool {
        self.is_answered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The drain begins at second 100, and `reconnectAfter` is 10 s.
    #[test]
    fn held_drain_waits_only_for_a_running_query() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        for (case, asked, answer, expected) in [
            ("a pool between two queries", 109, Some((109, 50)), Some(110)),
            ("a pool with large results", 111, Some((111, 9000)), Some(110)),
            ("a subscription", 1, Some((109, 50)), Some(110)),
            ("a message without a reply", 80, None, Some(110)),
            ("a running query", 95, None, None),
            ("an export that is still arriving", 50, Some((115, 9000)), Some(117)),
        ] {
            let mut activity = TcpActivity::new(start);
            activity.observe((20, 0), false, at(asked));
            if let Some((second, bytes)) = answer {
                activity.observe((20, bytes), true, at(second));
            }
            assert_eq!(activity.held_end(at(100), Duration::from_secs(10)), expected.map(at), "{case}");
        }
    }
}
