use std::collections::BTreeMap;

use futures_util::future::poll_immediate;
use proptest::prelude::*;
use registry_catalog::{Command, EventKind, InstanceId, Record, Spec, history};

use super::{watcher::*, *};

fn name(service: &str) -> ServiceName {
    ServiceName::new(service).expect("valid")
}

fn proposal(command: Command) -> Proposal {
    Proposal { command, cause: Arc::default(), origin: None, guard: None }
}

fn register(id: &str, service: &str) -> Proposal {
    let spec = Spec::new(InstanceId::new(id).expect("valid"), name(service), "http://127.0.0.1:1");
    proposal(Command::Register { spec: spec.into(), expected: None })
}

fn deregister(id: &str) -> Proposal {
    proposal(Command::Deregister { id: InstanceId::new(id).expect("valid"), reg_rev: None })
}

fn put(watchable: &WatchableStore, id: &str, service: &str) -> u64 {
    watchable.apply(1, 1, [&register(id, service)]).last().expect("one").revision
}

/// A client's copy of the records, built from watch updates.
#[derive(Default)]
struct ClientState {
    revision: u64,
    records: BTreeMap<InstanceId, Arc<Record>>,
}

impl ClientState {
    fn take(&mut self, update: &Update) {
        assert!(update.revision() >= self.revision, "back from {} to {}", self.revision, update.revision());
        match update {
            Update::Reset { snapshot, .. } => {
                let records = (0..snapshot.parts()).flat_map(|part| snapshot.part(part));
                self.records = records.map(|record| (record.spec.id.clone(), record.clone())).collect();
            }
            Update::Events { batches, .. } => {
                assert!(!batches.is_empty());
                let mut last = self.revision;
                for shared in batches {
                    let batch = shared.batch();
                    assert!(batch.revision > last && !batch.events.is_empty(), "{last}: {batch:?}");
                    last = batch.revision;
                    for event in &batch.events {
                        let id = event.record.spec.id.clone();
                        match event.kind {
                            EventKind::Put => drop(self.records.insert(id, event.record.clone())),
                            EventKind::Delete | EventKind::Expire => drop(self.records.remove(&id)),
                        }
                    }
                }
            }
            Update::Progress { .. } => {}
        }
        self.revision = update.revision();
    }

    fn list(&self) -> Vec<Arc<Record>> {
        self.records.values().cloned().collect()
    }
}

#[tokio::test]
async fn change_wakes_only_affected_watchers() {
    let watchable = WatchableStore::new(2_000);
    let follow =
        |service: &str| watchable.watcher(Some(name(service)), Some(0)).expect("below the watcher limit");
    let mut quiet: Vec<_> = (0..1_000).map(|n| follow(&format!("quiet-{n}"))).collect();
    let mut waits: Vec<_> = quiet.iter_mut().map(|watcher| Box::pin(watcher.next())).collect();
    for wait in &mut waits {
        assert!(poll_immediate(wait.as_mut()).await.is_none(), "there is nothing yet");
    }
    let mut busy = follow("busy");
    for n in 0..100 {
        let revision = put(&watchable, &format!("i-{n}"), "busy");
        assert_eq!(busy.next().await.expect("an update").revision(), revision);
    }
    assert_eq!(watchable.wake_ups(), 0, "the busy watcher never had to wait");
    let mut wait = Box::pin(busy.next());
    assert!(poll_immediate(wait.as_mut()).await.is_none(), "there is nothing more");
    let last = put(&watchable, "i", "busy");
    assert_eq!(wait.await.expect("an update").revision(), last);
    assert_eq!(watchable.wake_ups(), 1);
    // Within a second, the other watchers receive a progress update with the latest revision.
    for wait in waits {
        assert_eq!(wait.await.expect("an update").revision(), last);
    }
    drop((quiet, busy));
    assert_eq!(watchable.wake_ups(), 1);
    assert_eq!(watchable.watchers(), 0);
    assert!(watchable.state().topics.is_empty(), "a topic is removed with its last watcher");
}

