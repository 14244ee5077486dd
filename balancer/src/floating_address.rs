//! Passes on the state of this host's floating address: to the registry, to the metrics and to the other hosts' guards.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use flux_records::floating::{GuardStatus, Obstacle, STATUS_AGE_MAX, STATUS_FILE};
use flux_records::{FloatingAddress, Notice, Topic};
use prometheus::IntGaugeVec;

use crate::readiness::Readiness;
use crate::table::Table;

const INTERVAL: Duration = Duration::from_millis(500);

/// Keeps the report and the gauges current. Never returns.
pub async fn report(
    table: Arc<ArcSwap<Table>>,
    readiness: Arc<Readiness>,
    held: IntGaugeVec,
    broken: IntGaugeVec,
    participant: flux_client::Participant,
) {
    let mut reported: Option<FloatingAddress> = None;
    loop {
        let state = table.load().routes.entry().floating_address.map(|address| {
            let guard = guard_status();
            let can_take = match guard {
                Some(status) => status.obstacle.is_none(),
                None => readiness.is_checked_locally(Instant::now()),
            };
            FloatingAddress { address, is_held: is_held(address), can_take, guard }
        });
        if state != reported {
            readiness.set_floating(state);
            held.reset();
            broken.reset();
            if let Some(state) = state {
                let labels = [state.address.to_string()];
                held.with_label_values(&labels).set(state.is_served().into());
                broken
                    .with_label_values(&labels)
                    .set(state.obstacle().is_some_and(Obstacle::needs_repair).into());
            }
            participant
                .report(|report| report.set_notices(Topic::FloatingAddresses, state.map(Notice::Floating)));
            reported = state;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Returns `None` on a host without a guard. The file is in memory, so reading it does not block.
fn guard_status() -> Option<GuardStatus> {
    let mut status: GuardStatus = serde_json::from_slice(&std::fs::read(STATUS_FILE).ok()?).ok()?;
    let age = std::fs::metadata(STATUS_FILE).ok()?.modified().ok()?.elapsed();
    if age.is_ok_and(|age| age > STATUS_AGE_MAX) {
        status.obstacle = Some(Obstacle::NoGuard);
    }
    Some(status)
}

/// Binding a socket would not tell, because hosts with keepalived often have `ip_nonlocal_bind`.
fn is_held(address: IpAddr) -> bool {
    let mut own = nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|it| it.address);
    own.any(|own| match address {
        IpAddr::V4(ip) => own.as_sockaddr_in().is_some_and(|it| it.ip() == ip),
        IpAddr::V6(ip) => own.as_sockaddr_in6().is_some_and(|it| it.ip() == ip),
    })
}
