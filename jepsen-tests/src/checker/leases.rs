//! Checks that leases expire neither early nor late.
//!
//! - E1: an incarnation whose last acknowledged renewal was invoked at t is not removed before t + TTL, measured by the
//!   fastest clock of any node. Wall clock faults do not relax this (E7).
//! - E6: an incarnation whose client kept sending heartbeats is never removed, whatever happens to the registry, unless
//!   the network between clients and nodes was faulty.
//! - E3: no renewal is acknowledged after an incarnation ends, a lease reported as lost is eventually removed, and each
//!   registration creates a new incarnation.
//! - E8: a lock (an instance registered only if absent) has one holder at a time, with increasing fencing tokens.
//! - E2: an incarnation that is not renewed is removed within TTL + slack, plus the delay caused by leader changes.
//!   This includes unacknowledged registrations that took effect. Leader changes come from the nodes' logs if those are
//!   complete. Otherwise every fault that may have caused one counts.
//!
//! The removal time is the time of its first observation. That is never too early, so E1 has no false positives. For
//! E2, the slack covers the delivery delay.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use super::log::{End, Log, Removal};
use super::{Findings, Writes};
use crate::history::{Call, Entry, Episode, F, History, Kind, LOCK, Phase, Value, service_of};
use crate::transcript::Change;

/// The slack with a stable leader, added again at each heal. Expiry is guaranteed within TTL + 1 s, plus propagation.
const SLACK: u64 = 1_500_000_000;
/// The time allowed for electing a leader after a fault.
const FAILOVER: u64 = 3_000_000_000;
/// The maximum election timeout. A new leader resets every lease to TTL + this + TTL / 3.
const ELECTION_MAX: u64 = 600_000_000;
/// A slower heartbeat may have been sent to two nodes. If the first was partitioned, that copy arrives after the heal.
const BEAT_MAX: u64 = 300_000_000;
/// Leases longer than this cannot expire during a run.
const TTL_MAX_MS: u64 = 60_000;

/// One incarnation of a leased instance.
struct Lease<'a> {
    key: &'a str,
    reg_rev: u64,
    ttl: u64,
    /// The registration that granted it.
    granted: &'a Call,
    /// A time by which the registration had taken effect.
    begun: u64,
    /// Heartbeats, in order of their invocation.
    beats: Vec<&'a Call>,
    /// The first invocation of a deregistration or replacement that did not fail.
    given_up: u64,
}

/// A time interval with an active fault or leader change.
#[derive(Clone, Copy)]
struct Disturbance {
    from: u64,
    until: u64,
}

/// A time interval in which a node's monotonic clock ran fast.
pub(super) struct FastClock {
    during: Disturbance,
    percent: u64,
}

/// Checks all leases. Returns the number of expiries and of lock handovers. `changes` are the leader changes, if known.
pub fn check(
    history: &History,
    calls: &[Call],
    writes: &Writes<'_>,
    log: &Log,
    changes: Option<&[Range<u64>]>,
    findings: &mut Findings,
) -> (u64, u64) {
    let removals: HashMap<(String, u64), Removal> =
        log.removals().into_iter().map(|removal| ((removal.key.clone(), removal.reg_rev), removal)).collect();
    let (certain, possible) = (disturbances(history, changes), disturbances(history, None));
    let (client_outages, fast_clocks) = (client_outages(history), fast_clocks(history));
    let horizon = log.revisions.values().next_back().map_or(0, |known| known.seen).max(last_read(calls));
    let present = log.segments.last().map(|segment| {
        let mut cursor = log.cursor();
        cursor.seek(segment.end).cloned().unwrap_or_default()
    });
    let mut expiries = 0;
    for lease in leases(calls).chain(unanswered(writes, log)) {
        let removal = removals.get(&(lease.key.to_owned(), lease.reg_rev));
        expiries += u64::from(removal.is_some_and(|removal| removal.end == End::Expired));
        // A client does not renew a lease whose grant it never received.
        if lease.granted.ok().is_some() {
            lease.check_not_early(removal, &client_outages, &fast_clocks, findings);
        }
        let remains = present
            .as_ref()
            .is_some_and(|state| state.get(lease.key).is_some_and(|record| record.reg_rev == lease.reg_rev));
        let disturbances = if lease.heartbeats_were_prompt() { &certain } else { &possible };
        lease.check_not_late(removal, remains, disturbances, horizon, findings);
    }
    unleased_do_not_expire(calls, log, findings);
    incarnations_are_new(calls, findings);
    (expiries, locks_exclude(calls, &fast_clocks, findings))
}

