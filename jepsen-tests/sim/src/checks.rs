//! The check workload: persistent instances with TTL checks, and a reader with blocking queries.
//! `checker::check_history` checks the invariants K1 to K4.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use registry_catalog::{CheckKind, Health, Spec};
use registry_core::{
    consensus::test_support::{check, persistent},
    registry::{Caller, Consistency, Registry},
};
use tokio::time::{Instant, sleep};

use crate::{
    actor::Actor,
    checker::Claim,
    cluster::Cluster,
    params::{CHECK_TTL, CHECKED_SERVICE, REMOVE_AFTER, TTL},
    trace::Trace,
};

/// One in this many seeds runs the workload. They are not the seeds of the deploy workload.
const EVERY: u64 = 5;

/// Starts the workload if `seed` has one. It runs until `stop` is set.
pub fn start(seed: u64, cluster: &Cluster, trace: &Trace, stop: &Arc<AtomicBool>) {
    if seed % EVERY != 1 {
        return;
    }
    let mut actor = Actor::new(700, seed, cluster, trace, stop);
    tokio::spawn(report(actor.fork(701), "checked"));
    tokio::spawn(report(actor.fork(702), "Checked"));
    tokio::spawn(read(actor));
}

/// Registers an instance and reports its check, often close to a deadline.
async fn report(mut actor: Actor, service: &str) {
    let kind = CheckKind::Ttl { ttl_ms: CHECK_TTL.as_millis() as u32 };
    let checks = vec![check("ttl", kind, Health::Critical, Some(REMOVE_AFTER.as_millis() as u64))];
    let spec = persistent(&format!("checked-{}", actor.number), service, checks);
    let (mut spec, mut registered) = (Spec { ttl_ms: TTL.as_millis() as u32, ..spec }, false);
    while !actor.stopped() {
        let (id, called) = (spec.id.clone(), actor.trace.now());
        if !registered || actor.rng.u32(..8) == 0 {
            spec.weight = actor.rng.u32(1..=2);
            let register =
                async |registry: Registry| registry.register(spec.clone(), None, Caller::default()).await;
            let Some(answer) = actor.call("register", Duration::ZERO, register).await else { continue };
            actor.checker().checks(|history| history.registered(answer.value.reg_rev, called));
            registered = true;
        } else {
            let health =
                [Health::Warning, Health::Critical].get(actor.rng.usize(..8)).copied().unwrap_or_default();
            let instance = id.clone();
            let report = async |registry: Registry| {
                registry.report_check(instance, "ttl", health, "", Caller::default()).await
            };
            let answer = actor.call("report", Duration::ZERO, report).await;
            registered = answer.is_some();
            let Some(answer) = answer else { continue };
            actor.checker().count(|counts| counts.reports += 1);
            actor.checker().checks(|history| history.reported(id, answer.header.revision, called));
        }
        let pause = match actor.rng.u32(..8) {
            0 | 1 => CHECK_TTL + actor.up_to_ms(150),
            2 => CHECK_TTL + REMOVE_AFTER + actor.up_to_ms(300),
            _ => actor.up_to_ms(500),
        };
        sleep(pause).await;
    }
}

/// Follows the service with blocking queries on random nodes.
async fn read(mut actor: Actor) {
    const WAIT: Duration = Duration::from_millis(500);
    let mut known = 0;
    while !actor.stopped() {
        let query = async |registry: Registry| {
            let deadline = Instant::now() + WAIT;
            registry.wait_for_change(Some(CHECKED_SERVICE), known, deadline, None).await?;
            Ok((Instant::now() < deadline, registry.lookup(Some(CHECKED_SERVICE), Consistency::Stale).await?))
        };
        let Some((early, answer)) = actor.call("look up", WAIT, query).await else { continue };
        if early && answer.value.revision == known {
            actor.checker().violated(format!("K4: a blocking query at {known} ended early without a change"));
        }
        known = answer.value.revision;
        actor.checker().answered(
            0,
            false,
            Claim::Lookup { revision: answer.header.revision, found: answer.value },
        );
        sleep(actor.up_to_ms(100)).await;
    }
}
