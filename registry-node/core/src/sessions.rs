//! Times sessions and lock delays on the leader, and proposes their expiry. It also ends the sessions of tokens that are
//! no longer valid.
//!
//! A renewal is acknowledged only under the leader lease, and usually needs no log entry. A later leader starts the
//! timer again, so a session lasts for its lifetime after the renewal was sent. An expiry names its term, so the catalog
//! refuses a late one from a deposed leader. Unlike leases, sessions have no brake on mass expiry.
//!
//! Frequent elections would then keep a timer from ever ending. The leader therefore records the remaining time of lock
//! delays and of overdue sessions, and a later leader continues from there. A renewal of such a session is acknowledged
//! only once the removal of its record is committed.

mod deadlines;
pub(crate) mod orphans;

use std::{
    sync::{Arc, Mutex, MutexGuard, OnceLock},
    time::Duration,
};

use failpoints::Bug;
use futures_util::future::try_join_all;
use registry_catalog::{
    Outcome, Proposal,
    keys::{EXPIRE_MAX, KeyCommand, KeyResult, Session, Timer},
};
use serde_json::json;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use self::deadlines::{Deadlines, Listed, Record};
use crate::{
    audit::AuditLog,
    cause::registry_cause,
    consensus::{Consensus, Error, LeaderState},
    lease::{STALL, StallDetector, TICK},
    metrics::Metrics,
    watch::WatchableStore,
};

/// The pause after an expiry could not be committed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(crate) struct SessionKeeper {
    consensus: Consensus,
    watchable: WatchableStore,
    metrics: Arc<Metrics>,
    /// `None` unless this node is the leader.
    table: Mutex<Option<Table>>,
    /// Held from the choice of remaining times until their proposal has ended, so that they enter the log in that order.
    recording: tokio::sync::Mutex<()>,
}

/// The leader's state for one term.
struct Table {
    term: u64,
    /// The revision of the timers in `deadlines`, or `None` before the first.
    revision: Option<u64>,
    deadlines: Deadlines,
}

impl SessionKeeper {
    pub fn new(consensus: Consensus, watchable: WatchableStore, metrics: Arc<Metrics>) -> Self {
        Self { consensus, watchable, metrics, table: Mutex::default(), recording: Default::default() }
    }

    /// Renews a session as the confirmed leader of `term`. Returns `false` if it has ended or is expiring.
    pub async fn renew(&self, term: u64, id: &str) -> Result<bool, Error> {
        let timer = Timer::Session(id.into());
        let record = self.with_table(term, |table| {
            // The table must know the records of earlier leaders.
            if table.revision.is_none() {
                self.sync(table);
            }
            let spec = &self.session(id)?.spec;
            match spec.lifetime() {
                Some(lifetime) => table.deadlines.renew(timer.clone(), lifetime, spec.native, Instant::now()),
                None => Some(Record::None),
            }
        })?;
        if record == Some(Record::Outdated) && !failpoints::is(Bug::RenewalKeepsRecord) {
            Box::pin(self.remove_remaining(term, &timer)).await?;
        }
        self.consensus.await_lease(term).await?;
        Ok(record.is_some())
    }

    /// Expires the timers that are due. On any node, it also wakes the calls that wait for keys while the node cannot
    /// learn of changes, so that they need no timers of their own. Never returns.
    pub async fn run(&self, audit: &OnceLock<AuditLog>) {
        let time = async {
            let mut stalls = StallDetector::new(Instant::now());
            loop {
                self.consensus.tick(TICK).await;
                self.tick(&mut stalls);
                if self.consensus.check_serving().is_err() || self.consensus.is_out_of_contact() {
                    self.watchable.wake_key_waiters();
                }
            }
        };
        // A slow commit must not delay the ticks, because that would look like a stall.
        let expire = async {
            loop {
                self.consensus.tick(TICK).await;
                // Orphans go first, so that an expiry cannot hand a lock to one of them.
                let orphans = self.end_orphans(audit.get()).await;
                match orphans.and(self.expire(audit.get()).await).and(self.record_remaining().await) {
                    Ok(()) | Err(Error::NoLeader) => {}
                    Err(error) => {
                        warn!(%error, "failed to expire or record sessions or lock delays, will retry");
                        sleep(RETRY_PAUSE).await;
                    }
                }
            }
        };
        tokio::join!(biased; time, expire);
    }

