//! The generators of client operations.
//!
//! A [`MixedGenerator`] registers, swaps, deregisters, reads and lists long-lived records. All such clients contend for
//! the same few keys. Each key is retired after its own number of calls, so that histories stay short and keys change
//! at different times. It also appends to and lists the append-only service. A [`LeaseGenerator`] holds one short lease
//! after another, and a [`LockGenerator`] competes for locks.

use std::collections::HashMap;
use std::time::Duration;

use crate::history::{APPEND, CAS, Consistency, F, LOCK};

/// The service that is written without conditions.
pub const REGISTER: &str = "register";
/// The service of leased instances.
pub const LEASE: &str = "lease";
/// A TTL that cannot expire during a run.
pub const TTL_FOREVER: Duration = Duration::from_secs(3_600);
/// The shortest lease the registry grants.
pub const TTL_LEASE: Duration = Duration::from_secs(3);
/// The heartbeat interval. There are five per TTL, so one timeout does not end a lease.
pub const BEAT_EVERY: Duration = Duration::from_millis(600);

/// Keys in use at once per service.
const SLOTS: u64 = 6;
/// The number of calls by one client after which a slot switches to a new key.
const SLOT_CALLS: std::ops::RangeInclusive<u64> = 40..=90;
/// The size of each client's value range, which exceeds the number of calls in any run.
const VALUES_PER_CLIENT: u64 = 10_000_000;

/// A call to make.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The operation type.
    pub f: F,
    /// The instance id. For a list, the service, or `None` for all services.
    pub key: Option<String>,
    /// The value to write.
    pub value: Option<u64>,
    /// For a cas, the last observed `(value, mod_rev)`, or `None` for not registered.
    pub depends: Option<(u64, u64)>,
    /// For a read or list, the consistency level.
    pub consistency: Option<Consistency>,
}

/// Generates reads and writes of long-lived records.
#[derive(Debug)]
pub struct MixedGenerator {
    rng: fastrand::Rng,
    number: u64,
    seq: u64,
    slot_calls: Vec<u64>,
    weights: [(Choice, u64); 9],
    may_read_stale: bool,
    /// The last observed `(value, mod_rev)` of each cas key.
    known: HashMap<String, Option<(u64, u64)>>,
}

#[derive(Clone, Copy, Debug)]
enum Choice {
    Register,
    Deregister,
    Read,
    Swap,
    ListAll,
    ListService,
    ListStale,
    Append,
    ListAppended,
}

/// The only kind of call that a client of a [script](super::script) makes. Other calls could keep it waiting through
/// the whole fault.
#[derive(Clone, Copy, Debug)]
pub enum Focus {
    /// Linearizable lists.
    Lists,
    /// Unconditional registrations.
    Registrations,
}

impl MixedGenerator {
    /// Creates the generator of client `number`. Set `may_read_stale` for a client bound to one node, whose stale reads
    /// can be checked.
    pub fn new(seed: u64, number: u64, may_read_stale: bool) -> Self {
        let mut shared = super::rng(seed, "keys");
        let slot_calls = (0..SLOTS * 2).map(|_| shared.u64(SLOT_CALLS)).collect();
        let mut mix = super::rng(seed, "mix");
        let mut about = |weight: u64| mix.u64(weight / 2..=weight * 2);
        let weights = [
            (Choice::Register, about(20)),
            (Choice::Deregister, about(10)),
            (Choice::Read, about(20)),
            (Choice::Swap, about(40)),
            (Choice::ListAll, about(3)),
            (Choice::ListService, about(4)),
            (Choice::ListStale, about(3)),
            (Choice::Append, about(2)),
            (Choice::ListAppended, about(2)),
        ];
        let rng = super::rng(seed, &format!("client {number}"));
        Self { rng, number, seq: 0, slot_calls, weights, may_read_stale, known: HashMap::new() }
    }

    /// Restricts the generator to one kind of call, if `focus` is set.
    pub fn focused(mut self, focus: Option<Focus>) -> Self {
        let Some(focus) = focus else { return self };
        for (choice, weight) in &mut self.weights {
            *weight = u64::from(matches!(
                (focus, choice),
                (Focus::Lists, Choice::ListService) | (Focus::Registrations, Choice::Register)
            ));
        }
        self
    }

    /// The next call.
    pub fn step(&mut self) -> Step {
        self.seq += 1;
        let read = |key: String| Step {
            f: F::Read,
            key: Some(key),
            value: None,
            depends: None,
            consistency: Some(Consistency::Linearizable),
        };
        let list = |service: Option<&str>, consistency| Step {
            f: F::List,
            key: service.map(str::to_owned),
            value: None,
            depends: None,
            consistency: Some(consistency),
        };
        match self.choice() {
            Choice::Register => {
                let key = self.key(REGISTER);
                self.write(F::Register, key, None)
            }
            Choice::Deregister => {
                let service = if self.rng.bool() { REGISTER } else { CAS };
                let key = Some(self.key(service));
                Step { f: F::Deregister, key, value: None, depends: None, consistency: None }
            }
            Choice::Read => {
                let service = if self.rng.bool() { REGISTER } else { CAS };
                read(self.key(service))
            }
            Choice::Swap => {
                let key = self.key(CAS);
                match self.known.remove(&key) {
                    Some(depends) => self.write(F::Cas, key, depends),
                    None => read(key),
                }
            }
            Choice::Append => {
                let key = format!("{APPEND}-{}-{}", self.number, self.seq);
                self.write(F::Register, key, None)
            }
            Choice::ListAppended => list(Some(APPEND), Consistency::Linearizable),
            Choice::ListStale if self.may_read_stale => list(None, Consistency::Stale),
            Choice::ListAll | Choice::ListStale => list(None, Consistency::Linearizable),
            Choice::ListService => {
                let service = if self.rng.bool() { REGISTER } else { CAS };
                list(Some(service), Consistency::Linearizable)
            }
        }
    }

