//! Which hosts can take each floating address, and which hold it, as their balancers report it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use flux_client::tables::notices;
use flux_client::{Client, Error};
use flux_records::floating::Obstacle;
use flux_records::{FloatingAddress, Notice, Topic};
use futures_util::future::LocalBoxFuture;
use proto::registry::v1::participant::State;

/// The reports about one floating address, by the name of the balancer, which is that of its host.
#[derive(Default)]
pub struct Holders {
    /// Those of the balancers that are connected to the registry.
    pub connected: BTreeMap<String, FloatingAddress>,
    /// The last reports of the others.
    pub silent: BTreeMap<String, FloatingAddress>,
    /// The listeners of each balancer, such as `http:80`.
    pub listeners: BTreeMap<String, BTreeSet<String>>,
}

impl Holders {
    /// Returns the connected hosts that have the address.
    pub fn holding(&self) -> BTreeSet<&str> {
        self.names(|state| state.is_held)
    }

    /// Returns the connected hosts that can take or keep the address.
    pub fn candidates(&self) -> BTreeSet<&str> {
        self.names(|state| state.can_take)
    }

    /// Returns the current and the last reports.
    pub fn all(&self) -> impl Iterator<Item = (&String, &FloatingAddress)> {
        self.silent.iter().chain(&self.connected)
    }

    fn names(&self, has: impl Fn(&FloatingAddress) -> bool) -> BTreeSet<&str> {
        self.connected.iter().filter(|(_, state)| has(state)).map(|(name, _)| name.as_str()).collect()
    }
}

/// Returns what the balancers report about each floating address.
pub fn read(client: &Client) -> LocalBoxFuture<'_, Result<BTreeMap<IpAddr, Holders>, Error>> {
    Box::pin(async move {
        let mut all = BTreeMap::<IpAddr, Holders>::new();
        for report in Box::pin(client.reports_on(Topic::FloatingAddresses, None)).await? {
            let Some(balancer) = &report.participant else { continue };
            for notice in notices(&report) {
                let Notice::Floating(state) = notice else { continue };
                let holders = all.entry(state.address).or_default();
                let is_connected = balancer.state() == State::Connected;
                let reports = if is_connected { &mut holders.connected } else { &mut holders.silent };
                reports.insert(balancer.name.clone(), state);
                holders.listeners.insert(balancer.name.clone(), report.listeners.iter().cloned().collect());
            }
        }
        Ok(all)
    })
}

/// Says why a host cannot take the address.
pub fn cause(state: &FloatingAddress) -> &'static str {
    match state.obstacle() {
        None | Some(Obstacle::Stopped) => "keepalived does not run",
        Some(Obstacle::Fault) => "keepalived is in the state FAULT",
        Some(Obstacle::Unready) => "its balancer is not ready",
        Some(Obstacle::CutOff) => "it reaches too few of the other hosts",
        Some(Obstacle::TakeoverFailed) => "its --on-takeover has failed",
        Some(Obstacle::NoGuard) => "flux-float-guard does not run",
        Some(Obstacle::Unknown) => "a later release knows the cause",
    }
}
