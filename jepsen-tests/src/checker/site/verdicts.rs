//! The three things that a failure can be: a violation, excused, or expected.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::Serialize;

use crate::checker::Findings;

/// Why a failed request does not violate Served. `docs/reference/guarantees.md` lists these for users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Excuse {
    /// The operator has stopped the service, removed its route, drained all its copies, or held the request for longer
    /// than it can wait.
    Ordered,
    /// A broken release made the response.
    BrokenRelease,
    /// A copy crashed while it had a POST, or the balancer has no other copy and cannot know the replacement yet.
    CopyCrashed,
    /// The balancer crashed, and has not served the service since.
    BalancerCrashed,
    /// The link between the balancer and a copy is faulty, and health checks cannot have moved the traffic away.
    CopyUnreachable,
    /// The operator replaced copies that cannot overlap, although the balancer was cut off from the registry.
    BalancerIgnored,
}

/// A known fault of the product, which does not fail a run without `--strict`. Delete a variant with its fix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Expected {
    /// The requests that a pause has held are released at once, and overflow the queue of `--max-requests`.
    HeldRequestsOverflow,
    /// `restart` goes on and exits with 0, although the copies that it has started crash.
    RestartIgnoresCrashes,
    /// `restart` skips the copies on standby, so a rollback to them brings back the old variables.
    StandbyKeepsVariables,
}

#[derive(Debug)]
pub(super) struct Verdicts {
    is_strict: bool,
    pub findings: Findings,
    pub excused: BTreeMap<Excuse, u64>,
    pub expected: BTreeMap<Expected, u64>,
}

impl Verdicts {
    pub fn new(is_strict: bool) -> Self {
        Self { is_strict, findings: Findings::default(), excused: BTreeMap::new(), expected: BTreeMap::new() }
    }

    /// Records a violation, unless it is `expected`. A stall of the machine `during` that time may explain it.
    pub fn report(
        &mut self,
        rule: &'static str,
        expected: Option<Expected>,
        during: Option<Range<u64>>,
        what: String,
    ) {
        let what = match expected {
            Some(expected) if !self.is_strict => return *self.expected.entry(expected).or_default() += 1,
            Some(expected) => format!("{what} (known as {expected:?})"),
            None => what,
        };
        match during {
            Some(during) => self.findings.late(rule, during, what),
            None => self.findings.add(rule, what),
        }
    }
}
