//! The flags for the Consul, Eureka and DNS listeners, and for health checks that the registry runs.

use std::net::{IpAddr, SocketAddr};

use super::values::{self, Value};

/// Maximum length of a DNS label (RFC 1035, section 2.3.4).
const LABEL_BYTES_MAX: usize = 63;

/// Maximum length of the domain. It leaves room for the other labels of an SRV target in a name of 253 bytes.
const DOMAIN_BYTES_MAX: usize = 100;

/// The port of a resolver whose address has none.
const DNS_PORT: u16 = 53;

/// The APIs of other registries. All are off by default.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Adapters")]
pub struct AdapterArgs {
    /// Listen address for Consul's HTTP API, usually on port 8500
    #[arg(long, env = "REGISTRY_CONSUL", value_name = "ADDRESS", value_parser = Value(values::listen_address))]
    pub consul: Option<SocketAddr>,
    /// Accept Consul sessions that have neither a TTL nor a service's check. If the client of such a session dies, its
    /// locks stay held until an operator ends the session
    #[arg(long, env = "REGISTRY_CONSUL_SESSIONS_WITHOUT_TTL", value_parser = clap::builder::BoolishValueParser::new())]
    pub consul_sessions_without_ttl: bool,
    /// Listen address for Eureka's REST API, usually on port 8761
    #[arg(long, env = "REGISTRY_EUREKA", value_name = "ADDRESS", value_parser = Value(values::listen_address))]
    pub eureka: Option<SocketAddr>,
    /// Listen address for DNS over UDP and TCP, usually on port 8600
    #[arg(long, env = "REGISTRY_DNS", value_name = "ADDRESS", value_parser = Value(values::listen_address))]
    pub dns: Option<SocketAddr>,
    /// Domain of the DNS names
    #[arg(long, env = "REGISTRY_DNS_DOMAIN", value_name = "DOMAIN", default_value = "consul", value_parser = Value(domain))]
    pub dns_domain: String,
    /// Resolvers that DNS asks for the addresses of instances with a host name: IP[:PORT],... Clients' queries for other
    /// domains are never forwarded
    #[arg(long, env = "REGISTRY_DNS_RECURSORS", value_name = "ADDRESS", value_delimiter = ',', value_parser = Value(recursor))]
    pub dns_recursors: Vec<SocketAddr>,
    /// Name of the datacenter in Consul's API and in DNS names. Use the same name on all nodes
    #[arg(long, env = "REGISTRY_DATACENTER", value_name = "NAME", default_value = "dc1", value_parser = Value(label))]
    pub datacenter: String,
    /// Accept Consul's HTTP, TCP and gRPC checks, and run them while this node leads. Set it on all nodes
    #[arg(long, env = "REGISTRY_RUN_CHECKS", value_parser = clap::builder::BoolishValueParser::new())]
    pub run_checks: bool,
}

fn is_label(text: &str) -> bool {
    (1..=LABEL_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

/// Parses one DNS label, and returns it in lower case.
fn label(text: &str) -> Result<String, String> {
    let expected = || format!("expected 1 to {LABEL_BYTES_MAX} letters, digits, - or _, such as dc1");
    is_label(text).then(|| text.to_ascii_lowercase()).ok_or_else(expected)
}

/// Parses a domain, and returns it in lower case and without a leading or trailing dot.
fn domain(text: &str) -> Result<String, String> {
    let name = text.strip_prefix('.').unwrap_or(text);
    let name = name.strip_suffix('.').unwrap_or(name);
    let expected =
        || format!("expected a domain of at most {DOMAIN_BYTES_MAX} bytes, such as consul or sd.example.com");
    let is_valid = name.len() <= DOMAIN_BYTES_MAX && name.split('.').all(is_label);
    is_valid.then(|| name.to_ascii_lowercase()).ok_or_else(expected)
}

/// Parses the address of a resolver.
fn recursor(text: &str) -> Result<SocketAddr, String> {
    let with_default_port = || text.trim_matches(['[', ']']).parse().map(|ip: IpAddr| (ip, DNS_PORT).into());
    let address: Option<SocketAddr> = text.parse().or_else(|_| with_default_port()).ok();
    let expected =
        "expected the IP address of a resolver and optionally a port, such as 10.0.0.2 or [fd00::2]:5353";
    address
        .filter(|address| !address.ip().is_unspecified() && address.port() != 0)
        .ok_or_else(|| expected.into())
}