#[tokio::test]
async fn watchers_of_a_service_share_updates() {
    let watchable = WatchableStore::new(8);
    put(&watchable, "a", "web");
    let mut watchers: Vec<_> = (0..3)
        .map(|_| watchable.watcher(Some(name("web")), None).expect("below the watcher limit"))
        .collect();
    let mut snapshots = Vec::new();
    for watcher in &mut watchers {
        let Update::Reset { snapshot, .. } = watcher.next().await.expect("an update") else {
            panic!("a reset")
        };
        snapshots.push(snapshot);
    }
    assert!(snapshots.iter().all(|snapshot| Arc::ptr_eq(snapshot, &snapshots[0])));
    put(&watchable, "b", "web");
    let mut events = Vec::new();
    for watcher in &mut watchers {
        let Update::Events { mut batches, .. } = watcher.next().await.expect("an update") else {
            panic!("events")
        };
        assert_eq!(batches.len(), 1);
        events.append(&mut batches);
    }
    assert!(events.iter().all(|shared| Arc::ptr_eq(shared, &events[0])));
    // A watcher that starts after a change does not receive the older snapshot.
    let mut late = watchable.watcher(Some(name("web")), None).expect("below the watcher limit");
    let Update::Reset { snapshot, .. } = late.next().await.expect("an update") else { panic!("a reset") };
    assert_eq!((snapshot.revision, snapshot.part(0).len()), (watchable.revision(), 2));
}

#[tokio::test]
async fn slow_watcher_catches_up_in_batches_or_resets() {
    let watchable = WatchableStore::new(8);
    let mut slow = watchable.watcher(None, Some(0)).expect("below the watcher limit");
    let mut slower = watchable.watcher(Some(name("web")), Some(0)).expect("below the watcher limit");
    for n in 0..2_000 {
        put(&watchable, &format!("i-{}", n % 10), "web");
    }
    let mut held = ClientState::default();
    let mut messages = 0;
    while held.revision < watchable.revision() {
        let update = slow.next().await.expect("an update");
        assert!(matches!(&update, Update::Events { batches, .. } if batches.len() <= BATCHES_AT_ONCE));
        held.take(&update);
        messages += 1;
    }
    assert!(messages <= 2_000 / 100, "{messages} messages");
    assert_eq!(held.list(), watchable.catalog().list(None));
    // Overflow the history.
    for n in 0..=history::BATCHES_MAX {
        put(&watchable, &format!("i-{}", n % 10), "other");
    }
    put(&watchable, "i-0", "web");
    let update = slow.next().await.expect("an update");
    assert!(matches!(update, Update::Reset { .. }), "{update:?}");
    let mut held = ClientState::default();
    while held.revision < watchable.revision() {
        held.take(&slower.next().await.expect("an update"));
    }
    assert_eq!(held.list(), watchable.catalog().list(Some(&name("web"))));
}

#[tokio::test]
async fn snapshot_install_resets_watchers() {
    let (watchable, other) = (WatchableStore::new(8), WatchableStore::new(8));
    for n in 0..20 {
        put(&other, &format!("i-{n}"), "web");
    }
    put(&watchable, "old", "web");
    let mut watcher = watchable.watcher(Some(name("web")), Some(1)).expect("below the watcher limit");
    let receiver = tokio::spawn(async move { (watcher.next().await.expect("an update"), watcher) });
    tokio::task::yield_now().await; // the watcher resets whether or not it is already waiting
    watchable.install(1, Catalog::clone(&other.catalog()));
    let (update, mut watcher) = receiver.await.expect("the watcher task completes");
    let mut held = ClientState::default();
    assert!(matches!(update, Update::Reset { .. }), "{update:?}");
    held.take(&update);
    put(&watchable, "new", "web");
    held.take(&watcher.next().await.expect("an update"));
    assert_eq!(held.list(), watchable.catalog().list(Some(&name("web"))));
}

