//! The listeners for the TCP ports of internal services: one on the address of each internal listener, with its `allow`.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self, UnixDatagram};
use std::sync::{Arc, Mutex, PoisonError};

use tracing::info;

use super::{BoundListener, ListenError, Listeners, acceptor};
use crate::config::listeners::Listener;

/// The marks by which the balancers of one cluster on one machine recognise each other's ports, and share them.
#[derive(Default)]
pub(super) struct Claims(Mutex<HashMap<SocketAddr, UnixDatagram>>);

impl Listeners {
    /// Makes exactly these services have a port. Returns why a service's port is not open on every internal address.
    pub fn set_tcp_ports(&self, cluster_id: &str, ports: &[(Arc<str>, u16)]) -> BTreeMap<Arc<str>, String> {
        let (mut leaving, mut failures) = (self.leaving(), BTreeMap::new());
        let mut claims = self.claims.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (mut before, mut all): (Vec<_>, Vec<_>) =
            self.bound_listeners.borrow().iter().cloned().partition(|it| it.port_of().is_some());
        let mut peers = BTreeMap::new();
        for listener in &all {
            if let Some(allowed) = &listener.acceptor.load().settings().internal {
                peers.entry(listener.address.ip()).or_insert_with(|| allowed.clone());
            }
        }
        let mut has_opened = false;
        for ((service, port), (ip, peers)) in
            ports.iter().flat_map(|port| peers.iter().map(move |it| (port, it)))
        {
            let wanted = Listener::tcp_port(SocketAddr::new(*ip, *port), peers.clone(), service);
            let claim = claim_name(cluster_id, wanted.address);
            let result = match before.iter().position(|known| known.address == wanted.address) {
                Some(at) => self.keep(before.swap_remove(at), &wanted),
                None => {
                    let is_shared = claim.as_ref().is_some_and(is_claimed);
                    let opened = self.open(&wanted, is_shared, false).map(Arc::new);
                    opened.iter().for_each(|it| info!(url = it.url(), %service, "listener opened"));
                    has_opened |= opened.is_ok();
                    opened
                }
            };
            match result {
                Ok(listener) => {
                    if !claims.contains_key(&wanted.address) {
                        claims.extend(
                            claim.and_then(|name| {
                                Some((wanted.address, UnixDatagram::bind_addr(&name).ok()?))
                            }),
                        );
                    }
                    all.push(listener);
                }
                Err(ListenError::Address(address, error)) => {
                    failures.insert(service.clone(), format!("cannot listen on {address}: {error}"));
                }
                Err(error) => drop(failures.insert(service.clone(), error.to_string())),
            }
        }
        claims.retain(|address, _| all.iter().any(|it| it.address == *address && it.port_of().is_some()));
        if has_opened || !before.is_empty() {
            before.iter().for_each(|it| info!(url = it.url(), "listener closed"));
            leaving.retain(|it| it.strong_count() > 0);
            leaving.extend(before.iter().map(Arc::downgrade));
            self.publish(all);
        }
        failures
    }

    /// Gives an open port the settings of `wanted`.
    fn keep(&self, known: Arc<BoundListener>, wanted: &Listener) -> Result<Arc<BoundListener>, ListenError> {
        if known.acceptor.load().settings() != wanted {
            known.acceptor.store(acceptor(wanted, &self.automatic)?);
        }
        Ok(known)
    }
}

/// Like a port, a name in the abstract namespace belongs to one network namespace, and ends with its process.
fn claim_name(cluster_id: &str, address: SocketAddr) -> Option<net::SocketAddr> {
    let name = net::SocketAddr::from_abstract_name(format!("flux-tcp-port/{cluster_id}/{address}"));
    name.ok().filter(|_| !cluster_id.is_empty())
}

fn is_claimed(name: &net::SocketAddr) -> bool {
    UnixDatagram::unbound().and_then(|socket| socket.connect_addr(name)).is_ok()
}
