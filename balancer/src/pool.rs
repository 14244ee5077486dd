//! An immutable set of endpoints, with the data structures that picking needs.
//!
//! The control task builds a [`Pool`] and publishes it; workers only read it. This module does no I/O and draws no
//! random numbers, and time is an argument.
//!
//! The round-robin counter and each endpoint's load and latency are atomics that workers update and that carry over to
//! the next pool. The Maglev table and the session index are built on first use, because only some strategies need
//! them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use crate::adaptive::{Baseline, Vitals};

mod address;
mod clock;
mod connections;
mod deploy;
mod endpoint;
mod health;
mod host;
mod latency;
mod maglev;
mod networks;
mod pending_queue;
mod protocol;
mod schedule;
mod split;
mod tls;
mod zones;

pub use address::{Address, AddressError};
pub use clock::clock_micros;
pub use connections::{BusyConnection, ConnectionUse, DrainTimes, HeldDrain};
pub use deploy::{Deploy, DeployPhase, PIN_COOKIE_PREFIX, RequestTraits, Side};
pub use endpoint::{Endpoint, InFlight};
pub use flux_routes::hashing::{hash, mix};
pub use health::HealthStatus;
pub use host::{Host, Resolution};
pub use maglev::{Maglev, SLOTS};
pub use networks::{AllowedNetworks, Forbidden, InternalAddresses};
pub use pending_queue::{PendingQueue, QueueFull, QueueTicket};
pub use protocol::Protocol;
pub use split::{Shares, Split, Splits, Version};
pub use tls::{TlsProfile, TlsSettings, TlsTarget, UpstreamTls};
pub use zones::Zones;

#[cfg(test)]
mod tests;

/// The slow-start ramp of an endpoint at its full weight.
pub const RAMP_FULL: u8 = 10;

/// An endpoint with its weight and health in one pool.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The endpoint.
    pub endpoint: Arc<Endpoint>,
    /// The relative share of traffic, at least 1.
    pub weight: u32,
    /// The effective fraction of the weight during slow start, in tenths: 1 to [`RAMP_FULL`].
    pub ramp: u8,
    /// The zone, or empty.
    pub zone: Arc<str>,
    /// The health status.
    pub health: HealthStatus,
    /// A human-readable reason for the status.
    pub why: String,
    /// Whether the endpoint is draining but still serves its sticky sessions.
    pub keeps_sessions: bool,
    /// Whether a route uses its service. If not, it gets no health checks and stays unproven.
    pub is_routed: bool,
    /// Whether its lease has expired, and it is kept under `keepExpired`.
    pub is_expired: bool,
    /// Whether a supervisor starts another copy if this one ends.
    pub is_supervised: bool,
    /// Whether it takes only the internal calls that would otherwise wait, because its supervisor is still checking it.
    pub is_being_checked: bool,
}

impl Entry {
    /// Creates an entry with its full weight and no zone.
    pub fn new(endpoint: Arc<Endpoint>, weight: u32, health: HealthStatus, why: String) -> Entry {
        Entry {
            endpoint,
            weight,
            ramp: RAMP_FULL,
            zone: Arc::from(""),
            health,
            why,
            keeps_sessions: false,
            is_routed: true,
            is_expired: false,
            is_supervised: false,
            is_being_checked: false,
        }
    }

    /// Whether its first health check is still to come.
    pub fn awaits_check(&self) -> bool {
        self.is_routed && self.health == HealthStatus::Unproven
    }

    /// Whether keys are hashed to this endpoint. Keys of a draining endpoint move once its sessions end.
    fn owns_keys(&self) -> bool {
        self.health.tier().is_some() || self.keeps_sessions
    }

    /// Returns the weight multiplied by the slow-start ramp.
    fn ramped(&self) -> u32 {
        self.weight.max(1).saturating_mul(u32::from(self.ramp.clamp(1, RAMP_FULL)))
    }
}

/// The rules, besides health, that decide which endpoints are in rotation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RotationRules {
    /// The panic threshold. If fewer than this percentage of the usable endpoints are up, all of them get requests,
    /// because the probes are more likely to be at fault. 0 disables it.
    pub panic_percent: u32,
    /// The zone preference, if any.
    pub zones: Option<Zones>,
}

/// An endpoint in rotation. Holds only the fields that picking reads, to keep them close together in memory.
#[derive(Clone, Debug)]
pub struct Slot {
    /// The endpoint.
    pub endpoint: Arc<Endpoint>,
    /// The effective weight, relative to the rest of the rotation. At least 1.
    pub weight: u32,
    index: u32,
}

