//! Keeps instances whose leases have expired, by the rules of [`rotation`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Entry, Pool};
use crate::discovery::health::Verdict;
use crate::rotation::{self, Member, Shares, TOGETHER};

/// How long an instance is kept. It is the `keepExpired` that `init` gives a balancer.
const KEEP: Duration = Duration::from_hours(1);

impl Pool {
    /// Returns the ids of the expired instances, each with its `reg_rev`.
    pub(in crate::discovery) fn expired(&self) -> Vec<(String, u64)> {
        let expired = self.entries.iter().filter(|(_, entry)| entry.expired_at.is_some());
        expired.map(|(id, entry)| (id.clone(), entry.instance.reg_rev)).collect()
    }

    /// Removes the instance `id`, unless it is registered.
    pub(in crate::discovery) fn drop_expired(&mut self, id: &str) {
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
        entry.expired_at.get_or_insert(now);
        // A caller may select by a tag, and a former primary still passes its health check.
        Arc::make_mut(&mut entry.instance).tags.clear();
        self.has_changed = true;
    }

    /// Removes the expired instances that may not stay, and returns whether the others get requests.
    pub(super) fn review_expired(&mut self, now: Instant) -> bool {
        if self.entries.values().all(|entry| entry.expired_at.is_none()) {
            return false;
        }
        for id in self.disqualified(now) {
            self.entries.remove(&id);
        }
        let are_kept = rotation::keeps_expired(&self.members(), &self.versions.shares);
        // A minority waits, because the leases of the others may be about to expire too.
        let limit = if are_kept { KEEP } else { TOGETHER };
        self.entries.retain(|_, entry| entry.expired_at.is_none_or(|at| now < at + limit));
        are_kept
    }

    /// Returns the expired instances that have failed a check, or whose address or version has a successor.
    fn disqualified(&self, now: Instant) -> Vec<String> {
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
        let mut ids = Vec::new();
        for Entry { instance, health, .. } in expired {
            let version = &instance.version;
            let is_replaced = *replaced.entry(version).or_insert_with(|| {
                !rotation::has_share(shares, version) && rotation::is_replaced(version, &members, recent)
            });
            if !health.seems_alive || taken.contains(&instance.url) || is_replaced {
                ids.push(instance.id.clone());
            }
        }
        ids
    }

    fn members(&self) -> Vec<Member<'_>> {
        let members = self.entries.values().map(|entry| Member {
            version: &entry.instance.version,
            is_expired: entry.expired_at.is_some(),
            is_healthy: entry.is_in_service() && entry.health.verdict == Verdict::Up,
        });
        members.collect()
    }
}
