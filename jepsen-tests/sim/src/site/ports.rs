//! What listens at each `host:port`. The balancers' probes must be `Send`, so they get only this.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use flux_supervisor::embedded::{RelayRoute, Reservation};
use tokio::sync::watch;
use tokio::time::Instant;

#[derive(Clone, Default)]
pub struct Ports(Arc<Mutex<Bound>>);

#[derive(Default)]
struct Bound {
    listeners: BTreeMap<String, Listener>,
    relays: BTreeMap<String, watch::Receiver<RelayRoute>>,
}

/// The socket of a copy.
#[derive(Clone, Copy)]
pub struct Listener {
    pub since: Instant,
    pub is_hung: bool,
}

/// Closes a relay when it is dropped.
struct OpenRelay {
    ports: Ports,
    address: String,
}

impl Ports {
    fn bound(&self) -> MutexGuard<'_, Bound> {
        self.0.lock().expect("mutex poisoned")
    }

    pub fn listen(&self, address: &str, listener: Listener) {
        self.bound().listeners.insert(address.to_owned(), listener);
    }

    pub fn set_hung(&self, address: &str, is_hung: bool) {
        self.bound().listeners.get_mut(address).into_iter().for_each(|listener| listener.is_hung = is_hung);
    }

    pub fn close(&self, address: &str) {
        self.bound().listeners.remove(address);
    }

    pub fn is_relayed(&self, address: &str) -> bool {
        self.bound().relays.contains_key(address)
    }

    pub fn relay(&self, address: String, route: watch::Receiver<RelayRoute>) -> io::Result<Reservation> {
        let mut bound = self.bound();
        if bound.listeners.contains_key(&address) || bound.relays.contains_key(&address) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        bound.relays.insert(address.clone(), route);
        Ok(Box::new(OpenRelay { ports: self.clone(), address }))
    }

    /// Returns the address at which a connection from `client` to `address` arrives.
    pub fn destination(&self, client: IpAddr, address: &str) -> String {
        let route = self.bound().relays.get(address).map(|route| route.borrow().clone());
        match route.filter(|route| route.clients.contains(&client)).zip(address.rsplit_once(':')) {
            Some((route, (host, _))) => format!("{host}:{}", route.target.port()),
            None => address.to_owned(),
        }
    }

    /// Returns the socket that accepts a connection from `client` to `address`.
    pub fn connect(&self, client: IpAddr, address: &str) -> Option<Listener> {
        let destination = self.destination(client, address);
        self.bound().listeners.get(&destination).copied().filter(|listener| listener.since <= Instant::now())
    }
}

impl Drop for OpenRelay {
    fn drop(&mut self) {
        self.ports.bound().relays.remove(&self.address);
    }
}