    /// Records the observed `(value, mod_rev)` of a key for the next cas.
    pub fn learn(&mut self, key: &str, found: Option<(u64, u64)>) {
        if crate::history::service_of(key) == CAS {
            self.known.insert(key.to_owned(), found);
        }
    }

    /// The delay before the next call: about 25 ms, randomized to keep clients out of lockstep.
    pub fn pause(&mut self) -> Duration {
        Duration::from_millis(self.rng.u64(5..=45))
    }

    fn write(&mut self, f: F, key: String, depends: Option<(u64, u64)>) -> Step {
        let value = Some(self.number * VALUES_PER_CLIENT + self.seq);
        Step { f, key: Some(key), value, depends, consistency: None }
    }

    fn choice(&mut self) -> Choice {
        let sum: u64 = self.weights.iter().map(|(_, weight)| weight).sum();
        let mut left = self.rng.u64(0..sum);
        for (choice, weight) in self.weights {
            if left < weight {
                return choice;
            }
            left -= weight;
        }
        unreachable!("the random value exceeds the total weight {sum} by {left}");
    }

    fn key(&mut self, service: &str) -> String {
        let slot = self.rng.u64(0..SLOTS);
        let offset = if service == CAS { SLOTS } else { 0 };
        let generation = self.seq / self.slot_calls[(offset + slot) as usize];
        format!("{service}-{slot}-{generation}")
    }
}

/// Generates leases that are renewed for a while and then ended in one of several ways.
#[derive(Debug)]
pub struct LeaseGenerator {
    rng: fastrand::Rng,
    number: u64,
    leases: u64,
}

/// The plan for one lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeasePlan {
    /// The instance id.
    pub key: String,
    /// The value to register.
    pub value: u64,
    /// The number of renewals.
    pub beats: u64,
    /// How the lease ends.
    pub ending: Ending,
}

/// How a lease ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The client renews it until the run ends.
    Kept,
    /// The client stops renewing it, so it must expire.
    Abandoned,
    /// The client deregisters this incarnation.
    Deregistered,
    /// The client registers the id again. A late heartbeat for the old incarnation must then be rejected.
    Replaced,
}

impl LeaseGenerator {
    /// Creates the generator of client `number`, which must be unique among all clients.
    pub fn new(seed: u64, number: u64) -> Self {
        Self { rng: super::rng(seed, &format!("keeper {number}")), number, leases: 0 }
    }

    /// Plans the next lease. Even-numbered clients keep their first lease until the end.
    pub fn lease(&mut self) -> LeasePlan {
        self.leases += 1;
        let ending = match self.rng.u64(0..4) {
            _ if self.number.is_multiple_of(2) => Ending::Kept,
            0 => Ending::Deregistered,
            1 => Ending::Replaced,
            _ => Ending::Abandoned,
        };
        LeasePlan {
            key: format!("{LEASE}-{}-{}", self.number, self.leases),
            value: self.fresh(0),
            beats: self.rng.u64(2..=12),
            ending,
        }
    }

    /// The value for registering the current id again.
    pub fn again(&self) -> u64 {
        self.fresh(1)
    }

    fn fresh(&self, nth: u64) -> u64 {
        self.number * VALUES_PER_CLIENT + self.leases * 2 + nth
    }
}

/// Generates attempts to take a lock, hold it, and then release it or let it expire.
#[derive(Debug)]
pub struct LockGenerator {
    rng: fastrand::Rng,
    number: u64,
    claims: u64,
}

/// The plan for one attempt to take a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockPlan {
    /// The lock's instance id.
    pub key: String,
    /// The value to register.
    pub value: u64,
    /// The number of renewals.
    pub beats: u64,
    /// Whether the lock is released rather than left to expire.
    pub gives_back: bool,
}

/// Fewer locks than clients, to ensure contention.
const LOCKS: u64 = 2;

impl LockGenerator {
    /// Creates the generator of client `number`, which must be unique among all clients.
    pub fn new(seed: u64, number: u64) -> Self {
        Self { rng: super::rng(seed, &format!("locker {number}")), number, claims: 0 }
    }

    /// The next attempt.
    pub fn claim(&mut self) -> LockPlan {
        self.claims += 1;
        LockPlan {
            key: format!("{LOCK}-{}", self.rng.u64(..LOCKS)),
            value: self.number * VALUES_PER_CLIENT + self.claims,
            beats: self.rng.u64(..=3),
            gives_back: self.rng.u8(..4) > 0,
        }
    }
}
