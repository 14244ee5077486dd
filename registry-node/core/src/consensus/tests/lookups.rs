//! Lookups, blocking queries and recent changes on three nodes, in simulated time.

use std::{
    future::poll_fn,
    net::Ipv4Addr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use registry_catalog::{CheckKind, EventKind, Health, Protocol, Record, Spec};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use super::{
    checks::{Cluster, id},
    trio::{TEST_TIMEOUT, until},
};
use crate::{
    config::Limits,
    consensus::test_support::{check, persistent},
    registry::{
        Caller,
        Consistency::{Linearizable, Stale},
        Error, Registry,
    },
};

const HOUR: Duration = Duration::from_secs(3_600);
/// Longer than every periodic timer of a node.
const PAUSE: Duration = Duration::from_secs(4);

fn instance(id: &str, service: &str) -> Spec {
    persistent(id, service, vec![check("shared", CheckKind::Reported, Health::Passing, None)])
}

fn ids(records: &[Arc<Record>]) -> Vec<&str> {
    records.iter().map(|record| record.spec.id.as_str()).collect()
}

async fn revision(registry: &Registry, name: Option<&str>) -> u64 {
    registry.lookup(name, Linearizable).await.expect("a quorum").value.revision
}

/// Starts a blocking query that counts in `polls` how often its task runs.
fn wait(
    registry: &Registry,
    name: Option<&str>,
    revision: u64,
    polls: &Arc<AtomicUsize>,
) -> JoinHandle<Result<(), Error>> {
    let (registry, name, polls) = (registry.clone(), name.map(str::to_owned), polls.clone());
    tokio::spawn(async move {
        let peer = Some(Ipv4Addr::LOCALHOST.into());
        let mut wait = pin!(registry.wait_for_change(name.as_deref(), revision, Instant::now() + HOUR, peer));
        poll_fn(|context| {
            polls.fetch_add(1, Ordering::Relaxed);
            wait.as_mut().poll(context)
        })
        .await
    })
}

async fn ended(wait: JoinHandle<Result<(), Error>>) -> Result<(), &'static str> {
    timeout(TEST_TIMEOUT, wait).await.expect("the wait ends").expect("no panic").map_err(|error| error.code())
}

#[tokio::test(start_paused = true)]
async fn idle_queries_never_run_and_a_change_wakes_only_its_service() {
    const SERVICES: usize = 50;
    const EACH: usize = 100;
    let cluster = Cluster::start().await;
    let (leader, follower) = cluster.roles().await;
    let (registry, polls, mut waits) = (cluster.registry(follower), Arc::default(), Vec::new());
    for number in 0..SERVICES {
        let name = format!("service-{number}");
        cluster.register(leader, instance(&name, &name)).await;
        let revision = revision(registry, Some(&name)).await;
        waits.extend((0..EACH).map(|_| wait(registry, Some(&name.to_uppercase()), revision, &polls)));
    }
    sleep(PAUSE).await;
    assert_eq!(follower.watchable.watchers(), SERVICES * EACH);
    cluster.register(leader, instance("other", "other")).await;
    sleep(PAUSE).await;
    assert_eq!((polls.load(Ordering::Relaxed), follower.watchable.wake_ups()), (SERVICES * EACH, 0));

    cluster.registry(leader).deregister(id("service-0"), None, Caller::default()).await.expect("a quorum");
    for wait in waits.drain(..EACH) {
        assert_eq!(ended(wait).await, Ok(()));
    }
    sleep(PAUSE).await;
    assert_eq!(follower.watchable.wake_ups(), EACH as u64);
    assert_eq!(polls.load(Ordering::Relaxed), (SERVICES + 1) * EACH);

    let room = Limits::default().watchers_per_client_max - waits.len();
    let current = revision(registry, None).await;
    waits.extend((0..room).map(|_| wait(registry, None, current, &polls)));
    assert_eq!(ended(wait(registry, None, current, &polls)).await, Err("OVERLOADED"));
    waits.iter().for_each(JoinHandle::abort);
    until("cancelled queries are released", || follower.watchable.watchers() == 0).await;
}