    fn tick(&self, stalls: &mut StallDetector) {
        let (now, confirmed) = (Instant::now(), self.consensus.confirmed_term());
        let Some((term, late)) = stalls.tick(now, confirmed, || self.clear_if_not_leader()) else { return };
        // This fails only if the node has just been deposed.
        let _ = self.with_table(term, |table| {
            table.deadlines.tick(now, if late > STALL { late } else { Duration::ZERO });
            self.sync(table);
        });
    }

    /// Commits the expiry of the timers that a tick has found due.
    async fn expire(&self, audit: Option<&AuditLog>) -> Result<(), Error> {
        let term = self.consensus.confirmed_term().ok_or(Error::NoLeader)?;
        let due = self.with_table(term, |table| {
            if table.deadlines.expired().next().is_some() {
                self.sync(table);
            }
            Vec::from_iter(table.deadlines.expired().cloned())
        })?;
        for timers in due.chunks(EXPIRE_MAX) {
            let sessions = Vec::from_iter(timers.iter().filter_map(|timer| match timer {
                Timer::Session(id) => self.session(id),
                _ => None,
            }));
            let command = KeyCommand::Expire { term, timers: timers.to_vec() };
            let revision = self.propose(command, "the time has run out").await?;
            sessions.iter().for_each(|session| self.record(session, revision, audit));
        }
        Ok(())
    }

