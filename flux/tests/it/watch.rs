//! Tests of watches over failing connections.

use std::time::{Duration, Instant};

use flux::{Client, Instance, Transport, Update, View, Watch, WriteOptions};
use futures_util::future::join_all;
use proto::registry::v1 as wire;

use crate::fake::{Catalog, Node};
use crate::middlebox::{Middlebox, Mode};
use crate::within_deadline;

/// A watch and a record of the updates that it has delivered.
struct Consumer {
    watch: Watch,
    view: View,
    resets: usize,
    /// The revision of each event, in delivery order.
    revisions: Vec<u64>,
}

impl Consumer {
    fn new(watch: Watch) -> Consumer {
        Consumer { watch, view: View::default(), resets: 0, revisions: Vec::new() }
    }

    /// Applies updates until `done` returns true.
    async fn until(&mut self, what: &str, mut done: impl FnMut(&View) -> bool) {
        within_deadline(what, async {
            while !done(&self.view) {
                let update = self.watch.next().await;
                match &update {
                    Update::Reset { .. } => self.resets += 1,
                    Update::Events { events, .. } => {
                        self.revisions.extend(events.iter().map(|event| event.revision))
                    }
                    progress => assert!(progress.revision() >= self.view.revision()),
                }
                self.view.apply(&update);
            }
        })
        .await;
    }

    async fn until_caught_up(&mut self, catalog: &Catalog) {
        let (revision, ids) = (catalog.revision(), catalog.ids());
        let holds = |view: &View| view.revision() >= revision && view.instances().keys().eq(&ids);
        self.until("the watch to catch up", holds).await;
    }

    /// Waits for a transport without missing updates.
    async fn until_transport(&mut self, transport: Transport) {
        let status = self.watch.status();
        let over = |_: &View| {
            let status = status.borrow();
            status.connected && status.transport == transport
        };
        self.until("the other protocol", over).await;
    }
}

#[tokio::test]
async fn broken_stream_resumes_without_a_gap_or_reset() {
    for transport in [Transport::Grpc, Transport::Rest] {
        let catalog = Catalog::new("c1");
        let node = Node::start(&catalog).await;
        let front = Middlebox::before(node.address, Mode::Pass).await;
        let client = Client::builder([front.url.clone()]).transport(transport).build().expect("a client");
        catalog.put("pay-1");
        let mut consumer = Consumer::new(client.watch(Some("pay")));
        consumer.until_caught_up(&catalog).await;
        for round in 0..3 {
            front.set(Mode::Refuse);
            catalog.put(&format!("pay-{round}-a"));
            catalog.expire(&format!("pay-{round}-a"));
            catalog.put(&format!("pay-{round}-b"));
            front.set(Mode::Pass);
            consumer.until_caught_up(&catalog).await;
        }
        assert_eq!(consumer.resets, 1, "{transport}");
        assert_eq!(consumer.revisions, (2..=10).collect::<Vec<_>>(), "{transport}");
    }
}

#[tokio::test]
async fn idle_stream_fails_over_to_another_node() {
    let catalog = Catalog::new("c1");
    let nodes = [Node::start(&catalog).await, Node::start(&catalog).await];
    let fronts = [
        Middlebox::before(nodes[0].address, Mode::Pass).await,
        Middlebox::before(nodes[1].address, Mode::Refuse).await,
    ];
    let client = Client::connect(fronts.iter().map(|front| front.url.clone())).expect("a client");
    catalog.put("pay-1");
    let mut consumer = Consumer::new(client.watch(None));
    consumer.until_caught_up(&catalog).await;
    fronts[1].set(Mode::Pass);
    fronts[0].set(Mode::Blackhole);
    catalog.put("pay-2");
    consumer.until_caught_up(&catalog).await;
    assert_eq!((consumer.resets, &consumer.revisions[..]), (1, &[2][..]));
    assert_eq!(consumer.watch.status().borrow().endpoint, fronts[1].url);
}

/// Transferring a large catalog may take longer than the idle timeout.
#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn slow_response_does_not_time_out() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let front = Middlebox::before(node.address, Mode::Pass).await;
    let client = Client::builder([front.url.clone()]).transport(Transport::Rest).build().expect("a client");
    for nth in 0..70 {
        catalog.put(&format!("pay-{nth}"));
    }
    within_deadline("a list", client.list(None)).await.expect("the protocol is detected");
    front.set(Mode::Trickle);
    let begun = Instant::now();
    let mut consumer = Consumer::new(client.watch(None));
    consumer.until_caught_up(&catalog).await;
    assert!(
        begun.elapsed() > Duration::from_secs(3),
        "the response was too fast to exercise the idle timeout: {:?}",
        begun.elapsed()
    );
}

