//! Decides whether this host should have the floating address. Does no I/O.
//!
//! A host stands aside while its balancer is not ready, or while it is cut off and another host is better placed. A holder
//! that is not ready keeps the address while it knows that no other host can take it.

use flux_records::floating::{Obstacle, Standing};

/// A balancer counts as not ready after so many failed checks in a row.
const UNREADY_ROUNDS: u32 = 2;
/// How long a holder that is not ready keeps the address for lack of another host. That covers a restart of its balancer. The
/// limit is for a firewall that refuses the checks, as a host without a running balancer does.
const KEEP_ROUNDS: u32 = 30;
/// How long a holder must be cut off before it yields. If a whole network has failed, the others report that by then.
const YIELD_ROUNDS: u32 = 5;
/// How long a host keeps its lower priority after a repair. Two holders hear each other within that time.
const REPAIR_ROUNDS: u32 = 5;

/// The priorities of the hosts are this far apart, so that two do not take a vacant address at the same instant.
const PRIORITY_STEP: usize = 5;
const PRIORITY_STEPS_MAX: usize = 12;
/// It exceeds the distance between the highest priority and the lowest.
const PENALTY: i32 = 70;
/// This change of its priority puts keepalived in the state FAULT.
const FAULT: i32 = -254;

/// Returns the priority of a host that has `lower_peers` peers with a lower address.
pub(in crate::float) fn base_priority(lower_peers: usize) -> usize {
    250 - PRIORITY_STEP * lower_peers.min(PRIORITY_STEPS_MAX)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Balancer {
    Ready,
    Drained,
    Unready,
}

/// What the checks of one second have found.
#[derive(Clone, Copy, Debug)]
pub(super) struct Round {
    pub balancer: Balancer,
    pub is_holder: bool,
    /// Whether this host reaches no majority of the hosts on one of its networks.
    pub is_cut_off: bool,
    /// The best standing among the other hosts that have responded on any network.
    pub best_peer: Standing,
    /// Whether a peer has neither accepted nor refused the check. A firewall may hide a host that can take the address.
    pub has_silent_peer: bool,
    /// Whether a ready balancer responds at the floating address, while VRRP runs on the cluster's network.
    pub may_miss_holder: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Fit,
    /// The host may have the address, for lack of a better one. If a split network has had two holders, the lower priority
    /// leaves the address with a host that was not cut off, or else with the one that has held it before.
    LastResort {
        was_holder: bool,
    },
    /// The host may not hear a holder that serves. It can take the address once that holder has failed.
    Waits,
    StandsAside(Obstacle),
}

impl Verdict {
    pub fn priority_change(self) -> i32 {
        match self {
            Verdict::Fit => 0,
            Verdict::LastResort { was_holder: true } => -PENALTY,
            Verdict::LastResort { was_holder: false } => -2 * PENALTY,
            Verdict::Waits | Verdict::StandsAside(_) => FAULT,
        }
    }

    pub fn description(self) -> &'static str {
        match self {
            Verdict::Fit => "this host may have the address",
            Verdict::LastResort { .. } => {
                "this host reaches too few of the others, and may have the address as a last resort"
            }
            Verdict::Waits => {
                "this host reaches too few of the others, and waits while another host serves the address"
            }
            Verdict::StandsAside(Obstacle::CutOff) => {
                "this host stands aside, because it reaches too few of the others"
            }
            Verdict::StandsAside(_) => "this host stands aside, because its balancer is not ready",
        }
    }
}

pub(super) struct Judge {
    unready_rounds: u32,
    cut_off_rounds: u32,
    /// The rounds for which the host still counts as cut off, and whether it held the address when that began.
    penalty: Option<(u32, bool)>,
}

impl Judge {
    /// A standby must first pass a check, whereas a holder must first fail some.
    pub fn new(is_holder: bool) -> Judge {
        Judge { unready_rounds: if is_holder { 0 } else { UNREADY_ROUNDS }, cut_off_rounds: 0, penalty: None }
    }

