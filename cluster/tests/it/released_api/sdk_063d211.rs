//! What `flux`, `flux::cli` and the backup format gained in commit 063d211. Only the tests are run.

use std::{collections::BTreeMap, ffi::OsString, fmt::Debug, process::ExitCode, time::Duration};

use flux::{
    Answer, Assignment, AttemptTally, BarrierReport, Client, CopyReport, CopyState, Deploy, DeployChange,
    DeployHost, DeployOptions, DeployOutcome, DeployPhase, DeployRouting, DeployStage, Error, Follower,
    InstanceTraffic, RouteAtBalancer, RouteInfo, RouteList, RouteState, RoutesChange, RoutesChanged,
    ServiceDeploys, ServiceSettings, ServiceTraffic, SettingsChange, Traffic, TrafficPoint, TrafficQuery,
    TrafficSummary, VersionTraffic,
};
use proto::{backup, registry::v1 as wire};
use serde::Serialize;

use super::{assert_commands_exist, send};

implement!([Sync]: Follower);
implement!([Clone + Sync + Default]: DeployRouting, RouteList, TrafficQuery);
implement!([Clone + Sync + PartialEq]: RoutesChange);
implement!([Clone + Sync + Eq]: CopyReport);
implement!([Clone + Sync + Eq + Default]: Assignment, DeployOptions);
implement!([Clone + Sync + Eq + Serialize]: Deploy, DeployChange, DeployHost, DeployRouting, DeployStage, ServiceDeploys);
implement!([Clone + Sync + Eq + Serialize]: RouteAtBalancer, RouteInfo, RouteList, RoutesChanged);
implement!([Clone + Sync + PartialEq + Default + Serialize]: InstanceTraffic, ServiceTraffic, VersionTraffic);
implement!([Clone + Sync + PartialEq + Default + Serialize]: Traffic, TrafficSummary);
implement!([Copy + PartialEq + Default + Serialize]: TrafficPoint);
implement!([Copy + Eq]: CopyState);
implement!([Copy + Eq + Serialize]: DeployOutcome);
implement!([Copy + Eq + Default + Serialize]: AttemptTally, DeployPhase);
implement!([Copy + Ord + Serialize]: RouteState);
implement!([From<wire::Deploy>]: Deploy);
implement!([From<wire::DeployResponse>]: DeployChange);
implement!([From<wire::ServiceDeploys>]: ServiceDeploys);
implement!([From<wire::ServiceSettings> + Into<wire::ServiceSettings>]: wire::SettingsEntry);

fields! {
    DeployChange { changed: bool, current_version: String, deploy: Option<Deploy> }
    ServiceDeploys { service: String, current_version: String, previous_version: String, deploys: Vec<Deploy> }
    Deploy {
        id: u64, service: String, from_version: String, to_version: String, phase: DeployPhase, share: u32,
        outcome: Option<DeployOutcome>, awaits_promotion: bool, reason: String, judged: bool, undoes: u64,
        waiting_for: String, hold_left: Duration, stages: Vec<DeployStage>, hosts: Vec<DeployHost>,
        notes: Vec<String>, to_stop: Vec<String>, by: String, why: String
    }
    DeployStage {
        phase: DeployPhase, share: u32, began_at_ms: u64, old_requests: u64, old_failures: u64, new_requests: u64,
        new_failures: u64
    }
    DeployHost { name: String, follows: bool, state: String, detail: String }
    DeployRouting {
        id: u64, old_version: String, new_version: String, phase: DeployPhase, trial_share: u32, pin: bool
    }
    Assignment { version: String, candidate: Option<String>, deploy_id: u64, revision: u64 }
    CopyReport { version: String, state: CopyState, detail: String }
    RoutesChanged {
        revision: u64, added: Vec<String>, changed: Vec<String>, removed: Vec<String>, warnings: Vec<String>
    }
    RouteList { routes: Vec<RouteInfo>, warnings: Vec<String> }
    RouteInfo {
        service: String, source: String, name: String, action: String, definition: String, urls: Vec<String>,
        balancers: Vec<RouteAtBalancer>
    }
    RouteAtBalancer { id: String, name: String, state: RouteState, reason: String }
    Traffic { services: Vec<ServiceTraffic>, since_ms: u64, step: Duration, more: bool }
    ServiceTraffic {
        service: String, summary: TrafficSummary, versions: Vec<VersionTraffic>, instances: Vec<InstanceTraffic>
    }
    VersionTraffic { version: String, summary: TrafficSummary, history: Vec<TrafficPoint> }
    InstanceTraffic { id: String, version: String, summary: TrafficSummary }
    TrafficSummary {
        attempts: u64, failures: u64, rate: f64, failure_share: f64, failing: bool, p50_ms: Option<f64>,
        p95_ms: Option<f64>, p99_ms: Option<f64>, safe: AttemptTally, other: AttemptTally, repeats: AttemptTally
    }
    AttemptTally { attempts: u64, failures: u64 }
    TrafficPoint { at_ms: u64, attempts: u64, failures: u64, p95_ms: Option<f64> }
    ServiceSettings { min_drain: Duration, previous_traffic: Vec<BTreeMap<String, u32>>, deploy: Option<DeployRouting> }
    backup::Extras { tables: Vec<wire::BackupRows>, instances_level: u32 }
}

