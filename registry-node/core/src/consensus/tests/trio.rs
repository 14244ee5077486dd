//! A three-node test cluster on one thread, in simulated time. The nodes are assembled as in the server, up to the
//! consensus layer. Disks are in memory, and peer calls invoke the peer's service directly.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, future::join_all};
use http_body_util::{BodyStream, StreamBody};
use proto::raft::v1 as pb;
use registry_catalog::{Command, Effect, FEATURE_LEVEL, InstanceId, Proposal, Provenance, ServiceName, Spec};
use registry_storage::{NoMetrics, Space, Store, memory::Memory};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;
use tonic::body::Body;
use tower::{ServiceExt, service_fn, util::BoxCloneSyncService};

use super::super::{
    Consensus, Dial, EncodedProposal, LeaderState, NoConnection, Outcome, Parts, PeerServer, PeerService,
    WireError, identity_in,
    peer::{clients::Peers, network::Network},
    verify,
};
use crate::{
    config::{Config, Origin},
    watch::WatchableStore,
};

/// Timeout, in simulated time, for operations without a specified time limit.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(30);

const IDS: [u64; 3] = [1, 2, 3];

/// The simulated network and its faults.
#[derive(Default)]
struct Net {
    services: BTreeMap<String, (u64, PeerService)>,
    cut: BTreeSet<u64>,
    deaf: BTreeSet<u64>,
    hung: BTreeSet<u64>,
    /// One-way delay of requests and responses.
    delay: Duration,
    /// The node whose appends cross a slow link, and that link's bytes per second.
    throttled: Option<(u64, u64)>,
    /// The bytes that were sent over the slow link.
    throttled_bytes: u64,
    /// A metadata key that is removed from all calls.
    stripped: Option<&'static str>,
    /// Arrival time and sender of each append.
    appends: Vec<(Instant, u64)>,
    /// How often each method was called.
    calls: BTreeMap<String, usize>,
    /// All channels, in the order in which they were opened.
    channels: Vec<Channel>,
}

/// A reusable connection from one node to another.
struct Channel {
    from: u64,
    url: String,
    /// The methods called on this channel.
    methods: BTreeSet<String>,
}

/// A three-node cluster.
pub struct Trio {
    nodes: Vec<Node>,
    net: Arc<Mutex<Net>>,
}

/// A node of the test cluster.
pub struct Node {
    pub id: u64,
    pub consensus: Consensus,
    pub watchable: WatchableStore,
    pub server: PeerServer,
    pub disk: Memory,
    /// How long its disk takes to make a batch durable, in milliseconds.
    pub disk_ms: Arc<AtomicU64>,
    /// The free space on the disk.
    pub space: Space,
}

impl Trio {
    /// Bootstraps a cluster and waits for its leader and its feature level.
    pub async fn start() -> Self {
        let trio = Self::understanding([FEATURE_LEVEL; 3]).await;
        for node in trio.nodes() {
            node.consensus
                .await_initial_level(Instant::now() + TEST_TIMEOUT)
                .await
                .expect("all members respond");
        }
        trio
    }

    /// Bootstraps a cluster whose nodes support the given feature levels.
    pub async fn understanding(levels: [u32; 3]) -> Self {
        let net = Arc::<Mutex<Net>>::default();
        let programs = IDS.into_iter().zip(levels);
        let nodes =
            join_all(programs.map(|(id, level)| Node::start(id, level, Memory::default(), net.clone())))
                .await;
        let trio = Self { nodes, net };
        trio.leader().await;
        trio
    }

    /// Stops node `id`, and starts it again from `disk`.
    pub async fn restart(&mut self, id: u64, disk: Memory) {
        let node = self.nodes.iter_mut().find(|node| node.id == id).expect("one of the three");
        node.consensus.stop().await;
        *node = Node::start(id, FEATURE_LEVEL, disk, self.net.clone()).await;
    }

    /// Stops all nodes, and starts them again with `free` bytes left on each disk.
    pub async fn restart_all(&mut self, free: u64) {
        join_all(self.nodes().map(|node| node.consensus.stop())).await;
        for node in &mut self.nodes {
            *node = Node::start(node.id, FEATURE_LEVEL, node.disk.killed(), self.net.clone()).await;
            node.space.leave(free);
        }
    }

