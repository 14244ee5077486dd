//! Scheduled jobs, with real supervisors and programs.

use std::{collections::BTreeSet, fs, os::unix::fs::PermissionsExt, process::Stdio};

use cluster::{Cluster, Options};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use tokio::process::Child;

use super::{expect, registryctl, shows};
use crate::support::{TIMEOUT, eventually, leader, options, with_cluster};

/// Notes each run in the file `runs`. The lock `busy` shows an overlap. It lasts while the file `hold` exists, and fails while
/// `fail` does.
const PROGRAM: &str = r#"#!/bin/sh
exec 9>busy
flock -n 9 || echo "$FLUX_RUN" >>overlaps
echo "$FLUX_RUN $FLUX_RUN_TIME $FLUX_VERSION $WHERE" >>runs
echo "report of $WHEN"
while [ -e hold ]; do echo "$FLUX_RUN $WHERE" >held.new; mv held.new held; sleep 0.1; done
[ ! -e fail ] || exit 3
"#;

const HOSTS: [&str; 3] = ["127.0.0.2", "127.0.0.3", "127.0.0.4"];
const FREQUENT: &str = "*/2 * * * * *";
const RARE: &str = "0 0 29 2 * Europe/Berlin";

fn without_traffic(name: &str, nodes: usize) -> Options {
    Options { nodes, balancers: 0, backends: 0, ..options(name) }
}

fn add_release(cluster: &Cluster, version: &str) {
    let path = cluster.dir().join(format!("report-{version}"));
    fs::write(&path, PROGRAM).expect("the directory is writable");
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("the file is ours");
}

/// Starts a supervisor of the job `report`. `host` is only its name.
fn start(cluster: &Cluster, host: &str, schedule: &str, flags: &str) -> Child {
    let line = format!(
        "run report --follow --version v1 --capture --ttl 12s --host {host} --env WHERE={host}{flags}"
    );
    let variables = cluster.dir().join("report.env");
    fs::write(&variables, "WHEN=${FLUX_RUN_TIME}\n").expect("the directory is writable");
    let mut command = registryctl(cluster, &Vec::from_iter(line.split(' ')));
    command.arg("--env-file").arg(variables).args(["--schedule", schedule, "--", "./report-{version}"]);
    command.current_dir(cluster.dir()).env("STATE_DIRECTORY", cluster.dir().join(host));
    let log = fs::File::options().create(true).append(true).open(cluster.dir().join(format!("{host}.log")));
    command
        .stdout(Stdio::null())
        .stderr(log.expect("the directory is writable"))
        .spawn()
        .expect("the binary runs")
}

fn signal(process: &Child, signal: Signal) {
    kill(Pid::from_raw(process.id().expect("it runs").cast_signed()), signal).expect("it is our child");
}

fn set(cluster: &Cluster, file: &str, exists: bool) {
    let path = cluster.dir().join(file);
    if exists { fs::write(path, "") } else { fs::remove_file(path) }.expect("the directory is writable");
}

/// Returns the number, the time, the version and the host of each run that has started.
fn runs(cluster: &Cluster) -> Vec<Vec<String>> {
    let text = fs::read_to_string(cluster.dir().join("runs")).unwrap_or_default();
    text.lines().map(|line| line.split(' ').map(str::to_owned).collect()).collect()
}

async fn await_runs(cluster: &Cluster, more: usize) {
    let wanted = runs(cluster).len() + more;
    eventually("further runs start", TIMEOUT * 2, async || {
        (runs(cluster).len() >= wanted).then_some(()).ok_or("not yet")
    })
    .await;
}

/// Keeps a run from ending, and returns its number and the index of its host.
async fn hold_run(cluster: &Cluster) -> (u64, usize) {
    let path = cluster.dir().join("held");
    let _ = fs::remove_file(&path);
    set(cluster, "hold", true);
    let text = eventually("a run is held", TIMEOUT * 2, async || fs::read_to_string(&path)).await;
    let (run, host) = text.trim().split_once(' ').expect("it has two words");
    (run.parse().expect("a number"), HOSTS.iter().position(|name| *name == host).expect("a host"))
}

