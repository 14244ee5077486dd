//! Simulated nodes, assembled as in the server but on the simulated network, disk and clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, OnceLock},
    time::Duration,
};

use registry_core::{
    config::{Advertise, Config, Limits, Origin},
    consensus::{BootstrapError, Consensus, Member, Parts, PeerServer, StartError, identity_in, verify},
    lease::LeaseKeeper,
    metrics::Metrics,
    registry::Registry,
    sim_context::{SimContext, scoped},
    watch::{History, WatchableStore},
};
use registry_storage::Store;
use tokio::time::Instant;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    checker::{Checker, Observed},
    disk::SimDisk,
    injected_fault::InjectedFault,
    net::Net,
    params::TTL,
    trace::Trace,
};

/// Deadline for heartbeats that are forwarded to the leader, as in the server.
const GRACE: Duration = Duration::from_secs(5);

/// Parameters that vary between runs.
#[derive(Debug, Clone)]
pub struct ClusterParams {
    /// Initial number of voters.
    pub voters: u64,
    /// Log entries between snapshots.
    pub snapshot_every: u64,
    /// Log entries kept after a snapshot covers them.
    pub log_keep: u64,
    /// Maximum disk latency, which applies twice per batch.
    pub disk_micros_max: u64,
    /// Size of the watch history. A watcher that is further behind receives a reset.
    pub ring: usize,
    /// Seed of the nodes' wall clocks, which jump on every read. Without it, they are steady.
    pub clocks: Option<u64>,
    /// How long a balancer may be silent before it counts as lost.
    pub lost_after: Duration,
    /// The injected fault, if any.
    pub fault: Option<InjectedFault>,
}

/// A simulated cluster. Cheap to clone.
#[derive(Clone)]
pub struct Cluster(Arc<Inner>);

struct Inner {
    params: ClusterParams,
    net: Net,
    trace: Trace,
    checker: Checker,
    nodes: Mutex<State>,
}

struct State {
    rng: fastrand::Rng,
    /// Generates the seeds of the wall clocks.
    clocks: fastrand::Rng,
    nodes: BTreeMap<u64, Node>,
}

struct Node {
    disk: SimDisk,
    origin: Origin,
    process: Option<Process>,
    /// Set when the start begins, which may be before the process is ready.
    scope: Option<(SimContext, CancellationToken)>,
    paused: bool,
    /// The node refused to start, which is allowed if its disk is damaged.
    refused: bool,
    /// The simulation corrupted the node's disk.
    damaged: bool,
    /// The node was removed from the cluster.
    removed: bool,
}

/// A node's process.
#[derive(Clone)]
pub struct Process {
    pub id: u64,
    pub registry: Registry,
    pub consensus: Consensus,
    pub scope: SimContext,
    pub gone: CancellationToken,
}

impl Process {
    /// Runs a client call on this process. Returns `None` if the process exits before it responds.
    pub async fn call<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.gone.cancelled() => None,
            answer = self.scope.run(call) => Some(answer),
        }
    }
}

impl Cluster {
    /// Nodes 1 to `params.voters`, none started.
    pub fn new(params: ClusterParams, rng: fastrand::Rng, net: Net, trace: Trace) -> Self {
        let members: BTreeMap<u64, String> = (1..=params.voters).map(|id| (id, address(id))).collect();
        let node = |id| (id, Node::new(Origin::Bootstrap(members.clone()), params.fault));
        let nodes: BTreeMap<u64, Node> = members.keys().map(|id| node(*id)).collect();
        let disks = nodes.iter().map(|(id, node)| (*id, node.disk.clone())).collect();
        let checker = Checker::new(trace.clone(), disks, members.keys().copied().collect());
        let clocks = fastrand::Rng::with_seed(params.clocks.unwrap_or_default());
        let nodes = Mutex::new(State { rng, clocks, nodes });
        Self(Arc::new(Inner { params, net, trace, checker, nodes }))
    }

    pub fn checker(&self) -> &Checker {
        &self.0.checker
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.nodes.lock().expect("mutex poisoned")
    }

    pub fn fault(&self) -> Option<InjectedFault> {
        self.0.params.fault
    }

    /// Returns the ids of all nodes that have not been removed.
    pub fn ids(&self) -> Vec<u64> {
        self.state().nodes.iter().filter(|(_, node)| !node.removed).map(|(id, _)| *id).collect()
    }

    /// Returns the nodes that refuse to start or have unrepaired disk damage.
    pub fn refused(&self) -> BTreeSet<u64> {
        self.state()
            .nodes
            .iter()
            .filter(|(_, node)| node.refused || node.damaged)
            .map(|(id, _)| *id)
            .collect()
    }

    /// Returns the processes that have finished starting.
    pub fn processes(&self) -> Vec<Process> {
        self.state().nodes.values().filter_map(|node| node.process.clone()).collect()
    }

    /// Returns the process of node `id`, if it is running.
    pub fn process(&self, id: u64) -> Option<Process> {
        self.state().nodes.get(&id)?.process.clone()
    }

    pub fn disk(&self, id: u64) -> SimDisk {
        self.state().nodes[&id].disk.clone()
    }

