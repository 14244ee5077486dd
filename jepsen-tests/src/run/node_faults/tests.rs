use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::Path;

use cluster::{Kind, Options};
use nix::sys::signal::kill;

use super::*;

/// A generous timeout for a trivial process on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A cluster in `dir` whose only node is the program `argv`.
async fn launch(dir: &Path, argv: &[&str]) -> (Hosts, Cluster) {
    let spec = ProcessSpec {
        name: "node-1".into(),
        kind: Kind::Node { id: 1, rest: String::new(), grpc: String::new(), peer: String::new() },
        argv: argv.iter().map(|&word| word.to_owned()).collect(),
        env: BTreeMap::new(),
        dir: dir.join("node-1"),
        netns: None,
    };
    let mut specs = vec![spec];
    let hosts = Hosts::make(dir, &mut specs, false).await.expect("create the hosts");
    let options = Options { dir: Some(dir.to_owned()), ..Options::default() };
    (hosts, Cluster::launch_specs(options, specs).await.expect("the process is running"))
}

fn record(dir: &Path) -> Recorder {
    let header = r#"{"format":"flux-history/1","seed":1,"nodes":[],"git":"","argv":[],"start":""}"#;
    let header = serde_json::from_str(header).expect("a header");
    Recorder::begin(dir, &header).expect("create the history")
}

#[track_caller]
fn assert_died(outcome: anyhow::Result<impl Debug>) {
    let error = outcome.expect_err("an unexpected exit is an error");
    let died = matches!(error.downcast_ref::<cluster::Error>(), Some(cluster::Error::Died { .. }));
    assert!(died, "{error:#}");
}

#[tokio::test]
async fn next_fault_detects_unexpected_exit() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (hosts, cluster) = launch(dir.path(), &["true"]).await;
    let environment = Environment { cluster: &cluster, hosts: &hosts, recorder: &record(dir.path()) };
    assert!(environment.ends("node-1", TIMEOUT).await.expect("the name exists"));
    assert_died(environment.inject(Action::Wipe, &["node-1".to_owned()], 1).await);
}

#[tokio::test]
async fn late_abort_is_allowed_after_memory_pressure() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (hosts, cluster) = launch(dir.path(), &["sleep", "100"]).await;
    let environment = Environment { cluster: &cluster, hosts: &hosts, recorder: &record(dir.path()) };
    let aborts = async || {
        let pid = environment.pid("node-1").expect("the name exists").expect("the process is running");
        kill(nix::unistd::Pid::from_raw(pid.pid), Signal::SIGABRT).expect("the process is running");
        assert!(environment.ends("node-1", TIMEOUT).await.expect("the name exists"));
    };
    aborts().await;
    assert_died(environment.must_run("node-1").await);

    // Any process can stand in as the target of the memory limit.
    let mut other = tokio::process::Command::new("sleep");
    let other = other.arg("100").kill_on_drop(true).spawn().expect("the process is running");
    let pid = other.id().and_then(|pid| Pid::of(pid.try_into().ok()?)).expect("the process is running");
    hosts.squeeze("node-1", MemoryPressure::begin(pid, "", 0).expect("the process is running"));
    hosts.release("node-1").expect("the limit is lifted");
    environment.must_run("node-1").await.expect("the node is restarted");
    assert!(!environment.has_ended("node-1").expect("the name exists"));
    // The new process was never limited, so it must not abort.
    aborts().await;
    assert_died(environment.must_run("node-1").await);
}
