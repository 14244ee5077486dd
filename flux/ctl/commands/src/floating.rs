//! Which hosts can hold each floating address, and which do, as their balancers report it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use flux_client::tables::notices;
use flux_client::{Client, Error};
use flux_records::{Notice, Topic};
use futures_util::future::LocalBoxFuture;
use proto::registry::v1::participant::State;

/// The names of the balancers that have one floating address.
#[derive(Default)]
pub struct Holders {
    /// Those that are connected to the registry, and whose keepalived runs.
    pub candidates: BTreeSet<String>,
    /// Those that are connected, and whose host has the address.
    pub holding: BTreeSet<String>,
}

/// Returns what the balancers report about each floating address.
pub fn read(client: &Client) -> LocalBoxFuture<'_, Result<BTreeMap<IpAddr, Holders>, Error>> {
    Box::pin(async move {
        let mut all = BTreeMap::<IpAddr, Holders>::new();
        for report in Box::pin(client.reports_on(Topic::FloatingAddresses)).await? {
            let Some(balancer) = &report.participant else { continue };
            for notice in notices(&report) {
                let Notice::Floating(state) = notice else { continue };
                let holders = all.entry(state.address).or_default();
                if balancer.state() == State::Connected {
                    holders.candidates.extend(state.is_watched.then(|| balancer.name.clone()));
                    holders.holding.extend(state.is_held.then(|| balancer.name.clone()));
                }
            }
        }
        Ok(all)
    })
}
