//! The three registry nodes under test, their clients and the test instances.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result, bail};
use cluster::{Cluster, Error, Kind, Options, Pid, Ports, internal::http};
use nix::sys::signal::Signal;
use prost::Message as _;
use proto::registry::v1 as pb;
use proto::registry::v1::{admin_client::AdminClient, registry_client::RegistryClient};
use tokio::{task::JoinSet, time::Instant};
use tonic::{Request, Status, metadata::AsciiMetadataValue, transport::Channel};

use crate::{
    consul::Server,
    load::{Caller, explain},
    machine,
    net::{connect, connect_with, free_addresses},
    relay, servers,
};

/// The size of an instance record, and of a value in etcd.
pub(super) const VALUE_BYTES: usize = 256;
/// Instances per service.
pub(super) const PER_SERVICE: u64 = 100;
/// A lease TTL that is longer than any run.
const TTL_MS: u32 = 3_600_000;
/// The size of a large record. A few thousand of them fill the event history.
const LARGE_BYTES: usize = 12 << 10;
/// Concurrent writes while the event history is filled. Its size is checked every `FILL_STEP` writes.
const FILLERS: usize = 64;
const FILL_STEP: u64 = 1_024;
/// Enough writes to evict the whole event history, which holds at most 2^17 revisions.
const FILL_MAX: u64 = (1 << 17) + 2 * FILL_STEP;
/// The maximum message size, which must fit a snapshot of the whole catalog.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// The maximum number of launch attempts.
const ATTEMPTS: u32 = 3;
/// Time for the nodes to elect a leader.
const LEADER_WITHIN: Duration = Duration::from_secs(20);
/// Interval between checks for a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Bytes to read from a scrape. The node's own metrics come first, followed by one line per instance.
const SCRAPE_BYTES: usize = 128 << 10;
/// The timeout of a scrape.
const SCRAPE_WITHIN: Duration = Duration::from_secs(5);

/// Three nodes on free ports, which are killed on drop.
#[derive(Debug)]
pub(super) struct Nodes {
    cluster: Cluster,
}

/// A running node.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub name: String,
    pub grpc: String,
    pub pid: Pid,
}

impl Node {
    /// Returns a response header with the node's current revisions.
    pub async fn head(&self) -> Result<pb::ResponseHeader> {
        let answer = client(&self.grpc).await?.list_services(pb::ListServicesRequest::default()).await?;
        answer.into_inner().header.context("the response has no header")
    }

    /// Takes a Raft snapshot and waits until it is stored.
    pub async fn snapshot(&self) -> Result<()> {
        let taken = AdminClient::new(connect(&self.grpc).await?).snapshot(pb::SnapshotRequest {}).await;
        taken
            .map(drop)
            .map_err(|status| anyhow::anyhow!("{} took no snapshot: {}", self.name, explain(&status)))
    }

    /// Returns the value of the metric `name`, which must have no labels.
    pub async fn metric(&self, name: &str) -> Result<f64> {
        let scrape = http::get_prefix(&format!("{}/metrics", self.grpc), SCRAPE_BYTES, SCRAPE_WITHIN).await?;
        let text = String::from_utf8_lossy(&scrape.body);
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.and_then(|value| value.trim().parse().ok()).with_context(|| format!("metric {name} not found"))
    }
}

impl Nodes {
    /// Starts the nodes in `dir` and waits until they are ready.
    pub async fn launch(dir: &Path, log_store: &str) -> Result<Self> {
        Self::launch_with(dir, log_store, Cluster::launch).await
    }

    /// Like [`Nodes::launch`], but runs the nodes of the `other` executable if there is one, and adds `round_trip` between
    /// them.
    pub async fn launch_build(
        other: Option<&Path>,
        dir: &Path,
        log_store: &str,
        round_trip: Duration,
    ) -> Result<Self> {
        let launch = async |mut options: Options| {
            options.env.extend(other.map(servers::variable));
            let mut specs = Cluster::plan(&options, options.dir.as_deref().unwrap_or(dir))?;
            let mut relays = Vec::new();
            for spec in specs.iter().filter(|_| !round_trip.is_zero()) {
                let Kind::Node { id, peer, .. } = &spec.kind else { continue };
                let peer =
                    peer.trim_start_matches("http://").parse().expect("a planned URL has an IP address");
                relays.push((*id, relay::start(peer, round_trip).expect("loopback has a free port")));
            }
            for (spec, (own, _)) in specs.iter_mut().zip(&relays) {
                let others =
                    relays.iter().filter(|(id, _)| id != own).map(|(id, relay)| format!("{id}={relay}"));
                spec.set_flag("--peer-override", &others.collect::<Vec<_>>().join(","));
            }
            let cluster = Cluster::launch_specs(options, specs).await?;
            cluster.wait_ready().await?;
            Ok(cluster)
        };
        Self::launch_with(dir, log_store, launch).await
    }

