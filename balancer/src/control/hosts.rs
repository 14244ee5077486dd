//! The host names that endpoints use, without I/O. [`super::resolver`] resolves them.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::pool::Host;

/// A name without endpoints is kept for one to two of these intervals. An instance that registers again while DNS is
/// down then still has its addresses.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The addresses of host names, as the state file holds them.
pub type KnownAddresses = BTreeMap<String, Vec<SocketAddr>>;

/// All host names in use.
#[derive(Default)]
pub struct Hosts {
    /// Each host, and whether it had no endpoint at the last sweep.
    by_name: HashMap<String, (Arc<Host>, bool)>,
    /// The hosts that the resolver has not been given yet.
    added: Vec<Arc<Host>>,
    swept: Option<Instant>,
}

impl Hosts {
    /// Returns the shared value for the host of a URL, or `None` if it is an IP address.
    pub fn get(&mut self, host: &str) -> Option<Arc<Host>> {
        if host.parse::<IpAddr>().is_ok() {
            return None;
        }
        let (host, is_unused) = self.by_name.entry(host.to_ascii_lowercase()).or_insert_with_key(|name| {
            let host = Arc::new(Host::new(name));
            self.added.push(host.clone());
            (host, false)
        });
        *is_unused = false;
        Some(host.clone())
    }

    /// Returns the hosts that were added since the last call.
    pub fn take_added(&mut self) -> Vec<Arc<Host>> {
        std::mem::take(&mut self.added)
    }

    /// Drops the names that have had no endpoint for two sweeps in a row.
    pub fn sweep(&mut self, now: Instant, has_endpoint: impl Fn(&str) -> bool) {
        if self.swept.is_some_and(|swept| now < swept + SWEEP_INTERVAL) {
            return;
        }
        self.swept = Some(now);
        self.by_name.retain(|name, (host, is_unused)| {
            let was_unused = std::mem::replace(is_unused, !has_endpoint(name));
            if was_unused && *is_unused {
                host.unused.cancel();
            }
            !host.unused.is_cancelled()
        });
    }

    /// Returns the addresses of all resolved names.
    pub fn known(&self) -> KnownAddresses {
        let known = |(host, _): &(Arc<Host>, bool)| Some((host.name.clone(), host.addresses()?.to_vec()));
        self.by_name.values().filter_map(known).collect()
    }

    /// Gives the names in use the addresses that they had before a restart.
    pub fn restore(&self, known: KnownAddresses) {
        for (name, addresses) in known.into_iter().filter(|(_, addresses)| !addresses.is_empty()) {
            if let Some((host, _)) = self.by_name.get(&name) {
                host.set(Ok(addresses.into()));
            }
        }
    }
}