    /// Returns a network on which a test can call node `to` in the name of node `from`, even if that is cut off.
    pub fn network(&self, from: u64, to: u64) -> Network {
        let (config, node) = (Config { id: from, ..Config::default() }, self.node(to));
        let wire = BoxCloneSyncService::new(node.server.service().map_err(|never| match never {}));
        let peers =
            Peers::new(&config, node.consensus.cluster_id(), Arc::new(move |_: &str, _| wire.clone()));
        Network::new(&config, peers, Default::default())
    }

    /// Returns node `id`.
    pub fn node(&self, id: u64) -> &Node {
        self.nodes.iter().find(|node| node.id == id).expect("one of the three")
    }

    /// Returns all nodes.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter()
    }

    /// Returns all nodes except `id`.
    pub fn others(&self, id: u64) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(move |node| node.id != id)
    }

    /// Waits until all nodes agree on a leader, and returns it.
    pub async fn leader(&self) -> &Node {
        self.leader_among(&IDS).await
    }

    /// Waits until the nodes in `ids` agree on a leader among them, and returns it.
    pub async fn leader_among(&self, ids: &[u64]) -> &Node {
        let mut leader = None;
        until("the nodes agree on a leader", || {
            let views: BTreeSet<Option<u64>> = ids.iter().map(|id| self.node(*id).leads()).collect();
            leader = views.first().copied().flatten().filter(|leader| ids.contains(leader));
            views.len() == 1 && leader.is_some()
        })
        .await;
        self.node(leader.expect("a leader was found"))
    }

    /// Isolates a node from the others, or reconnects it.
    pub fn cut(&self, id: u64, cut: bool) {
        let mut net = self.net();
        match cut {
            true => net.cut.insert(id),
            false => net.cut.remove(&id),
        };
    }

    /// Drops all responses to a node. Its requests still arrive.
    pub fn deafen(&self, id: u64) {
        self.net().deaf.insert(id);
    }

    /// Ends [`Trio::deafen`]. The dropped responses stay lost.
    pub fn restore_hearing(&self, id: u64) {
        self.net().deaf.remove(&id);
    }

    /// Silently drops all messages to and from a node. Its connections stay open.
    pub fn hang(&self, id: u64) {
        self.net().hung.insert(id);
    }

    /// Removes a metadata key from all later calls, as if an older version made them.
    pub fn strip_metadata(&self, key: &'static str) {
        self.net().stripped = Some(key);
    }

    /// Sets the one-way delay of requests and responses.
    pub fn delay(&self, delay: Duration) {
        self.net().delay = delay;
    }

    /// Limits the speed of each stream of appends to node `id`.
    pub fn throttle(&self, id: u64, bytes_per_second: u64) {
        self.net().throttled = Some((id, bytes_per_second));
    }

    /// Returns the bytes of appends that were sent to the throttled node.
    pub fn throttled_bytes(&self) -> u64 {
        self.net().throttled_bytes
    }

    /// Returns the times at which appends from node `id` arrived.
    pub fn appends_of(&self, id: u64) -> Vec<Instant> {
        self.net().appends.iter().filter(|(_, from)| *from == id).map(|(at, _)| *at).collect()
    }

    /// Returns the number of calls to `method` by all nodes.
    pub fn calls(&self, method: &str) -> usize {
        self.net().calls.iter().filter(|(path, _)| path.ends_with(method)).map(|(_, count)| count).sum()
    }

    /// Returns the methods called on each channel from `from` to `to`.
    pub fn channels(&self, from: u64, to: u64) -> Vec<BTreeSet<String>> {
        let net = self.net();
        let leads_there = |url: &String| net.services.get(url).is_some_and(|(id, _)| *id == to);
        let between = net.channels.iter().filter(|channel| channel.from == from && leads_there(&channel.url));
        between.map(|channel| channel.methods.clone()).collect()
    }

    fn net(&self) -> MutexGuard<'_, Net> {
        self.net.lock().expect("mutex poisoned")
    }
}

impl Net {
    /// Returns whether the caller or the node at `url` is hung.
    fn hangs(&self, from: u64, url: &str) -> bool {
        self.hung.contains(&from) || self.services.get(url).is_some_and(|(to, _)| self.hung.contains(to))
    }
}