    /// Returns the status of every running node, for the checker.
    pub fn observe(&self) -> Vec<Observed> {
        let state = self.state();
        let processes = state.nodes.values().filter_map(|node| node.process.as_ref());
        processes.map(|process| Observed { id: process.id, status: process.consensus.position() }).collect()
    }

    /// Creates a node that will join through node `through`.
    pub fn add(&self, id: u64, through: u64) {
        let node = Node::new(Origin::Join(address(through)), self.0.params.fault);
        self.0.checker.add_disk(id, node.disk.clone());
        self.state().nodes.insert(id, node);
    }

    /// Returns the member description that an operator sends to the leader to add node `id`.
    pub fn member(id: u64) -> Member {
        let at = advertise(id);
        Member {
            id,
            name: format!("node-{id}"),
            peer: at.peer,
            grpc: at.grpc,
            rest: at.rest,
            role: registry_core::consensus::Role::Learner,
        }
    }

    /// Marks a node as removed and stops it.
    pub fn note_removed(&self, id: u64) {
        if let Some(node) = self.state().nodes.get_mut(&id) {
            node.removed = true;
        }
        self.end(id, |disk, _| disk.kill_process());
    }

    /// Starts a node, unless it is running, has refused to start or was removed.
    pub fn start(&self, id: u64) {
        let (config, disk, scope, gone, mut latency) = {
            let state = &mut *self.state();
            let node = state.nodes.get_mut(&id).expect("a known node");
            if node.scope.is_some() || node.refused || node.removed {
                return;
            }
            let scope = SimContext::new(state.rng.u64(..), state.clocks.u64(..));
            if self.0.params.clocks.is_none() {
                scope.use_system_clock();
            }
            let gone = CancellationToken::new();
            node.scope = Some((scope.clone(), gone.clone()));
            node.paused = false;
            (config(id, &node.origin, &self.0.params), node.disk.clone(), scope, gone, state.rng.fork())
        };
        self.0.trace.note(&[2, id], "start");
        let longest = self.0.params.disk_micros_max;
        let hung = disk.clone();
        let latency = move || Duration::from_micros(latency.u64(20..=longest)) + hung.hang_time();
        let cluster = self.clone();
        let body = async move {
            if let Err(error) = cluster.run(id, config, disk, gone, latency).await {
                cluster.note_refused(id, &error);
            }
        };
        tokio::spawn(scope.run(body));
    }

    async fn run(
        &self,
        id: u64,
        config: Config,
        disk: SimDisk,
        gone: CancellationToken,
        latency: impl FnMut() -> Duration + Send + 'static,
    ) -> Result<(), anyhow::Error> {
        let scope = self.state().nodes[&id].scope.clone().expect("the node is starting").0;
        // Like the server, exit on a disk failure before any other task can run.
        let process = scope.clone();
        let on_failure = move |_: &std::io::Error| process.kill();
        let (store, recovered, writer) =
            Store::in_task(disk.open(), &config.dir, &verify, metrics(), on_failure, latency)?;
        if let Some(quarantine) = &recovered.quarantine {
            self.note_quarantine(id, &quarantine.why);
        }
        tokio::spawn(scoped(writer));
        let identity = identity_in(&recovered).map_err(anyhow::Error::msg)?;
        let initialised =
            recovered.vote.is_some() || !recovered.log.is_empty() || recovered.quarantine.is_some();
        let server = PeerServer::new(&config, store.clone(), identity, initialised);
        self.0.net.open(id, server.service(), scope.clone(), gone.clone());
        let history = History::with_bounds(usize::MAX, self.0.params.ring);
        let watchable = WatchableStore::with_history(config.limits.watchers_max, history);
        let tracker = TaskTracker::new();
        let dial = self.0.net.dial(id);
        let parts = Parts {
            config: &config,
            store,
            recovered,
            watchable: watchable.clone(),
            dial,
            server: &server,
            tracker: &tracker,
        };
        let consensus = Consensus::start(parts).await?;
        let (keeper, queue) = LeaseKeeper::new(consensus.clone(), watchable.clone(), metrics());
        tokio::spawn(scoped(keeper.clone().run(queue, CancellationToken::new(), tracker.clone())));
        let forwarded = keeper.clone();
        server.open_leases(Box::new(move |beats| {
            let keeper = forwarded.clone();
            Box::pin(async move { keeper.renew_here(&beats, Instant::now() + GRACE).await })
        }));
        let registry = Registry::new(consensus.clone(), watchable, keeper, Arc::new(config.limits.clone()));
        registry.start_deploys(&server, &tracker, CancellationToken::new());
        registry.start_checks(&tracker, CancellationToken::new());
        let process = Process { id, registry, consensus, scope, gone };
        if let Some(node) = self.state().nodes.get_mut(&id) {
            node.process = Some(process);
        }
        Ok(())
    }

