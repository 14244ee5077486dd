//! Deploys one version after another to a second service, and kills its programs and supervisors in between.

use std::time::Duration;

use flux::{Client, DeployOptions, DeployOutcome, DeployPhase, EventKind, Instance, Status, Update};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::super::verdict::RuleViolation;
use super::supervisors::{CRASHES, FIRST_VERSION, Host, SERVICE};
use super::{Log, RETRY};
use crate::deploy_log::{Ended, Event, FAILS, Replacement};

const HOLD: Duration = Duration::from_millis(500);
/// The version of the first deploy, and its hold. A drain that violates P3 must be seen before the last hold ends.
const OPENING_VERSION: &str = "v1";
const OPENING_HOLD: Duration = Duration::from_secs(3);
/// A fault can keep the counts from the leader for a whole hold, so each deploy waits for this many requests.
const MIN_REQUESTS: u32 = 20;
/// How long the hosts may take to run the recorded version. A killed supervisor's records last 10 s.
const SETTLES_WITHIN: Duration = Duration::from_secs(30);

/// The scripted start of every run: one deploy without faults, so that a fault cannot hide a violation.
pub(super) async fn open(client: &Client, hosts: &mut [Host], log: &Log) {
    while Box::pin(check_placements(client, hosts)).await.is_err() {
        sleep(RETRY).await;
    }
    deploy_version(client, hosts, log, OPENING_VERSION).await;
}

/// Deploys versions until `stop`, and at least one. Every second one is broken.
pub(super) async fn deploy(client: &Client, hosts: &mut [Host], log: &Log, stop: &CancellationToken) {
    for number in (2..).take_while(|number| *number == 2 || !stop.is_cancelled()) {
        let host = &mut hosts[number % hosts.len()];
        // A deploy waits 8 s for a killed supervisor, so that is the rarer fault.
        if number % 5 == 0 {
            host.reboot().await
        } else {
            host.kill_program().await
        }
        let version = format!("v{number}{}", [CRASHES, "", FAILS, ""][number % 4]);
        deploy_version(client, hosts, log, &version).await;
    }
}

/// The scripted end of every run: kills a supervisor and a program that no deploy will replace, and checks P5.
pub(super) async fn close(client: &Client, hosts: &mut [Host], log: &Log) -> anyhow::Result<()> {
    hosts[0].reboot().await;
    hosts[1].kill_program().await;
    let (began, deadline) = (log.now(), Instant::now() + SETTLES_WITHIN);
    while let Err(error) = Box::pin(check_placements(client, hosts)).await {
        if Instant::now() >= deadline {
            let what = format!("{SETTLES_WITHIN:?} after the last fault, {error}");
            return Err(RuleViolation::late("P5", began..log.now(), what).into());
        }
        sleep(RETRY).await;
    }
    Ok(())
}

/// Fails unless each host has a placement without a problem, and runs one copy, which has the recorded version and is up.
async fn check_placements(client: &Client, hosts: &[Host]) -> anyhow::Result<()> {
    let deploys = Box::pin(client.deploys(Some(SERVICE))).await?.value;
    let recorded = deploys.first().map_or(FIRST_VERSION, |service| &service.current_version);
    let placements = Box::pin(client.placements(Some(SERVICE))).await?.value;
    let instances = Box::pin(client.list(Some(SERVICE))).await?.value;
    for host in hosts {
        let (address, processes) = (host.address, host.processes());
        let versions: Vec<&str> = processes.iter().map(|process| &*process.version).collect();
        anyhow::ensure!(versions == [recorded], "{address} runs {versions:?} instead of {recorded}");
        let mut up = instances.iter().filter(|it| it.status == Status::Up && it.version == recorded);
        anyhow::ensure!(
            up.any(|it| it.host == address && it.port == processes[0].port),
            "the copy on {address} is not up"
        );
        let placement = placements.iter().find(|placement| placement.host == address);
        let is_well = placement.is_some_and(|it| it.problem.is_empty() && it.ready > 0);
        anyhow::ensure!(is_well, "{address} is listed as {placement:?}");
    }
    Ok(())
}

async fn deploy_version(client: &Client, hosts: &mut [Host], log: &Log, version: &str) {
    let deploy = loop {
        match Box::pin(deploy_once(client, version)).await {
            Ok(deploy) => break deploy,
            Err(error) => info!(%error, "cannot deploy"),
        }
        sleep(RETRY).await;
    };
    let Some(deploy) = deploy else { return };
    hosts.iter_mut().for_each(|host| host.log_versions(log));
    let promoted = deploy.outcome == Some(DeployOutcome::Promoted);
    info!(version, promoted, reason = deploy.reason, "a deploy has ended");
    let vanished = deploy.hosts.into_iter().filter(|host| host.state == "vanished").map(|host| host.name);
    let winner = if promoted { deploy.to_version } else { deploy.from_version };
    log.add(Event::Ended(Ended { deploy: deploy.id, promoted, winner, vanished: vanished.collect() }));
}

/// Returns `None` if an earlier attempt, whose outcome was unknown, has deployed the version.
async fn deploy_once(client: &Client, version: &str) -> Result<Option<flux::Deploy>, flux::Error> {
    let options = DeployOptions::default().min_requests(MIN_REQUESTS);
    let options = match version {
        OPENING_VERSION => options.steps([100]).hold(OPENING_HOLD),
        _ => options.steps([50, 100]).hold(HOLD),
    };
    // The default check would roll it back before the judge sees it.
    let options = if version.ends_with(FAILS) { options.checks([]) } else { options };
    let Some(deploy) = client.deploy(SERVICE, version, options).await?.value.deploy else { return Ok(None) };
    loop {
        let deploy = client.wait_for_deploy(SERVICE, deploy.id, |_| ()).await?;
        if deploy.phase == DeployPhase::Done {
            return Ok(Some(deploy));
        }
        sleep(RETRY).await;
    }
}

/// Records each drain of an old version until `stop`.
pub(super) async fn record_replacements(client: Client, log: Log, stop: CancellationToken) {
    let mut watch = client.watch(Some(SERVICE));
    while let Some(update) = stop.run_until_cancelled(watch.next()).await {
        let Update::Events { events, .. } = update else { continue };
        for flux::Event { kind, instance, .. } in events {
            if (kind, instance.status) == (EventKind::Put, Status::Draining) {
                record_replacement(&client, &instance, &log).await;
            }
        }
    }
}

/// Records which versions the registry has recorded, now that `old` drains.
async fn record_replacement(client: &Client, old: &Instance, log: &Log) {
    let deploys: Vec<_> = loop {
        match Box::pin(client.deploys(Some(SERVICE))).await {
            Ok(answer) => break answer.value.into_iter().flat_map(|service| service.deploys).collect(),
            Err(_) => sleep(RETRY).await,
        }
    };
    // No deploy starts from a version that was rolled back.
    let Some(latest) = deploys.iter().find(|deploy| deploy.from_version == old.version) else { return };
    let promoted = deploys.iter().filter(|deploy| deploy.outcome == Some(DeployOutcome::Promoted));
    let (host, old, new) = (old.host.clone(), old.version.clone(), latest.to_version.clone());
    let recorded = promoted.map(|deploy| deploy.to_version.clone()).collect();
    log.add(Event::Replacement(Replacement { host, old, new, recorded }));
}