/// Waits until the run `id` is in `state`, and returns its detail.
async fn await_state(cluster: &Cluster, id: u64, state: &str) -> String {
    eventually(&format!("run {id} is {state}"), TIMEOUT * 2, async || {
        let output = registryctl(cluster, &["job", "history", "report", "-o", "json"]).output().await;
        let job: Value = serde_json::from_slice(&output.expect("the binary runs").stdout).unwrap_or_default();
        let mut listed = job["runs"].as_array().into_iter().flatten();
        let run = listed.find(|run| run["id"] == id && run["state"] == state).ok_or(job.to_string())?;
        Ok::<_, String>(run["detail"].as_str().unwrap_or_default().to_owned())
    })
    .await
}

fn assert_no_run_repeats_or_overlaps(cluster: &Cluster) {
    let all = runs(cluster);
    for field in [0, 1] {
        assert_eq!(BTreeSet::from_iter(all.iter().map(|run| &run[field])).len(), all.len(), "{all:?}");
    }
    assert_eq!(fs::read_to_string(cluster.dir().join("overlaps")).ok(), None);
}

#[test]
fn no_time_runs_twice_while_a_host_dies_the_leader_changes_and_a_deploy_runs() {
    with_cluster(without_traffic("job_faults", 3), async |cluster| {
        ["v1", "v2"].into_iter().for_each(|version| add_release(cluster, version));
        let mut hosts = HOSTS.map(|host| start(cluster, host, FREQUENT, ""));
        await_runs(cluster, 3).await;
        shows(cluster, 0, "services", &["3/3 hosts", " ok ", "LAST RUN", "NEXT RUN", "succeeded"]).await;

        let (lost, host) = hold_run(cluster).await;
        hosts[host].kill().await.expect("it is our child");
        set(cluster, "hold", false);
        hosts[host] = start(cluster, HOSTS[host], FREQUENT, "");
        await_state(cluster, lost, "lost").await;
        shows(cluster, 0, "services -o json", &["\"lost_run\"", &format!("run {lost}, of")]).await;
        await_runs(cluster, 2).await;

        let (survivor, _) = hold_run(cluster).await;
        let old_leader = leader(cluster).await;
        cluster.kill(&old_leader).await.expect("it runs");
        await_state(cluster, survivor, "running").await;
        shows(cluster, 0, "services", &["3/3 hosts"]).await;
        cluster.start(&old_leader).await.expect("it starts");
        let deploy = expect(cluster, 0, &["deploy", "report", "v2"]);
        let end_run = async {
            shows(cluster, 0, "logs report", &[&format!("run-{survivor}: waiting up to 10m")]).await;
            set(cluster, "hold", false);
            await_state(cluster, survivor, "succeeded").await;
        };
        tokio::join!(deploy, end_run);
        await_runs(cluster, 2).await;
        let later =
            runs(cluster).into_iter().filter(|run| run[0].parse::<u64>().expect("a number") > survivor);
        assert_eq!(BTreeSet::from_iter(later.map(|run| run[2].clone())), ["v2".to_owned()].into());

        set(cluster, "fail", true);
        shows(
            cluster,
            1,
            "doctor",
            &["has failed on 127.0.0.", "exited with 3", "registryctl job run report"],
        )
        .await;
        set(cluster, "fail", false);
        shows(cluster, 0, "services", &["warning", "exited with 3"]).await;
        assert_no_run_repeats_or_overlaps(cluster);
    });
}