/// Checks E8 from the clients' results and times alone. Returns the number of lock handovers.
fn locks_exclude(calls: &[Call], fast_clocks: &[FastClock], findings: &mut Findings) -> u64 {
    let held: Vec<Lease<'_>> = leases(calls).filter(|lease| service_of(lease.key) == LOCK).collect();
    let mut handovers = 0;
    for pair in held.windows(2).filter(|pair| pair[0].key == pair[1].key) {
        handovers += 1;
        let (one, next) = (&pair[0], &pair[1]);
        let taken = next.granted.returned().unwrap_or(u64::MAX);
        let renewed = one.renewals().map(Call::invoked).filter(|called| *called < taken).max().unwrap_or(0);
        let runs_out = renewed + shortest(one.ttl, renewed, taken, fast_clocks);
        let until = runs_out.min(one.given_up);
        let (key, holder, other) = (one.key, one.reg_rev, next.reg_rev);
        if taken < one.granted.invoked() {
            findings.add(
                "E8",
                format!("{key} was granted with token {holder} after token {other}; tokens must increase"),
            );
        } else if taken < until {
            findings.add(
                "E8",
                format!("{key} was granted with token {other} while token {holder} still held it"),
            );
        }
    }
    handovers
}

/// Returns the acknowledged leases, ordered by key and token.
fn leases(calls: &[Call]) -> impl Iterator<Item = Lease<'_>> {
    let mut leases: BTreeMap<(&str, u64), Lease<'_>> = BTreeMap::new();
    for call in calls.iter().filter(|call| matches!(call.f(), F::Register | F::Cas)) {
        let (Some(key), Some(reg_rev), Some(begun)) = (call.key(), call.wrote(), call.returned()) else {
            continue;
        };
        if let Some(ttl) = ttl_of(call) {
            let (beats, given_up) = (Vec::new(), u64::MAX);
            let lease = Lease { key, reg_rev, ttl, granted: call, begun, beats, given_up };
            leases.insert((key, reg_rev), lease);
        }
    }
    for call in calls.iter().filter(|call| call.f() == F::Renew) {
        if let (Some(key), Some(reg_rev)) = (call.key(), call.invoke.reg_rev)
            && let Some(lease) = leases.get_mut(&(key, reg_rev))
        {
            lease.beats.push(call);
        }
    }
    // A cas that expects no instance cannot end a lease.
    let ends =
        |call: &&Call| call.f().writes() && call.invoke.expected != Some(0) && call.kind() != Kind::Fail;
    for call in calls.iter().filter(ends) {
        let Some(key) = call.key() else { continue };
        let named = |lease: &Lease<'_>| call.invoke.reg_rev.is_none_or(|reg_rev| reg_rev == lease.reg_rev);
        for (_, lease) in leases.range_mut((key, 0)..=(key, u64::MAX)) {
            if lease.begun <= call.invoked() && named(lease) {
                lease.given_up = lease.given_up.min(call.invoked());
            }
        }
    }
    leases.into_values()
}

/// Returns the leases that watchers observed but whose registration was never acknowledged.
fn unanswered<'a>(writes: &Writes<'a>, log: &'a Log) -> impl Iterator<Item = Lease<'a>> {
    let events = log.revisions.values().flat_map(|known| known.events.iter().map(move |it| (it, known.seen)));
    events.filter(|(event, _)| event.change == Change::Put).filter_map(move |(event, begun)| {
        let Entry(key, value, reg_rev, _) = &event.entry;
        let granted = writes.of(*value).filter(|call| call.kind() == Kind::Info)?;
        let (reg_rev, ttl, beats, given_up) = (*reg_rev, ttl_of(granted)?, Vec::new(), u64::MAX);
        Some(Lease { key, reg_rev, ttl, granted, begun, beats, given_up })
    })
}

