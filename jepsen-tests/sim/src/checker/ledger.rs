//! Checks the deploy invariants from what the clients saw and what the log contains. It does not use the leader's own
//! judgement of which instances are ready. Instances are identified by `reg_rev`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
};

use registry_catalog::{Catalog, Command, Proposal, Record, Status};

use crate::params::{FORCED, deployed_service};

/// The deploy history of one run. Cheap to clone.
#[derive(Clone, Default)]
pub struct Ledger(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The instances whose ready barrier every participant has confirmed.
    ready: BTreeSet<u64>,
    /// The instances that a leader may still find to be not ready, and may therefore drain at once.
    doubtful: BTreeSet<u64>,
    /// The instances whose drain was confirmed, each with the participants that the result named as lost.
    drained: BTreeMap<u64, BTreeSet<String>>,
}

impl Ledger {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("mutex poisoned")
    }

    /// Records that every participant has confirmed the ready barrier of an instance.
    pub fn ready(&self, reg_rev: u64) {
        self.state().ready.insert(reg_rev);
    }

    /// Records that a participant is about to acknowledge `revision`. A later leader may accept a delayed `complete`
    /// report, whereas an update needs the state that it is based on.
    pub fn reported(&self, revision: u64, not_ready: &[u64], complete: bool) {
        let State { ready, doubtful, .. } = &mut *self.state();
        doubtful.extend(not_ready.iter().filter(|reg_rev| complete || ready.contains(reg_rev)));
        if revision > 0 {
            doubtful.extend(ready.range(revision + 1..));
        }
    }

    /// Records a confirmed drain.
    pub fn drained(&self, reg_rev: u64, lost: BTreeSet<String>) {
        self.state().drained.insert(reg_rev, lost);
    }

    /// P1: after a confirmed drain, requests come only from participants that the result named as lost.
    pub fn request_arrived(&self, participant: &str, at: &Record) -> Result<(), String> {
        match self.state().drained.get(&at.reg_rev) {
            Some(lost) if !lost.contains(participant) => Err(format!(
                "P1: a request from {participant} reached {} after its drain was confirmed with {lost:?} lost",
                at.spec.id
            )),
            _ => Ok(()),
        }
    }

    /// P2: a guarded drain of a ready instance leaves `min_ready` instances up. `catalog` is the state after a proposal
    /// that changed a record.
    pub fn committed(&self, proposal: &Proposal, catalog: &Catalog) -> Result<(), String> {
        let Command::Drain { id, reg_rev, .. } = &proposal.command else { return Ok(()) };
        let state = self.state();
        if proposal.cause.why == FORCED || !state.ready.contains(reg_rev) || state.doubtful.contains(reg_rev)
        {
            return Ok(());
        }
        let service = deployed_service();
        let up =
            catalog.list(Some(&service)).iter().filter(|record| record.spec.status == Status::Up).count();
        match catalog.settings().min_ready(&service) as usize {
            min_ready if up < min_ready => Err(format!(
                "P2: the guarded drain of {id} left {up} instances up, but minReady is {min_ready}"
            )),
            _ => Ok(()),
        }
    }
}
