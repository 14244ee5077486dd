//! A watch channel like `tokio::sync::watch` that wakes waiters in FIFO order.
//!
//! Tokio's channel distributes waiters randomly over eight lists, and its seed can be set only with `--cfg
//! tokio_unstable`. That would make simulations nondeterministic, so this crate and openraft use this channel instead.

use std::{
    ops::Deref,
    sync::{
        Arc, PoisonError, RwLock, RwLockReadGuard,
        atomic::{AtomicUsize, Ordering},
    },
};

use tokio::sync::Notify;

/// Creates a channel. The receiver treats the initial value as seen.
pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let state = RwLock::new(State { value, version: 0 });
    let shared = Arc::new(Shared {
        state,
        senders: AtomicUsize::new(1),
        receivers: AtomicUsize::new(1),
        moved: Notify::new(),
    });
    (Sender(shared.clone()), Receiver { shared, seen: 0 })
}

#[derive(Debug)]
struct Shared<T> {
    state: RwLock<State<T>>,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    moved: Notify,
}

#[derive(Debug)]
struct State<T> {
    value: T,
    version: u64,
}

/// All senders have been dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the watch channel is closed")]
pub struct Closed;

/// A reference to the value. Blocks senders while it is held.
pub struct Ref<'a, T>(RwLockReadGuard<'a, State<T>>);

impl<T> Deref for Ref<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.value
    }
}

impl<T> Shared<T> {
    fn read(&self) -> Ref<'_, T> {
        Ref(self.state.read().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The sending half of the channel.
#[derive(Debug)]
pub struct Sender<T>(Arc<Shared<T>>);

impl<T> Sender<T> {
    /// Borrows the current value.
    pub fn borrow(&self) -> Ref<'_, T> {
        self.0.read()
    }

    /// Modifies the value and wakes the receivers if `change` returns `true`.
    pub fn send_if_modified(&self, change: impl FnOnce(&mut T) -> bool) -> bool {
        let changed = {
            let mut state = self.0.state.write().unwrap_or_else(PoisonError::into_inner);
            let changed = change(&mut state.value);
            state.version += u64::from(changed);
            changed
        };
        if changed {
            self.0.moved.notify_waiters();
        }
        changed
    }

    /// Replaces the value and wakes the receivers.
    pub fn send_replace(&self, value: T) {
        self.send_if_modified(|current| {
            *current = value;
            true
        });
    }

    /// Replaces the value and wakes the receivers. If there are none, changes nothing and returns `value` as the error.
    pub fn send(&self, value: T) -> Result<(), T> {
        if self.receiver_count() == 0 {
            return Err(value);
        }
        self.send_replace(value);
        Ok(())
    }

    /// Returns the number of receivers.
    pub fn receiver_count(&self) -> usize {
        self.0.receivers.load(Ordering::Acquire)
    }

    /// Returns whether both senders belong to the same channel.
    pub fn same_channel(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Creates a receiver that treats the current value as seen.
    pub fn subscribe(&self) -> Receiver<T> {
        self.0.receivers.fetch_add(1, Ordering::AcqRel);
        Receiver { seen: self.borrow().0.version, shared: self.0.clone() }
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, Ordering::AcqRel);
        Self(self.0.clone())
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.moved.notify_waiters();
        }
    }
}

/// The receiving half of the channel.
#[derive(Debug)]
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

impl<T> Receiver<T> {
    /// Borrows the current value.
    pub fn borrow(&self) -> Ref<'_, T> {
        self.shared.read()
    }

    /// Borrows the current value and marks it as seen.
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        let value = self.shared.read();
        self.seen = value.0.version;
        value
    }

    /// Marks the current value as seen.
    pub fn mark_unchanged(&mut self) {
        self.borrow_and_update();
    }

    /// Waits for an unseen value and marks it as seen. Cancel-safe.
    pub async fn changed(&mut self) -> Result<(), Closed> {
        loop {
            // Register before reading the version, so that a later change is not missed.
            let moved = self.shared.moved.notified();
            let open = self.shared.senders.load(Ordering::Acquire) > 0;
            let version = self.shared.read().0.version;
            if version != self.seen {
                self.seen = version;
                return Ok(());
            }
            if !open {
                return Err(Closed);
            }
            moved.await;
        }
    }

    /// Waits until the value satisfies `wanted`. Cancel-safe.
    pub async fn wait_for(&mut self, mut wanted: impl FnMut(&T) -> bool) -> Result<(), Closed> {
        while !wanted(&self.borrow_and_update()) {
            self.changed().await?;
        }
        Ok(())
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        self.shared.receivers.fetch_add(1, Ordering::AcqRel);
        Self { shared: self.shared.clone(), seen: self.seen }
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[tokio::test]
    async fn change_before_wait_is_not_missed() {
        let (sender, mut receiver) = channel(1);
        sender.send_replace(2);
        receiver.changed().await.expect("a change");
        assert_eq!(*receiver.borrow(), 2);
        let waiting =
            tokio::spawn(
                async move { receiver.wait_for(|value| *value == 4).await.map(|()| *receiver.borrow()) },
            );
        for value in [3, 4] {
            sender.send_replace(value);
            tokio::task::yield_now().await;
        }
        assert_eq!(waiting.await.expect("no panic"), Ok(4));
    }

    #[tokio::test]
    async fn dropping_last_sender_closes_channel() {
        let (sender, mut receiver) = channel(1);
        let other = sender.clone();
        drop(sender);
        let waiting = tokio::spawn(async move { receiver.changed().await });
        tokio::task::yield_now().await;
        other.send_if_modified(|_| false);
        drop(other);
        assert_eq!(waiting.await.expect("no panic"), Err(Closed));
    }

    #[tokio::test]
    async fn send_without_receivers_returns_value() {
        let (sender, receiver) = channel(1);
        drop(receiver);
        assert_eq!(sender.send(2), Err(2));
        let mut late = sender.subscribe();
        assert_eq!(*late.borrow(), 1);
        assert_eq!(sender.send(3), Ok(()));
        late.changed().await.expect("a change");
    }

    #[tokio::test]
    async fn waiters_wake_in_fifo_order() {
        let (sender, receiver) = channel(0);
        let woken = Arc::new(Mutex::new(Vec::new()));
        let waiters: Vec<_> = (0..50)
            .map(|n| {
                let (mut receiver, woken) = (receiver.clone(), woken.clone());
                tokio::spawn(async move {
                    receiver.changed().await.expect("a change");
                    woken.lock().expect("no panic").push(n);
                })
            })
            .collect();
        tokio::task::yield_now().await;
        sender.send_replace(1);
        for waiter in waiters {
            waiter.await.expect("no panic");
        }
        assert_eq!(*woken.lock().expect("no panic"), (0..50).collect::<Vec<_>>());
    }
}