/// Returns the TTL of `call` in nanoseconds, if it is short enough to expire during a run.
pub(super) fn ttl_of(call: &Call) -> Option<u64> {
    call.invoke.ttl_ms.filter(|ttl_ms| *ttl_ms <= TTL_MAX_MS).map(|ttl_ms| ttl_ms * 1_000_000)
}

impl Lease<'_> {
    /// The grant and every acknowledged renewal.
    fn renewals(&self) -> impl Iterator<Item = &Call> {
        let renewed = |call: &&&Call| call.ok().is_some_and(|ok| ok.value == Value::Bool(true));
        std::iter::once(self.granted).chain(self.beats.iter().filter(renewed).copied())
    }

    /// Returns whether every heartbeat succeeded quickly, so that no copy of one can still be in flight.
    fn heartbeats_were_prompt(&self) -> bool {
        self.beats.iter().all(|call| call.ok().is_some_and(|ok| ok.time < call.invoked() + BEAT_MAX))
    }

    /// The time of the first response that reported the lease as lost.
    fn reported_lost(&self) -> Option<u64> {
        let lost = |call: &&&Call| call.ok().is_some_and(|ok| ok.value == Value::Bool(false));
        self.beats.iter().filter(lost).filter_map(|call| call.returned()).min()
    }

    fn check_not_early(
        &self,
        removal: Option<&Removal>,
        client_outages: &[Disturbance],
        fast_clocks: &[FastClock],
        findings: &mut Findings,
    ) {
        let Self { key, reg_rev, .. } = self;
        let by_client = |gone: &u64| match removal.map(|removal| removal.end) {
            Some(End::Deleted | End::Replaced) => true,
            Some(End::Expired) => false,
            // No watcher observed how the lease ended.
            Some(End::Unseen) | None => self.given_up <= *gone,
        };
        let gone = self.reported_lost().into_iter().chain(removal.map(|it| it.seen)).min();
        if let Some(gone) = gone.filter(|gone| !by_client(gone)) {
            let last = self.renewals().map(Call::invoked).filter(|called| *called <= gone).max().unwrap_or(0);
            let ttl = shortest(self.ttl, last, gone, fast_clocks);
            if gone < last + ttl {
                let early = (last + ttl - gone) / 1_000_000;
                findings.add(
                    "E1",
                    format!("{key} (reg_rev {reg_rev}) was removed {early} ms before its lease ran out"),
                );
            } else if self.kept_trying(gone, fast_clocks)
                && !client_outages.iter().any(|it| it.from <= gone && last <= it.until)
            {
                findings.add(
                    "E6",
                    format!(
                        "{key} (reg_rev {reg_rev}) was removed although its client kept sending heartbeats"
                    ),
                );
            }
        }
        let Some(removal) = removal else { return };
        if let Some(late) = self.renewals().skip(1).find(|call| call.invoked() > removal.seen) {
            let line = late.invoke.index;
            findings.add(
                "E3",
                format!(
                    "line {line} renewed {key} (reg_rev {reg_rev}), which was removed at revision {}",
                    removal.revision
                ),
            );
        }
    }

    /// Returns whether heartbeats were attempted at most TTL / 2 apart, by every clock, from the grant to `until`.
    fn kept_trying(&self, until: u64, fast_clocks: &[FastClock]) -> bool {
        let granted = self.granted.returned().unwrap_or(u64::MAX);
        let attempts = self.beats.iter().map(|call| call.invoked()).filter(|called| *called <= until);
        let mut last = granted;
        for called in attempts.chain([until]) {
            if called > last + shortest(self.ttl / 2, last, called, fast_clocks) {
                return false;
            }
            last = last.max(called);
        }
        granted <= until
    }

    fn check_not_late(
        &self,
        removal: Option<&Removal>,
        remains: bool,
        disturbances: &[Disturbance],
        horizon: u64,
        findings: &mut Findings,
    ) {
        let Self { key, reg_rev, ttl, .. } = self;
        // An attempt with an unknown outcome may have renewed the lease as late as its timeout, or slightly later.
        let ends = |call: &&Call| call.outcome.as_ref().map_or(horizon, |op| op.time);
        let last = self.beats.iter().map(ends).fold(self.begun, u64::max);
        let deadline = deadline(last, *ttl, disturbances);
        let gone = match removal {
            Some(removal) => removal.seen,
            None if remains => horizon,
            None => return,
        };
        if gone > deadline {
            let late = (gone - deadline) / 1_000_000;
            let still = if removal.is_none() { "still registered" } else { "removed" };
            let what = format!("{key} (reg_rev {reg_rev}) was {still} {late} ms after its deadline");
            // The disturbances that extended the deadline already account for the time before the last TTL.
            let since = last.max(deadline.saturating_sub(ttl + SLACK));
            // A stall can trigger an election, and the new leader resets the lease. The interval ends at the latest
            // such stall that explains the removal time.
            let during = since..deadline.max(gone.saturating_sub(grace_period(*ttl)));
            findings.late("E2", during, what);
        }
        if remains
            && let Some(reported) = self
                .reported_lost()
                .filter(|reported| deadline_after(*reported, *ttl, disturbances) < horizon)
        {
            findings.add(
                "E3",
                format!(
                    "{key} (reg_rev {reg_rev}) is still registered but was reported lost at {reported} ns"
                ),
            );
        }
    }
}

