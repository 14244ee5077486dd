//! Tests of the handle's bookkeeping, with `sleep` in place of the servers.

use std::{collections::BTreeMap, path::Path};

use super::Cluster;
use crate::{Error, Kind, Lifetime, Options, Pid, ProcessSpec};

fn options(dir: &Path) -> Options {
    Options { dir: Some(dir.to_owned()), ..Options::default() }
}

fn spec(dir: &Path, name: &str, argv: &[&str]) -> ProcessSpec {
    ProcessSpec {
        name: name.into(),
        kind: Kind::Balancer { http: String::new(), admin: String::new() },
        argv: argv.iter().map(|&word| word.to_owned()).collect(),
        env: BTreeMap::new(),
        dir: dir.join(name),
        netns: None,
    }
}

#[tokio::test]
async fn launch_is_rejected_while_the_cluster_is_running() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let specs = vec![spec(dir.path(), "x", &["sleep", "100"])];
    let first = Cluster::launch_specs(options(dir.path()), specs).await.expect("sleep runs");
    let second = Cluster::launch_specs(options(dir.path()), Vec::new()).await;
    assert!(matches!(second, Err(Error::AlreadyUp { .. })), "{second:?}");
    assert_eq!(first.specs().expect("the cluster state is readable").len(), 1);
}

/// No later command could find the process to stop it.
#[tokio::test]
async fn process_is_killed_if_its_pid_cannot_be_saved() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let detached = Options { lifetime: Lifetime::Detached, ..options(dir.path()) };
    let cluster = Cluster::launch_specs(detached, Vec::new()).await.expect("an empty cluster launches");
    cluster.respecify(spec(dir.path(), "x", &["sleep", "100"])).expect("the name is new");
    // A directory takes the place of the temporary file for `cluster.json`.
    let beside = dir.path().join(format!("cluster.json.partial-{}", std::process::id()));
    std::fs::create_dir(beside).expect("the directory is writable");
    let refused = cluster.start("x").await.expect_err("the state cannot be saved");
    assert!(matches!(refused, Error::Dir { .. }), "{refused}");
    let started: Vec<Pid> = cluster.exits().keys().copied().collect();
    assert!(started.len() == 1 && !started[0].is_running(), "{started:?}");
}

#[tokio::test]
async fn only_an_unexpected_exit_fails_wait_ready() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let specs = ["a", "b"].map(|name| spec(dir.path(), name, &["sleep", "100"])).to_vec();
    let cluster = Cluster::launch_specs(options(dir.path()), specs).await.expect("sleep runs");
    cluster.kill("a").await.expect("the process is running");
    cluster.stop("b").await.expect("the process stops gracefully");
    cluster.wait_ready().await.expect("stopped processes are not awaited");

    cluster.respecify(spec(dir.path(), "c", &["false"])).expect("the name is new");
    cluster.start("c").await.expect("the stopped process starts");
    let missed = cluster.wait_ready().await.expect_err("the process exited unexpectedly");
    assert!(matches!(&missed, Error::Died { name, .. } if name == "c"), "{missed}");
}
