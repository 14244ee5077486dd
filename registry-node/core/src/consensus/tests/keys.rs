//! Sessions, locks and watches of keys on three nodes, in simulated time.

use std::time::Duration;

use registry_catalog::keys::{Action, Keys, Op, SessionId, SessionSpec, Timer};
use tokio::time::{Instant, sleep};

use super::{
    checks::Cluster,
    disk_space::FULL,
    trio::{TEST_TIMEOUT, until},
};
use crate::registry::{
    Acquisition, Caller, Consistency::Linearizable, Error, KeySelector, LockRequest, Registry,
};

const TTL: Duration = Duration::from_secs(3);

async fn session(registry: &Registry, native: bool, ttl: Duration) -> SessionId {
    let spec = SessionSpec { native, ttl_ms: ttl.as_millis() as u32, ..SessionSpec::default() };
    registry.create_session(spec, Caller::default()).await.expect("a quorum").value.id.clone()
}

async fn lock(registry: &Registry, session: &SessionId, wait: Duration) -> Result<Option<u64>, Error> {
    let request = LockRequest { key: "job".into(), session: session.clone(), wait, ..LockRequest::default() };
    Ok(match registry.acquire_lock(request, Caller::default(), None).await?.value {
        Acquisition::Acquired { fence } => Some(fence),
        Acquisition::Unavailable { .. } => None,
    })
}

async fn put(registry: &Registry, key: &str) -> Result<u64, Error> {
    let ops = vec![Op::new(key, Action::Put { value: vec![1].into(), flags: 0, expected: None })];
    Ok(registry.transact(ops, Linearizable, Caller::default()).await?.value.revision)
}

#[tokio::test(start_paused = true)]
async fn lock_passes_to_its_waiter_one_lifetime_after_the_last_renewal() {
    for (native, lifetime) in [(true, TTL), (false, 2 * TTL)] {
        let cluster = Cluster::start().await;
        let registry = cluster.registry(cluster.roles().await.1);
        let (holder, waiter) =
            (session(registry, native, TTL).await, session(registry, true, TEST_TIMEOUT).await);
        let first = lock(registry, &holder, Duration::ZERO).await.unwrap().expect("it is free");
        let brief = session(registry, true, TTL / 3).await;
        assert!(matches!(lock(registry, &brief, TEST_TIMEOUT).await, Err(Error::NoSession { .. })));
        assert_eq!(lock(registry, &waiter, TTL / 3).await.unwrap(), None);
        let sent = Instant::now();
        registry.renew_session(&holder).await.expect("it is alive");
        assert!(lock(registry, &waiter, TEST_TIMEOUT).await.unwrap() > Some(first));
        assert!((lifetime..lifetime + TTL / 6).contains(&sent.elapsed()), "{:?}", sent.elapsed());
        assert!(matches!(registry.renew_session(&holder).await, Err(Error::NoSession { .. })));
    }
}

