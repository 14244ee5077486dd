//! The callable instances as a stream of changes, for tower.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use futures_util::{Stream, StreamExt};
use tokio_stream::wrappers::WatchStream;
use tower::discover::Change;

use super::{Discovery, Picked};
use crate::Instance;

/// The changes of [`Discovery::instances`], by instance id. It never ends, and implements tower's
/// [`Discover`](tower::discover::Discover). Changes in quick succession may be merged.
#[derive(Debug)]
pub struct Changes {
    discovery: Discovery,
    changed: WatchStream<()>,
    /// The instances that the consumer has once it has taken `pending`.
    known: BTreeMap<String, Arc<Instance>>,
    pending: Vec<Change<String, Target>>,
}

/// An instance from [`Changes`].
#[derive(Clone, Debug)]
pub struct Target {
    discovery: Discovery,
    instance: Arc<Instance>,
}

impl Discovery {
    /// Returns the callable instances and then their changes, for a balancer of your own. That balancer decides how many
    /// requests each instance gets, so weights and the sizes of the shares do not apply by themselves.
    pub fn changes(&self) -> Changes {
        Changes {
            discovery: self.clone(),
            changed: WatchStream::new(self.shared.changed.subscribe()),
            known: BTreeMap::new(),
            pending: Vec::new(),
        }
    }
}

impl Changes {
    fn compare(&mut self) {
        let current = self.discovery.instances().into_iter().map(|instance| (instance.id.clone(), instance));
        let before = std::mem::replace(&mut self.known, current.collect());
        // The last change is delivered first, so a replacement never leaves the consumer without instances.
        let gone = before.keys().filter(|id| !self.known.contains_key(*id));
        self.pending.extend(gone.cloned().map(Change::Remove));
        for (id, instance) in self.known.iter().filter(|(id, instance)| before.get(*id) != Some(*instance)) {
            let target = Target { discovery: self.discovery.clone(), instance: Arc::clone(instance) };
            self.pending.push(Change::Insert(id.clone(), target));
        }
    }
}

impl Stream for Changes {
    type Item = Result<Change<String, Target>, !>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while self.pending.is_empty() {
            ready!(self.changed.poll_next_unpin(context));
            self.compare();
        }
        Poll::Ready(self.pending.pop().map(Ok))
    }
}

impl Target {
    /// Counts a request to this instance as open, so that a drain waits for it.
    pub fn open(&self) -> Picked {
        let shared = &self.discovery.shared;
        let mut pool = shared.pool();
        let began = Instant::now();
        pool.begin(&self.instance.id, began);
        if !pool.is_up(&self.instance.id) || pool.hold.pause.is_some() {
            shared.participant.report(|report| pool.report(&shared.service, report));
        }
        Picked { discovery: self.discovery.clone(), instance: Arc::clone(&self.instance), began }
    }
}

impl Deref for Target {
    type Target = Instance;

    fn deref(&self) -> &Instance {
        &self.instance
    }
}
