//! Where programs and containers reach this host's internal listener.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde_json::Value;

/// The variable with the listener's URL.
pub const URL_VARIABLE: &str = "FLUX_INTERNAL_URL";

/// The hint for an internal listener that accepts no connections.
pub const NOT_LISTENING_REMEDY: &str =
    "start this host's balancer, or if it runs, add the listener with `registryctl hosts internal`";

/// Reads the value of [`URL_VARIABLE`].
pub fn parse_url(text: &str) -> Result<SocketAddr, String> {
    let authority = text.trim().trim_start_matches("http://").trim_end_matches('/');
    // With another name as the authority, the path would not select the service.
    authority.replace("localhost:", "127.0.0.1:").parse().map_err(|_| {
        format!("{URL_VARIABLE} is {text:?}; give an IP address and a port, as in http://127.0.0.1:7090")
    })
}

/// Returns the URL in the text of a host's `client.env`.
pub fn url_in(text: &str) -> Option<&str> {
    let value = text.lines().rev().find_map(|line| line.trim().strip_prefix(URL_VARIABLE)?.strip_prefix('='));
    value.map(|value| value.trim_matches(['"', '\'']))
}

/// Returns whether a socket of this host listens at `address`. A connection would leave the host while a bridge is absent.
pub fn is_listening(address: SocketAddr) -> bool {
    let (IpAddr::V4(ip), Ok(table)) = (address.ip(), std::fs::read_to_string("/proc/net/tcp")) else {
        return std::net::TcpListener::bind(address)
            .is_err_and(|it| it.kind() == std::io::ErrorKind::AddrInUse);
    };
    let row = |ip: u32| format!(" {ip:08X}:{:04X} 00000000:0000 0A ", address.port());
    table.contains(&row(u32::from_ne_bytes(ip.octets()))) || table.contains(&row(0))
}

/// The host's side of a network of containers.
#[derive(Debug, PartialEq, Eq)]
pub struct Bridge {
    /// The address at which containers reach the host.
    pub gateway: Ipv4Addr,
    /// The addresses of the containers, in CIDR notation.
    pub subnet: String,
}

impl Bridge {
    /// Finds the bridge of `network`, or of the engine's default. `inspect` returns the output of `network inspect`.
    pub async fn find(
        network: Option<&str>,
        inspect: impl AsyncFn(&str) -> String,
    ) -> Result<Bridge, String> {
        let named = network.map(|it| it.trim_start_matches("name=").split([',', ':']).next().unwrap_or(it));
        let names = match named {
            None | Some("bridge" | "default") => vec!["bridge", "podman"],
            Some(name) => vec![name],
        };
        for name in &names {
            if let Some(bridge) = Bridge::parse(&inspect(name).await) {
                return Ok(bridge);
            }
        }
        Err(format!("the container engine shows no IPv4 bridge for the network {}", names[0]))
    }

    /// Reads Docker's or Podman's format. With another driver, the gateway is not this host.
    fn parse(output: &str) -> Option<Bridge> {
        let all: Value = serde_json::from_str(&output.to_ascii_lowercase()).ok()?;
        let network = all.get(0).filter(|network| network["driver"] == "bridge")?;
        let subnets = network["ipam"]["config"].as_array().or(network["subnets"].as_array())?;
        subnets.iter().find_map(|one| {
            let (first, bits) = one["subnet"].as_str()?.split_once('/')?;
            let (first, bits) = (first.parse::<Ipv4Addr>().ok()?, bits.parse::<u8>().ok()?);
            // Docker omits a gateway that it has just chosen.
            let gateway = one["gateway"].as_str().and_then(|text| text.parse().ok());
            let gateway = gateway.unwrap_or(Ipv4Addr::from_bits(first.to_bits() | 1));
            Some(Bridge { gateway, subnet: format!("{first}/{bits}") })
        })
    }
}
