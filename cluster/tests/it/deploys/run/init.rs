//! `registryctl run` as PID 1, as in a container.

use std::{
    fs::{self, File},
    path::Path,
    process::Stdio,
};

use cluster::Cluster;
use nix::{
    sys::signal::{Signal, kill},
    unistd::{Pid, geteuid},
};
use tokio::process::Command;

use super::{SERVER, Supervisor, client, one_node};
use crate::support::{EXE, TIMEOUT, eventually, rest_urls, with_cluster};

/// Supervises `script` in a new PID namespace. The returned process is `unshare`, whose only child is `registryctl`.
fn start_as_init(cluster: &Cluster, script: &str) -> Supervisor {
    let log = cluster.dir().join("web.log");
    let process = Command::new("unshare")
        .args(["--pid", "--fork", "--kill-child", "--mount-proc", EXE, "registryctl"])
        .args(["run", "web", "--host", "127.0.0.1", "--port", "auto", "--", "sh", "-c", script])
        .env("REGISTRY_ENDPOINTS", &rest_urls(cluster)["node-1"])
        .env("HOST", "127.0.0.1")
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::null())
        .stderr(File::create(&log).expect("the directory is writable"))
        .kill_on_drop(true)
        .spawn();
    Supervisor { process: process.expect("unshare is installed"), log }
}

/// Waits until `parent` has a child whose command line starts with `program`.
async fn child(parent: Pid, program: &str) -> Pid {
    eventually(&format!("{program} is a child of {parent}"), TIMEOUT, async || {
        let children = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).ok()?;
        let pid = children.split_whitespace().find(|pid| {
            fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.starts_with(program))
        })?;
        pid.parse().ok().map(Pid::from_raw)
    })
    .await
}

#[test]
fn pid_1_reaps_orphans_and_drains_on_sigterm() {
    if !geteuid().is_root() {
        assert!(std::env::var_os("CI").is_none(), "a PID namespace requires root");
        eprintln!("skipped: a PID namespace requires root");
        return;
    }
    with_cluster(one_node("run_pid_1"), async |cluster| {
        let mut web = start_as_init(cluster, &format!("(setsid sleep 600 &); exec python3 {SERVER}"));
        web.logged("ready: confirmed by 1", 1).await;
        let unshare = Pid::from_raw(web.process.id().expect("the process is running").cast_signed());
        let init = child(unshare, EXE).await;

        let orphan = child(init, "sleep").await;
        kill(orphan, Signal::SIGKILL).expect("the process exists");
        let entry = format!("/proc/{orphan}");
        eventually("the orphan is reaped", TIMEOUT, async || !Path::new(&entry).exists()).await;

        kill(init, Signal::SIGTERM).expect("the process exists");
        assert_eq!(web.exit_code().await, Some(0), "{}", web.log());
        assert!(web.log().contains("drained: confirmed by 1"), "{}", web.log());
        assert_eq!(client(cluster).list(None).await.expect("the registry responds").value, []);
    });
}