    /// Commits the remaining times that are due to be recorded, as many as fit in one command.
    async fn record_remaining(&self) -> Result<(), Error> {
        let term = self.consensus.confirmed_term().ok_or(Error::NoLeader)?;
        let _recording = self.recording.lock().await;
        let due = self.with_table(term, |table| table.deadlines.take_due(EXPIRE_MAX, Instant::now()))?;
        if due.is_empty() {
            return Ok(());
        }
        let millis = |time: Duration| u32::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX);
        let timers = due.iter().map(|due| (due.timer.clone(), Some(millis(due.remaining)))).collect();
        match self.propose(KeyCommand::SetRemaining { term, timers }, "time has passed").await {
            // Renewals must not come to depend on a log that takes no entries.
            Err(Error::DiskFull { .. } | Error::Overloaded { .. }) => {
                self.with_table(term, |table| table.deadlines.refused(&due))
            }
            result => result.map(drop),
        }
    }

    /// Commits the removal of the record of `timer`, and of the other sessions that wait for the same.
    async fn remove_remaining(&self, term: u64, timer: &Timer) -> Result<(), Error> {
        let _recording = self.recording.lock().await;
        let outdated = self.with_table(term, |table| table.deadlines.outdated_with(timer, EXPIRE_MAX))?;
        if outdated.is_empty() {
            return Ok(());
        }
        let timers = outdated.iter().map(|timer| (timer.clone(), None)).collect();
        self.propose(KeyCommand::SetRemaining { term, timers }, "the session was renewed").await?;
        self.with_table(term, |table| outdated.iter().for_each(|timer| table.deadlines.removed(timer)))
    }

    /// Commits a command that names this leader's term, and returns the store's revision.
    async fn propose(&self, command: KeyCommand, why: &str) -> Result<u64, Error> {
        let proposal = Proposal::new(command.into(), registry_cause(why).now());
        match self.consensus.propose_here(proposal).await?.outcome {
            Outcome::Keys(outcome) => Ok(outcome.revision),
            _ => Err(Error::NoLeader),
        }
    }

    /// Ends the sessions whose token is no longer valid.
    async fn end_orphans(&self, audit: Option<&AuditLog>) -> Result<(), Error> {
        self.consensus.confirmed_term().ok_or(Error::NoLeader)?;
        for sessions in orphans::find(&self.watchable).chunks(EXPIRE_MAX) {
            try_join_all(Vec::from_iter(sessions.iter().map(|session| self.end_orphan(session, audit))))
                .await?;
        }
        Ok(())
    }

    async fn end_orphan(&self, session: &Session, audit: Option<&AuditLog>) -> Result<(), Error> {
        let cause = registry_cause("the session's token is no longer valid").now();
        let effect = self.consensus.propose_here(Proposal::new(orphans::end(session).into(), cause)).await?;
        if let Outcome::Keys(outcome) = effect.outcome
            && outcome.result == (KeyResult::Ended { found: true })
        {
            let (id, token) = (&*session.id, session.owner.as_str());
            info!(session = id, token, "ended a session whose token is no longer valid");
            audit_end(audit, "end_session", session, outcome.revision);
        }
        Ok(())
    }

    fn record(&self, session: &Session, revision: u64, audit: Option<&AuditLog>) {
        info!(session = &*session.id, name = session.spec.name.as_str(), "a session expired");
        self.metrics.keys.session_expired();
        audit_end(audit, "expire_session", session, revision);
    }

    /// Brings the table up to date with the catalog's timers.
    fn sync(&self, table: &mut Table) {
        let is_first = table.revision.is_none();
        let changed = self.watchable.read_keys(|keys, _| {
            let revision = keys.timers_revision();
            // Later records are this leader's own.
            let listed = |(timer, length)| Listed {
                remaining: if is_first { keys.remaining(&timer) } else { None },
                is_native: matches!(&timer, Timer::Session(id) if keys.session(id).is_some_and(|it| it.spec.native)),
                timer,
                length,
            };
            (table.revision.replace(revision) != Some(revision))
                .then(|| Vec::from_iter(keys.timers().map(listed)))
        });
        let Some(mut timers) = changed else { return };
        if is_first && failpoints::is(Bug::NoSessionGrace) {
            timers.iter_mut().for_each(|listed| listed.remaining = Some(Duration::ZERO));
        }
        table.deadlines.sync(timers, is_first, Instant::now());
    }

    fn session(&self, id: &str) -> Option<Arc<Session>> {
        self.watchable.read_keys(|keys, _| keys.session(id).cloned())
    }

    fn table(&self) -> MutexGuard<'_, Option<Table>> {
        self.table.lock().expect("the session table lock is not poisoned")
    }

    /// Runs `work` on the table of `term`. Fails if this node no longer leads that term.
    fn with_table<T>(&self, term: u64, work: impl FnOnce(&mut Table) -> T) -> Result<T, Error> {
        let mut table = self.table();
        if self.consensus.leader_state() != (LeaderState::Here { term }) {
            return Err(Error::NoLeader);
        }
        table.take_if(|table| table.term != term);
        Ok(work(table.get_or_insert_with(|| Table { term, revision: None, deadlines: Deadlines::default() })))
    }

    /// Clears the table and returns `true` if this node is not the leader.
    fn clear_if_not_leader(&self) -> bool {
        let mut table = self.table();
        let deposed = !matches!(self.consensus.leader_state(), LeaderState::Here { .. });
        table.take_if(|_| deposed);
        deposed
    }
}

/// Writes the audit line of a session that the registry has ended.
fn audit_end(audit: Option<&AuditLog>, operation: &str, session: &Session, revision: u64) {
    let fields = || {
        json!({
            "operation": operation, "identity": "registry", "session": &*session.id, "name": session.spec.name,
            "keyRevision": revision,
        })
    };
    if let Some(audit) = audit {
        audit.change(fields).finish_as("ok");
    }
}