#[tokio::test(start_paused = true)]
async fn lookup_ignores_case_and_its_revision_follows_the_service() {
    let cluster = Cluster::start().await;
    let (leader, follower) = cluster.roles().await;
    let (registry, polls) = (cluster.registry(follower), Arc::default());
    assert_eq!([revision(registry, Some("web")).await, revision(registry, None).await], [1, 1]);
    let waits = [wait(registry, Some("web"), 1, &polls), wait(registry, None, 1, &polls)];
    sleep(PAUSE).await;
    assert!(!waits.iter().any(JoinHandle::is_finished));
    cluster.register(leader, instance("b", "Web")).await;
    for wait in waits {
        assert_eq!(ended(wait).await, Ok(()), "the first registration moves the revision");
    }
    cluster.register(leader, instance("a", "web")).await;
    cluster.register(leader, instance("c", "db")).await;
    let web = registry.lookup(Some("WEB"), Linearizable).await.expect("a quorum").value;
    assert_eq!((web.revision, ids(&web.records)), (3, vec!["a", "b"]));
    assert!(registry.lookup_if_changed(Some("web"), Stale, 3).await.expect("caught up").value.is_none());
    assert_eq!(
        registry.lookup(Some(""), Stale).await.map(drop).map_err(|error| error.code()),
        Err("INVALID")
    );

    for (known, seconds) in [(0, 0), (2, 0), (4, 0), (1_000, 2), (3, 10)] {
        let began = Instant::now();
        registry
            .wait_for_change(Some("web"), known, began + Duration::from_secs(10), None)
            .await
            .expect("no error");
        assert_eq!(began.elapsed().as_secs(), seconds, "revision {known}");
    }

    cluster.trio.cut(follower.id, true);
    assert!(registry.lookup(Some("web"), Linearizable).await.is_err());
    assert_eq!(registry.lookup(Some("web"), Stale).await.expect("its own copy").value.records.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn grants_limit_lookups_and_queries_end_with_the_token_or_the_node() {
    let (cluster, dir) = (Cluster::start().await, tempfile::tempdir().expect("a directory"));
    let (leader, follower) = cluster.roles().await;
    for (id, service) in [("a", "web"), ("b", "WEB"), ("c", "db")] {
        cluster.register(leader, instance(id, service)).await;
    }
    let (gate, _) = cluster.gate(follower, &dir);
    assert!(gate.anonymous(Ipv4Addr::LOCALHOST.into()).is_none());
    let web = cluster.token(&gate, "web", "register:we*").await;
    let all = cluster.token(&gate, "all", "read").await;
    assert_eq!(web.visibility(), cluster.token(&gate, "same", "read:we*").await.visibility());
    assert_eq!(all.visibility(), cluster.registry(follower).visibility());
    assert_ne!(web.visibility(), all.visibility());

    for name in [Some("Web"), None] {
        assert_eq!(ids(&web.lookup(name, Stale).await.expect("allowed").value.records), ["a"]);
    }
    for (registry, expected) in [(&web, &["a"][..]), (&all, &["a", "b", "c"])] {
        assert_eq!(ids(&registry.find_check("shared", Stale).await.expect("allowed").value), expected);
        assert_eq!(
            ids(&registry.list_node(Protocol::Consul, "host", Stale).await.expect("allowed").value),
            expected
        );
        let found = registry.find_foreign(Protocol::Consul, "c", Stale).await.expect("allowed").value;
        assert_eq!(found.len(), usize::from(expected.contains(&"c")));
        let recent = registry.recent_changes(HOUR, Stale).await.expect("allowed").value;
        assert_eq!(ids(&recent.records), expected);
        assert_eq!(recent.changes.map(|changes| changes.len()), Some(expected.len()));
    }
    let polls = Arc::default();
    assert!(matches!(web.lookup(Some("db"), Stale).await, Err(Error::PermissionDenied { .. })));
    assert_eq!(ended(wait(&web, Some("db"), 1, &polls)).await, Err("PERMISSION_DENIED"));

    let current = revision(&web, Some("web")).await;
    let [revoked, other] = [&web, &all].map(|registry| wait(registry, Some("web"), current, &polls));
    sleep(PAUSE).await;
    cluster.registry(leader).revoke_token("web", Caller::default()).await.expect("a quorum");
    assert_eq!(ended(revoked).await, Err("UNAUTHENTICATED"));
    assert!(!other.is_finished());
    leader.consensus.remove(follower.id).await.expect("a quorum");
    assert_eq!(ended(other).await, Err("NOT_READY"));
}

#[tokio::test(start_paused = true)]
async fn recent_changes_are_complete_or_absent() {
    let cluster = Cluster::start().await;
    let (leader, follower) = cluster.roles().await;
    let registry = cluster.registry(follower);
    let changes = async || {
        let changes = registry.recent_changes(PAUSE, Linearizable).await.expect("a quorum").value.changes?;
        let changes =
            changes.iter().map(|event| (event.kind, format!("{}/{}", event.service(), event.record.spec.id)));
        Some(changes.collect::<Vec<_>>())
    };
    assert_eq!(changes().await, Some(Vec::new()));
    cluster.register(leader, instance("old", "web")).await;
    cluster.register(leader, instance("moved", "web")).await;
    sleep(PAUSE / 2).await;
    cluster.register(leader, instance("gone", "web")).await;
    cluster.register(leader, instance("moved", "db")).await;
    registry.deregister(id("gone"), None, Caller::default()).await.expect("a quorum");
    sleep(PAUSE * 3 / 4).await;
    let expected =
        [(EventKind::Delete, "web/moved"), (EventKind::Put, "db/moved"), (EventKind::Delete, "web/gone")];
    assert_eq!(changes().await, Some(expected.map(|(kind, name)| (kind, name.to_owned())).into()));

    // A snapshot has no events, so it wakes every query and leaves a gap in the history.
    let waiting = wait(registry, Some("web"), revision(registry, Some("web")).await, &Arc::default());
    sleep(PAUSE).await;
    cluster.trio.cut(follower.id, true);
    cluster.register(leader, instance("new", "web")).await;
    let (catalog, index) = leader.watchable.catalog_and_index();
    follower.watchable.install(index, Arc::unwrap_or_clone(catalog));
    assert_eq!(ended(waiting).await, Ok(()));
    let stale = async || registry.recent_changes(PAUSE, Stale).await.expect("caught up").value.changes;
    assert_eq!(stale().await, None);
    sleep(PAUSE + Duration::from_secs(1)).await;
    assert_eq!(stale().await, Some(Vec::new()));
}
