//! Wakes the watchers of one topic in groups.
//!
//! A write passes through several tasks. If a change woke a thousand watchers at once, each step of the next write would
//! queue behind all of them. A change therefore wakes only the first group, and a task wakes the others in turn. A watcher
//! whose turn comes after several changes gets them in one message.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{
    task::yield_now,
    time::{Instant, sleep},
};

use crate::ordered_watch::{self, Receiver, Sender};

/// The most watchers in a group. Sending an event to them takes a fraction of a millisecond.
const GROUP_SIZE: usize = 50;

/// A round that is shorter than this has no pause after it, because a timer is too coarse.
const PAUSE_MIN: Duration = Duration::from_millis(2);

/// The pause after a round, as a multiple of its duration, and the longest pause.
const PAUSE_FACTOR: u32 = 2;
const PAUSE_MAX: Duration = Duration::from_millis(20);

type Groups = Arc<Mutex<Vec<Sender<u64>>>>;

/// The channels on which the watchers of a topic wait.
#[derive(Debug)]
pub struct Fanout {
    first: Sender<u64>,
    others: Groups,
}

impl Fanout {
    pub fn new(revision: u64) -> Fanout {
        Fanout { first: ordered_watch::channel(revision).0, others: Groups::default() }
    }

    /// Returns the channel on which a change is announced.
    pub fn notifier(&self) -> &Sender<u64> {
        &self.first
    }

    /// Adds a watcher to the first group that has room. Dropping the receiver removes it.
    pub fn subscribe(&self) -> Receiver<u64> {
        let mut others = self.others.lock().unwrap_or_else(PoisonError::into_inner);
        let mut groups = std::iter::once(&self.first).chain(others.iter());
        if let Some(group) = groups.find(|group| group.receiver_count() < GROUP_SIZE) {
            return group.subscribe();
        }
        if others.is_empty() {
            tokio::spawn(relay(self.first.subscribe(), self.others.clone()));
        }
        let (group, receiver) = ordered_watch::channel(0);
        others.push(group);
        receiver
    }
}

/// Passes the changes on to `groups`, until the topic is dropped.
async fn relay(mut changes: Receiver<u64>, groups: Groups) {
    while changes.changed().await.is_ok() {
        let began = Instant::now();
        let groups = groups.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for group in groups.iter().filter(|group| group.receiver_count() > 0) {
            // The runtime runs the previous group, and whatever has arrived from the network.
            yield_now().await;
            group.send_replace(*changes.borrow());
        }
        // Otherwise frequent changes would take all of the thread's time, for messages with one event each.
        let took = began.elapsed();
        if took >= PAUSE_MIN {
            sleep((took * PAUSE_FACTOR).min(PAUSE_MAX)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::time::timeout;

    use super::*;

    const LIMIT: Duration = Duration::from_millis(500);

    #[tokio::test(start_paused = true)]
    async fn change_wakes_one_group_at_once_and_the_others_in_turn() {
        let fanout = Fanout::new(0);
        let mut waiting: Vec<_> = (0..4 * GROUP_SIZE).map(|_| fanout.subscribe()).collect();
        fanout.notifier().send_replace(1);
        waiting.retain_mut(|watcher| watcher.changed().now_or_never().is_none());
        assert_eq!(waiting.len(), 3 * GROUP_SIZE);

        // The second group has had its turn in this round when the next change comes.
        waiting[0].changed().await.expect("the topic exists");
        fanout.notifier().send_replace(2);
        for watcher in &mut waiting {
            assert_eq!(timeout(LIMIT, watcher.wait_for(|revision| *revision == 2)).await, Ok(Ok(())));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn groups_are_reused_and_end_with_the_topic() {
        let fanout = Fanout::new(0);
        let _first: Vec<_> = (0..GROUP_SIZE).map(|_| fanout.subscribe()).collect();
        (0..3 * GROUP_SIZE).for_each(|_| drop(fanout.subscribe()));
        assert_eq!(fanout.others.lock().expect("no panic").len(), 1);
        let mut last = fanout.subscribe();
        drop(fanout);
        assert_eq!(timeout(LIMIT, last.changed()).await, Ok(Err(ordered_watch::Closed)));
    }
}
