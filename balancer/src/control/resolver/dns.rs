//! Looks up the IPv4 and IPv6 addresses of a name in DNS, with the search domains of resolv.conf.
//!
//! # Why not `lookup_ip`
//! It returns the addresses of one family if the query for the other fails, and it moves on to the next search domain
//! after a timeout. One lost packet would then look like a host that has moved.

use std::net::SocketAddr;
use std::time::Duration;

use hickory_resolver::TokioResolver;
use hickory_resolver::config::{NameServerConfig, ResolveHosts, ResolverConfig};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::rr::{Name, RecordType};
use hickory_resolver::system_conf::parse_resolv_conf;

/// The time limit for one query, unless resolv.conf sets a shorter one.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The time limit for one name, over all search domains.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

const NO_ANSWER: &str = "the name servers did not answer";

/// The addresses of a name.
pub struct Answer {
    /// At least one address, with port 0.
    pub addresses: Vec<SocketAddr>,
    /// How long the addresses are valid.
    pub ttl: Duration,
}

/// A DNS client without a cache.
pub struct Dns {
    resolver: TokioResolver,
    search: Vec<Name>,
    ndots: usize,
}

impl Dns {
    /// Builds a client from the text of resolv.conf. `name_servers`, unless empty, replaces the servers in it.
    pub fn new(resolv_conf: &str, name_servers: &[SocketAddr]) -> Result<Dns, String> {
        // resolv.conf(5): without a `nameserver` line, the local machine is asked.
        let parsed = parse_resolv_conf(resolv_conf)
            .or_else(|_| parse_resolv_conf(format!("{resolv_conf}\nnameserver 127.0.0.1\n")));
        let (config, mut options) = parsed.map_err(|_| "resolv.conf has an invalid search domain")?;
        let (domain, mut search, mut servers) = config.into_parts();
        if search.is_empty() {
            search.extend(domain);
        }
        if !name_servers.is_empty() {
            servers = name_servers.iter().map(name_server).collect();
        }
        let ndots = options.ndots;
        options.timeout = options.timeout.clamp(Duration::from_secs(1), QUERY_TIMEOUT);
        // The caller repeats failed lookups, and decides how long addresses are valid.
        options.attempts = 0;
        options.cache_size = 0;
        options.use_hosts_file = ResolveHosts::Never;
        let config = ResolverConfig::from_name_servers(servers);
        let builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
        let resolver = builder.with_options(options).build();
        Ok(Dns {
            resolver: resolver.map_err(|e| format!("cannot create the DNS client: {e}"))?,
            search,
            ndots,
        })
    }

    /// Resolves `name`, whose last addresses were `before`. Fails if one of those could not be confirmed or ruled out.
    pub async fn lookup(&self, name: &str, before: &[SocketAddr]) -> Result<Answer, String> {
        let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, self.search(name, before));
        lookup.await.unwrap_or_else(|_| Err(NO_ANSWER.to_owned()))
    }

    async fn search(&self, name: &str, before: &[SocketAddr]) -> Result<Answer, String> {
        let mut failure = "no such name".to_owned();
        for candidate in self.candidates(name)? {
            let (v4, v6) =
                tokio::join!(self.query(&candidate, RecordType::A), self.query(&candidate, RecordType::AAAA));
            let mut found = Vec::new();
            let mut unconfirmed: Vec<SocketAddr> = Vec::new();
            for (result, is_ipv4) in [(v4, true), (v6, false)] {
                match result {
                    Ok(records) => found.extend(records),
                    Err(why) => {
                        unconfirmed.extend(before.iter().filter(|address| address.is_ipv4() == is_ipv4));
                        failure = why;
                    }
                }
            }
            if let Some(ttl) = found.iter().map(|(_, ttl)| *ttl).min() {
                let addresses = found.iter().map(|(address, _)| *address).chain(unconfirmed).collect();
                return Ok(Answer { addresses, ttl: Duration::from_secs(ttl.into()) });
            }
            if !unconfirmed.is_empty() {
                break;
            }
        }
        Err(failure)
    }

    /// Returns the absolute names to try, in the order that resolv.conf(5) describes.
    fn candidates(&self, text: &str) -> Result<Vec<Name>, String> {
        let mut name = Name::from_ascii(text).map_err(|_| "it is not a valid DNS name")?;
        if name.is_fqdn() {
            return Ok(vec![name]);
        }
        let mut names: Vec<Name> =
            self.search.iter().filter_map(|domain| name.clone().append_domain(domain).ok()).collect();
        name.set_fqdn(true);
        let is_tried_first = text.matches('.').count() >= self.ndots;
        names.insert(if is_tried_first { 0 } else { names.len() }, name);
        Ok(names)
    }

    /// Returns the addresses of one family with their TTLs in seconds. A name that does not exist has none.
    async fn query(&self, name: &Name, kind: RecordType) -> Result<Vec<(SocketAddr, u32)>, String> {
        match self.resolver.lookup(name.clone(), kind).await {
            Ok(lookup) => {
                // An alias may expire before its target.
                let ttl = lookup.answers().iter().map(|record| record.ttl).min().unwrap_or_default();
                let ips = lookup.answers().iter().filter_map(|record| record.data.ip_addr());
                Ok(ips.map(|ip| (SocketAddr::new(ip, 0), ttl)).collect())
            }
            Err(error) if error.is_no_records_found() => Ok(Vec::new()),
            Err(NetError::Dns(DnsError::ResponseCode(code))) => {
                Err(format!("the name server returned {code}"))
            }
            Err(_) => Err(NO_ANSWER.to_owned()),
        }
    }
}

fn name_server(address: &SocketAddr) -> NameServerConfig {
    let mut server = NameServerConfig::udp_and_tcp(address.ip());
    server.connections.iter_mut().for_each(|connection| connection.port = address.port());
    server
}
