//! The failed attempts of one call, and the error that they add up to. Does no I/O.

use std::fmt::Write as _;
use std::time::Duration;

use super::{
    OVERLOAD_BACKOFF, ROUND_BACKOFF, connect_timed_out, exhausted_message, final_error, is_exhausted,
};
use crate::nodes::leader_hint::Node;
use crate::nodes::transport::Failure;
use crate::{Code, Error};

#[derive(Default)]
pub(super) struct AttemptLog {
    /// The nodes tried in the current round.
    pub(super) tried: Vec<Node>,
    /// The last error from each node, in the order of first attempt.
    errors: Vec<(Node, Error)>,
    /// The node of each attempt that has timed out.
    timeouts: Vec<Node>,
    is_read_only: bool,
    rounds: u32,
    /// Whether any attempt may have taken effect.
    outcome_unknown: bool,
    /// Whether any node has responded.
    reached: bool,
}

impl AttemptLog {
    pub(super) fn new(is_read_only: bool) -> AttemptLog {
        AttemptLog { is_read_only, ..AttemptLog::default() }
    }

    pub(super) fn record_failure(&mut self, node: Node, failure: Failure) {
        self.reached |= failure.reached;
        self.record(node, failure.error);
    }

    pub(super) fn record(&mut self, node: Node, error: Error) {
        self.outcome_unknown |= !error.had_no_effect();
        if error.code() == Code::Timeout {
            self.timeouts.push(node.clone());
        }
        match self.errors.iter_mut().find(|(other, _)| *other == node) {
            // Keep the earlier error, which is more informative.
            Some(_) if error == connect_timed_out() => {}
            Some((_, last)) => *last = error,
            None => self.errors.push((node.clone(), error)),
        }
        self.tried.push(node);
    }

    pub(super) fn next_round(&mut self) -> Duration {
        self.tried.clear();
        self.rounds += 1;
        let is_overloaded = self.errors.iter().any(|(_, error)| is_exhausted(error));
        let backoff = if is_overloaded { OVERLOAD_BACKOFF } else { ROUND_BACKOFF };
        backoff.wait(self.rounds, &mut fastrand::Rng::new())
    }

    /// Returns the timeout of the next attempt on `node`, which doubles after each timeout there.
    pub(super) fn timeout_on(&self, node: &Node, first: Duration) -> Duration {
        first * (1 << self.timeouts.iter().filter(|other| *other == node).count().min(8))
    }

    /// Returns the first certificate error, unless a node has responded, or most nodes have failed for other reasons. Those
    /// may still serve the call, and the odd one may belong to another cluster.
    pub(super) fn certificate_error(&self) -> Option<&Error> {
        let errors = self.errors.iter().map(|(_, error)| error);
        let mut refusals = errors.filter(|error| error.code() == Code::Certificate);
        let is_common = 2 * refusals.clone().count() >= self.errors.len();
        refusals.next().filter(|_| is_common && !self.reached)
    }

    /// Returns `error` as the call's result, allowing for earlier attempts that may have taken effect.
    pub(super) fn finish(&self, error: Error) -> Error {
        final_error(error, self.is_read_only, self.outcome_unknown)
    }

    pub(super) fn give_up(&self, limit: Duration) -> Error {
        if let Some(error) = self.certificate_error() {
            return self.finish(error.clone());
        }
        let mut message = exhausted_message(limit);
        for (at, (node, error)) in self.errors.iter().enumerate() {
            let separator = if at == 0 { ": " } else { "; " };
            write!(message, "{separator}{}: {error}", node.rest).expect("writing to a String cannot fail");
        }
        let last = self.errors.iter().rfind(|(_, error)| !error.is_access_error());
        let code = last.map_or(Code::Unavailable, |(_, error)| error.code());
        self.finish(Error::new(code, message).no_effect(Some(true)).retryable(Some(true)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_error_of_a_minority_does_not_end_a_call() {
        let mut attempts = AttemptLog::new(true);
        for (address, error, is_final) in [
            ("a", Error::certificate("no TLS"), true),
            ("b", connect_timed_out(), true),
            ("c", connect_timed_out(), false),
        ] {
            attempts.record(Node::parse(address).unwrap(), error);
            assert_eq!(attempts.certificate_error().is_some(), is_final, "{address}");
        }
        assert!(attempts.give_up(Duration::from_secs(1)).is_retryable());
    }
}
