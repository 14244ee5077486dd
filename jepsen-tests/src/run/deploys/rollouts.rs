//! Deploys one version after another to a second service, whose hosts follow it as `registryctl run --follow` does.

use std::net::Ipv4Addr;
use std::time::Duration;

use flux::{
    Assignment, Client, CopyReport, CopyState, DeployOptions, DeployOutcome, FOLLOWER_KEY, Follower,
    Instance, Registration,
};
use tokio::net::TcpListener;
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::info;

use super::{Log, RETRY, TTL, requests};
use crate::deploy_log::{Ended, Event, Replacement};

const SERVICE: &str = "app";
const FIRST_VERSION: &str = "v0";
pub(super) const HOSTS: [&str; 3] = ["host-1", "host-2", "host-3"];
const HOLD: Duration = Duration::from_millis(500);
/// How long a copy takes to exit after its drain. A deploy that does not wait for it is seen to end within this time.
const EXIT_TIME: Duration = Duration::from_millis(700);
const BARRIER_DEADLINE: Duration = Duration::from_secs(30);

/// The scripted start of every run: one deploy without faults, so that a fault cannot hide a violation.
pub(super) async fn open(client: &Client, log: &Log) {
    while !Box::pin(client.list(Some(SERVICE))).await.is_ok_and(|list| list.value.len() == HOSTS.len()) {
        sleep(RETRY).await;
    }
    deploy_version(client, log, "v1").await;
}

/// Deploys versions until `stop`, and at least one. The first and every second one fail to start on one host.
pub(super) async fn deploy(client: Client, log: Log, stop: CancellationToken) {
    for number in (2..).take_while(|number| *number == 2 || !stop.is_cancelled()) {
        let version = format!("v{number}{}", if number % 2 == 0 { "-broken" } else { "" });
        deploy_version(&client, &log, &version).await;
    }
}

async fn deploy_version(client: &Client, log: &Log, version: &str) {
    let deploy = loop {
        match Box::pin(deploy_once(client, version)).await {
            Ok(deploy) => break deploy,
            Err(error) => info!(%error, "cannot deploy"),
        }
        sleep(RETRY).await;
    };
    let Some(deploy) = deploy else { return };
    let promoted = deploy.outcome == Some(DeployOutcome::Promoted);
    let vanished = deploy.hosts.into_iter().filter(|host| host.state == "vanished").map(|host| host.name);
    let winner = if promoted { deploy.to_version } else { deploy.from_version };
    log.add(Event::Ended(Ended { deploy: deploy.id, promoted, winner, vanished: vanished.collect() }));
}

/// Returns `None` if an earlier attempt, whose outcome was unknown, has deployed the version.
async fn deploy_once(client: &Client, version: &str) -> Result<Option<flux::Deploy>, flux::Error> {
    let options = DeployOptions::default().steps([50, 100]).hold(HOLD);
    let Some(deploy) = client.deploy(SERVICE, version, options).await?.value.deploy else { return Ok(None) };
    client.wait_for_deploy(SERVICE, deploy.id, |_| ()).await.map(Some)
}

struct Host {
    name: &'static str,
    client: Client,
    log: Log,
    follower: Follower,
    copies: Vec<RunningCopy>,
}

struct RunningCopy {
    version: String,
    registration: Registration,
    _server: DropGuard,
}

/// Runs one host until `stop`.
pub(super) async fn follow(name: &'static str, client: Client, log: Log, stop: CancellationToken) {
    let mut host =
        Host { name, follower: client.follow_deploys(SERVICE, name), client, log, copies: Vec::new() };
    let follow = async {
        loop {
            let assignment = host.follower.next().await;
            Box::pin(host.converge(&assignment)).await;
        }
    };
    stop.run_until_cancelled(Box::pin(follow)).await;
}

impl Host {
    async fn converge(&mut self, assignment: &Assignment) {
        let version =
            Some(&*assignment.version).filter(|version| !version.is_empty()).unwrap_or(FIRST_VERSION);
        let candidate = assignment.candidate.as_deref();
        let broken = candidate.filter(|version| version.ends_with("broken") && self.name == HOSTS[0]);
        for wanted in [Some(version), candidate.filter(|_| broken.is_none())].into_iter().flatten() {
            if self.copies.iter().all(|copy| copy.version != wanted) {
                self.report(assignment, CopyReport::new(wanted, CopyState::Starting).into());
                let copy = Box::pin(self.start(wanted)).await;
                self.copies.push(copy);
            }
        }
        let is_unwanted = |copy: &RunningCopy| copy.version != version && Some(&*copy.version) != candidate;
        while let Some(index) = self.copies.iter().position(is_unwanted) {
            let copy = self.copies.remove(index);
            // The first copy is the oldest.
            if index == 0 {
                Box::pin(self.record_replacement(&copy.version, version)).await;
            }
            self.report(assignment, CopyReport::new(&copy.version, CopyState::Stopping).into());
            Box::pin(self.stop(copy)).await;
        }
        self.report(assignment, broken.map(|version| CopyReport::new(version, CopyState::Failed)));
    }

    fn report(&self, assignment: &Assignment, other: Option<CopyReport>) {
        let ready = self.copies.iter().map(|copy| CopyReport::new(&copy.version, CopyState::Ready));
        self.follower.report(assignment, ready.chain(other).collect());
    }

    async fn start(&self, version: &str) -> RunningCopy {
        self.log.add(Event::Started { host: self.name.to_owned(), version: version.to_owned() });
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a loopback port is free");
        let (id, port) =
            (format!("{}-{version}", self.name), listener.local_addr().expect("it is bound").port());
        let server = CancellationToken::new();
        tokio::spawn(requests::serve(listener, id.clone(), self.log.clone(), server.clone()));
        let instance = Instance::new(SERVICE, "127.0.0.1", port).id(&id).ttl(TTL).version(version);
        let instance = instance.meta(FOLLOWER_KEY, self.follower.id());
        let registration = Box::pin(self.client.register(instance)).await.expect("the instance is valid");
        let barrier = || self.client.ready_barrier(&id).reachable_only().deadline(BARRIER_DEADLINE);
        while !Box::pin(barrier().wait()).await.is_ok_and(|report| report.is_confirmed()) {
            sleep(RETRY).await;
        }
        RunningCopy { version: version.to_owned(), registration, _server: server.drop_guard() }
    }

    async fn stop(&self, copy: RunningCopy) {
        if let Err(error) = Box::pin(copy.registration.drain(BARRIER_DEADLINE, |_| ())).await {
            info!(%error, "cannot drain");
        }
        sleep(EXIT_TIME).await;
        if let Err(error) = Box::pin(copy.registration.deregister()).await {
            info!(%error, "cannot deregister");
        }
        self.log.add(Event::Stopped { host: self.name.to_owned(), version: copy.version });
    }

    /// Records which versions the registry has recorded, now that this host has been told to stop its old one.
    async fn record_replacement(&self, old: &str, new: &str) {
        let deploys = loop {
            match Box::pin(self.client.deploys(Some(SERVICE))).await {
                Ok(answer) => break answer.value.into_iter().flat_map(|service| service.deploys),
                Err(_) => sleep(RETRY).await,
            }
        };
        let promoted = deploys.filter(|deploy| deploy.outcome == Some(DeployOutcome::Promoted));
        let (host, old, new) = (self.name.to_owned(), old.to_owned(), new.to_owned());
        let recorded = promoted.map(|deploy| deploy.to_version).collect();
        self.log.add(Event::Replacement(Replacement { host, old, new, recorded }));
    }
}
