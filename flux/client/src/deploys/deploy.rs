//! The options of a deploy, and its state as the registry reports it.

use std::fmt;
use std::time::Duration;

use proto::registry::v1 as wire;
use serde::Serialize;

use crate::deploys::deploy_routing::DeployPhase;

/// The options of [`Client::deploy`](crate::Client::deploy).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeployOptions(pub(crate) wire::StartDeployRequest);

impl DeployOptions {
    /// Sets the new version's increasing shares in percent. The default is 10, 50 and 100.
    pub fn steps(mut self, steps: impl IntoIterator<Item = u32>) -> DeployOptions {
        self.0.steps = steps.into_iter().collect();
        self
    }

    /// Sets the duration of the trial and of each step. The default is 20 s, or 10 s for a restart.
    pub fn hold(mut self, hold: Duration) -> DeployOptions {
        self.0.hold_ms = Some(millis(hold));
        self
    }

    /// Sets by how much the new version's failure share may exceed the old one's, from 0 to 1. The default is 0.01.
    pub fn max_errors(mut self, margin: f64) -> DeployOptions {
        // The registry rejects the maximum, and so a margin that is negative or not a number.
        self.0.max_errors_ppm = Some(if margin >= 0.0 { (margin * 1e6).round() as u32 } else { u32::MAX });
        self
    }

    /// Rolls back if the new version's p95 latency is above `limit`.
    pub fn max_latency(mut self, limit: Duration) -> DeployOptions {
        self.0.max_latency_ms = millis(limit).max(1);
        self
    }

    /// Waits for a promotion before the step to 100 % if the new version has had fewer requests.
    pub fn min_requests(mut self, requests: u32) -> DeployOptions {
        self.0.min_requests = requests;
        self
    }

    /// Always waits for a promotion before the step to 100 %.
    pub fn manual(mut self) -> DeployOptions {
        self.0.manual = true;
        self
    }

    /// Does not keep browsers on their version with a cookie.
    pub fn no_pin(mut self) -> DeployOptions {
        self.0.no_pin = true;
        self
    }

    /// Sets how long the new version may take to become ready everywhere. The default is 10 minutes.
    pub fn start_timeout(mut self, timeout: Duration) -> DeployOptions {
        self.0.start_timeout_ms = Some(millis(timeout));
        self
    }

    /// Sets the paths that each host requests from its old and its new copy. Without any, it makes no such request. The
    /// default is the route's path or `/`.
    pub fn checks(mut self, paths: impl IntoIterator<Item = String>) -> DeployOptions {
        self.0.checks = paths.into_iter().collect();
        self.0.no_checks = self.0.checks.is_empty();
        self
    }

    /// Accepts a fall in the share of successful responses, and a check that gets a status from 400 to 499.
    pub fn allow_status_change(mut self) -> DeployOptions {
        self.0.allow_status_change = true;
        self
    }

    /// Keeps the old version running for this long after the promotion, for its assets and for a rollback. The default is
    /// the `--standby` of the service's supervisors, or none.
    pub fn standby(mut self, duration: Duration) -> DeployOptions {
        self.0.standby_ms = millis(duration);
        self.0.no_standby = duration.is_zero();
        self
    }

    /// Holds the requests, and stops the old version before the new one starts.
    pub fn stop_first(mut self) -> DeployOptions {
        self.0.stop_first = true;
        self
    }

    /// Makes the call wait for up to six hours for a running deploy, and for those that were queued earlier.
    pub fn queue(mut self) -> DeployOptions {
        self.0.queued_ms = Some(0);
        self
    }

    /// Goes ahead although no balancer is connected.
    /// Without it, the call then fails with [`Code::LostBalancers`](crate::Code::LostBalancers).
    pub fn ignore_lost_balancers(mut self) -> DeployOptions {
        self.0.ignore_lost_balancers = true;
        self
    }
}

fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

