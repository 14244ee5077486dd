//! Runs the HTTP, TCP and gRPC health checks of instances while this node leads. It needs `--run-checks`.
//!
//! `registry_core::health` says which checks exist and commits their changes of health. `target` decides where a check
//! may connect, `probe` runs it once, `lanes` limits the probes in progress, and `tls` configures TLS.

mod lanes;
mod probe;
mod target;
mod tls;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use registry_catalog::{CheckKind, Health, Spec};
use registry_core::{
    health::{Probe, Probes},
    registry::Error,
};
use registry_formats::consul::Streak;
use tokio::{
    task::block_in_place,
    time::{Instant, sleep},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tracing::info;

use self::probe::{Pace, Prober};
pub use self::{lanes::PROBES_MAX, target::Policy};

/// The shortest interval between two probes of one check. It bounds the load that one registration can cause.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The delay between the first probes of checks that start together, as all do after an election.
const START_SPACING: Duration = Duration::from_millis(1);

/// A check whose health stays the same changes its output at most twice in this time, because each change is a write.
const OUTPUT_INTERVAL: Duration = Duration::from_secs(30);

/// Fails if `spec` has a check that this node would not run.
pub fn permit(spec: &Spec, run_checks: bool, policy: &Policy) -> Result<(), Error> {
    for check in spec.checks().iter().filter(|check| interval(&check.kind).is_some()) {
        let invalid = |why: String| Error::Invalid { field: format!("check {:?}", check.id.as_str()), why };
        if !run_checks {
            let why = "is an HTTP, TCP or gRPC check, which this registry does not run; use a TTL check, or start every node \
                       with --run-checks";
            return Err(invalid(why.to_owned()));
        }
        policy.target(spec, &check.kind).map_err(|refusal| invalid(refusal.to_string()))?;
    }
    Ok(())
}

/// Keeps one task for each check of `probes`, until `stop` is cancelled.
pub async fn run(mut probes: Probes, policy: Policy, stop: CancellationToken) {
    let prober = Arc::new(block_in_place(|| Prober::new(policy)));
    let mut tasks = HashMap::new();
    while let Some(wanted) = stop.run_until_cancelled(probes.changed()).await {
        let keys: HashSet<_> = wanted.iter().map(|probe| &probe.key).collect();
        tasks.retain(|key, _| keys.contains(key));
        let mut delay = Duration::ZERO;
        for probe in wanted {
            tasks.entry(probe.key.clone()).or_insert_with(|| {
                let task = tokio::spawn(repeat(probes.clone(), prober.clone(), probe, delay));
                delay += START_SPACING;
                AbortOnDropHandle::new(task)
            });
        }
    }
}

/// Runs one check forever. The interval starts when a probe ends, so probes of a slow instance never overlap.
async fn repeat(probes: Probes, prober: Arc<Prober>, probe: Probe, delay: Duration) {
    let Some(interval) = interval(&probe.check.kind) else { return };
    sleep(delay.min(interval)).await;
    let mut streak = Streak::new(&probe.record.spec, &probe.check);
    let (mut pace, mut shown) = (Pace::default(), Shown::default());
    loop {
        // Boxed so that a waiting check does not hold the memory of a connection.
        if let Some((health, output)) =
            Box::pin(prober.probe(&probe.record.spec, &probe.check.kind, &mut pace)).await
            && let Some(health) = streak.count(health)
        {
            if shown.update(health, output, Instant::now()) && health != Health::Passing {
                let (instance, check) = (probe.record.spec.id.as_str(), probe.check.id.as_str());
                info!(instance, check, output = shown.output, "a health check failed");
            }
            Box::pin(probes.report(&probe, health, &shown.output)).await;
        }
        sleep(interval).await;
    }
}

/// The result that is reported for a check.
#[derive(Default)]
struct Shown {
    health: Option<Health>,
    output: String,
    /// The times of the last two changes of the output alone, oldest first.
    changed: [Option<Instant>; 2],
}

impl Shown {
    /// Takes a result, and returns whether it replaces the previous one.
    fn update(&mut self, health: Health, output: String, now: Instant) -> bool {
        if self.health == Some(health) {
            if self.output == output || self.changed[0].is_some_and(|at| now < at + OUTPUT_INTERVAL) {
                return false;
            }
            self.changed = [self.changed[1], Some(now)];
        }
        (self.health, self.output) = (Some(health), output);
        true
    }
}

/// Returns the interval of a check that the registry runs, or `None` for another kind.
fn interval(kind: &CheckKind) -> Option<Duration> {
    match kind {
        CheckKind::Http { interval_ms, .. }
        | CheckKind::Tcp { interval_ms, .. }
        | CheckKind::Grpc { interval_ms, .. } => {
            Some(Duration::from_millis((*interval_ms).into()).max(INTERVAL_MIN))
        }
        CheckKind::Reported | CheckKind::Ttl { .. } => None,
    }
}
