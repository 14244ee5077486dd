//! The watcher of a participant's feed. Each of its steps ends at a state that the catalog had.

use std::sync::{Arc, atomic::Ordering};

use registry_catalog::{Catalog, lineage::Position, tables::Table};
use tokio::time::{Instant, timeout_at};

use super::watcher::{PROGRESS_EVERY, TooManyResets, Update, Watcher, take_message};
use crate::{ordered_watch, watch::topic};

/// The revisions of what a feed has besides the instances.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Revisions {
    pub settings: u64,
    pub routes: u64,
    pub pauses: u64,
}

impl Revisions {
    pub fn of(catalog: &Catalog) -> Revisions {
        Revisions {
            settings: catalog.settings().revision(),
            routes: catalog.table(Table::Routes).revision(),
            pauses: catalog.table(Table::Pauses).revision(),
        }
    }
}

/// What brings a feed to one position.
#[derive(Debug)]
pub struct Step {
    /// The changes of the instances, in order.
    pub updates: Vec<Update>,
    /// The catalog revision at the position.
    pub revision: u64,
    pub position: Option<Position>,
    /// The catalog at the position, if it has other [`Revisions`] than the feed.
    pub catalog: Option<Arc<Catalog>>,
}

/// A [`Watcher`] that also wakes when the [`Revisions`] change.
#[derive(Debug)]
pub struct StepWatcher(ordered_watch::Receiver<Revisions>);

impl StepWatcher {
    pub fn new(watcher: &Watcher) -> StepWatcher {
        StepWatcher(watcher.watchable().feed_revisions.subscribe())
    }

    /// Returns the next step of a feed that has the revisions `held`. It has no changes if there are none for a second.
    /// Cancel-safe.
    pub async fn next(
        &mut self,
        watcher: &mut Watcher,
        held: Option<Revisions>,
    ) -> Result<Step, TooManyResets> {
        let mut reset: Option<Update> = None;
        loop {
            watcher.notifier.mark_unchanged();
            self.0.mark_unchanged();
            let after = reset.as_ref().map(Update::revision).or(watcher.cursor);
            let Some(mut step) = after.and_then(|after| step_after(watcher, after, held)) else {
                // An earlier snapshot must return its permit first.
                drop(reset.take());
                reset = Some(watcher.reset().await?);
                continue;
            };
            step.updates.splice(..0, reset.take());
            watcher.cursor = Some(step.revision);
            if !step.updates.is_empty() || step.catalog.is_some() || Instant::now() >= watcher.progress_at {
                watcher.progress_at = Instant::now() + PROGRESS_EVERY;
                return Ok(step);
            }
            let either = async {
                tokio::select! {
                    biased;
                    _ = watcher.notifier.changed() => {}
                    _ = self.0.changed() => {}
                }
            };
            if timeout_at(watcher.progress_at, either).await.is_ok() {
                watcher.watchable().wake_ups.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

/// Reads the events after the revision `after` and the catalog under one lock. Returns `None` if the events are compacted.
fn step_after(watcher: &Watcher, after: u64, held: Option<Revisions>) -> Option<Step> {
    let service = &watcher.subscription.service;
    let state = watcher.subscription.watchable.state();
    let topic = state.topics.get(service).expect("a topic exists while it has a watcher");
    let batches: Vec<_> = match topic.since(after) {
        Some(recent) => recent.cloned().collect(),
        None => topic::select(state.history.since(after), service.as_ref())?.collect(),
    };
    let mut step = Step {
        updates: Vec::new(),
        revision: state.catalog.revision().max(after),
        position: state.catalog.lineage().position(),
        catalog: (held != Some(Revisions::of(&state.catalog))).then(|| state.catalog.clone()),
    };
    drop(state);
    let mut rest = &batches[..];
    while let (batches, _) = take_message(rest.iter().cloned())
        && let Some(last) = batches.last()
    {
        rest = &rest[batches.len()..];
        step.updates.push(Update::Events { revision: last.batch().revision, batches });
    }
    Some(step)
}
