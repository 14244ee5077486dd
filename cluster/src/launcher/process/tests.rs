//! Tests of process identity, signals and the lifeline.

use std::{collections::BTreeMap, path::Path, time::Duration};

use super::{Pid, Stat, Supervision, lifeline, parse_stat, spawn};
use crate::{Kind, ProcessSpec};

const SOON: Duration = Duration::from_secs(10);

fn sh(dir: &Path, script: &str) -> ProcessSpec {
    ProcessSpec {
        name: "x".into(),
        kind: Kind::Balancer { http: String::new(), admin: String::new() },
        argv: ["sh", "-c", script].map(String::from).to_vec(),
        env: BTreeMap::new(),
        dir: dir.join("x"),
        netns: None,
    }
}

#[test]
fn stat_parser_handles_parentheses_in_the_program_name() {
    let tail = "S 1 7 7 0 -1 4194560 1 0 0 0 0 0 0 0 20 0 1 0 4711 1 1";
    let stat = Stat { state: 'S', threads: 1, started: 4711 };
    assert_eq!(parse_stat(&format!("7 (a) b) ) {tail}")), Some(stat));
    assert_eq!(parse_stat("7 (a"), None);
    assert_eq!(parse_stat("7 (a) S 1"), None);
}

/// Until the last thread exits, a restarted process would find its ports in use.
#[test]
fn process_is_alive_until_its_last_thread_exits() {
    let gone = |state, threads| !Stat { state, threads, started: 1 }.is_alive();
    assert_eq!([gone('S', 1), gone('Z', 2), gone('Z', 1), gone('X', 0)], [false, false, true, true]);
}

#[test]
fn reused_pid_is_a_different_process() {
    let me = Pid::me();
    assert!(me.is_running());
    let predecessor = Pid { started: me.started - 1, ..me };
    assert!(!predecessor.is_running());
    assert!(!predecessor.terminate(), "a process with a different start time was signalled");
}

#[tokio::test]
async fn child_exits_when_the_lifeline_closes() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let fifo = dir.path().join("lifeline");
    let owner = lifeline(&fifo).expect("a FIFO");
    let log = dir.path().join("x.log");
    let (pid, exit) =
        spawn(&sh(dir.path(), "echo up; cat; exit 3"), &log, &Supervision::Lifeline(&fifo)).expect("sh runs");
    assert!(!pid.wait_exit(Duration::from_millis(50)).await);
    drop(owner);
    assert!(pid.wait_exit(SOON).await);
    assert_eq!(exit.status_within(SOON).await.and_then(|status| status.code()), Some(3));
    assert_eq!(std::fs::read_to_string(&log).expect("a log"), "up\n");
}

/// The parent, this test, stays alive: a process may have been started by a program other than its owner.
#[tokio::test]
async fn closing_the_lifeline_resumes_a_paused_child() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let fifo = dir.path().join("lifeline");
    let owner = lifeline(&fifo).expect("a FIFO");
    let spec = ProcessSpec { argv: vec!["cat".into()], ..sh(dir.path(), "") };
    let (pid, _) = spawn(&spec, &dir.path().join("x.log"), &Supervision::Lifeline(&fifo)).expect("cat runs");
    pid.pause(SOON).await;
    assert!(pid.is_paused());
    drop(owner);
    let gone = pid.wait_exit(SOON).await;
    pid.signal(nix::sys::signal::Signal::SIGKILL);
    assert!(gone);
}

/// With a mount namespace of its own, the child would keep disks mounted.
#[tokio::test]
async fn child_in_a_network_namespace_shares_the_mount_namespace() {
    let netns = format!("flux-test-{}", std::process::id());
    let ip = |verb: &str| {
        let done = std::process::Command::new("ip").args(["netns", verb, netns.as_str()]).status();
        done.is_ok_and(|status| status.success())
    };
    if !nix::unistd::geteuid().is_root() || !ip("add") {
        assert!(std::env::var_os("CI").is_none(), "network namespaces require root and iproute2");
        eprintln!("NOT RUN: network namespaces require root and iproute2");
        return;
    }
    let dir = tempfile::tempdir().expect("a temporary directory");
    let script = "readlink /proc/self/ns/mnt; readlink /proc/self/ns/net";
    let spec = ProcessSpec { netns: Some(netns.clone()), ..sh(dir.path(), script) };
    let log = dir.path().join("x.log");
    let spawned = spawn(&spec, &log, &Supervision::None);
    assert!(ip("del"), "cannot delete the network namespace");
    let (_, exit) = spawned.expect("sh runs");
    assert!(exit.status_within(SOON).await.is_some_and(|status| status.success()));

    let output = std::fs::read_to_string(&log).expect("a log");
    let ours = ["mnt", "net"].map(|kind| std::fs::read_link(format!("/proc/self/ns/{kind}")).expect("Linux"));
    let same: Vec<bool> = output.lines().zip(&ours).map(|(its, ours)| Path::new(its) == ours).collect();
    assert_eq!(same, [true, false], "{output}");
}

#[tokio::test]
async fn paused_process_counts_as_running_and_can_be_terminated() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let spec = ProcessSpec { argv: vec!["sleep".into(), "100".into()], ..sh(dir.path(), "") };
    let (pid, _) = spawn(&spec, &dir.path().join("x.log"), &Supervision::None).expect("sleep runs");
    assert!(pid.signal(nix::sys::signal::Signal::SIGSTOP));
    assert!(pid.is_running());
    assert!(pid.terminate());
    assert!(pid.wait_exit(SOON).await);
}

/// A process must be scheduled in order to stop, which takes a while on a busy machine.
#[tokio::test]
async fn pause_waits_until_the_process_has_stopped() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let busy = |nice: &str| {
        let argv = ["nice", "-n", nice, "sh", "-c", "while :; do :; done"].map(String::from).to_vec();
        let spec = ProcessSpec { argv, ..sh(dir.path(), "") };
        spawn(&spec, &dir.path().join("x.log"), &Supervision::None).expect("sh runs").0
    };
    let cpus = std::thread::available_parallelism().expect("Linux").get();
    let others: Vec<Pid> = (0..2 * cpus).map(|_| busy("0")).collect();
    let low_priority = busy("19");
    let mut paused = 0;
    for _ in 0..10 {
        low_priority.pause(SOON).await;
        paused += usize::from(low_priority.is_paused());
        low_priority.signal(nix::sys::signal::Signal::SIGCONT);
    }
    for pid in others.iter().chain([&low_priority]) {
        pid.signal(nix::sys::signal::Signal::SIGKILL);
    }
    assert_eq!(paused, 10);
}
