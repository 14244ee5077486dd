//! Starts the jobs that are due, and follows the other balancers as far as leases and sealing keys require.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use flux_client::certificates::{BalancerReport, Status};
use tokio::task::{AbortHandle, Id, JoinSet};
use tracing::{debug, warn};

use super::context::Context;
use super::order::Attempt;
use super::rows::{self, RowError, StatusRow};
use super::schedule::{self, Facts, Job, LEASE_MIN};
use super::seal::{Keys, Sealer};
use super::view::{Entry, View};
use super::{precheck, upkeep};

/// The pause for a row after its job, in which the feed delivers the job's writes.
const ROW_PAUSE: Duration = Duration::from_millis(300);

/// The pause for all jobs after the registry has failed one, for example because the table is full.
const REGISTRY_PAUSE: Duration = Duration::from_secs(5);

/// How often the roster is read while it is needed, and the age at which it is no longer used.
const ROSTER_INTERVAL: Duration = Duration::from_millis(500);
const ROSTER_AGE_MAX: Duration = Duration::from_secs(5);

/// The jobs of this balancer.
pub struct Jobs {
    context: Arc<Context>,
    tasks: JoinSet<Result<(), RowError>>,
    running: HashMap<Id, Running>,
    /// When each probed name was last probed, by id.
    probed: HashMap<String, Instant>,
    /// The rows whose job has just ended, and when.
    ended: HashMap<String, Instant>,
    paused_until: Instant,
    roster: Option<Roster>,
    reading: JoinSet<Option<Roster>>,
    next_reading: Instant,
}

/// A job in progress.
struct Running {
    /// The id or key of its row.
    row: String,
    /// The row's revision when it started.
    mod_rev: u64,
    is_retry: bool,
    task: AbortHandle,
}

/// The balancers that are not lost.
struct Roster {
    requested: Instant,
    balancers: Vec<BalancerReport>,
}

impl Roster {
    /// Returns the ids of each balancer's sealing keys, once all balancers have reported.
    fn seal_keys(&self) -> Option<Vec<Vec<&str>>> {
        let is_complete = self.balancers.iter().all(|balancer| balancer.follows.is_some());
        is_complete.then(|| self.balancers.iter().filter_map(BalancerReport::seal_keys).collect())
    }

    /// Returns how long the participant `id` has been silent.
    fn silence(&self, id: &str) -> Duration {
        self.balancers.iter().find(|balancer| balancer.holder.id == id).map_or(Duration::MAX, |it| it.silent)
    }
}

impl Jobs {
    pub fn new(context: Arc<Context>, now: Instant) -> Jobs {
        Jobs {
            context,
            tasks: JoinSet::new(),
            running: HashMap::new(),
            probed: HashMap::new(),
            ended: HashMap::new(),
            paused_until: now,
            roster: None,
            reading: JoinSet::new(),
            next_reading: now,
        }
    }

    /// Waits until a job has ended or the roster has been read. Cancel-safe.
    pub async fn progress(&mut self) {
        let (task, result) = tokio::select! {
            Some(roster) = self.reading.join_next() => return self.roster = roster.ok().flatten(),
            Some(ended) = self.tasks.join_next_with_id() => match ended {
                Ok((task, result)) => (task, Some(result)),
                Err(error) if error.is_cancelled() => (error.id(), Some(Err(RowError::Fenced))),
                Err(panic) => (panic.id(), None),
            },
            else => return std::future::pending().await,
        };
        let Some(Running { row, .. }) = self.running.remove(&task) else { return };
        match result {
            Some(Ok(())) => {}
            Some(Err(RowError::Fenced)) => debug!(row, "another balancer or an operator has changed the row"),
            Some(Err(RowError::Registry(error))) => {
                warn!(row, %error, "cannot update a certificate in the registry; retrying");
                self.paused_until = Instant::now() + REGISTRY_PAUSE;
            }
            None => self.paused_until = Instant::now() + REGISTRY_PAUSE,
        }
        self.ended.insert(row, Instant::now());
    }

