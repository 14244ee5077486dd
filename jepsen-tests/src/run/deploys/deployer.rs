//! Restarts one instance repeatedly: register, ready barrier, guarded drain, pause.
//!
//! A call with an unknown outcome may take effect much later, for example when a paused node resumes. Registrations are
//! therefore conditional and drains name their registration, so that a late call cannot affect the next restart.

use std::time::Duration;

use flux::{Barrier, BarrierOutcome, BarrierReport, Client, Code, Instance, Status, WriteOptions};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::{BALANCERS, Log, RETRY};
use crate::deploy_log::{Drain, Event};

/// Restarts `instance` until `stop`, and leaves it up.
pub(super) async fn run(
    client: Client,
    instance: Instance,
    mut rng: fastrand::Rng,
    log: Log,
    stop: CancellationToken,
) {
    let id = instance.id.as_str();
    loop {
        let reg_rev = Box::pin(register(&client, &instance)).await;
        let (report, _) = Box::pin(confirm(client.ready_barrier(id).reg_rev(reg_rev))).await;
        if report.confirmed as usize == BALANCERS {
            log.add(Event::Ready { reg_rev });
        }
        // The instance receives requests during this pause, so that the drain has some to wait for.
        sleep(Duration::from_millis(rng.u64(50..300))).await;
        if stop.is_cancelled() {
            return;
        }
        let (report, waited_for_budget) = Box::pin(confirm(client.drain(id).reg_rev(reg_rev))).await;
        let confirmed = log.now();
        sleep(Duration::from_millis(rng.u64(200..600))).await;
        log.add(Event::Drain(Drain {
            instance: id.to_owned(),
            waited_for_budget,
            lost: report.lost.into_iter().map(|balancer| balancer.name).collect(),
            confirmed,
            restarted: log.now(),
        }));
    }
}

/// Registers an instance that is absent or draining, and returns its new `reg_rev`.
async fn register(client: &Client, instance: &Instance) -> u64 {
    loop {
        match Box::pin(try_register(client, instance)).await {
            Ok(reg_rev) => return reg_rev,
            Err(error) => info!(%error, "cannot register {}", instance.id),
        }
        sleep(RETRY).await;
    }
}

async fn try_register(client: &Client, instance: &Instance) -> Result<u64, flux::Error> {
    let mod_rev = match Box::pin(client.get(&instance.id)).await {
        // An earlier attempt took effect.
        Ok(answer) if answer.value.status == Status::Up => return Ok(answer.value.reg_rev),
        Ok(answer) => answer.value.mod_rev,
        Err(error) if error.code() == Code::NotFound => 0,
        Err(error) => return Err(error),
    };
    let options = WriteOptions { expected_revision: Some(mod_rev), ..WriteOptions::default() };
    Ok(Box::pin(client.put(instance, options)).await?.value.reg_rev)
}

/// Repeats `barrier` until it is confirmed. Returns the result, and whether the barrier waited for `minReady`.
async fn confirm(barrier: Barrier) -> (BarrierReport, bool) {
    let mut waited_for_budget = false;
    loop {
        let progress = |report: &BarrierReport| {
            waited_for_budget |= report.outcome == BarrierOutcome::BudgetNotMet;
        };
        let result = Box::pin(barrier.clone().wait_with_progress(progress)).await;
        match result {
            Ok(report) if report.is_confirmed() => return (report, waited_for_budget),
            Ok(report) => info!(%report, "a barrier timed out"),
            Err(error) => info!(%error, "a barrier failed"),
        }
        sleep(RETRY).await;
    }
}
