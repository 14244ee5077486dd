//! Before a host with running copies first gets its table, watches who connects to their ports. A balancer that is not a
//! host's, or that calls from another address than its host's, would be shut out, and its requests would fail.

use std::time::Duration;

use flux_session::host::layout::Layout;
use flux_session::{CliError, Session};
use flux_supervisor::firewall::CopyPort;
use serde_json::Value;
use tokio::time::sleep;

use super::state::Cluster;
use super::table::{Rules, nft};
use crate::system::units;

/// Longer than two of a balancer's default intervals between health checks.
const DURATION: Duration = Duration::from_secs(11);

const TABLE: &str = "flux_trial";
const SETS: &str = "set seen_ipv4 { type ipv4_addr; flags dynamic; size 16; }
    set seen_ipv6 { type ipv6_addr; flags dynamic; size 16; }";
/// A port scan sends no more than a SYN, but a caller also sends data or closes its connection.
const STATEMENTS: &str = "tcp flags & (psh | fin) == 0 return
    add @seen_ipv4 { ip saddr }
    add @seen_ipv6 { ip6 saddr }";

/// Fails if a public address that the table would not admit uses the port of a copy. It drops no packet.
pub(crate) async fn require_no_outside_callers(
    session: &Session<'_>,
    layout: &Layout,
) -> Result<(), CliError> {
    let running = super::running_ports(layout).await;
    if running.is_empty() || units::systemctl(&["is-enabled", super::UNIT]).await.is_ok() {
        return Ok(());
    }
    let cluster = Cluster::require(session).await?;
    let is_closed = |copy: &CopyPort| copy.is_private || cluster.internal_services.contains(&copy.service);
    let copies = running.into_iter().filter(is_closed);
    let rules = Rules::new(layout, copies.map(|copy| copy.port).collect(), &cluster);
    // Without nftables, no one will be shut out.
    if rules.ports.is_empty() || nft(&["--file", "-"], &rules.script(TABLE, SETS, STATEMENTS)).await.is_err()
    {
        return Ok(());
    }
    session.console.progress("watching who connects to the ports that the firewall will close");
    let is_complete = session.stop.run_until_cancelled(sleep(DURATION)).await.is_some();
    let listing = nft(&["--json", "list", "table", "inet", TABLE], "").await;
    let _ = nft(&["delete", "table", "inet", TABLE], "").await; // the next trial replaces it
    if !is_complete {
        return Err(CliError::Interrupted);
    }
    let callers = seen(&listing.map_err(CliError::Other)?).join(",");
    if callers.is_empty() {
        return Ok(());
    }
    Err(CliError::Refused {
        what: format!(
            "this host's services have callers outside the cluster, which the new firewall would shut out: {callers}"
        ),
        hint: format!(
            "on this host, admit them with `registryctl hosts firewall --allow {callers}`, or accept that with \
             `systemctl enable flux-firewall`; then repeat the command"
        ),
    })
}

/// Returns the addresses in the trial's sets.
fn seen(listing: &str) -> Vec<String> {
    let listing: Value = serde_json::from_str(listing).unwrap_or_default();
    let sets = listing["nftables"].as_array().into_iter().flatten().map(|object| &object["set"]);
    let sets = sets.filter(|set| set["name"].as_str().is_some_and(|name| name.starts_with("seen_")));
    let elements = sets.filter_map(|set| set["elem"].as_array()).flatten();
    elements.filter_map(Value::as_str).map(str::to_owned).collect()
}