    /// Starts what is due.
    pub fn start(&mut self, view: &View, keys: &Arc<Keys>, now: Instant, now_ms: u64) {
        self.ended.retain(|_, at| now < *at + ROW_PAUSE);
        self.probed.retain(|id, _| view.statuses.get(id).is_some_and(|it| schedule::is_probed(&it.status)));
        self.abort_superseded(view);
        self.roster.take_if(|roster| now > roster.requested + ROSTER_AGE_MAX);
        let (is_rotating, missing_key) =
            (keys.ids().len() > 1, view.missing_key(&self.context.account_key(), keys));
        let is_stalled =
            |entry: &Entry| self.other_holder(entry).is_some() && now >= entry.received + LEASE_MIN;
        if is_rotating || missing_key.is_some() || view.statuses.values().any(is_stalled) {
            self.read_roster(now);
        }
        let others = self.roster.as_ref().and_then(Roster::seal_keys);
        if is_rotating && others.is_none() {
            return;
        }
        // Only an operator's request replaces an account, and only if no balancer can open it.
        let lost_key = missing_key.filter(|id| others.as_ref().is_some_and(|all| !all.concat().contains(id)));
        let sealer = Arc::new(Sealer::new(keys.clone(), &others.unwrap_or_default()));
        self.context.sealer.store(sealer.clone());
        if now < self.paused_until {
            return;
        }

        let new = Status::default();
        let stored = view.statuses.iter().filter(|(_, entry)| self.is_free(entry, now));
        let stored = stored.map(|(id, entry)| (id, &entry.status, entry.mod_rev));
        let absent = view.needed.iter().filter(|id| !view.statuses.contains_key(*id)).map(|id| (id, &new, 0));
        let due = stored.chain(absent).filter_map(|(id, status, mod_rev)| {
            let is_visited = status.last_error.is_some()
                && now_ms < self.context.automatic.visited_ms(rows::name_of(id)) + schedule::VISIT_SPAN;
            let pause = schedule::probe_pause(is_visited, self.probed.len());
            let facts = Facts {
                is_visited,
                may_probe: self.probed.get(id).is_none_or(|last| now >= *last + pause),
                is_needed: view.needed.contains(id),
                has_account: missing_key.is_none() || status.forced && lost_key.is_some(),
                has_old_seal: status.certificate.as_ref().is_some_and(|it| sealer.replaces(&it.seal_key)),
            };
            let job = schedule::due(status, facts, now_ms).filter(|_| self.is_idle(id))?;
            Some(((id, mod_rev), status, job))
        });
        let mut due: Vec<_> = due.collect();
        // Balancers that start with different names lose fewer races.
        fastrand::shuffle(&mut due);
        let budget = self.context.budget_key().map(|key| rows::budget(view.shared.get(&key)));
        let running = self.running.values().map(|job| job.is_retry).collect();
        for ((id, mod_rev), status, job) in schedule::select(due, running, budget, now_ms) {
            let row = StatusRow { id: id.clone(), status: status.clone(), mod_rev };
            let task = run(self.context.clone(), row, job, lost_key.map(str::to_owned));
            let (task, is_retry) = (self.tasks.spawn(task), schedule::is_retry(status));
            self.running.insert(task.id(), Running { row: id.clone(), mod_rev, is_retry, task });
            self.probed.insert(id.clone(), now);
        }
        for (key, row, _) in view.accounts().filter(|(_, _, id)| sealer.replaces(id)) {
            if self.is_idle(key) {
                let mod_rev = row.mod_rev;
                let (context, own, row) = (self.context.clone(), key.to_owned(), row.clone());
                let task = async move { upkeep::reseal_account(&context, &own, &row).await };
                let task = self.tasks.spawn(task);
                self.running
                    .insert(task.id(), Running { row: key.to_owned(), mod_rev, is_retry: false, task });
            }
        }
    }

    /// Ends the jobs of the names for which an operator has since asked for a new order. They could store nothing.
    fn abort_superseded(&self, view: &View) {
        for job in self.running.values() {
            let changed = view.statuses.get(&job.row).filter(|entry| entry.mod_rev > job.mod_rev);
            if changed.is_some_and(|entry| entry.status.forced && entry.status.holder.is_none()) {
                job.task.abort();
            }
        }
    }

    fn is_idle(&self, row: &str) -> bool {
        !self.ended.contains_key(row) && self.running.values().all(|job| job.row != row)
    }

    fn other_holder<'a>(&self, entry: &'a Entry) -> Option<&'a str> {
        entry
            .status
            .holder
            .as_ref()
            .filter(|holder| **holder != self.context.holder)
            .map(|holder| &*holder.id)
    }

    /// Whether no other balancer has a lease on the row.
    fn is_free(&self, entry: &Entry, now: Instant) -> bool {
        let Some(holder) = self.other_holder(entry) else { return true };
        // An older roster may lack a holder that has only just joined.
        let roster = self.roster.as_ref().filter(|roster| roster.requested > entry.received);
        schedule::has_lease_ended(
            now.duration_since(entry.received),
            roster.map(|roster| roster.silence(holder)),
        )
    }

    fn read_roster(&mut self, now: Instant) {
        if now < self.next_reading || !self.reading.is_empty() {
            return;
        }
        self.next_reading = now + ROSTER_INTERVAL;
        let client = self.context.client.clone();
        self.reading.spawn(async move {
            let balancers = Box::pin(client.certificate_reports()).await.ok()?;
            Some(Roster { requested: now, balancers })
        });
    }
}

async fn run(
    context: Arc<Context>,
    mut row: StatusRow,
    job: Job,
    lost_key: Option<String>,
) -> Result<(), RowError> {
    match job {
        Job::Order => Box::pin(Attempt::new(&context, row).run(lost_key.as_deref())).await,
        Job::Reseal => Box::pin(upkeep::reseal(&context, row)).await,
        Job::Check => Box::pin(upkeep::check(&context, row)).await,
        Job::Probe => match Box::pin(precheck::check(&context, &row.status)).await {
            Ok(warning) if row.status.last_error.is_some() => {
                Box::pin(Attempt::new(&context, row).after_probe(warning).run(None)).await
            }
            Ok(None) => {
                (row.status.challenge, row.status.warning) = (None, None);
                row.commit(&context.client).await
            }
            Ok(Some(_)) | Err(_) => Ok(()),
        },
        Job::Remove => Box::pin(upkeep::remove(&context, row)).await,
    }
}
