//! A simulated instance that is replaced over and over: it registers, waits until it is ready, drains and deregisters.

use std::time::Duration;

use registry_catalog::{InstanceId, Origin, Spec};
use registry_core::registry::{Caller, Drained, Registry};
use registry_deploys::barriers::Barrier;
use tokio::time::{Instant, sleep};

use crate::{
    actor::Actor,
    params::{FORCED, TTL, deployed_service},
};

/// The number of calls after which an instance gives up on a barrier.
const ATTEMPTS: usize = 6;

/// Runs one instance after another until the workload stops.
pub async fn run(mut actor: Actor) {
    let client = format!("deployer-{}", actor.number);
    for seq in 1.. {
        if actor.stopped() {
            return;
        }
        let id = InstanceId::new(format!("deployed-{}-{seq}", actor.number)).expect("a valid id");
        let spec =
            Spec { ttl_ms: TTL.as_millis() as u32, ..Spec::new(id.clone(), deployed_service(), "http://u") };
        let caller =
            Caller { origin: Some(Origin { client: client.as_str().into(), seq }), ..Caller::default() };
        let register = async |registry: Registry| registry.register(spec, None, caller).await;
        let Some(registered) = actor.call("register", Duration::ZERO, register).await else { continue };
        let (reg_rev, heart) = (registered.value.reg_rev, actor.fork(actor.number));
        tokio::select! {
            biased;
            () = serve_and_drain(&mut actor, &id, reg_rev) => {}
            () = keep_alive(heart, &id, reg_rev) => {}
        }
        let deregister =
            async |registry: Registry| registry.deregister(id, Some(reg_rev), Caller::default()).await;
        actor.call("deregister", Duration::ZERO, deregister).await;
    }
}

/// Sends heartbeats until the lease is lost or the workload stops.
async fn keep_alive(mut actor: Actor, id: &InstanceId, reg_rev: u64) {
    loop {
        sleep(TTL / 3).await;
        let beats = vec![(id.clone(), Some(reg_rev))];
        let beat = async |registry: Registry| registry.heartbeat(beats).await;
        if actor.stopped()
            || actor.call("beat", Duration::ZERO, beat).await.is_some_and(|it| it.value == [false])
        {
            return;
        }
    }
}

async fn serve_and_drain(actor: &mut Actor, id: &InstanceId, reg_rev: u64) {
    for _ in 0..ATTEMPTS {
        let (deadline, id) = (actor.up_to_ms(1_000), id.clone());
        let barrier = Barrier::Ready { id, reg_rev: Some(reg_rev), reachable_only: actor.rng.bool() };
        let wait = async |registry: Registry| registry.wait_for(barrier, deadline, Default::default()).await;
        if let Some(ready) = actor.call("wait", deadline, wait).await.filter(|ready| ready.value.holds) {
            if ready.value.lost.is_empty() {
                actor.checker().ledger().ready(reg_rev);
            }
            break;
        }
    }
    sleep(actor.up_to_ms(500)).await;
    let mut force = false;
    for _ in 0..ATTEMPTS {
        let deadline = if actor.rng.u32(..4) == 0 { Duration::ZERO } else { actor.up_to_ms(1_500) };
        let caller = Caller { why: if force { FORCED } else { "" }.to_owned(), ..Caller::default() };
        let (began, own) = (Instant::now(), id.clone());
        let drain =
            async |registry: Registry| registry.drain(own, Some(reg_rev), force, deadline, caller).await;
        let Some(drained) = actor.call("drain", 2 * deadline, drain).await else { continue };
        let checker = actor.checker().clone();
        match drained.value {
            Drained::Barrier(verdict) if verdict.holds => {
                checker.count(|counts| counts.drains += 1);
                checker.count(|counts| counts.drains_with_lost += u64::from(!verdict.lost.is_empty()));
                return checker
                    .ledger()
                    .drained(reg_rev, verdict.lost.into_iter().map(|lost| lost.id).collect());
            }
            Drained::Barrier(_) => {}
            Drained::BudgetNotMet(_) => {
                checker.count(|counts| counts.budget_waits += 1);
                if began.elapsed() < deadline {
                    checker.violated(format!(
                        "P2: the drain of {id} gave up before its deadline of {deadline:?}"
                    ));
                }
                // A shutdown goes ahead after its deadline.
                force = actor.rng.bool();
            }
        }
    }
}