/// The endpoints that a selector matches, and the rotation: the subset that gets new requests.
#[derive(Debug, Default)]
pub struct Pool {
    /// The catalog's revision this pool reflects.
    pub revision: u64,
    entries: Vec<Entry>,
    rotation: Vec<Slot>,
    fallbacks: Vec<usize>,
    schedule: Vec<u16>,
    /// The round-robin counter, shared by all workers and inherited from the previous pool. Each pool needs its own:
    /// two pools used alternately would each see only every second number and skip endpoints.
    turns: Arc<AtomicUsize>,
    /// The best tier that has an endpoint, or `None` if no endpoint is usable.
    best_tier: Option<u8>,
    /// Whether all usable endpoints get requests regardless of health.
    panic_mode: bool,
    /// The total weight of the eligible endpoints. See [`Pool::is_eligible`].
    eligible_weight: u64,
    weight_max: u32,
    maglev: Arc<OnceLock<Maglev>>,
    /// Entry indexes, sorted by the hash of the instance id.
    id_index: Arc<OnceLock<Vec<(u64, u32)>>>,
    /// Upper half: the estimated requests in flight at the eligible endpoints. Lower half, signed: picks until the next
    /// recount.
    load: AtomicU64,
    /// The traffic splits of the pool's services. Empty if the selector names a version.
    splits: Splits,
    /// Whether one of `splits` has a deploy.
    has_deploy: bool,
    has_standby: bool,
}

/// Adding this to `Pool::load` increments its upper half and decrements its lower half.
const ONE_PICK: u64 = (1 << 32) - 1;

impl Pool {
    /// Builds a pool. `entries` must be ordered by id, so that the order of the rotation is deterministic.
    ///
    /// New requests go to the endpoints that are up. If there are none, they go to unproven endpoints, then to failing
    /// or ejected ones, and finally to those that refuse connections, because a refusal is cheap and the endpoint may
    /// have just recovered. Health checks alone therefore never empty the rotation.
    pub fn new(revision: u64, entries: Vec<Entry>) -> Pool {
        Pool::with_rules(&RotationRules::default(), revision, entries, None)
    }

    /// Builds a pool under `rules`, reusing what is still valid of `before`. If `before` had a Maglev table and the set
    /// of endpoints has changed, the table is rebuilt here, so that no request has to wait for it.
    pub fn with_rules(
        rules: &RotationRules,
        revision: u64,
        entries: Vec<Entry>,
        before: Option<&Pool>,
    ) -> Pool {
        let usable = || entries.iter().filter(|e| e.health.tier().is_some());
        let up = usable().filter(|e| e.health == HealthStatus::Up).count() as u64;
        let panic_mode = up * 100 < usable().count() as u64 * u64::from(rules.panic_percent);
        let best_tier = usable().filter_map(|e| e.health.tier()).min();
        let mut pool = Pool { revision, entries, best_tier, panic_mode, ..Pool::default() };
        let members: Vec<u32> =
            (0..pool.entries.len() as u32).filter(|&i| pool.is_eligible(i as usize)).collect();
        pool.eligible_weight =
            members.iter().map(|&i| u64::from(pool.entries[i as usize].weight.max(1))).sum();
        let weights = zones::weights(rules.zones.as_ref(), &pool.entries, &members);
        let slot = |(&index, weight): (&u32, u32)| {
            let endpoint = pool.entries[index as usize].endpoint.clone();
            (weight > 0).then_some(Slot { endpoint, weight, index })
        };
        pool.rotation = members.iter().zip(weights).filter_map(slot).collect();
        let mut in_rotation = vec![false; pool.entries.len()];
        pool.rotation.iter().for_each(|slot| in_rotation[slot.index as usize] = true);
        let tier = |i: usize| pool.entries[i].health.tier();
        pool.fallbacks = (0..pool.entries.len()).filter(|&i| tier(i).is_some() && !in_rotation[i]).collect();
        pool.fallbacks.sort_by_key(|&i| pool.entries[i].health.tier());
        let weights: Vec<u32> = pool.rotation.iter().map(|slot| slot.weight).collect();
        pool.weight_max = weights.iter().copied().max().unwrap_or(1);
        pool.schedule = schedule::turns(&weights);
        if let Some(before) = before {
            pool.inherit(before);
        }
        pool
    }

