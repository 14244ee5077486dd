//! Persistent instances, TTL checks and probes on three nodes, in simulated time.

use std::{fs, sync::Arc, time::Duration};

use futures_util::FutureExt;
use registry_catalog::{
    CheckKind, Grants,
    Health::{self, Critical, Passing, Warning},
    InstanceId, Spec,
};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::trio::{Node, TEST_TIMEOUT, Trio, until};
use crate::{
    access::{Access, AccessConfig, Credential},
    consensus::test_support::{check, persistent},
    health::Probes,
    lease::LeaseKeeper,
    metrics::Metrics,
    registry::{Caller, Client, Error, Gate, Registry},
};

const TTL: Duration = Duration::from_secs(3);
const DELAY: Duration = Duration::from_secs(10);
/// Covers a tick and a commit.
const MARGIN: Duration = Duration::from_millis(300);
const ROOT_TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// Three nodes with their registries, assembled as in the server.
pub struct Cluster {
    pub trio: Trio,
    registries: Vec<(Registry, Probes)>,
}

impl Cluster {
    pub async fn start() -> Cluster {
        Cluster::on(Trio::start().await).await
    }

    pub async fn on(trio: Trio) -> Cluster {
        let start = |node: &Node| {
            let (tracker, stop) = (TaskTracker::new(), CancellationToken::new());
            let (consensus, watchable) = (node.consensus.clone(), node.watchable.clone());
            let (keeper, queue) =
                LeaseKeeper::new(consensus.clone(), watchable.clone(), Arc::new(Metrics::new()));
            tokio::spawn(keeper.clone().run(queue, stop.clone(), tracker.clone()));
            let registry = Registry::new(consensus, watchable, keeper, Arc::default());
            registry.start_deploys(&node.server, &tracker, stop.clone());
            let probes = registry.start_checks(&tracker, stop);
            (registry, probes)
        };
        let registries = trio.nodes().map(start).collect();
        until("all nodes have caught up", || trio.nodes().all(|node| node.consensus.caught_up().is_ok()))
            .await;
        Cluster { trio, registries }
    }

    pub fn registry(&self, node: &Node) -> &Registry {
        &self.registries[node.id as usize - 1].0
    }

    fn probes(&self, node: &Node) -> Probes {
        self.registries[node.id as usize - 1].1.clone()
    }

    /// Returns the leader and a follower.
    pub async fn roles(&self) -> (&Node, &Node) {
        let leader = self.trio.leader().await;
        (leader, self.trio.others(leader.id).next().expect("a follower"))
    }

    /// Registers `spec` through `node` and returns its `reg_rev`.
    pub async fn register(&self, node: &Node, spec: Spec) -> u64 {
        self.registry(node).register(spec, None, Caller::default()).await.expect("a quorum").value.reg_rev
    }

    /// Turns authentication on for `node`, with its files in `dir`.
    pub fn gate(&self, node: &Node, dir: &tempfile::TempDir) -> (Gate, Access) {
        let (token, audit) = (dir.path().join("root.token"), dir.path().join("audit.log"));
        fs::write(&token, ROOT_TOKEN).expect("writable");
        let config =
            AccessConfig { root_token_file: Some(token), audit_log: Some(audit), ..AccessConfig::default() };
        let access = Access::open(&config, Arc::new(Metrics::new())).expect("valid settings");
        (Gate::start(self.registry(node).clone(), access.clone()), access)
    }

    /// Creates the token `name` and returns its handle.
    pub async fn token(&self, gate: &Gate, name: &str, grant: &str) -> Registry {
        let client =
            |secret: &str| Client { credential: Credential::token(secret.as_bytes()), address: None };
        let root = gate.authenticate(client(ROOT_TOKEN), "test").await.expect("the root token");
        let grants = Grants::parse([grant]).expect("a valid grant");
        let token = root.create_token(name, grants, None, Caller::default()).await.expect("a quorum").value;
        gate.authenticate(client(&token.secret), "test").await.expect("a valid token")
    }
}

pub fn id(id: &str) -> InstanceId {
    InstanceId::new(id).expect("valid")
}

/// An instance with the TTL check `ttl`, which starts critical.
fn with_ttl(id: &str) -> Spec {
    let kind = CheckKind::Ttl { ttl_ms: TTL.as_millis() as u32 };
    persistent(id, "web", vec![check("ttl", kind, Critical, Some(DELAY.as_millis() as u64))])
}

fn with_probe(id: &str) -> Spec {
    let kind = CheckKind::Tcp { address: "u:1".into(), interval_ms: 1_000, timeout_ms: 1_000 };
    persistent(id, "web", vec![check("tcp", kind, Critical, None)])
}

fn health(node: &Node, instance: &str) -> Option<Health> {
    node.watchable.read(|catalog| catalog.get(&id(instance)).map(|record| record.spec.health()))
}

