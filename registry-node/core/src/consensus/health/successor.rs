//! Decides whether another node would be a better leader. Does no I/O.
//!
//! The other node must be strictly better, so the leadership does not move back while the faults stay the same, and does
//! not move at all for a fault that every node shares.

use std::collections::{BTreeMap, BTreeSet};

use crate::consensus::peer::links::Report;

/// The state of the current leader.
pub struct Leader {
    pub id: u64,
    /// Whether its disk hangs, or it commits nothing.
    pub is_stalled: bool,
    /// The nodes to which it has a bad link.
    pub unserved: BTreeSet<u64>,
}

/// Returns the voter that serves the most voters, among those that could commit entries and are better than `leader`.
pub fn choose(
    leader: &Leader,
    voters: &BTreeSet<u64>,
    reports: &BTreeMap<u64, Report>,
    has_caught_up: impl Fn(u64) -> bool,
) -> Option<u64> {
    let to_beat = if leader.is_stalled { 0 } else { voters.difference(&leader.unserved).count() };
    let can_store = |id: &&u64| match **id == leader.id {
        true => !leader.is_stalled,
        false => reports.get(id).is_none_or(|report| report.has_fast_disk),
    };
    let candidates = reports.iter().filter_map(|(&id, report)| {
        let served = || voters.iter().filter(|voter| **voter == id || report.serves.contains(voter));
        let can_commit = 2 * served().filter(can_store).count() > voters.len();
        let is_fit = voters.contains(&id) && report.may_lead && report.has_fast_disk && can_commit;
        (is_fit && served().count() > to_beat && has_caught_up(id)).then(|| (served().count(), id))
    });
    candidates.max().map(|(_, id)| id)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1 leads. `bad` lists the bad links, and `slow` the nodes with a hung disk.
    fn successor(voters: u64, bad: &[[u64; 2]], slow: &[u64]) -> Option<u64> {
        let voters: BTreeSet<u64> = (1..=voters).collect();
        let is_bad = |a, b| bad.contains(&[a, b]) || bad.contains(&[b, a]);
        let report = |id: u64| Report {
            serves: voters.iter().copied().filter(|other| *other != id && !is_bad(id, *other)).collect(),
            has_fast_disk: !slow.contains(&id),
            may_lead: true,
            ..Report::default()
        };
        let unserved = voters.iter().copied().filter(|id| is_bad(1, *id)).collect();
        let reports = voters.iter().skip(1).map(|id| (*id, report(*id))).collect();
        choose(&Leader { id: 1, is_stalled: slow.contains(&1), unserved }, &voters, &reports, |_| true)
    }

    #[test]
    fn leadership_moves_only_to_a_better_node() {
        assert_eq!(successor(3, &[], &[]), None);
        assert_eq!(successor(3, &[[1, 3]], &[]), Some(2), "one bad link");
        assert_eq!(successor(5, &[[1, 5], [4, 2]], &[]), Some(3), "one node has no bad link");
        assert_eq!(successor(3, &[[1, 2], [1, 3]], &[]), Some(3), "all links of the leader");
        assert_eq!(successor(3, &[], &[1]), Some(3), "the leader's disk");
        assert_eq!(successor(3, &[[2, 3]], &[]), None, "a link between followers");
        assert_eq!(successor(3, &[[1, 3], [2, 3]], &[]), None, "a follower is down");
        assert_eq!(successor(3, &[[1, 2], [1, 3], [2, 3]], &[]), None, "all links");
        assert_eq!(successor(3, &[], &[1, 2, 3]), None, "all disks");
        assert_eq!(successor(3, &[], &[1, 2]), None, "no majority has a working disk");
        assert_eq!(successor(3, &[[1, 3]], &[2]), None, "the node with both links has a slow disk");
        assert_eq!(successor(1, &[], &[1]), None, "a single node");
    }
}
