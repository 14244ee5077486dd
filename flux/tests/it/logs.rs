//! The targets of the SDK's log events, by which applications filter them.

use std::collections::BTreeSet;
use std::sync::Mutex;

use flux::{Client, Instance};
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use crate::eventually;
use crate::fake::{Catalog, Node};

static TARGETS: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());

struct RecordTargets;

impl<S: Subscriber> Layer<S> for RecordTargets {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        TARGETS.lock().expect("not poisoned").insert(event.metadata().target());
    }
}

#[tokio::test]
async fn targets_are_modules_of_flux() {
    // A subscriber for one thread can miss an event that another test's thread has reached first.
    let subscriber =
        tracing_subscriber::registry().with(RecordTargets).with(tracing::level_filters::LevelFilter::INFO);
    tracing::subscriber::set_global_default(subscriber).expect("no other test sets a subscriber");
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let client = Client::connect([node.url()]).expect("a client");
    let _registration = client.register(Instance::new("pay", "h", 80)).await.expect("registered");
    let mut watch = client.watch(Some("pay"));
    crate::within_deadline("the first update", watch.next()).await;
    let targets = || TARGETS.lock().expect("not poisoned").clone();
    for target in ["flux::instances::registration::task", "flux::instances::watch"] {
        eventually(target, crate::DEADLINE, async || targets().contains(target)).await;
    }
    assert!(!targets().iter().any(|target| target.starts_with("flux_client")), "{:?}", targets());
}
