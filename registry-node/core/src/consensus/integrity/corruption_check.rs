//! Checks that all nodes hold the same catalog. Each node records its catalog hash at regular log indices, and requests
//! its peers' hashes every second.
//!
//! Applying entries is deterministic, so a mismatch at one index indicates a bit flip, undetected corruption or a bug.
//! A node that differs from a majority of the voters enters quarantine: it stops voting and serving, and its peers
//! repair it at its next start. If no majority agrees, the correct catalog is unknown and stopping would only reduce
//! availability, so all nodes raise an alarm and keep running.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use tokio::time::{Instant, MissedTickBehavior};

use super::Integrity;
use crate::consensus::{
    disk::low_disk_transfer::LowDiskTransfer, member::Member, membership::feature_level::FeatureLevel,
    peer::clients::HashResponse, store::hash_checkpoints::HashCheckpoint,
};

/// The interval between checks, and the timeout of each request.
const ROUND: Duration = Duration::from_secs(1);

/// The result of comparing all nodes' checkpoints, from one node's point of view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// All comparable hashes match.
    Agreed,
    /// Hashes differ, but this node is not known to be wrong.
    Disputed(Difference),
    /// A majority of the voters agrees on a hash that differs from this node's.
    Outvoted(Difference),
}

/// The differing hashes at one log index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    index: u64,
    /// The nodes that reported each hash. There are at least two hashes.
    groups: BTreeMap<u64, BTreeSet<u64>>,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "after log index {} the catalog hashes to", self.index)?;
        for (at, (hash, nodes)) in self.groups.iter().enumerate() {
            let comma = if at == 0 { "" } else { "," };
            write!(f, "{comma} {hash:016x} on {nodes:?}")?;
        }
        Ok(())
    }
}

/// Compares the checkpoints of node `own` with those of the other nodes. A mismatch that outvotes `own` takes
/// precedence over any other, and a newer index over an older one.
pub fn compare_hashes(
    own: u64,
    checkpoints: &BTreeMap<u64, Vec<HashCheckpoint>>,
    voters: &BTreeSet<u64>,
) -> Verdict {
    let mut groups: BTreeMap<u64, BTreeMap<u64, BTreeSet<u64>>> = BTreeMap::new();
    for (node, checkpoints) in checkpoints {
        for HashCheckpoint { index, hash } in checkpoints {
            groups.entry(*index).or_default().entry(*hash).or_default().insert(*node);
        }
    }
    let differences = groups.into_iter().rev().filter(|(_, groups)| groups.len() > 1);
    let mut verdict = Verdict::Agreed;
    for (index, groups) in differences {
        let majority = |nodes: &BTreeSet<u64>| nodes.intersection(voters).count() > voters.len() / 2;
        let compared = groups.values().any(|nodes| nodes.contains(&own));
        let outvoted = compared && groups.values().any(|nodes| majority(nodes) && !nodes.contains(&own));
        let difference = Difference { index, groups };
        if outvoted {
            return Verdict::Outvoted(difference);
        }
        if verdict == Verdict::Agreed {
            verdict = Verdict::Disputed(difference);
        }
    }
    verdict
}

/// The background task that compares catalog hashes. The peers' responses also drive feature level upgrades and
/// [`LowDiskTransfer`].
pub struct CorruptionCheck {
    integrity: Arc<Integrity>,
    level: Arc<FeatureLevel>,
    low_disk: LowDiskTransfer,
}

impl CorruptionCheck {
    pub fn new(integrity: Arc<Integrity>, level: Arc<FeatureLevel>, low_disk: LowDiskTransfer) -> Self {
        Self { integrity, level, low_disk }
    }

    /// Runs one check every [`ROUND`] until the node stops.
    pub async fn run(mut self) {
        let mut rounds = tokio::time::interval(ROUND);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.integrity.node.stopped() {
            rounds.tick().await;
            self.check().await;
        }
    }