#[tokio::test]
async fn lagging_node_is_ignored() {
    let catalog = Catalog::new("c1");
    let (fresh, behind) = (Node::start(&catalog).await, Node::start(&catalog).await);
    let front = Middlebox::before(fresh.address, Mode::Pass).await;
    let back = Middlebox::before(behind.address, Mode::Refuse).await;
    let client = Client::connect([front.url.clone(), back.url.clone()]).expect("a client");
    catalog.put_five();
    let mut consumer = Consumer::new(client.watch(None));
    consumer.until_caught_up(&catalog).await;
    behind.set(|settings| settings.stuck_at = Some(3));
    back.set(Mode::Pass);
    front.set(Mode::Refuse);
    within_deadline("silence", async {
        while let Ok(update) = tokio::time::timeout(Duration::from_millis(1500), consumer.watch.next()).await
        {
            // Updates that were buffered before the disconnect.
            assert_eq!(
                update,
                Update::Progress { revision: 5 },
                "an update from a lagging node was delivered"
            );
        }
    })
    .await;
    behind.set(|settings| settings.stuck_at = None);
    catalog.put("pay-6");
    consumer.until_caught_up(&catalog).await;
    assert_eq!((consumer.resets, &consumer.revisions[..]), (1, &[6][..]));
}

/// On any node, a watch starts no earlier than the newest revision that its client has seen.
#[tokio::test]
async fn watch_starts_at_the_clients_last_seen_revision() {
    for transport in [Transport::Grpc, Transport::Rest] {
        let catalog = Catalog::new("c1");
        let (fresh, behind) = (Node::start(&catalog).await, Node::start(&catalog).await);
        behind.set(|settings| settings.stuck_at = Some(3));
        catalog.put_five();
        let client =
            Client::builder([fresh.url(), behind.url()]).transport(transport).build().expect("a client");
        let known = client.list(None).await.expect("the first node answers").revision;
        assert_eq!(known, 5);
        // Each watch starts on a random node.
        for _ in 0..12 {
            let mut watch = client.watch(None);
            let first = within_deadline("a first update", watch.next()).await;
            assert!(matches!(first, Update::Reset { revision: 5, .. }), "{transport}: {first:?}");
        }
    }
}

#[tokio::test]
async fn fails_over_from_a_node_without_a_leader() {
    let catalog = Catalog::new("c1");
    let (cut_off, fresh) = (Node::start(&catalog).await, Node::start(&catalog).await);
    let front = Middlebox::before(fresh.address, Mode::Refuse).await;
    let client = Client::connect([cut_off.url(), front.url.clone()]).expect("a client");
    catalog.put("pay-1");
    let mut consumer = Consumer::new(client.watch(None));
    consumer.until_caught_up(&catalog).await;
    cut_off.set(|settings| (settings.stuck_at, settings.age_ms) = (Some(1), 10_000));
    front.set(Mode::Pass);
    catalog.put("pay-2");
    consumer.until_caught_up(&catalog).await;
    assert_eq!(consumer.resets, 1);
}

#[tokio::test]
async fn another_cluster_with_lower_revisions_resets_the_view() {
    let catalog = Catalog::new("c1");
    catalog.put_five();
    let client = Client::connect([Node::start(&catalog).await.url()]).expect("a client");
    let mut consumer = Consumer::new(client.watch(None));
    consumer.until_caught_up(&catalog).await;
    catalog.lose_everything();
    catalog.put("pay-new");
    consumer.until("the new cluster", |view| view.instances().keys().eq(["pay-new"])).await;
    assert_eq!((consumer.view.revision(), consumer.resets), (2, 2));
}

#[tokio::test]
async fn watch_falls_back_to_rest_and_returns_to_grpc() {
    join_all([Mode::ResetHttp2, Mode::BlackholeHttp2].map(|mode| async move {
        let catalog = Catalog::new("c1");
        let node = Node::start(&catalog).await;
        let front = Middlebox::before(node.address, Mode::Pass).await;
        let client = Client::connect([front.url.clone()]).expect("a client");
        catalog.put("pay-1");
        let mut consumer = Consumer::new(client.watch(Some("pay")));
        consumer.until_caught_up(&catalog).await;
        consumer.until_transport(Transport::Grpc).await;
        front.set(mode);
        catalog.put("pay-2");
        consumer.until_caught_up(&catalog).await;
        consumer.until_transport(Transport::Rest).await;
        catalog.put("pay-3");
        consumer.until_caught_up(&catalog).await;
        front.set(Mode::Pass);
        catalog.put("pay-4");
        consumer.until_transport(Transport::Grpc).await;
        consumer.until_caught_up(&catalog).await;
        assert_eq!((consumer.resets, &consumer.revisions[..]), (1, &[2, 3, 4][..]), "{mode:?}");
    }))
    .await;
}

