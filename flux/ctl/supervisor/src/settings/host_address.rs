//! The address of this machine at which a service runs.
//!
//! A private address can arrive after the supervisor has started, as with a VPN or a second DHCP lease. No other address
//! takes its place then, because that one may be public.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

pub use flux_client::internal::ADDRESS_VARIABLE;
use flux_client::internal::source_address;
use flux_input::network::is_private;
use flux_session::flags::instance::InstanceFlags;
use futures_util::StreamExt as _;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

use crate::settings::flags::Run;

/// The timeout for resolving a name without which no copy can start. It allows for two silent name servers.
const NEEDED_LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);

/// The timeout for resolving any other name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a machine may take to accept or refuse a connection, and still count as reachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The same for a node of the registry, which may be behind a slow link.
const REGISTRY_CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// The pause between two looks at the machine's addresses and routes.
pub(crate) const NETWORK_PAUSE: Duration = Duration::from_secs(1);

/// Whether this machine has the address that the flags name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Named {
    /// This machine has it.
    Own(IpAddr),
    /// It is late, or belongs to a NAT gateway.
    Foreign(IpAddr),
}

impl Run {
    /// Returns whether an `address` of the instance that this machine lacks belongs to a NAT gateway, or else is late.
    pub fn is_behind_nat(&self, address: IpAddr) -> bool {
        self.nat || !self.no_nat && !is_private(address)
    }
}

/// Returns the name under which a supervisor reports, which is the key of its placement.
pub fn host_name<'a>(
    flags: &'a InstanceFlags,
    endpoints: &'a [String],
) -> LocalBoxFuture<'a, Option<String>> {
    Box::pin(async move {
        match given_host(flags) {
            Some(host) => Some(host),
            None => local_host(endpoints).await,
        }
    })
}

fn given_host(flags: &InstanceFlags) -> Option<String> {
    let of_url = || Some(flags.url.as_ref()?.parse::<http::Uri>().ok()?.host()?.to_owned());
    flags.host.clone().filter(|host| !host.is_empty()).or_else(of_url)
}

/// Returns the recorded address, or else the one from which this machine would reach the registry.
pub fn local_host(endpoints: &[String]) -> LocalBoxFuture<'_, Option<String>> {
    Box::pin(find_local_host(endpoints, NEEDED_LOOKUP_TIMEOUT))
}

async fn find_local_host(endpoints: &[String], lookup_timeout: Duration) -> Option<String> {
    match recorded() {
        Some(address) => Some(address.to_string()),
        None => route(endpoints, lookup_timeout).await.map(|(source, _)| source.to_string()),
    }
}

/// Returns the address for a new copy. It differs from the `last` only if the registry is reachable from the new one.
pub(crate) async fn next_host(endpoints: &[String], last: &str) -> String {
    match find_local_host(endpoints, LOOKUP_TIMEOUT).await {
        Some(new) if new != last && reaches_registry(endpoints).await => new,
        _ => last.to_owned(),
    }
}

/// Returns once the registry has become reachable from another address than `first`, which was only a guess.
pub(crate) async fn correction(flags: &InstanceFlags, endpoints: &[String], first: &str) -> String {
    if given_host(flags).is_none() && recorded().is_none() {
        while !reaches_registry(endpoints).await {
            sleep(NETWORK_PAUSE).await;
        }
        if let Some(new) = local_host(endpoints).await.filter(|new| new != first) {
            return new;
        }
    }
    std::future::pending().await
}

