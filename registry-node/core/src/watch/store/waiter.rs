//! A waiter: a request that sleeps until one service changes. Unlike a watcher, it reads no events and has no timer.

use std::{collections::BTreeMap, sync::atomic::Ordering};

use registry_catalog::{fold_name, history::Batch};

use super::WatchableStore;
use crate::ordered_watch;

/// The channel and the number of waiters of each folded service name. The key `None` is for all services.
#[derive(Debug, Default)]
pub(super) struct Waiters(BTreeMap<Option<String>, (ordered_watch::Sender<()>, usize)>);

impl Waiters {
    /// Adds the channels of the services that `batch` changes to `channels`.
    pub(super) fn collect(&self, batch: &Batch, channels: &mut Vec<ordered_watch::Sender<()>>) {
        if self.0.is_empty() {
            return;
        }
        let names = batch.events.iter().map(|event| Some(fold_name(event.service().as_str()).into_owned()));
        let waiting = names.chain([None]).filter_map(|name| self.0.get(&name));
        channels.extend(waiting.map(|(channel, _)| channel.clone()));
    }
}

/// Waits for changes of the services with one name, or of all. It counts as a watcher until it is dropped.
#[derive(Debug)]
pub struct Waiter {
    watchable: WatchableStore,
    name: Option<String>,
    channel: ordered_watch::Receiver<()>,
}

impl WatchableStore {
    /// Creates a waiter for `name`, ignoring ASCII case. Returns `None` at the watcher limit.
    pub fn waiter(&self, name: Option<&str>) -> Option<Waiter> {
        self.admit_watcher()?;
        let name = name.map(|name| fold_name(name).into_owned());
        let mut state = self.write();
        let (channel, count) =
            state.waiters.0.entry(name.clone()).or_insert_with(|| (ordered_watch::channel(()).0, 0));
        *count += 1;
        Some(Waiter { watchable: self.clone(), name, channel: channel.subscribe() })
    }

    /// Wakes the waiters of all services.
    pub fn wake_waiters(&self) {
        let channels: Vec<_> = self.state().waiters.0.values().map(|(channel, _)| channel.clone()).collect();
        channels.iter().for_each(|channel| channel.send_replace(()));
    }
}

impl Waiter {
    /// Returns if the services may have changed since the last call, or since the waiter was created. Cancel-safe.
    pub async fn changed(&mut self) {
        self.channel.changed().await.expect("a channel exists while it has a waiter");
        self.watchable.0.wake_ups.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.watchable.0.watchers.fetch_sub(1, Ordering::Relaxed);
        let waiters = &mut self.watchable.write().waiters.0;
        if let Some((_, count)) = waiters.get_mut(&self.name) {
            *count -= 1;
            if *count == 0 {
                waiters.remove(&self.name);
            }
        }
    }
}
