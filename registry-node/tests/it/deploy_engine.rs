//! Deploys through `registryctl` and the SDK, on real nodes. The tests play the hosts.

use std::time::Duration;

use flux::{
    Client, CopyReport, CopyState, DeployOptions, DeployOutcome, DeployPhase, Instance, SUPERVISOR_ID_KEY,
    Transport,
};
use flux_records::supervision::{Profile, SupervisorState, TaskReport, TaskState};
use testkit::http;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::ctl::{Output, ctl, ctl_until};
use super::node::{Cluster, TEST_TIMEOUT, until};

fn instance(host: &str, version: &str) -> Instance {
    Instance::new("web", "127.0.0.1", 1)
        .id(format!("{host}-{version}"))
        .version(version)
        .ttl(Duration::from_secs(600))
}

/// Follows `web` as the host `name`, from `v1`. The version `broken` exits.
fn follow(client: &Client, name: &'static str) -> AbortOnDropHandle<()> {
    let client = client.clone();
    AbortOnDropHandle::new(tokio::spawn(async move {
        let (mut supervision, mut running) = (client.supervise("web", name, Default::default()), Vec::new());
        loop {
            let assignment = supervision.next().await;
            let version = if assignment.version.is_empty() { "v1" } else { &assignment.version };
            let mut copies = Vec::new();
            for version in [Some(version), assignment.candidate.as_deref()].into_iter().flatten() {
                if version == "broken" {
                    copies.push(CopyReport::new(version, CopyState::Failed).detail("exited with 3"));
                    continue;
                }
                if running.iter().all(|(it, _)| it != version) {
                    let copy = instance(name, version).meta(SUPERVISOR_ID_KEY, supervision.id());
                    running.push((version.to_owned(), client.register(copy).await.expect("valid")));
                }
                copies.push(CopyReport::new(version, CopyState::Ready));
            }
            let stops: Vec<_> =
                running.extract_if(.., |(it, _)| copies.iter().all(|copy| copy.version != *it)).collect();
            for (_, registration) in stops {
                while registration.deregister().await.is_err() {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
            supervision.report(&assignment, copies);
        }
    }))
}

async fn ids(client: &Client) -> Vec<String> {
    client.list(Some("web")).await.expect("a list").value.into_iter().map(|instance| instance.id).collect()
}

/// Runs a command line, and checks its exit code and that its output has `text`.
async fn run(endpoints: &str, line: &str, code: u8, text: &str) -> Output {
    let args: Vec<_> = line.split(' ').collect();
    let output = timeout(TEST_TIMEOUT, Box::pin(ctl(endpoints, &args))).await.expect("the command ends");
    assert!(
        output.code == code && (output.out.contains(text) || output.err.contains(text)),
        "{line}: {output:?}"
    );
    output
}

#[tokio::test]
async fn commands_report_each_result_with_its_exit_code() {
    let cluster = Cluster::start(1, &[]).await;
    let url = &cluster.nodes[0].rest;
    let client = Client::connect([url]).expect("a client");
    let _host = follow(&client, "10.0.0.7");
    until("the first copy", async || ids(&client).await.len() == 1).await;
    run(url, "rollback web", 3, "web has had no deploy").await;
    run(url, "deploy wbe v1", 3, "did you mean \"web\"?").await;
    for line in ["deploys wbe", "routes wbe", "service get wbe"] {
        run(url, line, 0, "no service is named \"wbe\" yet; did you mean \"web\"?").await;
    }
    run(url, "service set idle --route idle.test", 0, "no service is named").await;
    run(url, "deploy idle v1", 0, "idle: recorded v1").await;
    run(url, "deploy idle v1", 0, "idle: v1 is already recorded, but no instance of it is up").await;
    run(url, "service set idle --route www.test", 6, "would remove these routes of idle: idle.test/").await;
    run(url, "service set idle --route www.test --replace", 0, "removed idle.test/").await;
    run(url, "deploy web ../v2", 2, "a version has").await;

    let promoted = run(url, "deploy web v2 --hold 0s", 0, "web: promoted v2: not judged").await;
    assert!(
        promoted.err.contains("trial: v2 gets 10%") && promoted.err.contains("step: v2 gets 50%"),
        "{promoted:?}"
    );
    assert_eq!(ids(&client).await, ["10.0.0.7-v2"]);
    run(url, "deploy web v2", 0, "web: already runs v2").await;
    run(url, "drain 10.0.0.7-v2", 0, "draining").await;
    run(url, "deploy web v2", 6, "no copy of it is up (10.0.0.7-v2 has the status draining)").await;
    run(url, "up 10.0.0.7-v2", 0, "up").await;
    run(url, "deploy web broken", 7, "web: rolled back broken: 10.0.0.7: exited with 3").await;
    run(url, "rollback web", 0, "nothing changed").await;
    run(url, "rollback web", 0, "stays on v2; `registryctl rollback web --to v1`").await;
    run(url, "promote web", 6, "was rolled back").await;

    run(
        url,
        "deploy web v3 --hold 0s --min-requests 5",
        8,
        "v3 waits at 50%: v3 has had 0 of the 5 requests",
    )
    .await;
    run(url, "deploys web --wait", 8, "registryctl promote web").await;
    run(url, "service set web --traffic v2=100", 6, "a deploy owns the shares").await;
    run(url, "deploy web v4", 6, "has not ended").await;
    let routing =
        client.settings().await.expect("settings").value.services["web"].deploy.clone().expect("running");
    assert_eq!(
        (routing.id, routing.phase, &*routing.new_version, routing.pin),
        (3, DeployPhase::Steps, "v3", true)
    );
    run(url, "rollback web --why slow", 0, "slow").await;
    run(url, "deploy web v3 --hold 0s --manual --detach", 0, "deploy 4 is running").await;
    assert_eq!(run(url, "promote web -o json", 0, "").await.json()["outcome"], "promoted");

    for result in ["web: rolled back from v3 to v2", "web: nothing changed"] {
        run(url, "rollback web", 0, result).await;
        assert_eq!(ids(&client).await, ["10.0.0.7-v2"]);
    }
    let stop = CancellationToken::new();
    let interrupt = async {
        until("the trial", async || run(url, "deploys web", 0, "").await.out.contains("trial at 10%")).await;
        stop.cancel();
    };
    let deploy = ctl_until(url, &["deploy", "web", "v5", "--hold", "1h"], stop.clone());
    let (interrupted, ()) = tokio::join!(Box::pin(deploy), Box::pin(interrupt));
    interrupted.expect(130, "deploy 6 of web continues");
    run(url, "rollback web --to v1", 0, "web: rolled back from v2 to v1").await;
    run(url, "deploys web", 0, "current version: v1, previous: v2").await;
    run(url, "service set web --traffic v1=100", 0, "v1=100").await;
    run(url, "deploy web v2", 6, "--traffic none").await;
}

#[tokio::test]
async fn deploy_stores_max_errors_max_latency_and_no_pin() {
    let cluster = Cluster::start(1, &[]).await;
    let url = &cluster.nodes[0].rest;
    let client = Client::connect([url]).expect("a client");
    let _host = follow(&client, "a");
    until("the first copy", async || ids(&client).await.len() == 1).await;
    let line = "deploy web v2 --hold 0s --manual --max-errors 2.5% --max-latency 750ms --no-pin";
    run(url, line, 8, "registryctl promote web").await;

    let request = http::request("GET", &format!("{url}/v1/deploys"), &[], "");
    let listed = http::Client::new(false).send(request).await.json();
    let deploy = &listed["services"][0]["deploys"][0];
    assert_eq!(deploy["maxErrorsPpm"], 25_000, "{listed}");
    assert_eq!(deploy["maxLatencyMs"], 750, "{listed}");
    let settings = client.settings().await.expect("settings").value;
    assert!(!settings.services["web"].deploy.as_ref().expect("running").pin);
}

#[tokio::test]
async fn a_deploy_outlives_its_leader_on_both_transports() {
    let mut cluster = Cluster::start(3, &[]).await;
    let client = |transport| {
        let builder = Client::builder(cluster.running()).transport(transport).call_timeout(TEST_TIMEOUT);
        builder.build().expect("a client")
    };
    let [grpc, rest] = [Transport::Grpc, Transport::Rest].map(client);
    let _hosts = [follow(&grpc, "a"), follow(&rest, "b")];
    until("both copies", async || ids(&grpc).await.len() == 2).await;
    let options = DeployOptions::default().steps([50]).hold(Duration::from_millis(100)).manual();
    let id = rest.deploy("web", "v2", options).await.expect("accepted").value.deploy.expect("started").id;
    assert!(grpc.wait_for_deploy("web", id, |_| ()).await.expect("a state").awaits_promotion);

    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    rest.promote_deploy("web", id).await.expect("accepted");
    let ended = timeout(TEST_TIMEOUT, rest.wait_for_deploy("web", id, |_| ()))
        .await
        .expect("in time")
        .expect("a state");
    assert_eq!((ended.outcome, ended.hosts.len()), (Some(DeployOutcome::Promoted), 2), "{ended:?}");
    assert_eq!(ids(&grpc).await, ["a-v2", "b-v2"]);
}

#[tokio::test]
async fn a_backup_keeps_the_versions_and_ends_a_running_deploy() {
    let (source, target) = tokio::join!(Cluster::start(1, &[]), Cluster::start(1, &[]));
    let (from, to, dir) =
        (&source.nodes[0].rest, &target.nodes[0].rest, tempfile::tempdir().expect("a directory"));
    for (version, line, code) in [("v1", "deploy web v1", 0), ("v2", "deploy web v2 --hold 0s --manual", 8)] {
        run(
            from,
            &format!("register web --url http://127.0.0.1:1 --id {version} --version {version} --ttl 10m"),
            0,
            "",
        )
        .await;
        run(from, line, code, version).await;
    }
    let file = dir.path().join("backup").display().to_string();
    run(from, &format!("snapshot save {file}"), 0, "").await;
    run(to, &format!("snapshot restore {file}"), 0, "").await;
    run(to, "deploys web --wait", 7, "stop these instances of v2, which get no more requests: v2").await;
    run(to, &format!("snapshot restore {file} --replace --yes"), 0, "a deploy owns them").await;
    run(to, "deploys web --wait", 7, "when the registry's backup was taken").await;
    run(to, "service get web", 0, "v1=100,v2=0").await;
    run(to, "deregister v2", 0, "").await;
    until("the shares are released", async || !run(to, "service get web", 0, "").await.out.contains("v1="))
        .await;
}

#[tokio::test]
async fn copy_with_the_most_metadata_keys_still_gets_a_slot() {
    let cluster = Cluster::start(1, &[]).await;
    let client = Client::connect([&cluster.nodes[0].rest]).expect("a client");
    let mut copy = instance("a", "v1").meta("flux.claim", "00000001/0/00000002/up/100");
    copy.metadata.extend((0..64).map(|number| (format!("key-{number}"), String::new())));
    let registration = client.register(copy).await.expect("the claim does not count as a key");
    assert!(registration.instance().metadata.contains_key("flux.slot"));
}

/// Runs the installed worker `jobs` at `v1` on the host `a`. Every other version exits.
fn supervise(client: &Client) -> AbortOnDropHandle<()> {
    let profile =
        Profile { version: "v1".to_owned(), copies: 2, installed: true, worker: true, ..Profile::default() };
    let mut supervision = client.supervise("jobs", "a", profile);
    AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            let assignment = supervision.next().await;
            let orders = assignment.orders.clone().expect("the leader sends orders");
            let ready = |generation| {
                let mut copy = CopyReport::new("v1", CopyState::Ready);
                copy.generation = generation;
                vec![copy; 2]
            };
            let renewed = orders.next.filter(|_| orders.renews).map(|next| ready(next.generation));
            let mut report = SupervisorState {
                copies: [ready(orders.recorded.generation), renewed.unwrap_or_default()].concat(),
                task: orders.task.map(|it| TaskReport {
                    id: it.id,
                    state: TaskState::Done,
                    detail: String::new(),
                }),
                notes: Vec::from_iter((assignment.deploy_id != 0).then(|| "seen".to_owned())),
                ..SupervisorState::default()
            };
            if let Some(version) = &assignment.candidate {
                report.copies.push(CopyReport::new(version, CopyState::Failed).detail("exited with 1"));
                report.output = (1..=30).map(|number| format!("line {number}\n")).collect();
            }
            supervision.report_state(&assignment, report);
        }
    }))
}