    async fn check(&mut self) {
        let Integrity { node, leadership, alarm, history, .. } = &*self.integrity;
        self.level.halt_if_outdated().await;
        if node.check_not_halted().is_err() {
            return;
        }
        if node.quarantine().is_on() {
            // Retry the transfer: the earlier target may have been slow, or there was none.
            leadership.try_transfer_leadership().await;
        }
        let (own, supported) = (node.id(), node.settings().feature_level);
        let members = node.members();
        let others = members.iter().filter(|member| member.id != own);
        let asked = others.map(async |Member { id, peer, .. }| {
            let deadline = Instant::now() + ROUND;
            (*id, node.peers().catalog_marks(*id, peer, supported, history.position(), deadline).await)
        });
        let mut checkpoints = BTreeMap::from([(own, self.integrity.checkpoints())]);
        // The level that every member supports, or `None` if a member did not respond.
        let mut understood = Some(supported);
        let mut with_space = BTreeSet::new();
        let mut diverged = BTreeMap::new();
        for (id, answer) in join_all(asked).await {
            match answer {
                HashResponse::Hashes {
                    checkpoints: theirs,
                    understands,
                    has_space,
                    position,
                    excludes_us,
                } => {
                    // The hashes of another history must not outvote this node, whose data would then be set aside.
                    match position.filter(|_| excludes_us || history.excludes(position)) {
                        Some(position) => _ = diverged.insert(id, position),
                        None => _ = checkpoints.insert(id, theirs),
                    }
                    understood = understood.min(Some(understands));
                    with_space.extend(has_space.then_some(id));
                }
                HashResponse::Refused(why) => return leadership.halt(why).await,
                HashResponse::Silence => understood = None,
            }
        }
        history.note_round(diverged).await;
        if let Some(level) = understood {
            self.level.raise_level(level, Instant::now() + ROUND).await;
        }
        self.low_disk.check(&with_space).await;
        match compare_hashes(own, &checkpoints, &node.voters()) {
            Verdict::Agreed => alarm.set(own, None),
            Verdict::Disputed(difference) => alarm.set(own, Some(format!(
                "nodes disagree about the catalog: {difference}. Compare `List` on each of them, and replace those \
                 that are wrong"
            ))),
            Verdict::Outvoted(difference) => {
                let why = format!("a majority of the voters holds another catalog than this node: {difference}");
                if let Err(error) = self.integrity.quarantine(&why).await {
                    tracing::error!(%error, "failed to mark the database as corrupt: a restart will not repair it");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    /// Checks the verdict of node 1. `nodes` has one line per node: `ID: INDEX=HASH ...`.
    fn check(voters: &[u64], nodes: &str, expected: Expect) {
        let checkpoint = |word: &str| {
            let (index, hash) = word.split_once('=').expect("INDEX=HASH");
            HashCheckpoint {
                index: index.parse().expect("a number"),
                hash: u64::from_str_radix(hash, 16).expect("a hash"),
            }
        };
        let node = |line: &str| {
            let (id, checkpoints) = line.trim().split_once(':').expect("ID: ...");
            (id.parse().expect("an id"), checkpoints.split_whitespace().map(checkpoint).collect())
        };
        let checkpoints = nodes.lines().filter(|line| !line.trim().is_empty()).map(node).collect();
        let verdict = match compare_hashes(1, &checkpoints, &voters.iter().copied().collect()) {
            Verdict::Agreed => "agreed".to_owned(),
            Verdict::Disputed(difference) => format!("disputed: {difference}"),
            Verdict::Outvoted(difference) => format!("outvoted: {difference}"),
        };
        expected.assert_eq(&verdict);
    }

    #[test]
    fn equal_hashes_and_disjoint_indices_agree() {
        check(&[1, 2, 3], "1: 1024=a 2048=b\n2: 1024=a\n3: 2048=b 3072=c", expect!["agreed"]);
        check(&[1, 2, 3], "1: 1024=a\n2: 1025=b\n3:", expect!["agreed"]);
        check(&[1], "1: 1024=a", expect!["agreed"]);
    }

    #[test]
    fn node_that_differs_from_majority_is_outvoted() {
        check(
            &[1, 2, 3],
            "1: 1024=a\n2: 1024=b\n3: 1024=b",
            expect![
                "outvoted: after log index 1024 the catalog hashes to 000000000000000a on {1}, 000000000000000b on {2, 3}"
            ],
        );
        // A mismatch at an older index also counts, because the log never repairs a divergence.
        check(
            &[1, 2, 3],
            "1: 1024=a 2048=a\n2: 1024=b 2048=a\n3: 1024=b 2048=a",
            expect![
                "outvoted: after log index 1024 the catalog hashes to 000000000000000a on {1}, 000000000000000b on {2, 3}"
            ],
        );
        // A learner is outvoted by the voters.
        check(
            &[2, 3, 4],
            "1: 1024=a\n2: 1024=b\n3: 1024=b",
            expect![
                "outvoted: after log index 1024 the catalog hashes to 000000000000000a on {1}, 000000000000000b on {2, 3}"
            ],
        );
    }

    #[test]
    fn mismatch_without_opposing_majority_is_disputed() {
        // Another node is wrong.
        check(
            &[1, 2, 3],
            "1: 1024=a\n2: 1024=a\n3: 1024=b",
            expect![
                "disputed: after log index 1024 the catalog hashes to 000000000000000a on {1, 2}, 000000000000000b on {3}"
            ],
        );
        // One against one with the third unreachable, three different hashes, and two against two.
        check(
            &[1, 2, 3],
            "1: 1024=a\n2: 1024=b",
            expect![
                "disputed: after log index 1024 the catalog hashes to 000000000000000a on {1}, 000000000000000b on {2}"
            ],
        );
        check(
            &[1, 2, 3],
            "1: 1024=a\n2: 1024=b\n3: 1024=c",
            expect![
                "disputed: after log index 1024 the catalog hashes to 000000000000000a on {1}, 000000000000000b on {2}, 000000000000000c on {3}"
            ],
        );
        check(
            &[1, 2, 3, 4],
            "1: 1024=a\n2: 1024=b\n3: 1024=b\n4: 1024=a",
            expect![
                "disputed: after log index 1024 the catalog hashes to 000000000000000a on {1, 4}, 000000000000000b on {2, 3}"
            ],
        );
        // Learners have no vote, however many.
        check(
            &[1, 2],
            "1: 1024=a\n2: 1024=a\n3: 1024=b\n4: 1024=b\n5: 1024=b",
            expect![
                "disputed: after log index 1024 the catalog hashes to 000000000000000a on {1, 2}, 000000000000000b on {3, 4, 5}"
            ],
        );
        // Others differ where this node cannot be compared.
        check(
            &[1, 2, 3, 4, 5],
            "1: 2048=a\n2: 1024=a\n3: 1024=b\n4: 1024=b\n5: 1024=b",
            expect![
                "disputed: after log index 1024 the catalog hashes to 000000000000000a on {2}, 000000000000000b on {3, 4, 5}"
            ],
        );
    }
}