    /// Sets the traffic splits of the pool's services.
    pub fn with_splits(self, splits: Splits) -> Pool {
        Pool {
            has_deploy: splits.values().any(|split| split.deploy.is_some()),
            has_standby: splits.values().any(|split| split.standby.is_some()),
            splits,
            ..self
        }
    }

    /// Whether one of the pool's services is being deployed.
    pub fn has_deploy(&self) -> bool {
        self.has_deploy
    }

    /// Whether one of the pool's services has a version on standby.
    pub fn has_standby(&self) -> bool {
        self.has_standby
    }

    /// Returns the traffic splits of the pool's services.
    pub fn splits(&self) -> &Splits {
        &self.splits
    }

    fn inherit(&mut self, before: &Pool) {
        self.turns = before.turns.clone();
        let share = |e: &Entry| (e.endpoint.id_hash, e.weight, e.owns_keys());
        if self.entries.iter().map(share).eq(before.entries.iter().map(share)) {
            (self.maglev, self.id_index) = (before.maglev.clone(), before.id_index.clone());
        } else if before.maglev.get().is_some() {
            self.table();
        }
    }

    /// Returns all endpoints, in the order given to [`Pool::new`].
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Returns the number of endpoints in rotation.
    pub fn rotation_len(&self) -> usize {
        self.rotation.len()
    }

    /// Iterates over the endpoints in rotation.
    pub fn rotation(&self) -> impl ExactSizeIterator<Item = &Entry> {
        self.rotation.iter().map(|slot| self.entry(slot))
    }

    /// Returns the rotation in its compact form.
    pub fn slots(&self) -> &[Slot] {
        &self.rotation
    }

    /// Returns the vitals of some endpoints in rotation, from the position `draw`, and then of those in other zones.
    pub(crate) fn sample_vitals(&self, draw: usize) -> Vec<&Vitals> {
        let (before, from) = self.rotation.split_at(draw % self.rotation.len().max(1));
        let endpoints = from.iter().chain(before).map(|slot| &slot.endpoint);
        let endpoints = endpoints.chain(self.standbys().map(|entry| &entry.endpoint));
        endpoints.take(Baseline::GROUP_MAX).map(|endpoint| &endpoint.vitals).collect()
    }

    /// Returns the largest effective weight in the rotation.
    pub fn weight_max(&self) -> u32 {
        self.weight_max
    }

    /// Returns the entry for one of this pool's slots.
    pub fn entry(&self, slot: &Slot) -> &Entry {
        &self.entries[slot.index as usize]
    }

    /// Iterates over the usable endpoints outside the rotation, best tier first. They get requests that failed at the
    /// whole rotation.
    pub fn fallbacks(&self) -> impl Iterator<Item = &Entry> {
        self.fallbacks.iter().map(|&i| &self.entries[i])
    }

    /// Iterates over the eligible endpoints that the zone preference keeps out of the rotation.
    pub fn standbys(&self) -> impl Iterator<Item = &Entry> {
        self.fallbacks.iter().filter(|&&i| self.is_eligible(i)).map(|&i| &self.entries[i])
    }

    /// Returns the `n`th endpoint of the rotation. Panics if `n` is not below [`Pool::rotation_len`].
    pub fn rotation_entry(&self, n: usize) -> &Entry {
        self.entry(&self.rotation[n])
    }

    /// Returns the round-robin counter without advancing it.
    pub fn turn(&self) -> usize {
        self.turns.load(Ordering::Relaxed)
    }

