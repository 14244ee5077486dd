//! Resolves the addresses of peers. Most calls between nodes time out before a slow DNS lookup has ended, so a lookup
//! outlasts its caller, and its result serves later connections while the next one is pending.

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tokio::{
    net::lookup_host,
    sync::watch,
    time::{Instant, timeout},
};
use tracing::warn;

use crate::protocol_detect::is_new_warning;

/// The timeout of a lookup. It allows for two silent name servers.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a connection waits for a lookup if the previous one has succeeded.
const FRESH_WAIT: Duration = Duration::from_millis(200);
/// A lookup that takes longer than this is logged.
const SLOW_FROM: Duration = Duration::from_secs(1);
/// The number of names whose results are kept. A cluster has far fewer members.
const NAMES_MAX: usize = 256;

/// The last result for one name. The channel is open while a lookup is pending.
type Lookup = watch::Receiver<Result<Vec<SocketAddr>, String>>;

/// Like the system's resolver, it is shared by all dialers of the process.
static LOOKUPS: Mutex<BTreeMap<String, Lookup>> = Mutex::new(BTreeMap::new());

/// Returns the IP addresses for `address`, which is `HOST:PORT`.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }
    let mut lookup = pending_lookup(address);
    let wait = if lookup.borrow().is_ok() { FRESH_WAIT } else { LOOKUP_TIMEOUT };
    let _ = timeout(wait, lookup.changed()).await; // the previous result applies otherwise
    let result = lookup.borrow().clone();
    result.map_err(|why| io::Error::other(format!("cannot resolve {address}: {why}")))
}

/// Starts a lookup of `address`, unless one is pending.
fn pending_lookup(address: &str) -> Lookup {
    let mut lookups = LOOKUPS.lock().unwrap_or_else(PoisonError::into_inner);
    let previous = match lookups.get(address) {
        Some(pending) if pending.has_changed().is_ok() => return pending.clone(),
        Some(ended) => ended.borrow().clone(),
        None => Err("the DNS lookup timed out".to_owned()),
    };
    if lookups.len() >= NAMES_MAX {
        lookups.clear();
    }
    let (sender, lookup) = watch::channel(previous);
    let address = address.to_owned();
    lookups.insert(address.clone(), lookup.clone());
    tokio::spawn(async move {
        let began = Instant::now();
        if let Ok(result) = timeout(LOOKUP_TIMEOUT, lookup_host(address.clone())).await {
            let _ = sender.send(result.map(Vec::from_iter).map_err(|error| error.to_string()));
        }
        if began.elapsed() > SLOW_FROM && is_new_warning(format!("{address} resolves slowly")) {
            warn!(address, took = ?began.elapsed(), "resolving a peer's name is slow: check this machine's DNS servers");
        }
    });
    lookup
}