    /// Records a failed start. A node may refuse to start only if its disk was damaged.
    fn note_refused(&self, id: u64, error: &anyhow::Error) {
        self.0.trace.note(&[3, id], "refuses");
        let (damaged, removed) = {
            let state = &mut *self.state();
            let node = state.nodes.get_mut(&id).expect("a known node");
            if node.disk.power_failed() {
                return; // the power failed during startup
            }
            if matches!(error.downcast_ref(), Some(StartError::Bootstrap(BootstrapError::Join { .. }))) {
                node.scope = None; // the join got no response, so allow another start
                return;
            }
            node.refused = true;
            (node.damaged, node.removed)
        };
        self.0.net.close(id);
        if !damaged && !removed {
            self.0
                .checker
                .violated(format!("D3: node {id} refused to start with an undamaged disk: {error:#}"));
        }
    }

    /// Records a quarantine, which is allowed only while the node's disk has unrepaired damage.
    fn note_quarantine(&self, id: u64, why: &str) {
        self.0.trace.note(&[14, id], "is in quarantine");
        let damaged = self.state().nodes[&id].damaged;
        if !damaged {
            self.0.checker.violated(format!("D3: node {id} quarantined an undamaged disk: {why}"));
        }
    }

    /// Clears the damage flag of running nodes that are not in quarantine. Any other node must have that flag.
    pub fn note_repaired(&self, observed: &[Observed]) {
        for node in observed {
            if !node.status.quarantined {
                self.state().nodes.get_mut(&node.id).expect("a known node").damaged = false;
            } else if !self.state().nodes[&node.id].damaged {
                let alarm = self.process(node.id).and_then(|process| process.consensus.alarm());
                self.note_quarantine(node.id, &alarm.unwrap_or_default());
            }
        }
    }

    /// Kills a node's process. With `power`, unsynced writes may be lost too.
    pub fn crash(&self, id: u64, power: bool) {
        self.0.trace.note(&[4, id, u64::from(power)], "crash");
        self.end(id, |disk, rng| match power {
            true => disk.cut_power(rng),
            false => disk.kill_process(),
        });
    }

    fn end(&self, id: u64, disk: impl FnOnce(&SimDisk, &mut fastrand::Rng)) {
        self.0.net.close(id);
        let state = &mut *self.state();
        let Some(node) = state.nodes.get_mut(&id) else { return };
        node.process = None;
        if let Some((scope, gone)) = node.scope.take() {
            scope.kill();
            gone.cancel();
        }
        disk(&node.disk, &mut state.rng);
    }

    /// Crashes the nodes whose power failed during a disk operation, and returns their ids.
    pub fn stop_unpowered_nodes(&self) -> Vec<u64> {
        let power_failed: Vec<u64> = self
            .state()
            .nodes
            .iter()
            .filter(|(_, node)| node.disk.power_failed())
            .map(|(id, _)| *id)
            .collect();
        power_failed.iter().for_each(|id| self.crash(*id, true));
        power_failed
    }

    /// Kills a node's process and flips a bit on its disk. Killing it first ensures that the manifest records
    /// everything that the node acknowledged. A bit flip together with a power cut would be a double fault.
    pub fn damage(&self, id: u64) {
        self.crash(id, false);
        let state = &mut *self.state();
        let node = state.nodes.get_mut(&id).expect("a known node");
        if let Some(place) = node.disk.flip(&mut state.rng) {
            node.damaged = true;
            self.0.trace.note(&[5, id], "bit flip");
            let _ = place; // depends on the wall clock, so it must not enter the trace
        }
    }

    pub fn pause(&self, id: u64) {
        self.0.trace.note(&[6, id], "pause");
        if let Some(node) = self.state().nodes.get_mut(&id)
            && let Some((scope, _)) = &node.scope
        {
            node.paused = true;
            scope.pause();
        }
    }

    pub fn resume(&self, id: u64) {
        self.0.trace.note(&[7, id], "resume");
        if let Some(node) = self.state().nodes.get_mut(&id)
            && let Some((scope, _)) = &node.scope
        {
            node.paused = false;
            scope.resume();
        }
    }
}

impl Node {
    fn new(origin: Origin, fault: Option<InjectedFault>) -> Self {
        let disk = SimDisk::new(fault);
        Self {
            disk,
            origin,
            process: None,
            scope: None,
            paused: false,
            refused: false,
            damaged: false,
            removed: false,
        }
    }
}

fn address(id: u64) -> String {
    format!("node-{id}:1")
}

fn advertise(id: u64) -> Advertise {
    let url = format!("http://{}", address(id));
    Advertise { rest: url.clone(), grpc: url.clone(), peer: url }
}

/// Returns the metrics that all nodes of all runs share. They are never read.
pub fn metrics() -> Arc<Metrics> {
    static METRICS: OnceLock<Arc<Metrics>> = OnceLock::new();
    METRICS.get_or_init(|| Arc::new(Metrics::new())).clone()
}

fn config(id: u64, origin: &Origin, params: &ClusterParams) -> Config {
    Config {
        id,
        name: format!("node-{id}"),
        dir: PathBuf::from(format!("node-{id}")),
        origin: origin.clone(),
        advertise: advertise(id),
        snapshot_every: params.snapshot_every,
        log_keep: params.log_keep,
        limits: Limits { ttl_min: TTL, participant_lost_after: params.lost_after, ..Limits::default() },
        ..Config::default()
    }
}