#[test]
fn a_run_stops_before_the_next_starts_if_its_supervisor_is_frozen_or_the_registry_is_down() {
    with_cluster(without_traffic("job_leases", 1), async |cluster| {
        add_release(cluster, "v1");
        let hosts = [HOSTS[0], HOSTS[1]].map(|host| start(cluster, host, FREQUENT, ""));
        let (frozen, host) = hold_run(cluster).await;
        signal(&hosts[host], Signal::SIGSTOP);
        await_runs(cluster, 1).await;
        assert!(await_state(cluster, frozen, "failed").await.contains("(--ttl)"));

        let cut_off = frozen + 1;
        cluster.kill("node-1").await.expect("it runs");
        eventually("the run is stopped", TIMEOUT * 2, async || {
            let logs = [HOSTS[0], HOSTS[1]]
                .map(|host| fs::read_to_string(cluster.dir().join(format!("{host}.log"))));
            let logs = String::from_iter(logs.into_iter().flatten());
            if logs.contains(&format!("run-{cut_off}: warning: failed")) { Ok(()) } else { Err(logs) }
        })
        .await;
        set(cluster, "hold", false);
        cluster.start("node-1").await.expect("it starts");
        assert!(await_state(cluster, cut_off, "failed").await.contains("(--ttl)"));
        await_runs(cluster, 2).await;
        assert_no_run_repeats_or_overlaps(cluster);
    });
}

#[test]
fn job_run_reports_the_result_and_nothing_else_starts_the_program() {
    with_cluster(without_traffic("job_requests", 1), async |cluster| {
        ["v1", "v2"].into_iter().for_each(|version| add_release(cluster, version));
        let run = ["job", "run", "report"];
        expect(cluster, 3, &run).await;
        let mut host = start(cluster, HOSTS[0], RARE, " --grace 2s");
        shows(cluster, 0, "services", &["1/1 hosts", " ok ", "never", "-02-28T23:00:00Z"]).await;
        assert!(expect(cluster, 7, &["deploy", "report", "v3"]).await.contains("does not exist"));
        expect(cluster, 0, &["deploy", "report", "v2"]).await;
        let pid = host.id().expect("it runs").to_string();
        expect(cluster, 0, &["reload", "--supervisor", &pid]).await;
        assert_eq!(runs(cluster).len(), 0);

        assert!(expect(cluster, 0, &run).await.contains("run 1 has succeeded on 127.0.0.2"));
        assert_eq!(runs(cluster)[0][2], "v2");
        shows(cluster, 0, "logs report", &[&format!("run-1 v2 | report of {}", runs(cluster)[0][1])]).await;
        set(cluster, "fail", true);
        assert!(expect(cluster, 1, &run).await.contains("exited with 3"));
        set(cluster, "fail", false);

        let restart = async {
            hold_run(cluster).await;
            expect(cluster, 1, &["reload", "--supervisor", &pid]).await;
            expect(cluster, 0, &["restart", "report", "--hold", "1s"]).await
        };
        let (restarted, cut) = tokio::join!(biased; restart, expect(cluster, 1, &run));
        assert!(restarted.contains("stopped run 3") && cut.contains("after its --grace"), "{restarted}{cut}");
        let kill_host = async {
            hold_run(cluster).await;
            host.kill().await.expect("it is our child");
        };
        let ((), lost) = tokio::join!(biased; kill_host, expect(cluster, 4, &run));
        assert!(lost.contains("run 4 of report was lost"), "{lost}");
    });
}

#[test]
fn flags_that_contradict_a_schedule_are_refused() {
    with_cluster(without_traffic("job_flags", 1), async |cluster| {
        let cases: [(&[&str], &str); 6] = [
            (&["0 3 * *"], "expected the fields minute, hour"),
            (&["0 3 * * * Europe/Berlim"], "unknown time zone"),
            (&["@daily", "--port", "auto"], "remove --port"),
            (&["@daily", "--copies", "2"], "remove --copies"),
            (&["@daily", "--route", "shop.test"], "a job gets no requests"),
            (&["@daily", "--ttl", "3s"], "from 10s to 1h"),
        ];
        for (flags, text) in cases {
            let line = [&["run", "report", "--schedule"], flags, &["--", "true"]].concat();
            let message = expect(cluster, 2, &line).await;
            assert!(message.contains(text), "{message}");
        }
    });
}