    /// Like [`Nodes::launch`], with TLS and tokens.
    pub async fn launch_secure(dir: &Path, log_store: &str) -> Result<Self> {
        Self::launch_with(dir, log_store, Cluster::launch_secure).await
    }

    /// Like [`Nodes::launch`], with Consul's API and DNS. Also returns their addresses, with the leader's first.
    pub async fn launch_with_consul(dir: &Path, log_store: &str) -> Result<(Self, Vec<Server>)> {
        let addresses = free_addresses(6)?;
        let mut servers: Vec<_> =
            addresses.chunks(2).map(|pair| Server { http: pair[0], dns: pair[1] }).collect();
        let launch = |options: Options| {
            let servers = &servers;
            async move {
                let mut specs = Cluster::plan(&options, options.dir.as_deref().unwrap_or(dir))?;
                for (spec, server) in specs.iter_mut().zip(servers) {
                    spec.set_flag("--consul", &server.http.to_string());
                    spec.set_flag("--dns", &server.dns.to_string());
                }
                let cluster = Cluster::launch_specs(options, specs).await?;
                cluster.wait_ready().await?;
                Ok(cluster)
            }
        };
        let nodes = Self::launch_with(dir, log_store, launch).await?;
        let leader = nodes.leader().await?.name;
        let position = nodes.cluster.specs()?.iter().position(|spec| spec.name == leader);
        servers.swap(0, position.context("the leader is not a node of the cluster")?);
        Ok((nodes, servers))
    }

