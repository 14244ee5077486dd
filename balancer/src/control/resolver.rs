//! Keeps the addresses of host names current. Each name has a task, which repeats the lookup when the addresses expire,
//! when a connection fails, and when the resolver's files change. A failed lookup keeps the last addresses.

mod dns;
mod sources;

#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use flux_input::watch::Poller;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use self::dns::Answer;
pub use self::sources::ResolverSettings;
use self::sources::{SourceFiles, Sources};
use crate::pool::Host;

/// Maximum concurrent DNS lookups, each with two sockets. The limit applies separately to first lookups, so that a new
/// name does not wait behind names that keep timing out.
const LOOKUPS_MAX: usize = 32;

/// Maximum threads that are blocked in the C library's resolver.
const SYSTEM_LOOKUPS_MAX: usize = 4;

/// The time limit for a lookup through the C library, including the wait for a thread.
const SYSTEM_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The bounds on the time for which addresses are used before the next lookup, whatever their TTL.
const TTL_MIN: Duration = Duration::from_secs(1);
const TTL_MAX: Duration = Duration::from_secs(30);

/// The TTL of addresses from the C library, which does not report one.
const SYSTEM_TTL: Duration = Duration::from_secs(5);

/// The minimum time between two lookups of a name. The delay after a failure starts here and doubles.
const LOOKUP_GAP: Duration = Duration::from_millis(500);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

/// Maximum addresses per name. It bounds the sockets that one connection attempt opens.
const ADDRESSES_MAX: usize = 32;

/// How often the hosts file and resolv.conf are checked for changes.
const FILE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum changes that wait for the control task. Further lookups wait with their result.
const CHANGES_QUEUED_MAX: usize = 256;

/// A name has different addresses than before.
#[derive(Debug, PartialEq, Eq)]
pub struct AddressChange {
    /// The host name, in lower case.
    pub name: String,
    /// Whether the name has lost an address, so that open connections may lead to the wrong machine.
    pub is_move: bool,
}

/// Resolves host names in the background. Dropping it ends all lookups.
pub struct Resolver {
    settings: ResolverSettings,
    /// Follows the files, from the time when the first name is added.
    poller: Option<Poller>,
    shared: Arc<Shared>,
    changes: mpsc::Receiver<AddressChange>,
    tasks: JoinSet<()>,
}

/// The state that the tasks of all names share.
struct Shared {
    /// `None` until the first name is added, so that a balancer without names reads no files.
    sources: watch::Sender<Option<Arc<Sources>>>,
    changes: mpsc::Sender<AddressChange>,
    first_lookups: Semaphore,
    later_lookups: Semaphore,
    system_lookups: Arc<Semaphore>,
}

impl Resolver {
    /// Creates a resolver without names.
    pub fn new(settings: ResolverSettings) -> Resolver {
        let (sender, changes) = mpsc::channel(CHANGES_QUEUED_MAX);
        let shared = Shared {
            sources: watch::Sender::new(None),
            changes: sender,
            first_lookups: Semaphore::new(LOOKUPS_MAX),
            later_lookups: Semaphore::new(LOOKUPS_MAX),
            system_lookups: Arc::new(Semaphore::new(SYSTEM_LOOKUPS_MAX)),
        };
        Resolver { settings, poller: None, shared: Arc::new(shared), changes, tasks: JoinSet::new() }
    }

    /// Resolves each of `hosts` until it becomes unused.
    pub fn add(&mut self, hosts: Vec<Arc<Host>>) {
        if hosts.is_empty() {
            return;
        }
        let poller = self.poller.get_or_insert_with(|| {
            let (mut files, sources) = (SourceFiles::new(self.settings.clone()), self.shared.sources.clone());
            Poller::start(FILE_POLL_INTERVAL, move || {
                if let Some(read) = files.read_if_changed() {
                    sources.send_replace(Some(Arc::new(read)));
                }
            })
        });
        // A new name may have been added to the hosts file just now.
        let checked = CancellationToken::new();
        let guard = checked.clone().drop_guard();
        poller.poll_then(move || drop(guard));
        for host in hosts {
            let (shared, checked) = (self.shared.clone(), checked.clone());
            self.tasks.spawn(async move {
                let _ = timeout(FILE_POLL_INTERVAL, checked.cancelled()).await;
                host.unused.run_until_cancelled(follow(&host, &shared)).await;
            });
        }
    }

    /// Waits for the next change. Cancel-safe.
    pub async fn next(&mut self) -> AddressChange {
        loop {
            tokio::select! {
                Some(change) = self.changes.recv() => return change,
                Some(_) = self.tasks.join_next() => {}
            }
        }
    }
}