/// After a failed call, the next call detects that gRPC works again before the background probe does.
#[tokio::test]
async fn watch_returns_to_grpc_after_a_call_detects_it() {
    let catalog = Catalog::new("c1");
    let (seed, node) = (Node::start(&catalog).await, Node::start(&catalog).await);
    // The proxy fronts only gRPC, so changing its mode does not interrupt the REST watch.
    let front = Middlebox::before(node.address, Mode::ResetHttp2).await;
    let leader = wire::Member { id: 2, grpc: front.url.clone(), rest: node.url(), ..Default::default() };
    seed.set(|settings| settings.leader = Some(leader));
    let client =
        Client::builder([seed.url()]).call_timeout(Duration::from_millis(600)).build().expect("a client");
    let listed =
        async || within_deadline("a list", async { while client.list(None).await.is_err() {} }).await;
    listed().await;
    seed.set(|settings| settings.unavailable = true);
    catalog.put("pay-1");
    let mut consumer = Consumer::new(client.watch(None));
    consumer.until_transport(Transport::Rest).await;
    front.set(Mode::Pass);
    node.set(|settings| settings.drop_register_responses = true);
    let mute = client.put(&Instance::new("pay", "h", 80), WriteOptions::default()).await;
    mute.expect_err("the call times out and clears the cached protocol");
    listed().await;
    consumer.until_transport(Transport::Grpc).await;
}

#[tokio::test]
async fn status_names_the_unreachable_endpoint() {
    let closed = "http://127.0.0.1:1";
    let watch = Client::connect([closed]).expect("a client").watch(None);
    let mut status = watch.status();
    within_deadline("the endpoint in the status", status.wait_for(|status| status.endpoint == closed))
        .await
        .expect("the watch is running");
}

#[tokio::test]
async fn no_updates_while_the_registry_is_unavailable() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let front = Middlebox::before(node.address, Mode::Pass).await;
    let client = Client::connect([front.url.clone()]).expect("a client");
    catalog.put("pay-1");
    let mut consumer = Consumer::new(client.watch(None));
    consumer.until_caught_up(&catalog).await;
    front.set(Mode::Refuse);
    let mut status = consumer.watch.status();
    within_deadline("the disconnect", status.wait_for(|status| !status.connected))
        .await
        .expect("the watch is running");
    while let Ok(update) = tokio::time::timeout(Duration::from_millis(700), consumer.watch.next()).await {
        // Updates that were buffered before the disconnect.
        assert!(matches!(update, Update::Progress { .. }), "{update:?}");
    }
    // An unavailable node produces no update either. A 503 must not be treated as an empty list.
    node.set(|settings| (settings.unavailable, settings.leader) = (true, Some(wire::Member::default())));
    front.set(Mode::Pass);
    let quiet = tokio::time::timeout(Duration::from_millis(700), consumer.watch.next()).await;
    assert!(quiet.is_err(), "{quiet:?}");
    node.set(|settings| settings.unavailable = false);
    catalog.put("pay-2");
    consumer.until_caught_up(&catalog).await;
    assert_eq!(consumer.resets, 1);
}

#[tokio::test]
async fn empty_registry_is_not_polled_in_a_busy_loop() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let client = Client::builder([node.url()]).transport(Transport::Rest).build().expect("a client");
    let mut consumer = Consumer::new(client.watch(None));
    let first = within_deadline("the first answer", consumer.watch.next()).await;
    assert_eq!(first, Update::Reset { revision: 0, instances: vec![] });
    let before = node.settings().answered;
    let second = tokio::time::timeout(Duration::from_secs(1), async {
        loop {
            assert_eq!(consumer.watch.next().await, first, "nothing changed");
        }
    });
    second.await.expect_err("the watch never ends");
    let polls = node.settings().answered - before;
    assert!(polls <= 5, "polled {polls} times in a second");
    catalog.put("pay-1");
    consumer.until_caught_up(&catalog).await;
}
