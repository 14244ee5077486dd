//! The instances of `registryctl run`. Their ports change with each start, so the cluster knows them better than a backup.

use std::collections::BTreeSet;

use flux_client::SUPERVISOR_ID_KEY;
use flux_records::SUPERVISOR_KEY;
use proto::registry::v1 as wire;

/// Earlier releases mark only the instances of `run --follow`.
pub(super) fn is_supervised(instance: &wire::Instance) -> bool {
    [SUPERVISOR_KEY, SUPERVISOR_ID_KEY].iter().any(|key| instance.metadata.contains_key(*key))
}

/// The cluster's supervised instances.
#[derive(Default)]
pub(super) struct Supervised {
    ids: BTreeSet<String>,
    /// The services of those that the backup lacks. The others may come from an interrupted restore.
    restarted: BTreeSet<String>,
    /// The same, each with its host and TTL.
    places: BTreeSet<(String, String, u32)>,
}

impl Supervised {
    pub fn add(&mut self, instance: &wire::Instance, is_saved: bool) {
        if is_supervised(instance) {
            self.ids.insert(instance.id.clone());
            if !is_saved {
                self.restarted.insert(instance.service.clone());
                self.places.insert(place(instance));
            }
        }
    }

    pub fn contains(&self, id: &str) -> bool {
        self.ids.contains(id)
    }

    /// Returns whether the service has one that the backup lacks.
    pub fn has_new(&self, service: &str) -> bool {
        self.restarted.contains(service)
    }

    /// Returns whether a newer instance has taken over from this one of the backup.
    pub fn has_successor(&self, saved: &wire::Instance) -> bool {
        if is_supervised(saved) {
            return self.restarted.contains(&saved.service);
        }
        // It may come from the `run` of an earlier release.
        saved.changed.as_ref().is_some_and(|changed| changed.by.starts_with("registryctl"))
            && saved.id.ends_with(&format!("-{}", saved.port))
            && self.places.contains(&place(saved))
    }
}

fn place(instance: &wire::Instance) -> (String, String, u32) {
    (instance.service.clone(), instance.host.clone(), instance.ttl_ms)
}