async fn report(registry: &Registry, instance: &str, check: &str, health: Health) -> Result<(), Error> {
    registry.report_check(id(instance), check, health, &"é".repeat(200), Caller::default()).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn ttl_check_passes_is_missed_heals_and_removes_its_instance() {
    let cluster = Cluster::start().await;
    let (leader, follower) = cluster.roles().await;
    let registry = cluster.registry(follower);
    cluster.register(leader, with_ttl("a")).await;
    report(registry, "a", "ttl", Passing).await.expect("a quorum");
    let output = leader.watchable.read(|catalog| catalog.list(None)[0].spec.checks()[0].output.clone());
    assert_eq!(output, "é".repeat(128));

    sleep(MARGIN).await; // the leader commits the id of its leadership
    let entries = leader.consensus.status().last_log_index;
    for _ in 0..10 {
        sleep(TTL - MARGIN).await;
        report(registry, "a", "ttl", Passing).await.expect("a leader");
    }
    assert_eq!(
        leader.consensus.status().last_log_index,
        entries,
        "a report without a change writes no entry"
    );
    sleep(TTL + MARGIN).await;
    assert_eq!(health(follower, "a"), Some(Critical));

    sleep(DELAY - 2 * MARGIN).await;
    report(registry, "a", "ttl", Warning).await.expect("a quorum");
    assert_eq!(health(leader, "a"), Some(Warning));
    sleep(TTL + DELAY - MARGIN).await;
    assert_eq!(health(follower, "a"), Some(Critical));
    sleep(2 * MARGIN).await;
    assert_eq!(health(follower, "a"), None);

    cluster.register(follower, with_ttl("b")).await;
    cluster.register(follower, with_probe("c")).await;
    for (instance, check, code) in
        [("a", "ttl", "NOT_FOUND"), ("b", "tcp", "NOT_FOUND"), ("c", "tcp", "INVALID")]
    {
        assert_eq!(report(registry, instance, check, Passing).await.map_err(|error| error.code()), Err(code));
    }
}

#[tokio::test(start_paused = true)]
async fn leader_changes_cause_no_miss_and_expire_no_persistent_instance() {
    let cluster = Cluster::start().await;
    let (leader, _) = cluster.roles().await;
    let term = leader.consensus.status().term;
    let unchecked = Spec { ttl_ms: 3_000, ..persistent("unchecked", "web", Vec::new()) };
    cluster.register(leader, Spec { foreign: None, ..unchecked.clone() }).await;
    cluster.register(leader, unchecked).await;
    sleep(2 * TTL).await;
    cluster.register(leader, with_ttl("a")).await;
    report(cluster.registry(leader), "a", "ttl", Passing).await.expect("a quorum");
    let revision = leader.watchable.revision();
    for _ in 0..6 {
        cluster.roles().await.0.consensus.try_transfer_leadership().await;
        // This is later than the TTL, but within the new leader's grace period.
        sleep(TTL + TTL / 3).await;
        report(cluster.registry(cluster.roles().await.1), "a", "ttl", Passing).await.expect("a leader");
    }
    let (leader, _) = cluster.roles().await;
    assert!(leader.consensus.status().term >= term + 6, "some leadership transfers failed");
    assert_eq!(leader.watchable.revision(), revision);
    sleep(TTL + DELAY + 2 * MARGIN).await;
    assert_eq!([health(leader, "a"), health(leader, "unchecked")], [None, Some(Passing)]);
}

#[tokio::test(start_paused = true)]
async fn unchanged_registration_restarts_the_lease_and_the_removal_delay() {
    let cluster = Cluster::start().await;
    let (leader, follower) = cluster.roles().await;
    let mut leased = Spec { ttl_ms: DELAY.as_millis() as u32, ..persistent("leased", "web", Vec::new()) };
    Arc::make_mut(leased.foreign.as_mut().expect("a foreign instance")).persistent = false;
    let register = async || {
        [cluster.register(leader, leased.clone()).await, cluster.register(follower, with_ttl("a")).await]
    };
    let first = register().await;
    for _ in 0..3 {
        sleep(DELAY - MARGIN).await;
        assert_eq!(register().await, first);
    }
    sleep(DELAY + MARGIN).await;
    assert_eq!([health(leader, "leased"), health(leader, "a")], [None, None]);
}

#[tokio::test(start_paused = true)]
async fn conditional_registration_fails_if_the_record_ends_before_its_timers_restart() {
    let cluster = Cluster::start().await;
    let (leader, _) = cluster.roles().await;
    let (registry, revision) = (cluster.registry(leader), cluster.register(leader, with_ttl("a")).await);
    let entries = leader.consensus.status().last_log_index;
    let mut again = Box::pin(registry.register(with_ttl("a"), Some(revision), Caller::default()));
    // Suspend the call between its commit and the restart of the timers.
    while leader.consensus.status().last_log_index == entries {
        assert!(again.as_mut().now_or_never().is_none());
        sleep(MARGIN).await;
    }
    registry.deregister(id("a"), None, Caller::default()).await.expect("a quorum");
    let result = again.await.map(drop);
    assert!(matches!(result, Err(Error::Precondition { current: None })), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn only_the_current_leader_probes() {
    let cluster = Cluster::start().await;
    let (old, follower) = cluster.roles().await;
    let changed = async |probes: &mut Probes| timeout(TEST_TIMEOUT, probes.changed()).await.ok();
    let mut probes = cluster.probes(old);
    cluster.register(old, with_probe("a")).await;
    let [first] = &changed(&mut probes).await.expect("a new probe")[..] else { panic!("expected one probe") };
    probes.report(first, Passing, "connected").await;
    assert_eq!(health(old, "a"), Some(Passing));
    cluster.register(old, with_ttl("b")).await;
    assert!(changed(&mut probes).await.is_none(), "the set of probes is the same");
    assert!(changed(&mut cluster.probes(follower)).await.is_none());

    cluster.register(old, Spec { weight: 1, ..with_probe("a") }).await;
    let [second] = &changed(&mut probes).await.expect("a new incarnation")[..] else {
        panic!("expected one probe")
    };
    probes.report(first, Critical, "late").await;
    assert_eq!(health(old, "a"), Some(Passing));

    old.consensus.try_transfer_leadership().await;
    assert_eq!(changed(&mut probes).await.map(|probes| probes.len()), Some(0));
    let (new, _) = cluster.roles().await;
    let mut new_probes = cluster.probes(new);
    let [third] = &changed(&mut new_probes).await.expect("a new term")[..] else {
        panic!("expected one probe")
    };
    probes.report(second, Critical, "late").await;
    new_probes.report(second, Critical, "late").await;
    assert_eq!(health(new, "a"), Some(Passing));
    new_probes.report(third, Critical, "refused").await;
    assert_eq!(health(new, "a"), Some(Critical));

    cluster.registry(new).deregister(id("a"), None, Caller::default()).await.expect("a quorum");
    assert_eq!(changed(&mut new_probes).await.map(|probes| probes.len()), Some(0));
}

#[tokio::test(start_paused = true)]
async fn isolated_leader_acknowledges_no_report_and_its_miss_is_lost() {
    let cluster = Cluster::start().await;
    let (old, follower) = cluster.roles().await;
    sleep(MARGIN).await; // the leader commits the id of its leadership
    cluster.register(old, with_ttl("a")).await;
    report(cluster.registry(old), "a", "ttl", Passing).await.expect("a quorum");
    let (revision, entries) = (old.watchable.revision(), old.consensus.status().last_log_index);
    sleep(TTL - Duration::from_millis(50)).await;
    cluster.trio.cut(old.id, true);
    until("the old leader proposes the miss", || old.consensus.status().last_log_index > entries).await;
    let (refused, accepted) = tokio::join!(report(cluster.registry(old), "a", "ttl", Passing), async {
        let deadline = Instant::now() + TEST_TIMEOUT;
        while report(cluster.registry(follower), "a", "ttl", Passing).await.is_err() {
            assert!(Instant::now() < deadline, "no new leader");
        }
        Instant::now()
    });
    assert!(refused.is_err());
    assert!(accepted.elapsed() < TTL);
    report(cluster.registry(follower), "a", "ttl", Passing).await.expect("a leader");
    cluster.trio.cut(old.id, false);
    sleep(TTL - MARGIN).await;
    assert!(cluster.trio.nodes().all(|node| node.watchable.revision() == revision));
}

#[tokio::test(start_paused = true)]
async fn reports_need_a_grant_and_only_changes_are_audited() {
    let (cluster, dir) = (Cluster::start().await, tempfile::tempdir().expect("a directory"));
    let (leader, _) = cluster.roles().await;
    cluster.register(leader, with_ttl("a")).await;
    let (gate, access) = cluster.gate(leader, &dir);
    for (name, grant) in [("reader", "read"), ("db", "register:db")] {
        let denied = report(&cluster.token(&gate, name, grant).await, "a", "ttl", Passing).await;
        assert!(matches!(denied, Err(Error::PermissionDenied { .. })), "{denied:?}");
    }
    let web = cluster.token(&gate, "web", "register:web").await;
    for _ in 0..3 {
        report(&web, "a", "ttl", Passing).await.expect("allowed");
    }
    sleep(TTL + DELAY + 2 * MARGIN).await;
    let lines = || -> Vec<Value> {
        access.flush();
        let text = fs::read_to_string(dir.path().join("audit.log")).expect("readable");
        let lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let lines = lines.filter(|line| line["operation"] != "create_token");
        lines
            .map(|line| json!([line["event"], line["operation"], line["identity"], line["health"]]))
            .collect()
    };
    until("the audit log is written", || lines().len() >= 5).await;
    let expected = [
        json!(["denial", "report_check", "reader", null]),
        json!(["denial", "report_check", "db", null]),
        json!(["change", "set_health", "web", "passing"]),
        json!(["change", "set_health", "registry", "critical"]),
        json!(["change", "expire", "registry", "critical"]),
    ];
    assert_eq!(lines(), expected);
}