    async fn launch_with<F>(dir: &Path, log_store: &str, launch: impl Fn(Options) -> F) -> Result<Self>
    where
        F: Future<Output = Result<Cluster, Error>>,
    {
        let mut attempt = 0;
        loop {
            attempt += 1;
            let options = Options {
                balancers: 0,
                backends: 0,
                // A directory stores its ports, so each attempt uses a new one.
                dir: Some(dir.join(attempt.to_string())),
                ports: Ports::Free,
                node_args: vec!["--log-store".into(), log_store.into()],
                ..Options::default()
            };
            match Box::pin(launch(options)).await {
                Ok(cluster) => return Ok(Self { cluster }),
                // Another process may have taken a port after it was chosen.
                Err(Error::Died { .. }) if attempt < ATTEMPTS => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Creates a token in a secure registry.
    pub async fn create_token(&self, grant: &str) -> Result<Token> {
        let security = self.cluster.security();
        security.create_token(&[self.leader().await?.grpc], "bench", &[grant]).await?;
        Ok(Token(security.access("bench")?.authorization().map(str::parse).transpose()?))
    }

    /// Stops the nodes gracefully.
    pub async fn shutdown(self) -> Result<()> {
        Ok(self.cluster.shutdown().await?)
    }

    /// Returns the running nodes.
    pub fn running(&self) -> Result<Vec<Node>> {
        let specs = self.cluster.specs()?;
        let pids = self.cluster.running()?;
        let nodes = specs.into_iter().zip(pids).filter_map(|(spec, (_, pid))| match spec.kind {
            Kind::Node { grpc, .. } => Some(Node { name: spec.name, grpc, pid: pid? }),
            _ => None,
        });
        Ok(nodes.collect())
    }

    /// Waits for a leader and returns it.
    pub async fn leader(&self) -> Result<Node> {
        let deadline = Instant::now() + LEADER_WITHIN;
        loop {
            if let Some(name) = self.cluster.leader().await?
                && let Some(node) = self.running()?.into_iter().find(|node| node.name == name)
            {
                return Ok(node);
            }
            if Instant::now() >= deadline {
                bail!("no leader was elected within {LEADER_WITHIN:?}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Restarts a node without waiting for it; see [`Nodes::ready`].
    pub async fn start(&self, name: &str) -> Result<()> {
        Ok(self.cluster.start(name).await?)
    }

    /// Stops a node gracefully, starts it again and waits until it is ready.
    pub async fn restart(&self, name: &str) -> Result<()> {
        self.cluster.stop(name).await?;
        self.start(name).await?;
        self.ready(name).await
    }

    /// Kills a node, starts it again and waits until it is ready.
    pub async fn kill_and_restart(&self, name: &str) -> Result<()> {
        self.cluster.kill(name).await?;
        self.start(name).await?;
        self.ready(name).await
    }

    /// Waits until the node `name` is ready.
    pub async fn ready(&self, name: &str) -> Result<()> {
        Ok(self.cluster.wait_ready_of(&[name]).await?)
    }

    /// Sends `signal` to a node without waiting for it to exit.
    pub fn signal(&self, node: &Node, signal: Signal) -> Result<()> {
        if node.pid.signal(signal) { Ok(()) } else { bail!("{} is not running", node.name) }
    }

    /// Opens `connections` connections to the leader.
    pub async fn clients(&self, connections: usize) -> Result<Vec<RegistryClient<Channel>>> {
        let (url, access) = (self.leader().await?.grpc, self.cluster.security().root()?);
        let mut clients = Vec::with_capacity(connections);
        for _ in 0..connections {
            let client = RegistryClient::new(connect_with(&access, &url).await?);
            clients.push(client.max_decoding_message_size(MESSAGE_BYTES_MAX));
        }
        Ok(clients)
    }

    /// Returns a new SDK client, once the cluster has reached the feature level of keys.
    pub async fn sdk(&self) -> Result<flux::Client> {
        let client = flux::Client::connect([self.leader().await?.grpc])?;
        let deadline = Instant::now() + LEADER_WITHIN;
        while let Err(error) = client.keys().get("probe").await {
            if Instant::now() >= deadline {
                bail!("the cluster does not serve keys: {error}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(client)
    }

    /// Starts a fourth node and adds it as a learner. Does not wait for it to catch up.
    pub async fn add_learner(&self, log_store: &str) -> Result<Node> {
        let Kind::Node { peer, .. } = self.cluster.spec(&self.leader().await?.name)?.kind else {
            bail!("the leader is not a node")
        };
        let options =
            Options { nodes: 4, balancers: 0, backends: 0, ports: Ports::Free, ..Options::default() };
        let mut spec = Cluster::plan(&options, self.cluster.dir())?.pop().context("no node was planned")?;
        spec.unset_flag("--members");
        spec.set_flag("--join", peer.trim_start_matches("http://"));
        spec.set_flag("--log-store", log_store);
        let name = spec.name.clone();
        self.cluster.respecify(spec)?;
        self.start(&name).await?;
        let node =
            self.running()?.into_iter().find(|node| node.name == name).context("the new node exited")?;
        let (itself, deadline) = (flux::Client::connect([&node.grpc])?, Instant::now() + LEADER_WITHIN);
        while Instant::now() < deadline {
            if let Some(member) = itself.status().await.ok().and_then(|status| status.value.node) {
                self.sdk().await?.add_learner(&member).await?;
                return Ok(node);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        bail!("the new node did not report its status within {LEADER_WITHIN:?}")
    }

    /// Writes instances with random numbers below `below` until `done`, which is checked periodically, returns true.
    pub async fn write_until(
        &self,
        make: fn(u64) -> pb::Instance,
        below: u64,
        done: impl AsyncFn() -> Result<bool>,
    ) -> Result<()> {
        let writers = Unary::callers(&self.clients(4).await?, FILLERS);
        let mut written = 0;
        while !done().await? {
            if written >= FILL_MAX {
                bail!("the event history is not full after {FILL_MAX} writes");
            }
            let mut callers = JoinSet::new();
            for mut writer in writers.clone() {
                callers.spawn(async move {
                    for _ in 0..FILL_STEP / FILLERS as u64 {
                        // A node would share the memory of a record that does not change.
                        let weight = fastrand::u32(1..=1_000);
                        writer.put(pb::Instance { weight, ..make(fastrand::u64(..below)) }).await?;
                    }
                    Ok::<_, Status>(())
                });
            }
            while let Some(done) = callers.join_next().await {
                done?.map_err(|status| {
                    anyhow::anyhow!("cannot fill the event history: {}", explain(&status))
                })?;
            }
            written += FILL_STEP;
        }
        Ok(())
    }

    /// Returns the total CPU time of all nodes.
    pub fn cpu_time(&self) -> Result<Duration> {
        Ok(self.running()?.iter().map(|node| machine::cpu_time(node.pid.pid)).sum())
    }

    /// Returns the resident memory of each node, in MiB.
    pub fn rss_mib(&self) -> Result<Vec<f64>> {
        Ok(self.running()?.iter().map(|node| machine::rss_mib(node.pid.pid)).collect())
    }
}

/// Opens a new connection to a node.
pub(super) async fn client(url: &str) -> Result<RegistryClient<Channel>> {
    Ok(RegistryClient::new(connect(url).await?).max_decoding_message_size(MESSAGE_BYTES_MAX))
}

/// Returns the id of the `nth` instance.
pub(super) fn id(nth: u64) -> String {
    format!("bench-{nth:08}")
}

/// Returns the service of the `nth` instance.
pub(super) fn service(nth: u64) -> String {
    format!("svc-{:05}", nth / PER_SERVICE)
}

/// Returns the etcd key of the `nth` instance. The instances of a service share a prefix.
pub(super) fn key(nth: u64) -> String {
    format!("{}/{}", service(nth), id(nth))
}

/// Returns the `nth` instance, whose encoding has [`VALUE_BYTES`] bytes.
pub(super) fn instance(nth: u64) -> pb::Instance {
    sized(nth, VALUE_BYTES)
}

/// Returns the `nth` instance, padded to [`LARGE_BYTES`].
pub(super) fn large(nth: u64) -> pb::Instance {
    sized(nth, LARGE_BYTES)
}

fn sized(nth: u64, bytes: usize) -> pb::Instance {
    let mut instance = pb::Instance {
        id: id(nth),
        service: service(nth),
        host: "10.20.30.40".into(),
        port: 8_080,
        url: "http://10.20.30.40:8080".into(),
        health_path: "/health".into(),
        ttl_ms: TTL_MS,
        zone: "zone-a".into(),
        version: "1.2.3".into(),
        ..pb::Instance::default()
    };
    // The tags and lengths of the map entry, its key and its value take 8 bytes, give or take two.
    let key = "padding".to_owned();
    let rest = bytes.saturating_sub(instance.encoded_len() + key.len() + 8);
    instance.metadata.insert(key, "x".repeat(rest));
    instance
}

/// Returns a registration with a client name and sequence number, which `flux` also sends to make retries idempotent.
pub(super) fn register(nth: u64, client: &str, seq: u64) -> pb::RegisterRequest {
    pb::RegisterRequest {
        instance: Some(instance(nth)),
        client: client.into(),
        seq,
        ..pb::RegisterRequest::default()
    }
}

/// The `authorization` header of a secure registry's clients. The default is none.
#[derive(Clone, Debug, Default)]
pub(super) struct Token(Option<AsciiMetadataValue>);

impl Token {
    /// Returns a request that carries the token.
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(value) = &self.0 {
            request.metadata_mut().insert("authorization", value.clone());
        }
        request
    }
}

/// A caller that makes one unary `Register` call per write.
#[derive(Clone, Debug)]
pub(super) struct Unary {
    client: RegistryClient<Channel>,
    token: Token,
    name: String,
    seq: u64,
}

impl Unary {
    /// Returns `count` callers, spread over the connections.
    pub fn callers(clients: &[RegistryClient<Channel>], count: usize) -> Vec<Self> {
        Self::callers_with(&Token::default(), clients, count)
    }

    /// Like [`Unary::callers`], but the callers send `token`.
    pub fn callers_with(token: &Token, clients: &[RegistryClient<Channel>], count: usize) -> Vec<Self> {
        let caller = |client: &RegistryClient<Channel>| Self {
            client: client.clone(),
            token: token.clone(),
            name: name(),
            seq: 0,
        };
        clients.iter().cycle().take(count).map(caller).collect()
    }

    /// Registers `instance` without a sequence number.
    pub async fn put(&mut self, instance: pb::Instance) -> Result<(), Status> {
        let request = pb::RegisterRequest { instance: Some(instance), ..pb::RegisterRequest::default() };
        self.client.register(self.token.request(request)).await.map(drop)
    }
}

impl Caller for Unary {
    async fn call(&mut self, nth: u64) -> Result<(), Status> {
        self.seq += 1;
        self.client.register(self.token.request(register(nth, &self.name, self.seq))).await.map(drop)
    }
}

/// Returns a unique client name, so that the client's sequence numbers can start at 1.
pub(super) fn name() -> String {
    format!("bench-{:016x}", fastrand::u64(..))
}

/// Registers each instance in `range` once, using `clients` concurrently.
pub(super) async fn fill<D: Caller>(clients: Vec<D>, range: std::ops::Range<u64>) -> Result<()> {
    let next = std::sync::Arc::new(std::sync::atomic::AtomicU64::new(range.start));
    let mut callers = JoinSet::new();
    for mut caller in clients {
        let (next, end) = (next.clone(), range.end);
        callers.spawn(async move {
            loop {
                let nth = next.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                if nth >= end {
                    return Ok(());
                }
                caller.call(nth).await?;
            }
        });
    }
    while let Some(done) = callers.join_next().await {
        done.context("a caller task panicked")?
            .map_err(|s: Status| anyhow::anyhow!("cannot fill the catalog: {}", explain(&s)))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
