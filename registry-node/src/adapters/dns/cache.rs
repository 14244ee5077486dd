//! Keeps the encoded records of services and nodes until the catalog changes.

use std::{collections::HashMap, sync::Arc, time::Duration};

use registry_core::registry::{Consistency, Error, Registry, Visibility};
use registry_formats::dns::{Nodes, Records, Selector, Zone};
use tokio::time::Instant;

use crate::adapters::{
    Context,
    cache::{self, CacheLimits},
};

/// The limits of the cached records of services.
const CACHE_LIMITS: CacheLimits =
    CacheLimits { bytes_max: 16 << 20, entry_bytes_max: 16 << 20, age_max: Duration::MAX };
/// Size counted for each entry besides its records, so that queries for unknown names also fill the cache.
const ENTRY_BYTES: usize = 512;
/// Minimum interval between two scans of the whole catalog for node names.
const NODES_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of different anonymous grants for which node names are kept.
const NODE_LISTS_MAX: usize = 16;

/// Records by the grants of the client and by name.
pub struct Cache {
    services: cache::Cache<(Visibility, Selector), Arc<Records>>,
    /// Held during a scan, so that concurrent queries share it.
    nodes: tokio::sync::Mutex<HashMap<Visibility, NodeList>>,
}

struct NodeList {
    nodes: Nodes,
    revision: u64,
    checked_at: Instant,
}

impl Default for Cache {
    fn default() -> Cache {
        Cache {
            services: cache::Cache::new(CACHE_LIMITS, |records: &Arc<Records>| records.bytes()),
            nodes: Default::default(),
        }
    }
}

impl Cache {
    /// Returns the current records of the instances that `selector` names and the caller may read.
    pub async fn service(
        &self,
        context: &Context,
        zone: &Arc<Zone>,
        registry: &Registry,
        selector: &Selector,
    ) -> Result<Arc<Records>, Error> {
        let key = (registry.visibility(), selector.clone());
        // No lookup has revision 0.
        let (known, cached) = self.services.get(&key).unwrap_or_default();
        let changed = registry.lookup_readable(&selector.service, Consistency::Stale, known).await?;
        let Some(lookup) = changed.value else { return Ok(cached) };
        let (zone, tag) = (zone.clone(), selector.tag.clone());
        let encode = move |records: &[_]| Arc::new(Records::of_service(&zone, records, tag.as_deref()));
        let encode = || context.encode(registry, &lookup.records, encode);
        let timeout = context.limits.call_timeout;
        // The box keeps the future of a cached query small.
        Box::pin(self.services.get_or_encode(&key, ENTRY_BYTES, lookup.revision, timeout, encode)).await
    }

    /// Returns the record of a node, as of at most [`NODES_INTERVAL`] ago.
    pub async fn node(&self, context: &Context, registry: &Registry, name: &str) -> Result<Records, Error> {
        let (mut lists, key) = (self.nodes.lock().await, registry.visibility());
        let mut known = 0;
        if let Some(list) = lists.get(&key) {
            if list.checked_at.elapsed() < NODES_INTERVAL {
                return Ok(list.nodes.records(name));
            }
            known = list.revision;
        }
        if let Some(lookup) = registry.lookup_if_changed(None, Consistency::Stale, known).await?.value {
            let nodes = context.encode(registry, &lookup.records, Nodes::of).await?;
            if lists.len() >= NODE_LISTS_MAX && known == 0 {
                lists.clear();
            }
            lists.insert(
                key.clone(),
                NodeList { nodes, revision: lookup.revision, checked_at: Instant::now() },
            );
        }
        let list = lists.get_mut(&key).expect("a lookup has changed unless its list is cached");
        list.checked_at = Instant::now();
        Ok(list.nodes.records(name))
    }
}
