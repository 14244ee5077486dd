//! The two things that a failure can be: a violation, or excused.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::Serialize;

use crate::checker::Findings;

/// Why a failed request does not violate Served or Whole. `docs/reference/guarantees.md` lists these for users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Excuse {
    /// The operator has stopped the service, removed its route, taken its last copy away with a command that has no
    /// guard, or held the request for longer than it can wait.
    Ordered,
    /// A broken release made the response.
    BrokenRelease,
    /// A copy crashed with a request that cannot be repeated, or the balancer or caller has no other copy and cannot
    /// know the replacement within the time for which requests wait.
    CopyCrashed,
    /// A copy hangs, and health checks cannot have moved the traffic away, or no other copy can be ready yet.
    CopyHung,
    /// The caller picked a copy that had just crashed, or crashed with the request. The SDK repeats no request.
    PickCrashed,
    /// The balancer crashed, and has not served the service since.
    BalancerCrashed,
    /// The link between the balancer and a copy is faulty, and health checks cannot have moved the traffic away.
    CopyUnreachable,
    /// The balancer was cut off from the registry when a copy was replaced. It had the request open there, or the next copy
    /// took longer than a balancer waits after a crash, or it has closed the TCP connections of that primary on its return.
    DrainMissed,
    /// The balancer accepted no connection, because it was finishing its requests after SIGTERM, stopped or starting again.
    BalancerRestarted,
    /// A WebSocket, the event stream of a GET or a quiet TCP connection was ended by a drain or a restart.
    Reconnects,
    /// The request outlasted the `--deadline` of its copy, or the `drainGrace` of its balancer. A busy TCP connection
    /// may end in the last seconds of that deadline.
    PastDeadline,
    /// The copy that had the session in its memory was being replaced, or was drained, dead or unreachable.
    SessionMoved,
    /// A copy cannot renew its lease, and the balancer cannot keep it: a tag selects it, the balancer has started
    /// without state since, or their link was cut meanwhile.
    LeaseExpired,
    /// Another program has the port of a dead copy, whose supervisor is dead too, and the balancer cannot know that.
    PortReused,
}

/// Counts the deploys and restarts of good releases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Promotions {
    /// Those whose command was left to end.
    pub good: u64,
    /// Those of them that Promoted has judged.
    pub judged: u64,
    /// Those of them that ran during a fault.
    pub judged_among_faults: u64,
}

#[derive(Debug, Default)]
pub(super) struct Verdicts {
    pub findings: Findings,
    pub excused: BTreeMap<Excuse, u64>,
    pub promotions: Promotions,
}

impl Verdicts {
    /// Records a violation. A stall of the machine `during` that time may explain it.
    pub fn report(&mut self, rule: &'static str, during: Option<Range<u64>>, what: String) {
        match during {
            Some(during) => self.findings.late(rule, during, what),
            None => self.findings.add(rule, what),
        }
    }
}