/// Describes the address that a copy must wait for, if there is one.
pub(crate) async fn awaited(flags: &Run, endpoints: &[String]) -> Option<String> {
    if flags.is_worker() {
        return None;
    }
    if given_host(&flags.instance).is_some() {
        let address = missing(flags).await?;
        return Some(format!("{address}, which this host does not have; if it is behind NAT, give --nat"));
    }
    if let Some(address) = recorded() {
        return (!is_own(address)).then(|| {
            format!("{address}, the recorded address of this host; if it has changed, run `registryctl hosts address`")
        });
    }
    // A container's port would be open to the public until the correction.
    flags.image.as_ref()?;
    let (source, target) = route(endpoints, NEEDED_LOOKUP_TIMEOUT).await?;
    (!is_private(source) && is_private(target.ip()) && !reaches_registry(endpoints).await)
        .then(|| format!("a private address that reaches the registry; to use {source}, give it as --host"))
}

/// Returns the address of `--host` or `--url` if this machine should have it, and does not.
pub fn missing(flags: &Run) -> LocalBoxFuture<'_, Option<IpAddr>> {
    Box::pin(async move {
        let Named::Foreign(address) = named(&flags.instance).await? else { return None };
        // A program in a container names its host's address. Nothing is published for it, so a wrong guess does no harm.
        let is_elsewhere =
            async || !flags.no_nat && flags.image.is_none() && responds((address, 9).into()).await;
        (!flags.is_behind_nat(address) && !is_elsewhere().await).then_some(address)
    })
}

/// Looks up `--host` or `--url`. Returns `None` without them, and for a name that does not resolve.
pub fn named(flags: &InstanceFlags) -> LocalBoxFuture<'_, Option<Named>> {
    Box::pin(async move {
        let host = given_host(flags)?;
        let found =
            timeout(LOOKUP_TIMEOUT, lookup_host((host.trim_matches(['[', ']']), 0))).await.ok()?.ok()?;
        let found: Vec<SocketAddr> = found.collect();
        // The socket address keeps the interface of a link-local address.
        let own = found.iter().find(|address| UdpSocket::bind(address).is_ok());
        let foreign =
            || found.iter().map(SocketAddr::ip).min_by_key(|ip| !is_private(*ip)).map(Named::Foreign);
        own.map(|address| Named::Own(address.ip())).or_else(foreign)
    })
}

/// Returns whether this machine can listen on `address`.
pub fn is_own(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

fn recorded() -> Option<IpAddr> {
    std::env::var(ADDRESS_VARIABLE).ok()?.trim().parse().ok()
}

/// Returns the source and the target of the first route to the registry.
async fn route(endpoints: &[String], lookup_timeout: Duration) -> Option<(IpAddr, SocketAddr)> {
    for endpoint in endpoints {
        let Some(target) = resolve(endpoint, lookup_timeout).await else { continue };
        if let Some(source) = source_address(target) {
            return Some((source, target));
        }
    }
    None
}

async fn resolve(endpoint: &str, limit: Duration) -> Option<SocketAddr> {
    let endpoint = endpoint.trim();
    let address: http::uri::Authority = endpoint.rsplit("://").next()?.split('/').next()?.parse().ok()?;
    let port = address.port_u16().unwrap_or(if endpoint.starts_with("https://") { 443 } else { 80 });
    let found = timeout(limit, lookup_host((address.host().trim_matches(['[', ']']), port))).await;
    // Prefer IPv4, because many programs listen only on that.
    found.ok()?.ok()?.min_by_key(SocketAddr::is_ipv6)
}

async fn reaches_registry(endpoints: &[String]) -> bool {
    let accepts = async |endpoint: &String| {
        timeout(REGISTRY_CONNECT_TIMEOUT, TcpStream::connect(resolve(endpoint, NEEDED_LOOKUP_TIMEOUT).await?))
            .await
            .ok()?
            .ok()
    };
    let attempts: FuturesUnordered<_> = endpoints.iter().map(accepts).collect();
    attempts.any(|stream| std::future::ready(stream.is_some())).await
}

/// Returns whether a machine has the address of `target`, whether or not it listens on that port.
async fn responds(target: SocketAddr) -> bool {
    match timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await {
        Ok(Err(error)) => error.kind() == std::io::ErrorKind::ConnectionRefused,
        result => result.is_ok(),
    }
}
