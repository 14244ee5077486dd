//! Runs the HTTP and TCP health checks of instances while this node leads. It needs `--run-checks`.
//!
//! `registry_core::health` says which checks exist and commits their changes of health. `target` decides where a check
//! may connect, `probe` runs it once, and `tls` configures HTTPS.

mod probe;
mod target;
mod tls;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use registry_catalog::{CheckKind, Spec};
use registry_core::{
    health::{Probe, Probes},
    registry::Error,
};
use registry_formats::consul::Streak;
use tokio::{task::block_in_place, time::sleep};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use self::probe::Prober;
pub use self::{probe::PROBES_MAX, target::Policy};

/// The shortest interval between two probes of one check. It bounds the load that one registration can cause.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The delay between the first probes of checks that start together, as all do after an election.
const START_SPACING: Duration = Duration::from_millis(1);

/// Fails if `spec` has an HTTP or TCP check that this node would not run.
pub fn permit(spec: &Spec, run_checks: bool, policy: &Policy) -> Result<(), Error> {
    for check in spec.checks().iter().filter(|check| interval(&check.kind).is_some()) {
        let invalid = |why: String| Error::Invalid { field: format!("check {:?}", check.id.as_str()), why };
        if !run_checks {
            let why = "is an HTTP or TCP check, which this registry does not run; use a TTL check, or start every node \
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
    loop {
        // Boxed so that a waiting check does not hold the memory of a connection.
        if let Some((health, output)) = Box::pin(prober.probe(&probe.record.spec, &probe.check.kind)).await
            && let Some(health) = streak.count(health)
        {
            Box::pin(probes.report(&probe, health, &output)).await;
        }
        sleep(interval).await;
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