/// Returns the addresses of `host`, a name or the address in a URL, with IPv4 first. There is at least one.
pub async fn lookup_once(settings: &ResolverSettings, host: &str) -> Result<Vec<IpAddr>, String> {
    if let Ok(address) = host.trim_matches(['[', ']']).parse() {
        return Ok(vec![address]);
    }
    let mut files = SourceFiles::new(settings.clone());
    let sources = tokio::task::spawn_blocking(move || files.read_if_changed()).await;
    let sources = sources.ok().flatten().ok_or("cannot read the resolver's files")?;
    let mut addresses = match sources.hosts.get(host.trim_end_matches('.')) {
        Some(addresses) => addresses.clone(),
        None => {
            lookup(host, &[], &sources, &Semaphore::new(1), &Arc::new(Semaphore::new(1))).await?.addresses
        }
    };
    addresses.sort_unstable();
    Ok(addresses.iter().map(SocketAddr::ip).collect())
}

/// Keeps the addresses of `host` current. Never returns.
async fn follow(host: &Host, shared: &Shared) {
    let mut updates = shared.sources.subscribe();
    drop(updates.wait_for(Option::is_some).await);
    let mut limit = &shared.first_lookups;
    let mut retry_delay = None;
    loop {
        let sources = updates.borrow_and_update().clone().expect("the files have been read");
        let before = host.addresses().unwrap_or_default();
        let result = match sources.hosts.get(host.name.trim_end_matches('.')) {
            Some(addresses) => Ok(Answer { addresses: addresses.clone(), ttl: TTL_MAX }),
            None => lookup(&host.name, &before, &sources, limit, &shared.system_lookups).await,
        };
        limit = &shared.later_lookups;
        let (gap, ttl) = match result {
            Ok(Answer { addresses, ttl }) => {
                if retry_delay.take().is_some() {
                    info!(host = host.name, "the host name resolves");
                }
                store(host, &before, addresses, &shared.changes).await;
                (LOOKUP_GAP, ttl.clamp(TTL_MIN, TTL_MAX))
            }
            Err(why) => {
                if retry_delay.is_none() {
                    warn!(host = host.name, why, addresses_kept = before.len(), "cannot resolve a host name");
                }
                host.set(Err(why));
                let delay = retry_delay.map_or(LOOKUP_GAP, |delay: Duration| RETRY_DELAY_MAX.min(delay * 2));
                retry_delay = Some(delay);
                (delay, delay)
            }
        };
        let is_requested = async {
            sleep(gap).await;
            host.refresh.notified().await;
        };
        tokio::select! {
            // The jitter separates names that were added together.
            () = sleep(ttl.mul_f64(0.9 + 0.1 * fastrand::f64())) => {}
            () = is_requested => {}
            _ = updates.changed() => {}
        }
    }
}

/// Stores the addresses of `host`, and reports them if they differ from those `before`.
async fn store(
    host: &Host,
    before: &[SocketAddr],
    mut addresses: Vec<SocketAddr>,
    changes: &mpsc::Sender<AddressChange>,
) {
    // Sorting puts IPv4 first, and hides the rotation that many name servers apply.
    addresses.sort_unstable();
    addresses.dedup();
    addresses.truncate(ADDRESSES_MAX);
    if addresses == before {
        return;
    }
    let is_move = before.iter().any(|address| !addresses.contains(address));
    if is_move {
        let now: Vec<_> = addresses.iter().map(SocketAddr::ip).collect();
        info!(host = host.name, addresses = ?now, "the addresses of a host name changed");
    }
    host.set(Ok(addresses.into()));
    // This fails only during shutdown.
    let _ = changes.send(AddressChange { name: host.name.clone(), is_move }).await;
}

/// Resolves `name` through DNS, or else through the C library, which also knows multicast DNS, the machine's own name
/// and the other sources in nsswitch.conf.
async fn lookup(
    name: &str,
    before: &[SocketAddr],
    sources: &Sources,
    limit: &Semaphore,
    threads: &Arc<Semaphore>,
) -> Result<Answer, String> {
    let permit = limit.acquire().await;
    let result = match &sources.dns {
        Ok(dns) => dns.lookup(name, before).await,
        Err(why) => Err(why.clone()),
    };
    drop(permit);
    match result {
        Err(why) if sources.use_system => {
            timeout(SYSTEM_LOOKUP_TIMEOUT, system_lookup(name, threads)).await.ok().flatten().ok_or(why)
        }
        result => result,
    }
}

async fn system_lookup(name: &str, threads: &Arc<Semaphore>) -> Option<Answer> {
    let (permit, name) = (threads.clone().acquire_owned().await, name.to_owned());
    let found = tokio::task::spawn_blocking(move || {
        // The thread holds the permit, because the call cannot be cancelled.
        let _permit = permit;
        std::net::ToSocketAddrs::to_socket_addrs(&(name, 0))
    });
    let addresses: Vec<SocketAddr> = found.await.ok()?.ok()?.collect();
    (!addresses.is_empty()).then_some(Answer { addresses, ttl: SYSTEM_TTL })
}