fn deadline(last: u64, ttl: u64, disturbances: &[Disturbance]) -> u64 {
    deadline_after(last + ttl, ttl, disturbances)
}

/// Returns `due` plus slack, extended by each disturbance that starts before the deadline and ends after the last
/// renewal.
fn deadline_after(due: u64, ttl: u64, disturbances: &[Disturbance]) -> u64 {
    let since = due.saturating_sub(ttl);
    let mut deadline = due + SLACK;
    for disturbance in disturbances {
        if disturbance.from <= deadline && disturbance.until >= since {
            deadline = deadline.max(disturbance.until + grace_period(ttl) + SLACK);
        }
    }
    deadline
}

/// How long an unrenewed lease lasts from the start of a leader's term.
fn grace_period(ttl: u64) -> u64 {
    ttl + ELECTION_MAX + ttl / 3
}

/// Faults that affect only a process, not its machine or network.
const PROCESS_FAULTS: [&str; 4] = ["kill", "term", "pause", "squeeze"];

/// Returns the leader `changes`, if known, and the faults that may have changed the leader or delayed the cluster, each
/// extended by the failover time.
///
/// A fault on a minority of followers is left out if it affects only their processes, or if the leader did not change
/// and client links were intact. Other follower faults count: a partitioned follower starts an election, delayed client
/// requests may arrive after the heal, and a node with a faulty machine may become leader. Wall clock faults (E7) and
/// blocked log output never count.
fn disturbances(history: &History, changes: Option<&[Range<u64>]>) -> Vec<Disturbance> {
    let majority = history.header.nodes.len() / 2 + 1;
    let mut open: BTreeMap<u64, (u64, usize, bool)> = BTreeMap::new();
    let mut found: Vec<Disturbance> = Vec::new();
    for nemesis in history.nemeses().filter(|nemesis| !nemesis.must_be_harmless()) {
        let (target, now) = (&nemesis.value, nemesis.time);
        match nemesis.phase {
            Phase::Installed => {
                let leads = target.leader.as_ref().is_none_or(|leader| target.nodes.contains(leader));
                let others: usize = open.values().map(|(_, nodes, _)| nodes).sum();
                let few = !leads && others + target.nodes.len() < majority;
                open.insert(target.fault, (now, target.nodes.len(), few));
            }
            Phase::Healed => {
                let Some((from, _, few)) = open.remove(&target.fault) else { continue };
                let apart = |change: &Range<u64>| change.end < from || now < change.start;
                let one_led = changes.is_some_and(|changes| changes.iter().all(apart));
                let spares = one_led && !target.concerns_clients();
                if !few || !spares && !PROCESS_FAULTS.contains(&nemesis.f.as_str()) {
                    found.push(Disturbance { from, until: now + FAILOVER });
                }
            }
            Phase::Skipped => {}
        }
    }
    found.extend(open.values().map(|(from, ..)| Disturbance { from: *from, until: u64::MAX / 2 }));
    let changes = changes.into_iter().flatten();
    found.extend(changes.map(|change| Disturbance { from: change.start, until: change.end }));
    found.sort_by_key(|disturbance| disturbance.from);
    found
}