    pub fn decide(&mut self, round: &Round) -> Verdict {
        let count = |rounds: u32, lasts: bool| if lasts { rounds.saturating_add(1) } else { 0 };
        self.unready_rounds = count(self.unready_rounds, round.balancer != Balancer::Ready);
        self.cut_off_rounds = count(self.cut_off_rounds, round.is_cut_off);
        self.penalty = match self.penalty {
            Some((_, was_holder)) if round.is_cut_off => Some((REPAIR_ROUNDS, was_holder)),
            None if round.is_cut_off => Some((REPAIR_ROUNDS, round.is_holder)),
            Some((rounds @ 1.., was_holder)) => Some((rounds - 1, was_holder)),
            _ => None,
        };

        let is_only_choice = round.best_peer == Standing::Out && !round.has_silent_peer;
        let keeps_it = round.is_holder && is_only_choice && self.unready_rounds < KEEP_ROUNDS;
        if round.balancer == Balancer::Drained || self.unready_rounds >= UNREADY_ROUNDS && !keeps_it {
            return Verdict::StandsAside(Obstacle::Unready);
        }
        let rounds_to_yield = if round.is_holder { YIELD_ROUNDS } else { 1 };
        if self.cut_off_rounds >= rounds_to_yield && round.best_peer == Standing::Fit {
            return Verdict::StandsAside(Obstacle::CutOff);
        }
        if round.is_cut_off && round.may_miss_holder && !round.is_holder {
            return Verdict::Waits;
        }
        self.penalty.map_or(Verdict::Fit, |(_, was_holder)| Verdict::LastResort { was_holder })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLDER: Round = Round {
        balancer: Balancer::Ready,
        is_holder: true,
        is_cut_off: false,
        best_peer: Standing::Fit,
        has_silent_peer: false,
        may_miss_holder: true,
    };
    const STANDBY: Round = Round { is_holder: false, ..HOLDER };

    #[test]
    fn host_stands_aside_only_for_a_better_one() {
        let unready = |round, best_peer| Round { balancer: Balancer::Unready, best_peer, ..round };
        let cut_off = |round, best_peer| Round { is_cut_off: true, best_peer, ..round };
        let vacant = Round { may_miss_holder: false, ..STANDBY };
        // Each case has the round in which keepalived is first kept from the address.
        for (case, round, expected) in [
            ("a healthy holder", HOLDER, None),
            ("a healthy standby", STANDBY, None),
            (
                "a drained holder",
                Round { balancer: Balancer::Drained, best_peer: Standing::Out, ..HOLDER },
                Some(1),
            ),
            ("a holder whose balancer has failed", unready(HOLDER, Standing::CutOff), Some(2)),
            ("the only holder restarts its balancer", unready(HOLDER, Standing::Out), Some(30)),
            (
                "a firewall may hide a standby",
                Round { has_silent_peer: true, ..unready(HOLDER, Standing::Out) },
                Some(2),
            ),
            ("a standby whose balancer has failed", unready(STANDBY, Standing::Out), Some(2)),
            ("a holder has lost a network", cut_off(HOLDER, Standing::Fit), Some(5)),
            ("all hosts have lost a network", cut_off(HOLDER, Standing::CutOff), None),
            ("a standby has lost a network", cut_off(vacant, Standing::Fit), Some(1)),
            ("one of two hosts has lost the private network", cut_off(STANDBY, Standing::CutOff), Some(1)),
            ("a standby is the last host", cut_off(vacant, Standing::Out), None),
        ] {
            let mut judge = Judge::new(round.is_holder);
            judge.decide(&Round { is_holder: round.is_holder, ..HOLDER });
            let first = (1..100).find(|_| judge.decide(&round).priority_change() == FAULT);
            assert_eq!(first, expected, "{case}");
        }
    }

    #[test]
    fn earlier_holder_keeps_the_address_after_a_split() {
        let alone = Round { is_cut_off: true, best_peer: Standing::Out, may_miss_holder: false, ..HOLDER };
        let priority_at_repair = |before: Round, lower_peers: usize| {
            let mut judge = Judge::new(before.is_holder);
            for round in [before, Round { is_holder: before.is_holder, ..alone }, alone] {
                judge.decide(&round);
            }
            let priority =
                judge.decide(&HOLDER).priority_change() + i32::try_from(base_priority(lower_peers)).unwrap();
            assert!((0..10).any(|_| judge.decide(&HOLDER) == Verdict::Fit));
            priority
        };
        assert!(priority_at_repair(HOLDER, 100) > priority_at_repair(STANDBY, 0));
        assert!(priority_at_repair(STANDBY, 100) > 0);
    }
}
