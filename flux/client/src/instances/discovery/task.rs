//! The background task of a [`Discovery`](super::Discovery).

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::sleep;

use super::health::Verdict;
use super::pool::Check;
use super::{Shared, check};
use crate::instances::withdrawn::withdrawn;
use crate::{Client, Settings, Update, Watch};

/// The longest time until a check that is due or late is noticed.
const TICK: Duration = Duration::from_millis(100);

/// The most health checks that run at once.
const CHECKS_MAX: usize = 64;

/// How long the first catalog waits for the settings, which name a version on trial.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(1);

enum Input {
    Catalog(Update),
    Settings(Settings),
    Checked(Check, Verdict),
    /// Instances that a reset lacked, and that turned out to be drained or deregistered.
    Withdrawn(Vec<String>),
    Time,
}

pub(super) async fn run(shared: Arc<Shared>, client: Client, mut watch: Watch) {
    // An empty name would follow every service, and put a balancer on the roster.
    if shared.service.is_empty() {
        shared.pool().apply(&Update::Progress { revision: 0 }, Instant::now());
        return shared.participant.leave().await;
    }
    let mut settings = client.watch_settings();
    let catalog = watch.next().await;
    // Only a new caller waits for its grant. One whose token is revoked later keeps its instances.
    if shared.join_denial().is_some() {
        shared.participant.joined().await;
    }
    let patience = SETTINGS_TIMEOUT.min(client.dispatcher.limit / 2);
    let first = client.dispatcher.within(patience, settings.next()).await;
    let mut inputs: Vec<_> =
        first.map(Input::Settings).into_iter().chain([Input::Catalog(catalog)]).collect();
    let mut task = Task { shared, client, checks: JoinSet::new(), lookups: JoinSet::new() };
    loop {
        task.apply(inputs);
        inputs = vec![tokio::select! {
            update = watch.next() => Input::Catalog(update),
            settings = settings.next() => Input::Settings(settings),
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
}

impl Task {
    fn apply(&mut self, inputs: Vec<Input>) {
        let now = Instant::now();
        let mut pool = self.shared.pool();
        for input in inputs {
            match input {
                Input::Catalog(update) => {
                    pool.apply(&update, now);
                    if matches!(update, Update::Reset { .. }) {
                        // Dropping the set ends the lookups of an earlier reset.
                        self.lookups = JoinSet::new();
                        self.lookups.spawn(Box::pin(withdrawn(self.client.clone(), pool.expired())));
                    }
                }
                Input::Settings(mut all) => {
                    pool.configure(
                        all.revision,
                        all.services.remove(&self.shared.service).unwrap_or_default(),
                        now,
                    );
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
        self.shared.publish(&mut pool, now);
    }
}
