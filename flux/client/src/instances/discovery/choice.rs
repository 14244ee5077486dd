//! Selects the callable instances by version and health, and draws from them. Does no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::health::Verdict;
use crate::rotation::{Shares, VersionRule};
use crate::{DeployPhase, Instance, ServiceSettings};

/// The callable instances by weight, in one group for each share.
pub(super) type Choice = Weighted<Weighted<Arc<Instance>>>;

/// What a service's settings mean to a caller.
#[derive(Debug, Default)]
pub(super) struct Versions {
    pub(super) shares: Shares,
    previous: Vec<Shares>,
    /// A version that gets no calls even if there is no other.
    barred: Option<String>,
}

/// Items, each with the sum of the weights up to its own.
#[derive(Debug)]
pub(super) struct Weighted<T>(Vec<(u64, T)>);

impl Versions {
    /// A caller repeats no failed call, so it takes no part in the trial of a deploy. Unless it `reports_results`, its
    /// calls would prove nothing later either, so it stays on the old version until the new one is recorded.
    pub(super) fn new(settings: ServiceSettings, reports_results: bool) -> Versions {
        let follows_shares = |phase| match phase {
            DeployPhase::Steps => reports_results,
            phase => matches!(phase, DeployPhase::Finishing | DeployPhase::Done),
        };
        match settings.deploy.filter(|deploy| !deploy.stop_first && !follows_shares(deploy.phase)) {
            Some(deploy) => Versions {
                shares: [(deploy.old_version, 100)].into(),
                previous: Vec::new(),
                // After its trial, the new version is better than an error.
                barred: (deploy.phase != DeployPhase::Steps).then_some(deploy.new_version),
            },
            None => Versions {
                shares: settings.traffic,
                previous: settings.previous_traffic,
                barred: settings.standby_version,
            },
        }
    }

    pub(super) fn bars(&self, instance: &Instance) -> bool {
        !self.rule().admits(None, &instance.version)
    }

    fn rule(&self) -> VersionRule<'_> {
        VersionRule { shares: &self.shares, previous: &self.previous, barred: self.barred.as_deref() }
    }

    /// Returns the healthiest `candidates` of each version that has a share.
    pub(super) fn choose(&self, mut candidates: Vec<(&Arc<Instance>, Verdict)>) -> Choice {
        candidates.retain(|(instance, _)| !self.bars(instance));
        // Neither a doubt nor a pending check moves requests to another version.
        let best = candidates.iter().map(|(_, verdict)| *verdict).min().max(Some(Verdict::Unchecked));
        candidates.retain(|(_, verdict)| Some(*verdict) <= best);
        let mut versions = BTreeMap::<&str, Vec<_>>::new();
        for candidate in &candidates {
            versions.entry(&candidate.0.version).or_default().push(*candidate);
        }
        let groups = match self.rule().deciding_shares(|version| versions.contains_key(version)) {
            Some(shares) => versions
                .iter()
                .filter_map(|(version, members)| Some((*shares.get(*version)?, healthiest(members))))
                .collect(),
            None => vec![(100, healthiest(&candidates))],
        };
        groups.into_iter().filter(|(_, group)| !group.0.is_empty()).collect()
    }
}

fn healthiest(candidates: &[(&Arc<Instance>, Verdict)]) -> Weighted<Arc<Instance>> {
    let best = match candidates.iter().map(|(_, verdict)| *verdict).min() {
        None | Some(Verdict::Unchecked | Verdict::Refusing) => return Weighted::default(),
        Some(best) => best,
    };
    let members = candidates.iter().filter(|(_, verdict)| *verdict == best);
    members.map(|(instance, _)| (instance.weight.max(1), Arc::clone(instance))).collect()
}

impl<T> Weighted<T> {
    /// Draws an item with a probability in proportion to its weight.
    pub(super) fn draw(&self, rng: &mut fastrand::Rng) -> Option<&T> {
        let point = rng.u64(..self.0.last()?.0);
        Some(&self.0[self.0.partition_point(|(end, _)| *end <= point)].1)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|(_, item)| item)
    }
}

impl<T> Default for Weighted<T> {
    fn default() -> Weighted<T> {
        Weighted(Vec::new())
    }
}

impl<T> FromIterator<(u32, T)> for Weighted<T> {
    /// Omits the items whose weight is 0.
    fn from_iter<I: IntoIterator<Item = (u32, T)>>(items: I) -> Weighted<T> {
        let mut end = 0;
        let summed = items.into_iter().filter(|(weight, _)| *weight > 0).map(|(weight, item)| {
            end += u64::from(weight);
            (end, item)
        });
        Weighted(summed.collect())
    }
}