#[tokio::test(start_paused = true)]
async fn isolated_leader_stops_serving_and_its_successor_restarts_sessions() {
    let cluster = Cluster::start().await;
    let (leader, follower) = cluster.roles().await;
    let old = cluster.registry(leader);
    let id = session(old, true, TTL).await;
    // The session is not yet overdue.
    sleep(TTL / 4).await;
    cluster.trio.cut(leader.id, true);
    let cut = Instant::now();
    let watch = old.watch_keys(KeySelector::Key("a".into()), Default::default(), 0, TEST_TIMEOUT, None).await;
    assert!(watch.is_err_and(|error| error.is_retryable()) && cut.elapsed() < TTL / 2);
    until("the session expires", || follower.watchable.read(|catalog| catalog.keys().session(&id).is_none()))
        .await;
    assert!(cut.elapsed() >= TTL);
    assert!(old.renew_session(&id).await.is_err_and(|error| error.is_retryable()));
    assert!(old.get_key("a", Linearizable).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn only_a_selected_key_wakes_a_watch() {
    let cluster = Cluster::start().await;
    let (leader, follower) = cluster.roles().await;
    let (writer, reader) = (cluster.registry(leader), cluster.registry(follower));
    let start = put(writer, "a/0").await.unwrap();
    let watch =
        |selector| Box::pin(reader.watch_keys(selector, Default::default(), start, TEST_TIMEOUT, None));
    let write = async {
        until("both watches wait", || follower.watchable.watchers() == 2).await;
        for other in ["a", "aé", "b/1"] {
            put(writer, other).await.unwrap();
        }
        sleep(TTL).await;
        assert_eq!(follower.watchable.wake_ups(), 0);
        put(writer, "a/1").await.unwrap()
    };
    let (key, prefix, revision) =
        tokio::join!(watch(KeySelector::Key("a/1".into())), watch(KeySelector::Prefix("a/".into())), write);
    for changes in [key.unwrap().value, prefix.unwrap().value] {
        assert!(changes.events.iter().map(|(at, event)| (*at, &*event.key)).eq([(revision, "a/1")]));
    }
    assert_eq!((follower.watchable.wake_ups(), follower.watchable.watchers()), (2, 0));
}

/// Moves the leadership, and returns a registry that is not the new leader's.
async fn elect(cluster: &Cluster) -> &Registry {
    let (leader, _) = cluster.roles().await;
    leader.consensus.transfer(None).await.expect("a follower is up to date");
    cluster.registry(leader)
}

#[tokio::test(start_paused = true)]
async fn elections_do_not_restart_a_session_or_a_lock_delay() {
    const LONG: Duration = Duration::from_secs(30);
    for (is_delay, term_s) in [(false, 12), (true, 12), (false, 4)] {
        let cluster = Cluster::start().await;
        let (leader, _) = cluster.roles().await;
        let (registry, began) = (cluster.registry(leader), Instant::now());
        let holder = session(registry, true, LONG).await;
        lock(registry, &holder, Duration::ZERO).await.unwrap().expect("it is free");
        if is_delay {
            registry.end_session(&holder, false, Caller::default()).await.expect("a quorum");
        }
        let is_free = |keys: &Keys| keys.lock_count() == 0 && !keys.is_delayed("job");
        let mut election = began;
        while !leader.watchable.read(|catalog| is_free(catalog.keys())) {
            assert!(began.elapsed() < 2 * LONG, "still unavailable, with terms of {term_s} s");
            if election.elapsed().as_secs() >= term_s {
                election = Instant::now();
                elect(&cluster).await;
            }
            sleep(Duration::from_millis(100)).await;
        }
        assert!(began.elapsed() >= LONG, "free after {:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn late_renewal_outlasts_the_next_election() {
    let cluster = Cluster::start().await;
    let (leader, follower) = cluster.roles().await;
    let id = session(cluster.registry(leader), true, 3 * TTL).await;
    let recorded =
        || follower.watchable.read(|catalog| catalog.keys().remaining(&Timer::Session(id.clone())));
    until("the remaining time is recorded", || recorded().is_some_and(|left| left <= TTL)).await;
    // The next leader learns of the record only from the catalog.
    let (registry, sent) = (elect(&cluster).await, Instant::now());
    registry.renew_session(&id).await.expect("it is alive");
    elect(&cluster).await;
    until("the session expires", || follower.watchable.read(|catalog| catalog.keys().session(&id).is_none()))
        .await;
    assert!(sent.elapsed() >= 3 * TTL, "{:?}", sent.elapsed());
}

#[tokio::test(start_paused = true)]
async fn holders_renew_while_the_disks_are_full() {
    let cluster = Cluster::start().await;
    let (leader, _) = cluster.roles().await;
    let (registry, ttl) = (cluster.registry(leader), Duration::from_secs(40));
    // A leader treats the sessions that it finds at its first tick as inherited.
    sleep(TTL).await;
    let ids = [session(registry, true, ttl).await, session(registry, false, ttl).await];
    let has_record = |id: &SessionId| {
        leader.watchable.read(|catalog| catalog.keys().remaining(&Timer::Session(id.clone())).is_some())
    };
    sleep(ttl / 2).await;
    assert_eq!(ids.each_ref().map(has_record), [true, false], "Consul's clients renew at half of the TTL");
    cluster.trio.nodes().for_each(|node| node.space.leave(FULL));
    for _ in 0..2 {
        for id in &ids {
            registry.renew_session(id).await.expect("a renewal needs no free space");
        }
        sleep(ttl / 2).await;
    }
    assert!(put(registry, "a").await.is_err() && !has_record(&ids[0]));
}