#[tokio::test]
async fn orders_output_and_placements_pass_through_another_node_and_a_backup() {
    let (mut cluster, target) = tokio::join!(Cluster::start(3, &[]), Cluster::start(1, &[]));
    let leader = cluster.leader().await;
    let (url, to) = (&cluster.nodes[(leader + 1) % 3].rest, &target.nodes[0].rest);
    let client = Client::builder([url]).transport(Transport::Rest).build().expect("a client");
    let _host = supervise(&client);
    let is_ready =
        async || client.placements(None).await.is_ok_and(|all| all.value.iter().any(|it| it.ready == 2));
    until("both copies", is_ready).await;

    run(url, "deploy jbos v2", 3, r#"did you mean "jobs"?"#).await;
    run(url, "restart jbos", 6, "no `registryctl run` or `install` of jbos").await;
    run(url, "restart jobs --check login", 2, "--check takes paths").await;
    run(url, "restart jobs --check /login", 6, "jobs is a worker").await;
    run(url, "restart jobs --hold 0s", 0, "note: a: seen").await;
    run(url, "deploy jobs v2 --standby 1m", 6, "keep taking jobs").await;
    run(url, "deploy jobs v2", 7, "last output on a:\n  line 11\n").await;
    assert!(!run(url, "deploys -o json", 0, "exited with 1").await.out.contains("line 30"));
    run(url, "restart jobs --hold 0s --detach", 0, "is running").await;
    run(url, "deploy jobs v3 --queue", 7, "rolled back v3").await;

    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("backup").display().to_string();
    run(url, &format!("snapshot save {file}"), 0, "").await;
    let restored = Client::connect([to]).expect("a client");
    // The second restore does not undo the removal.
    for exists in [true, false] {
        run(to, &format!("snapshot restore {file}"), 0, "").await;
        assert_eq!(restored.remove_placement("jobs", "a").await.expect("accepted").value, exists);
    }
}
