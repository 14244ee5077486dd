//! Keeps the old ports of each slot open while it has a copy to which they can lead. A balancer that has missed a replacement
//! then reaches the current release. While the slot has none, its connections are refused, so that its requests wait.

use std::collections::BTreeMap;

use tokio::sync::watch;

use super::Supervisor;
use crate::copy::machine::Reservation;
use crate::process::relay::RelayRoute;

/// An old port on which the supervisor listens.
pub(super) struct Relay {
    route: watch::Sender<RelayRoute>,
    _listener: Reservation,
}

impl Supervisor<'_, '_> {
    pub(super) fn update_relays(&mut self) {
        let routes = self.relay_routes();
        self.relays.retain(|port, _| routes.contains_key(port));
        for (port, route) in routes {
            if let Some(relay) = self.relays.get(&port) {
                relay.route.send_replace(route);
                continue;
            }
            let clients = Vec::from_iter(route.clients.iter().map(ToString::to_string)).join(", ");
            let (route, receiver) = watch::channel(route);
            // Another process may have the port for a while, so the next pass of the loop tries again.
            if let Ok(listener) = self.context.machine.relay(port, receiver) {
                self.context.session.log(&format!(
                    "relaying port {port} to the current copy for {clients}, where a balancer has missed a replacement"
                ));
                self.relays.insert(port, Relay { route, _listener: listener });
            }
        }
    }

    fn relay_routes(&self) -> BTreeMap<u16, RelayRoute> {
        let address_of = |id: &u64| self.copies.get(id)?.identity.as_ref()?.address;
        let is_of_copy =
            |port| self.copies.keys().filter_map(address_of).any(|address| address.port() == port);
        let mut routes = BTreeMap::new();
        for (number, slot) in (0..).zip(&self.slots) {
            for old in slot.relays().into_iter().filter(|old| !is_of_copy(old.port)) {
                if let Some(target) = self.plan.current_copy(number).as_ref().and_then(address_of) {
                    routes.insert(old.port, RelayRoute { clients: old.balancers, target });
                }
            }
        }
        routes
    }
}