/// The result of a call that starts, promotes or rolls back a deploy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct DeployChange {
    /// Whether the call changed anything. It is also false if an attempt whose response was lost made the change.
    pub changed: bool,
    /// The recorded version.
    pub current_version: String,
    /// The deploy that the call concerns. `None` if the service already had the version.
    pub deploy: Option<Deploy>,
}

/// The versions and deploys of one service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ServiceDeploys {
    /// The service.
    pub service: String,
    /// The version that supervisors run.
    pub current_version: String,
    /// The version before it, or empty.
    pub previous_version: String,
    /// The version that is on standby, or empty.
    pub standby_version: String,
    /// Up to 20 deploys, newest first.
    pub deploys: Vec<Deploy>,
}

/// One deploy of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Deploy {
    /// Counts the service's deploys from 1.
    pub id: u64,
    /// The service.
    pub service: String,
    /// The old version, or empty if the service had none.
    pub from_version: String,
    /// The new version.
    pub to_version: String,
    /// The current phase.
    pub phase: DeployPhase,
    /// The new version's percentage: of the safe requests in the trial, and otherwise of all.
    pub share: u32,
    /// Set once it is decided. It is complete when the phase is [`DeployPhase::Done`].
    pub outcome: Option<DeployOutcome>,
    /// Whether it waits for a promotion or a rollback.
    pub awaits_promotion: bool,
    /// The evidence for a rollback, or why it waits for a promotion.
    pub reason: String,
    /// Whether the new version has had enough requests to be judged.
    pub judged: bool,
    /// For a return to an earlier version, the deploy that it undoes. Otherwise 0.
    pub undoes: u64,
    /// What it is waiting for. Empty during a hold and at the end.
    pub waiting_for: String,
    /// What is left of the current hold.
    #[serde(rename = "hold_left_ms", serialize_with = "crate::values::instance::as_millis")]
    pub hold_left: Duration,
    /// The duration of each hold.
    pub hold: Duration,
    /// The stages so far. The last is the current one.
    pub stages: Vec<DeployStage>,
    /// The hosts, those that need attention first: up to 100 while it runs, and 16 afterwards.
    pub hosts: Vec<DeployHost>,
    /// Facts that limit what the result means.
    pub notes: Vec<String>,
    /// The ids of the losing version's instances that other tools started, and must now stop.
    pub to_stop: Vec<String>,
    /// The actor.
    pub by: String,
    /// The name of the actor's token. It is empty without authentication.
    pub identity: String,
    /// The actor's reason.
    pub why: String,
    /// Whether it replaces the copies host by host, and keeps the version. It counts as rolled back if it stops early.
    pub restart: bool,
    /// Whether it deployed the running version, and found nothing to replace.
    pub unchanged: bool,
    /// Whether the service's copies are workers, which get no requests.
    pub workers: bool,
    /// Whether the old version stops before the new one starts.
    pub stop_first: bool,
    /// How long the old version keeps running after the promotion.
    #[serde(rename = "standby_ms", serialize_with = "crate::values::instance::as_millis")]
    pub standby: Duration,
    /// The last lines of the copy or command that failed, or empty. Only a holder of `deploy` gets them.
    pub output: String,
    /// The host that they come from.
    pub output_host: String,
}

/// The result of a deploy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DeployOutcome {
    /// The new version is the recorded one.
    Promoted,
    /// The old version stays.
    RolledBack,
}

/// A period of a deploy with one phase and one share, and the requests in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct DeployStage {
    /// The phase.
    pub phase: DeployPhase,
    /// As in [`Deploy::share`].
    pub share: u32,
    /// When it began, in Unix milliseconds.
    pub began_at_ms: u64,
    /// The old version's requests.
    pub old_requests: u64,
    /// How many of them failed.
    pub old_failures: u64,
    /// The new version's requests.
    pub new_requests: u64,
    /// How many of them failed.
    pub new_failures: u64,
}

/// A supervisor, or the instances that other tools have started at one address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct DeployHost {
    /// Its name or address.
    pub name: String,
    /// Whether it is a supervisor.
    pub follows: bool,
    /// Its progress.
    pub state: DeployHostState,
    /// The reason for the state, or empty.
    pub detail: String,
}