/// Returns the intervals in which client requests or responses may have been lost.
fn client_outages(history: &History) -> Vec<Disturbance> {
    let harms = |it: &Episode<'_>| it.install.value.concerns_clients() && !it.install.must_be_harmless();
    history.episodes().iter().filter(|it| harms(it)).map(during).collect()
}

/// Returns the shortest real duration of a `ttl` that starts at `since`, assuming that one clock gained all the time
/// that any fast clock gained before `gone`.
pub(super) fn shortest(ttl: u64, since: u64, gone: u64, fast_clocks: &[FastClock]) -> u64 {
    let gained = |it: &FastClock| {
        let fast = it.during.until.min(gone).saturating_sub(it.during.from.max(since));
        fast / 100 * (it.percent - 100)
    };
    ttl.saturating_sub(fast_clocks.iter().map(gained).sum())
}

pub(super) fn fast_clocks(history: &History) -> Vec<FastClock> {
    let fast_clock = |it: Episode<'_>| {
        let percent = it.install.value.clock_percent.filter(|percent| *percent > 100)?;
        Some(FastClock { during: during(&it), percent: percent.into() })
    };
    history.episodes().into_iter().filter_map(fast_clock).collect()
}

fn during(episode: &Episode<'_>) -> Disturbance {
    Disturbance { from: episode.install.time, until: episode.healed.unwrap_or(u64::MAX / 2) }
}

fn last_read(calls: &[Call]) -> u64 {
    let reads = calls.iter().filter(|call| call.f() == F::List && call.ok().is_some());
    reads.filter_map(|call| call.returned()).max().unwrap_or(0)
}

/// Checks E3: a registration's incarnation is the revision that it created, even if the id was registered before.
fn incarnations_are_new(calls: &[Call], findings: &mut Findings) {
    for call in calls.iter().filter(|call| matches!(call.f(), F::Register | F::Cas)) {
        let Some(ok) = call.ok() else { continue };
        if let Some((revision, reg_rev)) = ok.revision.zip(ok.reg_rev)
            && revision != reg_rev
        {
            let (line, key) = (ok.index, call.key().unwrap_or_default());
            findings.add(
                "E3",
                format!("line {line} registered {key} at revision {revision} but got reg_rev {reg_rev}"),
            );
        }
    }
}

/// Checks that instances with a long lease, or with no recorded lease, do not expire.
fn unleased_do_not_expire(calls: &[Call], log: &Log, findings: &mut Findings) {
    let mut shortest: HashMap<&str, u64> = HashMap::new();
    for call in calls.iter().filter(|call| matches!(call.f(), F::Register | F::Cas)) {
        if let (Some(key), Some(ttl_ms)) = (call.key(), call.invoke.ttl_ms) {
            shortest.entry(key).and_modify(|known| *known = ttl_ms.min(*known)).or_insert(ttl_ms);
        }
    }
    for removal in log.removals().iter().filter(|removal| removal.end == End::Expired) {
        if shortest.get(removal.key.as_str()).is_none_or(|ttl_ms| *ttl_ms > TTL_MAX_MS) {
            findings.add(
                "E1",
                format!("{} expired at revision {}, long before its TTL", removal.key, removal.revision),
            );
        }
    }
}
