//! The load during an upgrade or a security migration: HTTP requests through the balancers, and registry writes. The
//! first failure is kept.

use std::{
    collections::BTreeMap,
    fmt,
    net::Ipv4Addr,
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use cluster::{
    Cluster, Kind,
    internal::{http::get_with, load},
};
use flux::{Client, Instance, Status, Transport, WriteOptions};
use http::{Method, Request};
use http_body_util::Full;
use tokio::{
    sync::{RwLock, RwLockWriteGuard, watch},
    task::JoinSet,
    time::sleep,
};
use tokio_util::sync::CancellationToken;

/// Timeout of each wait and of each registry call. It allows for unoptimised builds on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Delay between two requests of one client.
const PAUSE: Duration = Duration::from_millis(10);
/// The instances that each writer updates in turn. It reads each before it overwrites it, so every write is checked.
const KEYS: u64 = 16;

/// The size of a successful run.
#[derive(Debug)]
pub struct Totals {
    requests: u64,
    writes: u64,
    repeated: u64,
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Totals { requests, writes, repeated } = self;
        write!(f, "{requests} requests, none failed; {writes} writes, {repeated} repeated, none lost")
    }
}

/// The running clients. Dropping it stops them.
pub(crate) struct Load {
    shared: Arc<Shared>,
    /// Each writer returns its last acknowledged records.
    clients: JoinSet<Vec<Instance>>,
}

struct Shared {
    registry: watch::Sender<Registry>,
    balancers: Vec<Balancer>,
    writes: AtomicU64,
    repeated: AtomicU64,
    failure: OnceLock<String>,
    stop: CancellationToken,
}

/// How the writers reach the registry.
struct Registry {
    nodes: Vec<String>,
    /// The CA file and the token file.
    credentials: Option<(PathBuf, PathBuf)>,
}

impl Registry {
    fn client(&self, transport: Transport) -> Result<Client> {
        let builder = Client::builder(&self.nodes).transport(transport).call_timeout(TIMEOUT);
        Ok(match &self.credentials {
            Some((ca, token)) => builder.ca_file(ca).token_file(token).build()?,
            None => builder.build()?,
        })
    }
}

struct Balancer {
    name: String,
    url: String,
    /// Each request holds a read lock.
    in_service: RwLock<()>,
    requests: AtomicU64,
}

impl Load {
    /// Starts a GET and a POST client for each balancer, and a writer for each transport.
    pub fn start(cluster: &Cluster) -> Result<Load> {
        let balancers = cluster.specs()?.into_iter().filter_map(|spec| match spec.kind {
            Kind::Balancer { http, .. } => Some(Balancer {
                name: spec.name,
                url: http,
                in_service: RwLock::default(),
                requests: 0.into(),
            }),
            _ => None,
        });
        let shared = Arc::new(Shared {
            registry: watch::Sender::new(Registry { nodes: node_urls(cluster)?, credentials: None }),
            balancers: balancers.collect(),
            writes: 0.into(),
            repeated: 0.into(),
            failure: OnceLock::new(),
            stop: CancellationToken::new(),
        });
        let mut clients = JoinSet::new();
        for index in 0..shared.balancers.len() {
            for method in [Method::GET, Method::POST] {
                let shared = shared.clone();
                clients.spawn(async move {
                    shared.record(shared.send_requests(&shared.balancers[index], method).await);
                    Vec::new()
                });
            }
        }
        let mut load = Load { shared, clients };
        load.add_writer(Transport::Grpc, false);
        load.add_writer(Transport::Rest, false);
        Ok(load)
    }

    /// Starts a writer that uses a new client, and therefore a new TLS handshake, for each write.
    pub fn add_reconnecting_writer(&mut self) {
        self.add_writer(Transport::Grpc, true);
    }

    fn add_writer(&mut self, transport: Transport, reconnects: bool) {
        let shared = self.shared.clone();
        self.clients.spawn(async move { shared.record(Box::pin(shared.write(transport, reconnects)).await) });
    }

    /// Makes the writers call `nodes` with the CA and the token in these files, starting with their next writes.
    pub fn use_credentials(&self, nodes: Vec<String>, ca_file: PathBuf, token_file: PathBuf) {
        self.shared.registry.send_replace(Registry { nodes, credentials: Some((ca_file, token_file)) });
    }

