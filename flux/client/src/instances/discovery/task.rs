//! The background task of a [`Discovery`](super::Discovery).

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::sleep;

use super::health::Verdict;
use super::pool::Check;
use super::{Shared, check};
use crate::instances::watch::feed::{Feed, Step};
use crate::instances::withdrawn::withdrawn;
use crate::{Client, Update};

/// The longest time until a check that is due or late is noticed.
const TICK: Duration = Duration::from_millis(100);

/// How often the results of the calls are reported.
const RESULTS_INTERVAL: Duration = Duration::from_millis(500);

/// The most health checks that run at once.
const CHECKS_MAX: usize = 64;

enum Input {
    Step(Box<Step>),
    Checked(Check, Verdict),
    /// Instances that a reset lacked, and that turned out to be drained or deregistered.
    Withdrawn(Vec<String>),
    Time,
}

pub(super) async fn run(shared: Arc<Shared>, client: Client, mut feed: Feed) {
    // An empty name would follow every service, and put a balancer on the roster.
    if shared.service.is_empty() {
        shared.pool().apply(&Update::Progress { revision: 0 }, Instant::now());
        return shared.participant.leave().await;
    }
    let first = feed.next().await;
    // Only a new caller waits for its grant. One whose token is revoked later keeps its instances.
    if shared.join_denial().is_some() {
        shared.participant.joined().await;
    }
    let mut inputs = vec![Input::Step(Box::new(first))];
    let mut task =
        Task { shared, client, checks: JoinSet::new(), lookups: JoinSet::new(), reported_at: Instant::now() };
    loop {
        task.apply(inputs);
        inputs = vec![tokio::select! {
            step = feed.next() => Input::Step(Box::new(step)),
            Some(Ok(input)) = task.checks.join_next() => input,
            Some(Ok(ids)) = task.lookups.join_next() => Input::Withdrawn(ids),
            () = sleep(TICK) => Input::Time,
        }];
        inputs.extend(std::iter::from_fn(|| task.checks.try_join_next()).flatten());
    }
}

struct Task {
    shared: Arc<Shared>,
    client: Client,
    checks: JoinSet<Input>,
    lookups: JoinSet<Vec<String>>,
    reported_at: Instant,
}

impl Task {
    fn apply(&mut self, inputs: Vec<Input>) {
        let now = Instant::now();
        let mut pool = self.shared.pool();
        for input in inputs {
            match input {
                Input::Step(step) => {
                    let Step { position, instances, settings, pauses, .. } = *step;
                    if let Some(mut update) = pauses
                        && let Some(row) =
                            update.rows.remove(&self.shared.service).or(update.reset.then_some(None))
                    {
                        pool.set_pause(row.as_ref().map(|row| &row.value[..]));
                    }
                    if let Some(mut all) = settings {
                        pool.configure(all.services.remove(&self.shared.service).unwrap_or_default(), now);
                    }
                    instances.iter().for_each(|update| pool.apply(update, now));
                    if instances.iter().any(|update| matches!(update, Update::Reset { .. })) {
                        // Dropping the set ends the lookups of an earlier reset.
                        self.lookups = JoinSet::new();
                        self.lookups.spawn(Box::pin(withdrawn(self.client.clone(), pool.expired())));
                    }
                    pool.position = position;
                }
                Input::Checked(check, result) => pool.checked(&check, result, now),
                Input::Withdrawn(ids) => ids.iter().for_each(|id| pool.drop_expired(id)),
                Input::Time => {}
            }
        }
        for check in pool.tick(now, CHECKS_MAX - self.checks.len()) {
            self.checks.spawn(async move {
                let result = check::run(&check.instance).await;
                Input::Checked(check, result)
            });
        }
        if let Some(results) = pool.results.as_mut().filter(|_| now >= self.reported_at + RESULTS_INTERVAL) {
            self.reported_at = now;
            self.shared.participant.report(|report| results.report(&self.shared.service, report));
        }
        self.shared.publish(&mut pool, now);
    }
}