    /// Returns the round-robin counter and advances it atomically.
    pub fn take_turn(&self) -> usize {
        self.turns.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the position in the rotation that gets turn number `turn`, or `None` if the rotation is empty. Turns
    /// follow the weights, and each endpoint's turns are spread out.
    pub fn scheduled(&self, turn: usize) -> Option<usize> {
        match self.schedule.len() {
            0 => None,
            n => Some(usize::from(self.schedule[turn % n])),
        }
    }

    /// Like [`Pool::scheduled`], but for a random number, and without a division (Lemire 2019, "Fast random integer
    /// generation in an interval").
    pub fn drawn(&self, draw: u32) -> Option<usize> {
        let turn = (u64::from(draw) * self.schedule.len() as u64) >> 32;
        self.schedule.get(turn as usize).map(|&position| usize::from(position))
    }

    /// Iterates over the endpoints that get new requests, with each one's share of the traffic. The shares add up to 1.
    pub fn shares(&self) -> impl Iterator<Item = (&Entry, f64)> {
        let mut shares = Vec::new();
        let mut of_split_services: HashMap<&str, f64> = HashMap::new();
        for (entry, share) in self.rotation_shares() {
            let service = &*entry.endpoint.service;
            match self.splits.get(service).and_then(|split| split.active().next()) {
                Some(_) => *of_split_services.entry(service).or_default() += share,
                None => shares.push((entry, share)),
            }
        }
        for (service, of_service) in of_split_services {
            let split = &self.splits[service];
            for version in split.active() {
                let of_version = of_service * split.fraction(version);
                shares
                    .extend(version.pool.rotation_shares().map(|(entry, share)| (entry, share * of_version)));
            }
        }
        shares.into_iter()
    }

    fn rotation_shares(&self) -> impl Iterator<Item = (&Entry, f64)> {
        let total: f64 = self.rotation.iter().map(|slot| f64::from(slot.weight)).sum();
        self.rotation.iter().map(move |slot| (self.entry(slot), f64::from(slot.weight) / total))
    }

    /// Whether the entry at `index` may get new requests. This ignores zones, because hashing must reach the same
    /// endpoint from every zone.
    pub fn is_eligible(&self, index: usize) -> bool {
        match self.entries[index].health.tier() {
            None => false,
            tier => self.panic_mode || tier == self.best_tier,
        }
    }

    /// Returns the index of the entry that owns the well-mixed hash `key`, whether or not that entry is eligible.
    pub fn owner(&self, key: u64) -> Option<usize> {
        self.table().owner(key)
    }

    /// Returns the Maglev table. It omits endpoints that get no requests, so that their keys move only once.
    fn table(&self) -> &Maglev {
        self.maglev.get_or_init(|| {
            let usable = self.entries.iter().enumerate().filter(|(_, e)| e.owns_keys());
            Maglev::new(usable.map(|(i, e)| (i, &*e.endpoint.id, e.weight)))
        })
    }

    /// Returns the index of the entry whose instance id has this hash.
    pub fn index_of(&self, id_hash: u64) -> Option<usize> {
        let id_index = self.id_index.get_or_init(|| {
            let hashes = self.entries.iter().zip(0u32..).map(|(e, i)| (e.endpoint.id_hash, i));
            let mut id_index: Vec<(u64, u32)> = hashes.collect();
            id_index.sort_unstable();
            id_index
        });
        let at = id_index.partition_point(|(hash, _)| *hash < id_hash);
        id_index.get(at).filter(|(hash, _)| *hash == id_hash).map(|&(_, index)| index as usize)
    }

    /// Returns the load limit for one pick. It allows each endpoint `percent` of its weighted share of all requests in
    /// flight, including the new one: `ceil(c * m * w / W)`, from Mirrokni, Thorup and Zadimoghaddam ("Consistent
    /// hashing with bounded loads", SODA 2018).
    ///
    /// With n endpoints, the total is recounted every n/8 picks, and each pick in between is assumed to be still in
    /// flight. The limit can therefore be too high by an eighth of a request per endpoint, but never too low for the
    /// requests that this pool sent.
    pub fn bound(&self, percent: u32) -> LoadBound {
        let before = self.load.fetch_add(ONE_PICK, Ordering::Relaxed);
        let total = match before as i32 {
            1.. => (before >> 32) + 1,
            _ => {
                let usable = self
                    .rotation
                    .iter()
                    .map(|slot| &slot.endpoint)
                    .chain(self.standbys().map(|e| &e.endpoint));
                let total: u64 = usable.map(|endpoint| u64::from(endpoint.in_flight())).sum();
                self.load.store((total << 32) | (self.entries.len() as u64 / 8), Ordering::Relaxed);
                total
            }
        };
        LoadBound { loads: (total + 1) * u64::from(percent), weights: self.eligible_weight }
    }
}

/// The load limit of consistent hashing with bounded loads. See [`Pool::bound`].
#[derive(Clone, Copy, Debug)]
pub struct LoadBound {
    /// The total requests in flight, multiplied by the percentage.
    loads: u64,
    /// The sum of all weights.
    weights: u64,
}

impl LoadBound {
    /// Whether an endpoint with `weight` and `load` requests in flight is at the limit.
    pub fn is_reached(&self, load: u32, weight: u32) -> bool {
        u128::from(load) * u128::from(self.weights * 100)
            >= u128::from(self.loads) * u128::from(weight.max(1))
    }
}
