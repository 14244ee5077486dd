//! Restarts one instance repeatedly: register, ready barrier, guarded drain, pause.
//!
//! A call with an unknown outcome may take effect much later, for example when a paused node resumes. Registrations are
//! therefore conditional and drains name their registration, so that a late call cannot affect the next restart.

use std::time::Duration;

use flux::{Barrier, BarrierOutcome, BarrierReport, Client, Code, Instance, Status, WriteOptions};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::{BALANCERS, Log, MIN_READY, RETRY};
use crate::deploy_log::{Drain, Event};

/// The requests that the opening waits for. Each balancer's round robin then passes every instance several times.
const OPENING_REQUESTS: usize = 100;

/// Restarts `instance` until `stop`, and leaves it up.
pub(super) async fn run(
    client: Client,
    instance: Instance,
    mut rng: fastrand::Rng,
    log: Log,
    stop: CancellationToken,
) {
    loop {
        let reg_rev = Box::pin(make_ready(&client, &instance, &log)).await;
        // The instance receives requests during this pause, so that the drain has some to wait for.
        sleep(Duration::from_millis(rng.u64(50..300))).await;
        if stop.is_cancelled() {
            return;
        }
        let drain = Box::pin(drain(&client, &instance, reg_rev, &log, || ())).await;
        sleep(Duration::from_millis(rng.u64(200..600))).await;
        log.add(Event::Drain(Drain { restarted: log.now(), ..drain }));
    }
}

/// The scripted start of every run, which tests both invariants without depending on timing. It drains as many
/// instances as `minReady` allows and keeps them drained under load. It then asks for one more drain, and restarts the
/// others only when that one waits or is confirmed.
pub(super) async fn open(client: &Client, instances: &[Instance], log: &Log) {
    let mut ready = Vec::new();
    for instance in instances {
        ready.push((instance, Box::pin(make_ready(client, instance, log)).await));
    }
    let (allowed, others) = ready.split_at(instances.len() - MIN_READY as usize);
    let mut drains = Vec::new();
    for (instance, reg_rev) in allowed {
        drains.push(Box::pin(drain(client, instance, *reg_rev, log, || ())).await);
    }
    let drained = log.now();
    while log.requests_since(drained) < OPENING_REQUESTS {
        sleep(RETRY).await;
    }
    let (instance, reg_rev) = others[0];
    let is_decided = CancellationToken::new();
    let one_more = async {
        let drain = Box::pin(drain(client, instance, reg_rev, log, || is_decided.cancel())).await;
        is_decided.cancel();
        drain
    };
    let restarts = async {
        is_decided.cancelled().await;
        for (drain, (instance, _)) in drains.into_iter().zip(allowed) {
            log.add(Event::Drain(Drain { restarted: log.now(), ..drain }));
            Box::pin(make_ready(client, instance, log)).await;
        }
    };
    let (drain, ()) = tokio::join!(one_more, restarts);
    log.add(Event::Drain(Drain { restarted: log.now(), ..drain }));
}

/// Registers `instance`, waits until it is ready, and returns its `reg_rev`.
async fn make_ready(client: &Client, instance: &Instance, log: &Log) -> u64 {
    let reg_rev = Box::pin(register(client, instance)).await;
    let (report, _) = Box::pin(confirm(client.ready_barrier(&instance.id).reg_rev(reg_rev), || ())).await;
    if report.confirmed as usize == BALANCERS {
        log.add(Event::Ready { reg_rev });
    }
    reg_rev
}

/// Drains `instance`. The caller sets `restarted` and logs the result.
async fn drain(
    client: &Client,
    instance: &Instance,
    reg_rev: u64,
    log: &Log,
    on_budget_wait: impl Fn(),
) -> Drain {
    let barrier = client.drain(&instance.id).reg_rev(reg_rev);
    let (report, waited_for_budget) = Box::pin(confirm(barrier, on_budget_wait)).await;
    let (lost, confirmed) = (report.lost.into_iter().map(|balancer| balancer.name).collect(), log.now());
    Drain { instance: instance.id.clone(), waited_for_budget, lost, confirmed, restarted: confirmed }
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
async fn confirm(barrier: Barrier, on_budget_wait: impl Fn()) -> (BarrierReport, bool) {
    let mut waited_for_budget = false;
    loop {
        let progress = |report: &BarrierReport| {
            if report.outcome == BarrierOutcome::BudgetNotMet {
                waited_for_budget = true;
                on_budget_wait();
            }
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
