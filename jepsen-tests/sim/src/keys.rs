//! The key workload: clients of registers, watchers, contenders for a lock and owners of long sessions. `key_checker` checks their history.

mod lifetimes;
mod locks;
mod registers;

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering},
};

use key_checker::{Event, Tally};
use tokio::task::JoinHandle;

use crate::{actor::Actor, checker::Checker, cluster::Cluster, trace::Trace};

/// One in this many seeds runs the workload. They are not the seeds of another workload.
const EVERY: u64 = 10;

/// The observations of all clients.
#[derive(Clone, Default)]
struct History(Arc<Mutex<Vec<Event>>>);

impl History {
    fn add(&self, event: Event) {
        self.0.lock().expect("no panic").push(event);
    }
}

/// The running workload.
pub struct Keys {
    history: History,
    stop: Arc<AtomicBool>,
    clients: Vec<(&'static str, JoinHandle<()>)>,
}

impl Keys {
    /// Starts the workload if `seed` has one.
    pub fn start(seed: u64, cluster: &Cluster, trace: &Trace) -> Option<Self> {
        if seed % EVERY != 4 {
            return None;
        }
        let (history, stop, mut clients) = (History::default(), Arc::default(), Vec::new());
        let mut actor = Actor::new(1_000, seed, cluster, trace, &stop);
        for number in 1_001..=1_003 {
            let client = registers::call(actor.fork(number), history.clone());
            let contender = locks::contend(actor.fork(number + 10), history.clone());
            clients.push(("a client of the registers", tokio::spawn(client)));
            clients.push(("a contender for the lock", tokio::spawn(contender)));
        }
        for number in [1_021, 1_022] {
            clients.push((
                "a watcher of keys",
                tokio::spawn(registers::watch(actor.fork(number), history.clone())),
            ));
        }
        for number in [1_031, 1_032] {
            clients.push((
                "the owner of a long session",
                tokio::spawn(lifetimes::renew_late(actor.fork(number))),
            ));
        }
        Some(Self { history, stop, clients })
    }

    /// Tells the clients to make their final calls.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Names a client that is still running.
    pub fn unfinished(&self) -> Option<&'static str> {
        self.clients.iter().find(|(_, task)| !task.is_finished()).map(|(name, _)| *name)
    }

    /// Reports the violations in the history.
    pub fn check(&self, checker: &Checker) {
        // A run that has failed stops at once, so its history lacks the calls in flight.
        if !checker.violations().is_empty() {
            return;
        }
        let events = self.history.0.lock().expect("no panic");
        checker.count(|counts| counts.keys = Tally::of(&events));
        for (rule, what) in key_checker::check(&events) {
            checker.violated(format!("{rule}: {what}"));
        }
    }
}
