//! Tells the registry whether this host holds its floating address, so that `registryctl doctor` can count the holders.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use flux_records::{FloatingAddress, Notice, Topic};

use crate::readiness::Readiness;
use crate::table::Table;

const INTERVAL: Duration = Duration::from_millis(500);

/// Keeps the report current. Never returns.
pub async fn report(
    table: Arc<ArcSwap<Table>>,
    readiness: Arc<Readiness>,
    participant: flux_client::Participant,
) {
    let mut reported: Option<FloatingAddress> = None;
    loop {
        let address = table.load().routes.entry().floating_address;
        let is_watched = readiness.is_checked_locally(Instant::now());
        let state = address.map(|address| FloatingAddress { address, is_held: is_held(address), is_watched });
        if state != reported {
            participant
                .report(|report| report.set_notices(Topic::FloatingAddresses, state.map(Notice::Floating)));
            reported = state;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Binding a socket would not tell, because hosts with keepalived often have `ip_nonlocal_bind`.
fn is_held(address: IpAddr) -> bool {
    let mut own = nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|it| it.address);
    own.any(|own| match address {
        IpAddr::V4(ip) => own.as_sockaddr_in().is_some_and(|it| it.ip() == ip),
        IpAddr::V6(ip) => own.as_sockaddr_in6().is_some_and(|it| it.ip() == ip),
    })
}