impl Node {
    async fn start(id: u64, feature_level: u32, disk: Memory, net: Arc<Mutex<Net>>) -> Self {
        let members = IDS.iter().map(|id| (*id, format!("127.0.0.1:{}", 7_000 + id))).collect();
        let mut config = Config {
            id,
            name: format!("node-{id}"),
            dir: "/trio".into(),
            origin: Origin::Bootstrap(members),
            feature_level,
            ..Config::default()
        };
        config.peer.set_port(7_000 + id as u16);
        config.advertise.peer = format!("http://{}", config.peer);
        Self::run(config, disk, net).await
    }

    /// Starts a single-node cluster from the contents of `disk`.
    pub async fn alone(feature_level: u32, disk: Memory) -> Self {
        let config = Config { dir: "/alone".into(), ..Config::default() };
        Self::run(Config { feature_level, ..config }, disk, Arc::default()).await
    }

    async fn run(config: Config, disk: Memory, net: Arc<Mutex<Net>>) -> Self {
        let (id, disk_ms) = (config.id, Arc::<AtomicU64>::default());
        let waits = disk_ms.clone();
        // The latency applies twice: before the writes and before the acknowledgement.
        let latency = move || Duration::from_millis(waits.load(Ordering::Relaxed)) / 2;
        let (store, recovered, writing) = Store::in_task(
            disk.clone(),
            &config.dir,
            &verify,
            Arc::new(NoMetrics),
            |error| panic!("{error}"),
            latency,
        )
        .expect("a sound disk");
        tokio::spawn(writing);
        let space = Space::simulated(config.disk_free_min);
        let store = store.within(space.clone());
        let identity = identity_in(&recovered).expect("readable, if there is one");
        let server = PeerServer::new(&config, store.clone(), identity, recovered.vote.is_some());
        let at = (id, server.service());
        net.lock().expect("mutex poisoned").services.insert(config.advertise.peer.clone(), at);
        let watchable = WatchableStore::new(config.limits.watchers_max);
        let parts = Parts {
            config: &config,
            store,
            recovered,
            watchable: watchable.clone(),
            dial: dial(id, net),
            server: &server,
            tracker: &TaskTracker::new(),
        };
        let consensus = Consensus::start(parts).await.expect("consensus starts");
        server.open_leases(Box::new(|beats| Box::pin(async move { Ok(vec![true; beats.len()]) })));
        Self { id, consensus, watchable, server, disk, disk_ms, space }
    }

    /// Returns the id of the leader according to this node.
    pub fn leads(&self) -> Option<u64> {
        match self.consensus.leader_state() {
            LeaderState::Here { .. } => Some(self.id),
            LeaderState::Elsewhere { id, .. } => Some(id),
            LeaderState::Nowhere => None,
        }
    }

    /// Registers an instance through this node.
    pub async fn register(&self, name: &str) -> Outcome {
        self.consensus.propose(registration(name), Instant::now() + TEST_TIMEOUT).await
    }

    /// Registers an instance, with retries. A leader that was isolated rejects writes until it discovers the new
    /// leader.
    pub async fn register_again(&self, name: &str) -> Effect {
        let deadline = Instant::now() + TEST_TIMEOUT;
        loop {
            match self.register(name).await {
                Ok(effect) => return effect,
                Err(error) => assert!(Instant::now() < deadline, "{error}"),
            }
        }
    }

    /// Returns the header of a call from node `from` to this node.
    pub fn header(&self, from: u64) -> Option<pb::PeerHeader> {
        Some(pb::PeerHeader { cluster_id: self.consensus.cluster_id().to_string(), from, to: self.id })
    }
}

/// A proposal that registers an instance.
pub fn registration(name: &str) -> EncodedProposal {
    registration_at(name, "http://127.0.0.1:1")
}

/// A proposal that registers an instance with the given URL.
pub fn registration_at(name: &str, url: &str) -> EncodedProposal {
    let id = InstanceId::new(name).expect("valid");
    let spec = Spec::new(id, ServiceName::new("web").expect("valid"), url);
    let command = Command::Register { spec: spec.into(), expected: None };
    EncodedProposal::new(Proposal { command, cause: Provenance::default().into(), origin: None, guard: None })
}

