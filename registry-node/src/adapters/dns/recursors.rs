//! Resolves the host names of instances through the resolvers of `--dns-recursors`.
//!
//! Only names from the catalog arrive here, never the name in a client's query, so the node is not an open resolver.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use registry_formats::dns::{Family, HostName, Inquiry, Reply};
use tokio::{net::UdpSocket, sync::Semaphore, time::timeout};
use tracing::warn;
use uuid::Uuid;

use crate::adapters::cache::{Cache, CacheLimits};
use crate::adapters::throttle::Throttle;

/// Maximum number of concurrent lookups. Each uses one socket.
pub const LOOKUPS_MAX: usize = 64;
/// Least number of queries of a lookup that fails. They go to the resolvers in turn.
const ATTEMPTS_MIN: usize = 3;
/// Time allowed for one resolver to respond.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(600);
/// Time allowed for a lookup, including its wait for a socket. Clients usually wait 5 s for the whole response.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Results are kept briefly, whatever their TTL, because the resolvers have caches of their own. So are failures.
const CACHE_LIMITS: CacheLimits =
    CacheLimits { bytes_max: 4 << 20, entry_bytes_max: 4 << 20, age_max: Duration::from_secs(5) };
/// Size counted for each entry besides its addresses.
const ENTRY_BYTES: usize = 512;

/// The lookups in progress and their recent results.
pub struct Recursors {
    cache: Cache<(HostName, Family), Arc<[IpAddr]>>,
    sockets: Semaphore,
    warning: Throttle,
}

impl Default for Recursors {
    fn default() -> Recursors {
        Recursors {
            cache: Cache::new(CACHE_LIMITS, |addresses: &Arc<[IpAddr]>| size_of_val(&**addresses)),
            sockets: Semaphore::new(LOOKUPS_MAX),
            warning: Throttle::default(),
        }
    }
}

impl Recursors {
    /// Returns the addresses of `name`, or none if `servers` is empty or the lookup fails.
    pub async fn addresses(&self, servers: &[SocketAddr], name: &HostName, family: Family) -> Vec<IpAddr> {
        if servers.is_empty() {
            self.warn(name, "no resolver is configured; set --dns-recursors, or register an IP address");
            return Vec::new();
        }
        let look_up = || async {
            let found = timeout(LOOKUP_TIMEOUT, self.look_up(servers, name, family)).await;
            let found =
                found.unwrap_or_else(|_| Err(format!("the lookup took longer than {LOOKUP_TIMEOUT:?}")));
            Ok(found.inspect_err(|why| self.warn(name, why)).unwrap_or_default().into())
        };
        let key = (name.clone(), family);
        let found = self.cache.get_or_encode(&key, ENTRY_BYTES, 0, LOOKUP_TIMEOUT, look_up).await;
        found.map(|addresses| addresses.to_vec()).unwrap_or_default()
    }

    async fn look_up(
        &self,
        servers: &[SocketAddr],
        name: &HostName,
        family: Family,
    ) -> Result<Vec<IpAddr>, String> {
        let _permit = self.sockets.acquire().await;
        let mut why = String::new();
        for &server in servers.iter().cycle().take(ATTEMPTS_MIN.max(servers.len())) {
            why = match timeout(ATTEMPT_TIMEOUT, ask(server, name, family)).await {
                Ok(Ok(addresses)) => return Ok(addresses),
                Ok(Err(error)) => format!("{server}: {error}"),
                Err(_) => format!("{server} does not respond"),
            };
        }
        Err(why)
    }

    fn warn(&self, name: &HostName, why: &str) {
        if self.warning.is_due() {
            self.warning.restart();
            warn!(%name, why, "a DNS response lacks the address of a host name");
        }
    }
}

/// Sends one query. A new port and a random id make a forged response unlikely to be accepted.
async fn ask(server: SocketAddr, name: &HostName, family: Family) -> io::Result<Vec<IpAddr>> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    let inquiry = Inquiry::new(name, family, Uuid::new_v4().as_u128() as u16);
    socket.send(&inquiry.to_bytes()).await?;
    let mut buffer = vec![0; Inquiry::RESPONSE_BYTES_MAX.into()];
    loop {
        let length = socket.recv(&mut buffer).await?;
        match inquiry.read(&buffer[..length]) {
            Reply::Addresses(addresses) => return Ok(addresses),
            Reply::Failed(code) => return Err(io::Error::other(code.to_string())),
            Reply::Unrelated => {}
        }
    }
}
