//! Decides when a TCP connection can end before its deadline. The balancer does not know the protocol, so it goes by which
//! side has sent last.

use std::time::{Duration, Instant};

use crate::pool::DrainTimes;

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
    /// Whether the server has sent anything since `asked_at`.
    has_response: bool,
    /// When the server last sent a part that more may follow: a large one, or another without being asked again.
    partial_at: Option<Instant>,
}

impl TcpActivity {
    /// Describes a connection that was opened at `now`.
    pub fn new(now: Instant) -> TcpActivity {
        TcpActivity {
            bytes: (0, 0),
            is_answered: true,
            moved_at: now,
            asked_at: now,
            has_response: false,
            partial_at: None,
        }
    }

    /// Notes the totals from the client and to the client.
    pub fn observe(&mut self, bytes: (u64, u64), is_answered: bool, now: Instant) {
        if bytes != self.bytes {
            self.moved_at = now;
        }
        if bytes.0 != self.bytes.0 {
            (self.asked_at, self.has_response) = (now, false);
        }
        if bytes.1 != self.bytes.1 {
            if self.has_response || bytes.1 >= self.bytes.1 + LARGE_PART_BYTES {
                self.partial_at = Some(now);
            }
            self.has_response = true;
        }
        self.bytes = bytes;
        self.is_answered = is_answered;
    }

    /// Returns when it will count as quiet, or `None` while the client waits for the server.
    pub(super) fn quiet_at(&self) -> Option<Instant> {
        self.is_answered.then(|| self.moved_at + QUIET_TIME)
    }

    /// Returns when a connection that was `opened` and stays busy is closed, or `None` while its query is running. A pool
    /// never becomes quiet or ends by itself, so this spares its last query the reset at the deadline.
    pub(super) fn busy_end(&self, opened: Instant, times: DrainTimes) -> Option<Instant> {
        // A connection that the drain has only just admitted may be a short one, which needs several exchanges.
        let due = times.closing.max(opened + (times.deadline - times.closing) * 4 / 5);
        match self.partial_at {
            _ if !self.is_answered => None,
            // The result of a query that began in time may still be arriving. A normal close would look like its end.
            Some(part_at) if self.asked_at < due => Some(due.max(part_at + QUIET_TIME)),
            _ => Some(due),
        }
    }

    /// Returns when it will have been quiet for `time`.
    pub fn idle_for(&self, time: Duration) -> Option<Instant> {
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

    /// The drain begins at second 100, and has 30 s.
    #[test]
    fn busy_connection_closes_between_queries_in_the_last_five_seconds() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let times = DrainTimes::new(at(100), Duration::from_secs(30));
        for (case, opened, asked, parts, expected) in [
            ("a transaction between two statements", 0, 115, &[(115, 50)][..], Some(125)),
            ("a pool with large results", 0, 126, &[(126, 9000)], Some(125)),
            ("a query that has been running for long", 0, 50, &[], None),
            ("the same with its result", 0, 50, &[(126, 50)], Some(125)),
            ("an export that is still arriving", 0, 50, &[(126, 9000)], Some(128)),
            ("a slow download", 0, 50, &[(125, 50), (126, 100)], Some(128)),
            ("a connection that has only just opened", 124, 124, &[(124, 50)], Some(128)),
        ] {
            let mut activity = TcpActivity::new(at(opened));
            activity.observe((20, 0), false, at(asked));
            for &(second, bytes) in parts {
                activity.observe((20, bytes), true, at(second));
            }
            assert_eq!(activity.busy_end(at(opened), times), expected.map(at), "{case}");
        }
    }
}
