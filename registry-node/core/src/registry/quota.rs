//! Per-client quotas for a limited resource. Clients are identified by IP address, the only identity that a connection
//! provides.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Mutex, PoisonError},
};

/// The number of permits that each client holds. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct ClientQuota(Arc<Mutex<HashMap<IpAddr, usize>>>);

/// One unit of a client's quota. Released on drop.
#[derive(Debug)]
pub struct Permit {
    quota: ClientQuota,
    /// `None` for a client without an address, which is not counted.
    client: Option<IpAddr>,
}

impl ClientQuota {
    /// Acquires a permit for `client`. Returns `None` if the client already holds `max`.
    pub fn acquire(&self, client: Option<IpAddr>, max: usize) -> Option<Permit> {
        if let Some(client) = client {
            let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let count = counts.entry(client).or_default();
            if *count >= max {
                return None;
            }
            *count += 1;
        }
        Some(Permit { quota: self.clone(), client })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Some(client) = self.client else { return };
        let mut counts = self.quota.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = counts.get_mut(&client) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&client);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_is_per_client_and_released_on_drop() {
        let quota = ClientQuota::default();
        let [one, other] = ["10.0.0.1", "10.0.0.2"].map(|ip| Some(ip.parse().expect("an address")));
        let held = [quota.acquire(one, 2), quota.acquire(one, 2)];
        assert!(held.iter().all(Option::is_some));
        assert!(quota.acquire(one, 2).is_none());
        assert!(quota.acquire(other, 2).is_some());
        drop(held);
        assert!(quota.acquire(one, 2).is_some());
        assert!(quota.0.lock().expect("no panic").is_empty(), "clients without permits are removed");
    }
}