#[tokio::test]
async fn concurrent_snapshots_are_limited() {
    let watchable = WatchableStore::new(1_000);
    let mut watchers: Vec<_> = (0..SNAPSHOTS_AT_ONCE + 1)
        .map(|_| watchable.watcher(None, None).expect("below the watcher limit"))
        .collect();
    let mut last = watchers.pop().expect("one more than fits");
    let mut resets = Vec::new();
    for watcher in &mut watchers {
        resets.push(watcher.next().await.expect("an update"));
    }
    assert_eq!(last.next().await.expect_err("no permit is free"), TooManyResets);
    assert_eq!(last.current_progress().expect_err("the watcher has no snapshot yet"), TooManyResets);
    assert!(matches!(watchers[0].current_progress(), Ok(Update::Progress { revision: 0 })));
    drop(resets);
    assert!(matches!(last.next().await.expect("an update"), Update::Reset { .. }));
}

#[derive(Debug, Clone)]
enum Step {
    Apply(Box<Proposal>),
    /// Delivers the next update to a watcher.
    Deliver(usize),
    /// Replaces a watcher with a new one that resumes at the same revision.
    Resume(usize),
    /// The catalog is replaced by a snapshot of itself.
    Install,
}

fn step() -> impl Strategy<Value = Step> {
    let id = |n: u8| format!("i-{n}");
    prop_oneof![
        6 => (0u8..6, 0u8..3).prop_map(move |(n, service)| Step::Apply(register(&id(n), &format!("s{service}")).into())),
        3 => (0u8..6).prop_map(move |n| Step::Apply(deregister(&id(n)).into())),
        6 => (0usize..5).prop_map(Step::Deliver),
        2 => (0usize..5).prop_map(Step::Resume),
        1 => Just(Step::Install),
    ]
}

/// A backup must record the log index that matches its catalog, even during concurrent writes.
#[test]
fn catalog_and_index_are_read_atomically() {
    let watchable = WatchableStore::new(1);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for index in 1..=2_000 {
                watchable.apply(1, index, [&register(&format!("i-{}", index % 7), "web")]);
            }
        });
        while !writer.is_finished() {
            let (catalog, index) = watchable.catalog_and_index();
            assert_eq!(catalog.revision(), index, "each entry is a revision");
        }
    });
    watchable.retire_nodes(2_001, [9].into_iter());
    assert_eq!(watchable.catalog_and_index().1, 2_001);
    watchable.install(3_000, Catalog::default());
    assert_eq!(watchable.catalog_and_index().1, 3_000);
}

proptest! {
    /// For any sequence of steps, a watcher's records equal the catalog at the last revision that it received.
    #[test]
    fn watcher_state_matches_catalog(steps in prop::collection::vec(step(), 1..120)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        runtime.expect("a runtime").block_on(async {
            let watchable = WatchableStore::new(16);
            let services = [None, Some("s0"), Some("s1"), Some("s2"), Some("s2")].map(|s| s.map(name));
            let follow = |n: usize, at| watchable.watcher(services[n].clone(), at).expect("below the watcher limit");
            let mut watchers: Vec<_> = (0..5).map(|n| (follow(n, None), ClientState::default())).collect();
            let mut was = vec![watchable.catalog()];
            for step in steps.into_iter().chain((0..5).flat_map(|n| vec![Step::Deliver(n); 3])) {
                match step {
                    Step::Apply(proposal) => {
                        watchable.apply(1, 1, [&*proposal]);
                        was.resize(watchable.revision() as usize + 1, watchable.catalog());
                    }
                    Step::Deliver(n) => {
                        let (watcher, held) = &mut watchers[n];
                        // Like `next`, but without the one-second wait when there are no events.
                        let update = match watcher.look() {
                            Lookup::Events(update) => update,
                            Lookup::Behind => watcher.reset().await.expect("an update"),
                            Lookup::Nothing => Update::Progress { revision: watcher.cursor.expect("the cursor is set") },
                        };
                        watcher.cursor = Some(update.revision());
                        held.take(&update);
                        let then = &was[held.revision as usize];
                        assert_eq!(held.list(), then.list(services[n].as_ref()), "at {}", held.revision);
                    }
                    Step::Resume(n) => {
                        let at = watchers[n].0.cursor;
                        watchers[n].0 = follow(n, at);
                    }
                    Step::Install => watchable.install(1, Catalog::clone(&watchable.catalog())),
                }
            }
            for (n, (_, held)) in watchers.iter().enumerate() {
                assert_eq!(held.list(), watchable.catalog().list(services[n].as_ref()));
            }
        });
    }
}