const _: [CopyState; 4] = [CopyState::Starting, CopyState::Ready, CopyState::Failed, CopyState::Stopping];
const _: [DeployOutcome; 2] = [DeployOutcome::Promoted, DeployOutcome::RolledBack];
const _: [DeployPhase; 6] = [
    DeployPhase::Starting,
    DeployPhase::Trial,
    DeployPhase::Steps,
    DeployPhase::Finishing,
    DeployPhase::RollingBack,
    DeployPhase::Done,
];
const _: [RouteState; 5] =
    [RouteState::Served, RouteState::Pending, RouteState::Failed, RouteState::Off, RouteState::Unreachable];

const _: fn(RouteState) -> &'static str = RouteState::as_str;
const _: fn(&BarrierReport) -> Option<Duration> = BarrierReport::min_drain_left;
const _: fn(SettingsChange, Duration) -> SettingsChange = SettingsChange::min_drain;
const _: fn(&backup::Extras) -> Vec<wire::SettingsEntry> = backup::Extras::all_settings;
const _: fn(&mut backup::Extras, Vec<wire::SettingsEntry>) = backup::Extras::set_all_settings;
const _: fn(&str) -> Result<(), String> = flux::check_version;
const _: fn(Vec<OsString>) -> ExitCode = flux::cli::main;

#[expect(dead_code, reason = "it only has to compile")]
async fn deploys(client: &Client, time: Duration) -> Result<(), Error> {
    let options =
        DeployOptions::default().steps([10_u32, 100]).hold(time).start_timeout(time).manual().no_pin();
    let options = options.max_errors(0.1_f64).max_latency(time).min_requests(1_u32);
    let _: Answer<DeployChange> = send(client.deploy("web", "v2", options)).await?;
    let _: Answer<DeployChange> = send(client.promote_deploy("web", 1_u64)).await?;
    let _: Answer<DeployChange> = send(client.rollback("web", 1_u64, Some("v1"))).await?;
    let _: Answer<Vec<ServiceDeploys>> = send(client.deploys(Some("web"))).await?;
    let _: Deploy = send(client.wait_for_deploy("web", 1_u64, |_: &Deploy| ())).await?;
    let query = TrafficQuery::default().service("web").instances().history();
    let _: Answer<Traffic> = send(client.traffic(query)).await?;
    Ok(())
}

#[expect(dead_code, reason = "it only has to compile")]
async fn following(client: &Client) {
    let mut follower: Follower = client.follow_deploys("web", "host");
    let assignment: Assignment = send(follower.next()).await;
    let _: (&str, Option<Assignment>, Option<Error>) =
        (follower.id(), follower.assignment(), follower.error());
    let () = follower.report(&assignment, vec![CopyReport::new("v2", CopyState::Failed).detail("exited")]);
    let () = follower.leave();
    send(follower.left()).await
}

#[expect(dead_code, reason = "it only has to compile")]
async fn routes(client: &Client, time: Duration) -> Result<(), Error> {
    let _: RoutesChange = RoutesChange::add_missing([String::new()]).share_host().dry_run();
    let _: Answer<RoutesChanged> = send(client.set_routes("web", RoutesChange::replace(["/"]))).await?;
    let _: BarrierReport = send(client.wait_for_routes("web", 1_u64, time)).await?;
    let _: Answer<RouteList> = send(client.routes(Some("web"))).await?;
    Ok(())
}

#[test]
fn constants_keep_their_values() {
    assert_eq!((flux::FOLLOWER_KEY, backup::VERSION_WITH_MIN_DRAIN), ("flux-follower", 4_u32));
}

#[tokio::test]
async fn command_line_can_be_embedded() {
    let command: clap::Command = flux::cli::command();
    assert_eq!(command.get_name(), "registryctl");
    assert_commands_exist(
        "deploy promote rollback deploys routes certs init invite join hosts install login",
    )
    .await;
}