    /// If `name` is a balancer, waits for its requests to finish and sends it no more until the guard is dropped. In
    /// production, whatever spreads clients over the balancers does this.
    pub async fn withhold_requests(&self, name: &str) -> Option<RwLockWriteGuard<'_, ()>> {
        Some(self.shared.balancers.iter().find(|balancer| balancer.name == name)?.in_service.write().await)
    }

    /// Waits for `count` more writes and as many requests through each balancer. Fails if any client has failed.
    pub async fn await_progress(&self, count: u64) -> Result<()> {
        let Shared { balancers, writes, failure, .. } = &*self.shared;
        let counters = balancers.iter().map(|balancer| &balancer.requests).chain([writes]);
        let goals: Vec<_> =
            counters.map(|counter| (counter, counter.load(Ordering::Relaxed) + count)).collect();
        let deadline = Instant::now() + 2 * TIMEOUT;
        loop {
            if let Some(failure) = failure.get() {
                bail!("{failure}");
            }
            if goals.iter().all(|(counter, goal)| counter.load(Ordering::Relaxed) >= *goal) {
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "the clients made too little progress");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Stops the clients, and checks that their last writes can be read.
    pub async fn finish(self) -> Result<Totals> {
        let Load { shared, clients } = self;
        shared.stop.cancel();
        let acknowledged = clients.join_all().await.concat();
        if let Some(failure) = shared.failure.get() {
            bail!("{failure}");
        }
        let client = shared.registry.borrow().client(Transport::Grpc)?;
        for record in &acknowledged {
            check_stored(&client, record).await?;
        }
        let requests =
            shared.balancers.iter().map(|balancer| balancer.requests.load(Ordering::Relaxed)).sum();
        let [writes, repeated] =
            [&shared.writes, &shared.repeated].map(|count| count.load(Ordering::Relaxed));
        Ok(Totals { requests, writes, repeated })
    }
}

impl Shared {
    fn record<T: Default>(&self, result: Result<T>) -> T {
        result.unwrap_or_else(|error| {
            self.failure.get_or_init(|| format!("{error:#}"));
            T::default()
        })
    }

    async fn send_requests(&self, balancer: &Balancer, method: Method) -> Result<()> {
        let mut client = load::Client::default();
        while !self.stop.is_cancelled() {
            let in_service = match balancer.in_service.try_read() {
                Ok(guard) => guard,
                Err(_) => {
                    client = load::Client::default(); // the balancer restarts, which closes its connections
                    balancer.in_service.read().await
                }
            };
            let (path, body) = if method == Method::POST { ("/echo", "payload") } else { ("/", "") };
            let request = Request::builder().method(&method).uri(format!("{}{path}", balancer.url));
            let result = client.send(request.body(Full::from(body))?, TIMEOUT).await;
            result.with_context(|| format!("a {method} request through {} failed", balancer.name))?;
            balancer.requests.fetch_add(1, Ordering::Relaxed);
            drop(in_service);
            sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn write(&self, transport: Transport, reconnects: bool) -> Result<Vec<Instance>> {
        let (mut acknowledged, mut number) = (BTreeMap::new(), 0);
        let name = if reconnects { format!("new-{transport}") } else { transport.to_string() };
        let mut registry = self.registry.subscribe();
        let mut client = registry.borrow_and_update().client(transport)?;
        while !self.stop.is_cancelled() {
            if reconnects || registry.has_changed()? {
                client = registry.borrow_and_update().client(transport)?;
            }
            let key = number % KEYS;
            if let Some(record) = acknowledged.get(&key) {
                check_stored(&client, record).await?;
            }
            // In maintenance, so that no balancer sends requests to it.
            let instance = Instance::new("steady-writes", "127.0.0.1", 9)
                .id(format!("{name}-{key}"))
                .url(format!("http://127.0.0.1:9/{name}-{key}"))
                .status(Status::Maintenance)
                .ttl(Duration::from_secs(3_600))
                .version(number.to_string());
            let written = self.put(&client, &instance).await;
            acknowledged.insert(key, written.with_context(|| format!("a write over {transport} failed"))?);
            self.writes.fetch_add(1, Ordering::Relaxed);
            number += 1;
            sleep(PAUSE).await;
        }
        Ok(acknowledged.into_values().collect())
    }

    /// Writes `instance`. A change of leader can leave the outcome unknown, and the write is then repeated.
    async fn put(&self, client: &Client, instance: &Instance) -> Result<Instance> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match client.put(instance, WriteOptions::default()).await {
                Err(error) if error.is_retryable() && Instant::now() < deadline => {
                    println!("repeating the write of {}: {error}", instance.id);
                    self.repeated.fetch_add(1, Ordering::Relaxed);
                    sleep(PAUSE).await;
                }
                written => return Ok(written?.value),
            }
        }
    }
}

/// Fails unless a linearizable read returns `record`. An earlier attempt at the same write may have been applied later.
async fn check_stored(client: &Client, record: &Instance) -> Result<()> {
    let read = client.get(&record.id).await;
    let found = read.with_context(|| format!("cannot read the acknowledged write of {}", record.id))?.value;
    ensure!(
        found.version == record.version && found.mod_rev >= record.mod_rev,
        "an acknowledged write was lost: expected {record:?}, found {found:?}"
    );
    Ok(())
}

/// Returns a random loopback address. Outgoing connections take their ports on 127.0.0.1, so a stopped process finds
/// its ports free there.
pub(crate) fn own_address() -> Ipv4Addr {
    Ipv4Addr::new(127, fastrand::u8(128..255), fastrand::u8(..), fastrand::u8(1..255))
}

/// Returns the REST URLs of the nodes.
pub(crate) fn node_urls(cluster: &Cluster) -> Result<Vec<String>, cluster::Error> {
    let urls = cluster.specs()?.into_iter().filter_map(|spec| match spec.kind {
        Kind::Node { rest, .. } => Some(rest),
        _ => None,
    });
    Ok(urls.collect())
}

/// Waits until all nodes have the same catalog, and fails if one has an alarm.
pub(crate) async fn check_nodes_agree(cluster: &Cluster) -> Result<()> {
    let (access, deadline) = (cluster.security().root()?, Instant::now() + TIMEOUT);
    loop {
        let mut hashes = Vec::new();
        for node in node_urls(cluster)? {
            let status = get_with(&access, &format!("{node}/v1/status"), TIMEOUT).await?;
            let status = status.json().with_context(|| format!("the status of {node} is not JSON"))?;
            if let Some(alarm) = status["alarm"].as_str().filter(|alarm| !alarm.is_empty()) {
                bail!("{node} has an alarm: {alarm}");
            }
            hashes.push(status["catalogHash"].as_str().context("the status has no catalog hash")?.to_owned());
        }
        if hashes.iter().all(|hash| *hash == hashes[0]) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the nodes have different catalogs: {hashes:?}");
        sleep(POLL_INTERVAL).await;
    }
}