/// Waits until `done` returns true. Panics with `what` on timeout.
pub async fn until(what: &str, mut done: impl FnMut() -> bool) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    while !done() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn dial(from: u64, net: Arc<Mutex<Net>>) -> Dial {
    Arc::new(move |url: &str, _| {
        let (net, url) = (net.clone(), url.to_owned());
        let channel = {
            let mut net = net.lock().expect("mutex poisoned");
            net.channels.push(Channel { from, url: url.clone(), methods: BTreeSet::new() });
            net.channels.len() - 1
        };
        BoxCloneSyncService::new(service_fn(move |mut request: http::Request<Body>| {
            let called = {
                let mut net = net.lock().expect("mutex poisoned");
                if let Some(key) = net.stripped {
                    request.headers_mut().remove(key);
                }
                let path = request.uri().path();
                *net.calls.entry(path.to_owned()).or_default() += 1;
                let method = path.rsplit('/').next().unwrap_or_default();
                net.channels[channel].methods.insert(method.to_owned());
                let called = net.services.get(&url).filter(|(to, _)| !net.cut.contains(to));
                called.filter(|_| !net.cut.contains(&from)).map(|(_, service)| service.clone())
            };
            let (net, url) = (net.clone(), url.clone());
            async move {
                let service = called.ok_or_else(|| WireError(Box::new(NoConnection)))?;
                if request.uri().path().ends_with("/Append") {
                    let way = StreamPath { net, from, url };
                    let request = request.map(|body| way.clone().crossed(body, true));
                    let answer = service.oneshot(request).await.map_err(|never| match never {})?;
                    return Ok(answer.map(|body| way.crossed(body, false)));
                }
                let (delay, hangs) = {
                    let net = net.lock().expect("mutex poisoned");
                    (net.delay, net.hangs(from, &url))
                };
                if hangs {
                    return std::future::pending().await;
                }
                tokio::time::sleep(delay).await;
                let answer = service.oneshot(request).await.map_err(|never| match never {});
                tokio::time::sleep(delay).await;
                let lost = net.lock().expect("mutex poisoned").deaf.contains(&from);
                if lost { std::future::pending().await } else { answer }
            }
        }))
    })
}

/// Applies the network's delay and faults to each message of a stream.
#[derive(Clone)]
struct StreamPath {
    net: Arc<Mutex<Net>>,
    from: u64,
    url: String,
}

impl StreamPath {
    /// Wraps the request stream if `there` is true, and the response stream otherwise.
    fn crossed(self, body: Body, there: bool) -> Body {
        let net = self.net.clone();
        let travel =
            move |frame| tokio::time::sleep(net.lock().expect("mutex poisoned").delay).map(|()| frame);
        let frames = BodyStream::new(body).map(travel).boxed().buffered(64).then(move |frame| {
            let way = self.clone();
            async move {
                let data = frame.as_ref().ok().and_then(|frame| frame.data_ref()).filter(|_| there);
                tokio::time::sleep(way.transfer_time(data.map_or(0, |data| data.len() as u64))).await;
                let (cut, lost) = way.noted(there);
                match () {
                    () if cut => Err(tonic::Status::unavailable("the connection broke")),
                    () if lost => std::future::pending().await,
                    () => frame,
                }
            }
        });
        Body::new(StreamBody::new(Box::pin(frames)))
    }

    /// Returns how long a message that carries `bytes` to the called node occupies the link.
    fn transfer_time(&self, bytes: u64) -> Duration {
        let mut net = self.net.lock().expect("mutex poisoned");
        let to = net.services.get(&self.url).map(|(to, _)| *to);
        let Some((_, speed)) = net.throttled.filter(|(id, _)| Some(*id) == to) else { return Duration::ZERO };
        net.throttled_bytes += bytes;
        Duration::from_millis(1_000 * bytes / speed)
    }

    /// Records a message. Returns whether the connection is cut, and whether the message is lost.
    fn noted(&self, there: bool) -> (bool, bool) {
        let mut net = self.net.lock().expect("mutex poisoned");
        let to = net.services.get(&self.url).map(|(to, _)| *to);
        let hangs = net.hangs(self.from, &self.url);
        if there && !hangs {
            net.appends.push((Instant::now(), self.from));
        }
        let cut = net.cut.contains(&self.from) || to.is_some_and(|to| net.cut.contains(&to));
        (cut, hangs || (!there && net.deaf.contains(&self.from)))
    }
}
