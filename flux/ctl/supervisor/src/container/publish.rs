//! The addresses on which the engine publishes a container's port. The engine forwards such a port ahead of the host's
//! firewall rules for incoming connections, so it gets only the addresses that the balancers use.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use flux_client::Instance;
use flux_session::CliError;
use http::Uri;
use tokio::net::lookup_host;
use tokio::time::timeout;

use crate::settings::flags::Run;
use crate::settings::host_address::{is_own, local_host};

/// The timeout for resolving one name. It lets the resolver try a second server.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);

/// Empty for all addresses: behind NAT, the instance's address does not show where its connections arrive.
pub(super) struct Published(BTreeSet<IpAddr>);

impl Published {
    /// Finds this machine's addresses among those of the instance's host and URL. `endpoints` are the registry's.
    pub async fn find(flags: &Run, instance: &Instance, endpoints: &[String]) -> Result<Published, CliError> {
        let url = instance.url.parse::<Uri>().unwrap_or_default();
        let url_host = url.host().unwrap_or(&instance.host).trim_matches(['[', ']']);
        let mut addresses = BTreeSet::new();
        for name in BTreeSet::from([instance.host.as_str(), url_host]) {
            let Ok(Ok(found)) = timeout(LOOKUP_TIMEOUT, lookup_host((name, 0))).await else { continue };
            let found: Vec<IpAddr> = found.map(|address| address.ip().to_canonical()).collect();
            // Debian maps a machine's own name to 127.0.1.1, while other machines resolve it to its real address.
            let is_same_everywhere = name.parse::<IpAddr>().is_ok()
                || name.split('.').any(|label| label.eq_ignore_ascii_case("localhost"));
            if !is_same_everywhere && found.iter().all(IpAddr::is_loopback) {
                addresses.extend(local_host(endpoints).await.and_then(|own| own.parse::<IpAddr>().ok()));
            }
            addresses.extend(found);
        }
        if addresses.is_empty() {
            return Err(CliError::Other(format!(
                "cannot resolve {}, on which the container's port is to be published; give --host an IP address",
                instance.host
            )));
        }
        let (own, foreign): (BTreeSet<_>, BTreeSet<_>) = addresses.into_iter().partition(|ip| is_own(*ip));
        let is_named = flags.instance.host.is_some() || flags.instance.url.is_some();
        match foreign.into_iter().find(|ip| !is_named || !flags.is_behind_nat(*ip)) {
            Some(late) if own.is_empty() => Err(CliError::Other(format!(
                "this host does not have {late}, on which the container's port is to be published; bring that address \
                 up, or if it belongs to a NAT gateway, give it as --host with --nat"
            ))),
            // The balancers of an internal service are on the hosts' own network.
            _ if flags.internal && (own.is_empty() || own.iter().any(IpAddr::is_unspecified)) => {
                let recorded = local_host(endpoints).await.and_then(|own| own.parse().ok());
                let unknown =
                    || CliError::Other("this host's address is unknown; give it as --host".to_owned());
                Ok(Published(BTreeSet::from([recorded.ok_or_else(unknown)?])))
            }
            _ => Ok(Published(own)),
        }
    }

    /// Returns the engine's flags that forward `port` to `container_port`.
    pub fn flags(&self, port: u16, container_port: u16) -> Vec<String> {
        let sides = self.0.iter().map(|ip| SocketAddr::new(*ip, port).to_string());
        let sides = sides.chain(self.0.is_empty().then(|| port.to_string()));
        sides.flat_map(|side| ["--publish".to_owned(), format!("{side}:{container_port}")]).collect()
    }

    /// Returns a warning if other machines can reach the port. A private address counts, because clouds map public ones to it.
    pub fn warning(&self) -> Option<String> {
        let open: Vec<String> = self.0.iter().filter(|ip| !ip.is_loopback()).map(IpAddr::to_string).collect();
        let place = if self.0.is_empty() { "all addresses".to_owned() } else { open.join(" and ") };
        (!place.is_empty()).then(|| {
            format!(
                "warning: the container's port is published on {place}, where a route's policy does not protect it, and \
                 with Docker neither does a host firewall such as ufw; if visitors can connect there, give --host an address \
                 that only the balancers reach, or add `-- --network host`"
            )
        })
    }
}
