//! Keeps instances whose leases have expired, by the rules of [`rotation`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use super::{Entry, Pool};
use crate::instances::discovery::health::Verdict;
use crate::rotation::{self, KEEP_EXPIRED, Member, Shares, TOGETHER};

impl Pool {
    /// Returns the ids of the expired instances, each with its `reg_rev`.
    pub(in crate::instances::discovery) fn expired(&self) -> Vec<(String, u64)> {
        let expired = self.entries.iter().filter(|(_, entry)| entry.expired_at.is_some());
        expired.map(|(id, entry)| (id.clone(), entry.instance.reg_rev)).collect()
    }

    /// Removes the instance `id`, unless it is registered.
    pub(in crate::instances::discovery) fn drop_expired(&mut self, id: &str) {
        if self.entries.get(id).is_some_and(|entry| entry.expired_at.is_some()) {
            self.remove(id);
        }
    }

    pub(super) fn expire(&mut self, id: &str, now: Instant) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        if !entry.is_in_service() || rotation::may_have_crashed(entry.health.down_at, entry.instance.ttl, now)
        {
            return self.remove(id);
        }
        if entry.expired_at.is_none() {
            entry.expired_at = Some(now);
            entry.looks_crashed = !rotation::has_automatic_port(&entry.instance.metadata);
        }
        // A caller may select by a tag, and a former primary still passes its health check.
        Arc::make_mut(&mut entry.instance).tags.clear();
        self.has_changed = true;
    }

    /// Removes the expired instances that may not stay, and returns whether the others get requests.
    pub(super) fn review_expired(&mut self, now: Instant) -> bool {
        if self.entries.values().all(|entry| entry.expired_at.is_none()) {
            return false;
        }
        self.review_crashes();
        let (disqualified, replaced) = self.judge_expired(now);
        self.entries.retain(|id, entry| {
            entry.is_replaced = replaced.contains(id);
            !disqualified.contains(id)
        });
        let are_kept = rotation::keeps_expired(&self.members(), &self.versions.shares);
        // A minority waits, because the leases of the others may be about to expire too.
        let limit = |entry: &Entry| if are_kept && !entry.is_set_aside() { KEEP_EXPIRED } else { TOGETHER };
        self.entries.retain(|_, entry| entry.expired_at.is_none_or(|at| now < at + limit(entry)));
        are_kept
    }

    /// Clears the suspicion of a crash from the instances that have expired together.
    fn review_crashes(&mut self) {
        let alive = self.entries.values().filter(|entry| entry.health.seems_alive);
        let together = rotation::expired_together(
            alive.filter_map(|entry| Some((&*entry.instance.url, entry.expired_at?))),
        );
        let together = BTreeSet::from_iter(together.into_iter().map(str::to_owned));
        self.entries
            .values_mut()
            .for_each(|entry| entry.looks_crashed &= !together.contains(&entry.instance.url));
    }

    /// Returns the expired instances that must leave, and those that may return if the successors of their version stop.
    fn judge_expired(&self, now: Instant) -> (BTreeSet<String>, BTreeSet<String>) {
        let (expired, registered): (Vec<&Entry>, Vec<&Entry>) =
            self.entries.values().partition(|entry| entry.expired_at.is_some());
        let taken: BTreeSet<_> = registered.iter().map(|entry| &entry.instance.url).collect();
        let shares = &self.versions.shares;
        let recent: &Shares = match &self.recent_shares {
            Some((recent, ended)) if shares.is_empty() && now < *ended + TOGETHER => recent,
            _ => shares,
        };
        let members = self.members();
        let mut replaced = BTreeMap::new();
        let (mut disqualified, mut waiting) = (BTreeSet::new(), BTreeSet::new());
        for Entry { instance, health, .. } in expired {
            let version = &instance.version;
            let is_replaced = *replaced.entry(version).or_insert_with(|| {
                !rotation::has_share(shares, version) && rotation::is_replaced(version, &members, recent)
            });
            let has_lost = is_replaced && !rotation::may_return(version, recent);
            if !health.seems_alive || taken.contains(&instance.url) || has_lost {
                disqualified.insert(instance.id.clone());
            } else if is_replaced {
                waiting.insert(instance.id.clone());
            }
        }
        (disqualified, waiting)
    }

    fn members(&self) -> Vec<Member<'_>> {
        let members = self.entries.values().filter(|entry| !entry.is_set_aside()).map(|entry| Member {
            version: &entry.instance.version,
            is_expired: entry.expired_at.is_some(),
            is_healthy: entry.is_in_service() && entry.health.verdict == Verdict::Up,
        });
        members.collect()
    }
}
