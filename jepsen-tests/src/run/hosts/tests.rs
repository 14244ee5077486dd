use cluster::{Kind, Options, Pid};

use super::*;

/// A generous timeout for pausing or resuming a process on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Waits until the process is stopped or running, according to `/proc/PID/stat` (proc(5)).
async fn wait_until_stopped(pid: Pid, still: bool) {
    let stat = || std::fs::read_to_string(format!("/proc/{}/stat", pid.pid)).expect("the process is running");
    while stat().contains(") T ") != still {
        sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn starved_node_alternates_until_healed() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let spec = ProcessSpec {
        name: "node-1".into(),
        kind: Kind::Node { id: 1, rest: String::new(), grpc: String::new(), peer: String::new() },
        argv: vec!["sleep".into(), "100".into()],
        env: BTreeMap::new(),
        dir: dir.path().join("node-1"),
        netns: None,
    };
    let options = Options { dir: Some(dir.path().to_owned()), ..Options::default() };
    let cluster = Cluster::launch_specs(options, vec![spec]).await.expect("sleep runs");
    let (_, pid) = cluster.running().expect("list the processes").remove(0);
    let pid = pid.expect("the process is running");
    let hosts = Hosts::default();

    hosts.starve(&cluster, "node-1").expect("the process is running");
    let turns = async {
        for still in [true, false, true, false] {
            wait_until_stopped(pid, still).await;
        }
    };
    timeout(TIMEOUT, turns).await.expect("the process alternates between stopped and running");

    hosts.feed(&cluster, "node-1").await.expect("the process is running");
    timeout(TIMEOUT, wait_until_stopped(pid, false)).await.expect("the process resumes");
    let again = timeout(3 * (PAUSED + RUNS), wait_until_stopped(pid, true)).await;
    assert!(again.is_err(), "the process was paused after the heal");
}
