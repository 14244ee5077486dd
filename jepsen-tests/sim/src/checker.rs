//! Checks the invariants at every tick and on every response.
//!
//! The disks of a quorum are the source of truth. An entry is committed once a node reports it as committed, and must
//! never change afterwards (S6). Committed entries are replayed in order into a reference catalog. Each node's catalog
//! (S7) and each response (S1 to S3) must match the reference at its revision, and each watcher must receive exactly
//! the reference's events (W1 to W11). Client requests are matched to entries by sequence number and condition (S5, S8,
//! S9, D1), and leases by incarnation (E1 to E6).

mod check_history;
mod claims;
mod ledger;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use registry_catalog::{Catalog, Command, Event, EventKind, InstanceId, Proposal, Record};
use registry_core::consensus::{
    NodePosition, Role,
    test_support::{Entry, What},
};

pub use self::claims::{Claim, Filter};
use self::{check_history::CheckHistory, ledger::Ledger};
use crate::{disk::SimDisk, params::TTL, trace::Trace};

/// The invariant checker of one run. Cheap to clone.
#[derive(Clone)]
pub struct Checker(Arc<Mutex<State>>);

struct State {
    trace: Trace,
    violations: Vec<String>,
    /// Whether the reference state follows the nodes.
    is_looking: bool,
    disks: BTreeMap<u64, SimDisk>,
    /// Committed entries by index, starting at 0.
    log: Vec<Entry>,
    /// Members after the last entry, voting or not.
    nodes: BTreeSet<u64>,
    /// For each quarantined node, its vote count and the number of committed entries when the quarantine began.
    quarantined: BTreeMap<u64, (usize, u64)>,
    /// Voters from this index on.
    members: BTreeMap<u64, Vec<BTreeSet<u64>>>,
    /// The nodes whose removal a leader may have begun, once for each open call.
    removals: Vec<u64>,
    reference: Catalog,
    /// The reference state at each revision.
    states: Vec<RevisionState>,
    /// The revisions of the instances and of the settings that it has had together.
    views: BTreeSet<(u64, u64)>,
    /// The revision and catalog hash after each log index.
    catalogs: Vec<(u64, u64)>,
    /// (term, node) of every observed leader.
    leaders: BTreeSet<(u64, u64)>,
    /// When the first entry of each term was first observed on a disk.
    term_began: BTreeMap<u64, Duration>,
    first_seen: BTreeMap<(u64, u64, u64), Duration>,
    /// The revision at which each (client, seq) took effect.
    effects: BTreeMap<(String, u64), u64>,
    /// (client, seq) of every request in the log.
    requested: BTreeSet<(String, u64)>,
    /// For each (instance, revision), the revision of the conditional write that replaced that record.
    winners: BTreeMap<(InstanceId, u64), u64>,
    /// Instances whose clients have sent heartbeats continuously since the last renewal.
    kept: BTreeSet<InstanceId>,
    /// Requests that were reported to have had no effect.
    without_effect: BTreeSet<(String, u64)>,
    /// The highest revision acknowledged to any client.
    acked_revision: u64,
    /// For each (instance, reg_rev), when the last acknowledged renewal was sent.
    renewed: BTreeMap<(InstanceId, u64), Duration>,
    /// The revision at which each incarnation ended.
    gone: BTreeMap<(InstanceId, u64), u64>,
    /// Claims about revisions that have not been replayed yet.
    pending: Vec<Claim>,
    counts: Counts,
    ledger: Ledger,
    checks: CheckHistory,
}

/// The records and events of the reference catalog at one revision, and the request that produced it.
struct RevisionState {
    records: Vec<Arc<Record>>,
    events: Vec<Event>,
    origin: Option<(String, u64)>,
}

/// Coverage counters of a run.
#[derive(Debug, Default, Clone, Copy)]
pub struct Counts {
    pub entries: u64,
    pub revisions: u64,
    pub leaders: u64,
    pub expiries: u64,
    pub writes: u64,
    pub unknown: u64,
    /// Writes of unknown outcome that were sent again.
    pub sent_again: u64,
    pub reads: u64,
    pub renewals: u64,
    pub watched: u64,
    pub resets: u64,
    /// Conditional writes.
    pub conditions: u64,
    pub outages: u64,
    pub quarantines: u64,
    pub repairs: u64,
    /// Expiries that were proposed in one term and committed in another.
    pub late_expiries: u64,
    /// Runs that ended without an available quorum.
    pub stranded: u64,
    /// Confirmed drains, and those whose result named a lost participant.
    pub drains: u64,
    pub drains_with_lost: u64,
    /// Guarded drains that reached their deadline.
    pub budget_waits: u64,
    /// Acknowledged reports of TTL checks, missed TTLs, and removals of critical instances.
    pub reports: u64,
    pub misses: u64,
    pub removals: u64,
    pub lookups: u64,
    pub keys: key_checker::Tally,
}