/// The progress of a [`DeployHost`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DeployHostState {
    /// It has no copy of the new version.
    Waiting,
    /// Its copy is not ready yet.
    Starting,
    /// Its copy is ready.
    Ready,
    /// Its copy could not start, or has exited.
    Failed,
    /// It has stopped reporting, and is not waited for.
    Vanished,
    /// It still runs the losing version.
    Stopping,
    /// It runs only the winning version.
    Done,
}

impl DeployHostState {
    fn from_wire(state: wire::deploy_host::State) -> DeployHostState {
        use wire::deploy_host::State;
        match state {
            State::Unspecified | State::Waiting => DeployHostState::Waiting,
            State::Starting => DeployHostState::Starting,
            State::Ready => DeployHostState::Ready,
            State::Failed => DeployHostState::Failed,
            State::Vanished => DeployHostState::Vanished,
            State::Stopping => DeployHostState::Stopping,
            State::Done => DeployHostState::Done,
        }
    }
}

/// Writes the name that it has in JSON.
impl fmt::Display for DeployHostState {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(out)
    }
}

impl From<wire::DeployResponse> for DeployChange {
    fn from(response: wire::DeployResponse) -> DeployChange {
        let wire::DeployResponse { changed, current_version, deploy, .. } = response;
        DeployChange { changed, current_version, deploy: deploy.map(Deploy::from) }
    }
}

impl From<wire::ServiceDeploys> for ServiceDeploys {
    fn from(entry: wire::ServiceDeploys) -> ServiceDeploys {
        let wire::ServiceDeploys {
            service, current_version, previous_version, standby_version, deploys, ..
        } = entry;
        let deploys = deploys.into_iter().map(Deploy::from).collect();
        ServiceDeploys { service, current_version, previous_version, standby_version, deploys }
    }
}

impl From<wire::Deploy> for Deploy {
    fn from(deploy: wire::Deploy) -> Deploy {
        let outcome = match deploy.outcome() {
            wire::deploy::Outcome::Promoted => Some(DeployOutcome::Promoted),
            wire::deploy::Outcome::RolledBack => Some(DeployOutcome::RolledBack),
            _ => None,
        };
        let stage = |stage: wire::DeployStage| DeployStage {
            phase: DeployPhase::from_wire(stage.phase()),
            share: stage.share,
            began_at_ms: stage.began_at_ms,
            old_requests: stage.old_requests,
            old_failures: stage.old_failures,
            new_requests: stage.new_requests,
            new_failures: stage.new_failures,
        };
        let host = |host: wire::DeployHost| DeployHost {
            state: DeployHostState::from_wire(host.state()),
            name: host.name,
            follows: host.follows,
            detail: host.detail,
        };
        Deploy {
            phase: DeployPhase::from_wire(deploy.phase()),
            id: deploy.id,
            service: deploy.service,
            from_version: deploy.from_version,
            to_version: deploy.to_version,
            share: deploy.share,
            outcome,
            awaits_promotion: deploy.awaits_promotion,
            reason: deploy.reason,
            judged: deploy.judged,
            undoes: deploy.undoes,
            waiting_for: deploy.waiting_for,
            hold_left: Duration::from_millis(deploy.hold_left_ms.into()),
            stages: deploy.stages.into_iter().map(stage).collect(),
            hosts: deploy.hosts.into_iter().map(host).collect(),
            notes: deploy.notes,
            to_stop: deploy.to_stop,
            by: deploy.by,
            identity: deploy.identity,
            why: deploy.why,
            restart: deploy.restart,
            unchanged: deploy.unchanged,
            workers: deploy.workers,
            hold: Duration::from_millis(deploy.hold_ms.into()),
            stop_first: deploy.stop_first,
            output: deploy.output,
            output_host: deploy.output_host,
            standby: Duration::from_millis(deploy.standby_ms.into()),
        }
    }
}