/// A node's status at a tick.
pub struct Observed {
    pub id: u64,
    pub status: NodePosition,
}

impl Checker {
    pub fn new(trace: Trace, disks: BTreeMap<u64, SimDisk>, voters: BTreeSet<u64>) -> Self {
        let states = vec![RevisionState { records: Vec::new(), events: Vec::new(), origin: None }];
        Self(Arc::new(Mutex::new(State {
            trace,
            violations: Vec::new(),
            is_looking: true,
            disks,
            log: Vec::new(),
            nodes: BTreeSet::new(),
            quarantined: BTreeMap::new(),
            members: BTreeMap::from([(0, vec![voters])]),
            removals: Vec::new(),
            reference: Catalog::default(),
            states,
            views: BTreeSet::new(),
            catalogs: Vec::new(),
            leaders: BTreeSet::new(),
            term_began: BTreeMap::new(),
            first_seen: BTreeMap::new(),
            effects: BTreeMap::new(),
            requested: BTreeSet::new(),
            winners: BTreeMap::new(),
            kept: BTreeSet::new(),
            without_effect: BTreeSet::new(),
            acked_revision: 0,
            renewed: BTreeMap::new(),
            gone: BTreeMap::new(),
            pending: Vec::new(),
            counts: Counts::default(),
            ledger: Ledger::default(),
            checks: CheckHistory::default(),
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("mutex poisoned")
    }

    /// Returns the history of the deploy workload.
    pub fn ledger(&self) -> Ledger {
        self.state().ledger.clone()
    }

    /// Adds to the history of the check workload, and records the violation that this reveals.
    pub fn checks(&self, add: impl FnOnce(&mut CheckHistory) -> Result<(), String>) {
        let state = &mut *self.state();
        state.violations.extend(add(&mut state.checks).err());
    }

    /// Records a violation.
    pub fn violated(&self, what: String) {
        self.state().violations.push(what);
    }

    /// Freezes the reference state, before a fault that loses committed entries.
    pub fn stop_looking(&self) {
        self.state().is_looking = false;
    }

    /// Returns the violations recorded so far.
    pub fn is_looking(&self) -> bool {
        self.state().is_looking
    }

    /// Returns whether the registry has had these revisions of its instances and its settings at the same time.
    pub fn has_had(&self, revision: u64, settings_revision: u64) -> bool {
        self.state().views.contains(&(revision, settings_revision))
    }

    pub fn violations(&self) -> Vec<String> {
        self.state().violations.clone()
    }

    pub fn counts(&self) -> Counts {
        let state = self.state();
        let (misses, removals) = state.checks.counts();
        Counts {
            misses,
            removals,
            entries: state.log.len() as u64,
            revisions: state.reference.revision(),
            leaders: state.leaders.len() as u64,
            ..state.counts
        }
    }

    /// Returns the highest acknowledged revision. A linearizable call that starts now must not return a lower one.
    pub fn floor(&self) -> u64 {
        self.state().acked_revision
    }

    /// Returns the term and node of the leader that created the last committed entry.
    pub fn latest_leader(&self) -> (u64, u64) {
        self.state().log.last().map_or((0, 0), |entry| (entry.term, entry.node))
    }

    /// The members, voting or not.
    pub fn members(&self) -> BTreeSet<u64> {
        self.state().nodes.clone()
    }

    /// Returns whether `up` is a majority of every voter set that may be in effect: the last committed one, and later
    /// ones in the logs of these nodes.
    pub fn can_decide(&self, up: &BTreeSet<u64>) -> bool {
        let state = self.state();
        let committed = state.members.last_key_value().map(|(_, voters)| voters.clone());
        let mut sets: Vec<BTreeSet<u64>> = committed.into_iter().flatten().collect();
        for id in up {
            state.disks[id].durable(|durable| {
                for entry in durable.log.range(state.log.len() as u64..).map(|(_, entry)| entry) {
                    if let What::Members { voters, .. } = &entry.what {
                        sets.extend(voters.iter().cloned());
                    }
                }
            });
        }
        sets.iter().all(|voters| quorum(voters, |voter| up.contains(voter)))
    }

    /// Adds the disk of a new node.
    pub fn add_disk(&self, id: u64, disk: SimDisk) {
        self.state().disks.insert(id, disk);
    }

    /// Runs `call`, which asks a node to remove the member `id`.
    pub async fn during_removal<T>(&self, id: u64, call: impl Future<Output = T>) -> T {
        self.state().removals.push(id);
        let result = call.await;
        let removals = &mut self.state().removals;
        if let Some(at) = removals.iter().position(|open| *open == id) {
            removals.remove(at);
        }
        result
    }

    /// Reads the reference catalog, which has what was committed at the last tick.
    pub fn read<T>(&self, read: impl FnOnce(&Catalog) -> T) -> T {
        read(&self.state().reference)
    }

    /// Returns the records of the reference catalog.
    pub fn registered(&self) -> Vec<Arc<Record>> {
        self.state().reference.list(None)
    }

    pub fn revision(&self) -> u64 {
        self.state().reference.revision()
    }

    pub fn hash(&self) -> u64 {
        self.state().reference.hash()
    }

    /// Checks every running node and every disk. Called at each tick.
    pub fn look(&self, nodes: &[Observed]) {
        let state = &mut *self.state();
        if !state.is_looking {
            return;
        }
        state.check_disks();
        for node in nodes {
            state.check_leader(node);
        }
        // A node with an empty log also reports index 0.
        let committed =
            nodes.iter().map(|node| node.status.committed_index.max(node.status.applied_index)).max();
        if let Some(committed) = committed.filter(|index| *index > 0) {
            state.commit_up_to(committed);
        }
        for node in nodes {
            state.check_catalog(node);
            state.check_quarantine(node);
        }
        state.settle_claims();
    }

    /// Records the response to a call that began when [`Checker::floor`] was `floor`.
    pub fn answered(&self, floor: u64, linearizable: bool, claim: Claim) {
        let state = &mut *self.state();
        let revision = claim.revision();
        if linearizable {
            let least = floor + u64::from(matches!(claim, Claim::Write { .. }));
            if revision < least {
                state.violations.push(format!(
                    "S2: a call returned revision {revision}, but {floor} was acknowledged before it began"
                ));
            }
            state.acked_revision = state.acked_revision.max(revision);
        }
        state.pending.push(claim);
    }

    /// Records that a write was reported to have had no effect.
    pub fn had_no_effect(&self, client: &str, seq: u64) {
        let state = &mut *self.state();
        let key = (client.to_owned(), seq);
        if let Some(revision) = state.effects.get(&key) {
            state.violations.push(format!(
                "S8: {client}/{seq} was reported to have had no effect, but took effect at revision {revision}"
            ));
        }
        state.without_effect.insert(key);
    }

    /// Records an acknowledged renewal that was sent at `called`, when [`Checker::floor`] was `floor`.
    pub fn renewed(&self, id: &InstanceId, reg_rev: u64, called: Duration, floor: u64) {
        let state = &mut *self.state();
        state.counts.renewals += 1;
        let key = (id.clone(), reg_rev);
        if let Some(gone) = state.gone.get(&key)
            && *gone <= floor
        {
            state.violations.push(format!(
                "E3: {id} (reg_rev {reg_rev}) was renewed after its removal at revision {gone}"
            ));
        }
        let last = state.renewed.entry(key).or_default();
        *last = called.max(*last);
    }

    /// Records an acknowledged registration that was sent at `called`.
    pub fn granted(&self, id: &InstanceId, reg_rev: u64, called: Duration) {
        let state = &mut *self.state();
        let last = state.renewed.entry((id.clone(), reg_rev)).or_default();
        *last = called.max(*last);
    }

    /// Records whether a client is continuously trying to renew the instance.
    pub fn keep(&self, id: &InstanceId, tries: bool) {
        let kept = &mut self.state().kept;
        let _ = if tries { kept.insert(id.clone()) } else { kept.remove(id) };
    }

    pub fn count(&self, change: impl FnOnce(&mut Counts)) {
        change(&mut self.state().counts);
    }
}

impl State {
    fn fail(&mut self, what: String) {
        self.violations.push(what);
    }

    fn check_disks(&mut self) {
        let now = self.trace.now();
        let mut broken = Vec::new();
        for (id, disk) in &self.disks {
            disk.durable(|durable| {
                broken.extend(durable.broken.iter().map(|what| format!("{what} (node {id})")));
                for entry in durable.log.values().rev() {
                    let key = (entry.term, entry.node, entry.index);
                    if self.first_seen.contains_key(&key) {
                        break; // entries are only added at the end
                    }
                    self.first_seen.insert(key, now);
                    self.term_began.entry(entry.term).or_insert(now);
                }
            });
        }
        self.violations.append(&mut broken);
    }

    /// S6: a leader has durable votes from a quorum and holds all committed entries.
    fn check_leader(&mut self, node: &Observed) {
        if node.status.role != Role::Leader || self.leaders.contains(&(node.status.term, node.id)) {
            return;
        }
        let id = (node.status.term, node.id);
        let votes = |voter: &u64| self.disks[voter].durable(|durable| durable.voted.contains(&id));
        let configs = self.configs();
        if !configs.iter().any(|config| config.iter().all(|voters| quorum(voters, votes))) {
            let voted: Vec<_> = self.disks.keys().filter(|voter| votes(voter)).copied().collect();
            self.fail(format!(
                "S6: node {} leads term {} with the durable votes of {voted:?} only",
                id.1, id.0
            ));
        }
        let newest = self.leaders.last().is_none_or(|(term, _)| *term < id.0);
        if newest && (node.status.last_log_index + 1) < self.log.len() as u64 {
            self.fail(format!(
                "S6: node {} leads term {} with a log up to {}, but {} entries are committed",
                id.1,
                id.0,
                node.status.last_log_index,
                self.log.len()
            ));
        }
        self.leaders.insert(id);
    }

    /// Returns the memberships that may be in effect: the last two committed ones, and later ones on any disk.
    fn configs(&self) -> Vec<Vec<BTreeSet<u64>>> {
        let mut configs: Vec<_> = self.members.values().rev().take(2).cloned().collect();
        for disk in self.disks.values() {
            disk.durable(|durable| {
                for entry in durable.log.range(self.log.len() as u64..).map(|(_, entry)| entry) {
                    if let What::Members { voters, .. } = &entry.what {
                        configs.push(voters.clone());
                    }
                }
            });
        }
        // A leader leaves a joint membership as soon as it is committed, and uses the new voter set before that entry
        // reaches any disk. This is safe because, until then, an election needs a majority of both sets.
        let ends: Vec<_> =
            configs.iter().filter(|sets| sets.len() == 2).map(|sets| sets[1..].to_vec()).collect();
        configs.extend(ends);
        // A leader removes one voter in a single step, and uses the new set before that entry reaches any disk. This is
        // safe because every majority of the new set overlaps every majority of the old one.
        let current = self.members.values().next_back().and_then(|sets| sets.last());
        let without = |id: &u64| current.map(|voters| vec![voters - &BTreeSet::from([*id])]);
        configs.extend(self.removals.iter().filter_map(without));
        configs
    }

    /// Checks S1 and S6 of docs/internals/invariants.md: a committed entry is on the disks of a quorum and
    /// never changes.
    fn commit_up_to(&mut self, index: u64) {
        while (self.log.len() as u64) <= index {
            let at = self.log.len() as u64;
            let mut holders: BTreeMap<(u64, u64), (BTreeSet<u64>, Entry)> = BTreeMap::new();
            let mut covered = BTreeSet::new();
            for (id, disk) in &self.disks {
                disk.durable(|durable| {
                    if durable.reached() >= at && at > 0 {
                        covered.insert(*id);
                    }
                    for entry in durable.acknowledged(at) {
                        let holder = holders.entry((entry.term, entry.node));
                        holder.or_insert_with(|| (BTreeSet::new(), entry.clone())).0.insert(*id);
                    }
                });
            }
            let configs = self.configs();
            let on_quorum = |ids: &BTreeSet<u64>| {
                let holds = |voter: &u64| ids.contains(voter) || covered.contains(voter);
                configs.iter().any(|config| config.iter().all(|voters| quorum(voters, holds)))
            };
            let chosen =
                holders.values().filter(|(ids, _)| on_quorum(ids)).max_by_key(|(ids, e)| (ids.len(), e.term));
            match chosen.map(|(_, entry)| entry.clone()) {
                Some(entry) => self.replay(entry),
                None => {
                    let held: Vec<_> = holders.iter().map(|(id, (nodes, _))| (*id, nodes.clone())).collect();
                    // Report only the first occurrence: it would repeat at every tick.
                    if self.violations.is_empty() {
                        self.fail(format!("S6: index {at} is committed but not stored on a quorum: {held:?}, snapshots on {covered:?}"));
                    }
                    return;
                }
            }
        }
    }

    fn replay(&mut self, entry: Entry) {
        let index = entry.index;
        let id = (entry.term, entry.node, entry.index);
        let seen = self.first_seen.get(&id).copied().unwrap_or_default();
        match &entry.what {
            What::Blank => {}
            What::Members { voters, nodes } => {
                // Removed nodes are recorded so that they cannot rejoin.
                let gone = std::mem::replace(&mut self.nodes, nodes.clone());
                gone.difference(nodes).for_each(|id| self.reference.retire_node(*id));
                self.members.insert(index, voters.clone());
            }
            What::Batch(proposals) => {
                for proposal in proposals {
                    let late = |term| term != entry.term;
                    self.counts.late_expiries +=
                        u64::from(matches!(proposal.command, Command::Expire { term, .. } if late(term)));
                    let before = self.reference.revision();
                    let applied = self.reference.apply(entry.term, proposal);
                    self.views.insert((self.reference.revision(), self.reference.settings().revision()));
                    self.note_condition(proposal, before, !applied.events.is_empty());
                    if applied.events.is_empty() {
                        continue;
                    }
                    let origin = request_of(proposal);
                    if let Some(origin) = &origin {
                        self.note_effect(origin.clone(), applied.revision);
                    }
                    if let Command::Expire { term, victims } = &proposal.command {
                        self.note_expiry(*term, victims, &entry, &applied.events, seen);
                    }
                    if let Err(violation) = self.ledger.committed(proposal, &self.reference) {
                        self.fail(violation);
                    }
                    let began = self.term_began.get(&entry.term).copied().unwrap_or_default();
                    let checked = self.checks.committed(
                        proposal,
                        &applied.events,
                        &self.reference,
                        (entry.term, began, seen),
                    );
                    self.violations.extend(checked.err());
                    self.note_gone(&applied.events);
                    if applied.revision != self.states.len() as u64 {
                        self.fail(format!(
                            "S1: revision {} follows {}",
                            applied.revision,
                            self.states.len() - 1
                        ));
                    }
                    self.states.push(RevisionState {
                        records: self.reference.list(None),
                        events: applied.events,
                        origin,
                    });
                }
            }
        }
        self.catalogs.push((self.reference.revision(), self.reference.hash()));
        self.log.push(entry);
    }

    /// S9: a conditional write succeeds only if its condition holds, and exactly one of the writes with the same
    /// condition succeeds. The check uses the records of the previous revision, so it does not depend on the catalog's
    /// own decision.
    fn note_condition(&mut self, proposal: &Proposal, before: u64, took_effect: bool) {
        let again = proposal
            .origin
            .as_ref()
            .is_some_and(|origin| !self.requested.insert((origin.client.to_string(), origin.seq)));
        let Command::Register { spec, expected: Some(expected) } = &proposal.command else { return };
        let records = &self.states[before as usize].records;
        let current = records.iter().find(|r| r.spec.id == spec.id).map_or(0, |record| record.mod_rev);
        self.counts.conditions += 1;
        match took_effect {
            true if current != *expected => self.fail(format!(
                "S9: registration of {} succeeded with expected revision {expected}, but the record was at {current}",
                spec.id
            )),
            false if current == *expected && !again => self.fail(format!(
                "S9: registration of {} failed although the record was at the expected revision {expected}",
                spec.id
            )),
            true if current > 0 => {
                if let Some(other) = self.winners.insert((spec.id.clone(), current), before + 1) {
                    self.fail(format!(
                        "S9: {} at {current} was replaced at {other} and {}",
                        spec.id,
                        before + 1
                    ));
                }
            }
            _ => {}
        }
    }

    /// S5, S8: a request takes effect at most once, and never after it was reported to have had no effect.
    fn note_effect(&mut self, origin: (String, u64), revision: u64) {
        if self.without_effect.contains(&origin) {
            self.fail(format!(
                "S8: {origin:?} was reported to have had no effect, but took effect at revision {revision}"
            ));
        }
        if let Some(before) = self.effects.insert(origin.clone(), revision) {
            self.fail(format!("S5: {origin:?} took effect at revisions {before} and {revision}"));
        }
    }

    /// E1, E4, E5, E6: an expiry applies only in its own term, to the instances that it lists, after their leases
    /// ended.
    fn note_expiry(
        &mut self,
        term: u64,
        victims: &[(InstanceId, u64)],
        entry: &Entry,
        events: &[Event],
        seen: Duration,
    ) {
        if term != entry.term {
            self.fail(format!("E4: an expiry of term {term} took effect in term {}", entry.term));
        }
        if events.iter().all(|event| event.record.spec.is_persistent()) {
            return; // K2 applies instead
        }
        let began = self.term_began.get(&entry.term).copied().unwrap_or_default();
        if seen < began + TTL {
            self.fail(format!("E5: an expiry at {seen:?} in a term that began at {began:?}"));
        }
        for event in events {
            let key = (event.record.spec.id.clone(), event.record.reg_rev);
            if !victims.contains(&key) {
                self.fail(format!("E4: {key:?} expired, but the expiry lists only {victims:?}"));
            }
            self.counts.expiries += 1;
            if self.kept.contains(&key.0) {
                self.fail(format!(
                    "E6: {key:?} expired at {seen:?} although its client kept sending heartbeats"
                ));
            }
            if let Some(renewed) = self.renewed.get(&key)
                && seen < *renewed + Duration::from_millis(event.record.spec.ttl_ms.into())
            {
                self.fail(format!("E1: {key:?} expired at {seen:?} although it was renewed at {renewed:?}"));
            }
        }
    }

    fn note_gone(&mut self, events: &[Event]) {
        for event in events {
            let id = &event.record.spec.id;
            match event.kind {
                EventKind::Delete | EventKind::Expire => {
                    self.gone.insert((id.clone(), event.record.reg_rev), event.revision);
                }
                // A new registration ends the previous incarnation.
                EventKind::Put if event.record.reg_rev == event.revision => {
                    let before =
                        self.states.last().and_then(|m| m.records.iter().find(|r| r.spec.id == *id).cloned());
                    if let Some(before) = before {
                        self.gone.insert((id.clone(), before.reg_rev), event.revision);
                    }
                }
                EventKind::Put => {}
            }
        }
    }

    /// D4: a node that may have lost entries neither votes nor leads until its disk again holds every entry that was
    /// committed when the quarantine began.
    fn check_quarantine(&mut self, node: &Observed) {
        let (votes, end) = self.disks[&node.id].durable(|durable| (durable.voted.len(), durable.end()));
        if node.status.quarantined {
            let committed = self.log.len() as u64;
            let (before, _) = *self.quarantined.entry(node.id).or_insert_with(|| {
                self.counts.quarantines += 1;
                (votes, committed)
            });
            if votes > before || matches!(node.status.role, Role::Leader | Role::Candidate) {
                self.fail(format!("D4: node {} votes or campaigns in quarantine", node.id));
            }
        } else if let Some((_, committed)) = self.quarantined.remove(&node.id) {
            self.counts.repairs += 1;
            self.disks[&node.id].note_repaired();
            if end < committed {
                self.fail(format!(
                    "D4: node {} left quarantine with a log up to {end}, but {committed} entries were committed before it began",
                    node.id
                ));
            }
        }
    }

    /// S7. The check is queued because the checker may not see the latest applied entry as committed until the next
    /// tick.
    fn check_catalog(&mut self, node: &Observed) {
        let status = &node.status;
        // Index 0 means that nothing or only the bootstrap entry is applied. The catalog is empty in both cases.
        let (index, revision, hash) = (status.applied_index, status.revision, status.catalog_hash);
        self.pending.push(Claim::Catalog { index, node: node.id, revision, hash });
    }

    /// Returns the number of claims about revisions that are not committed.
    fn unsettled(&self) -> usize {
        self.pending.len()
    }
}

impl Checker {
    /// Checks at the end of a run that every claim refers to a committed revision.
    pub fn close(&self) {
        let state = &mut *self.state();
        state.settle_claims();
        let (left, at) = (state.unsettled(), state.states.len() - 1);
        if left > 0 {
            state.fail(format!(
                "D1: {left} responses refer to uncommitted revisions; the last committed revision is {at}"
            ));
        }
    }
}

fn quorum(voters: &BTreeSet<u64>, has: impl Fn(&u64) -> bool) -> bool {
    voters.iter().filter(|voter| has(voter)).count() * 2 > voters.len()
}

/// Identifies a write by its client and number. A client that sends no number gives it as the write's reason.
fn request_of(proposal: &Proposal) -> Option<(String, u64)> {
    match &proposal.origin {
        Some(origin) => Some((origin.client.to_string(), origin.seq)),
        None => Some((proposal.cause.by.to_string(), proposal.cause.why.parse().ok()?)),
    }
}
