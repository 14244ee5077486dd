//! `deploy --broken`: ships a release that passes its health check and fails every request, with the commands that a user
//! would run, and shows the rollback.

use std::{fs::File, process::Stdio, time::Duration};

use anyhow::{Context as _, Result, ensure};
use flux::{Client, SUPERVISOR_ID_KEY};
use flux_input::command;
use hyper::Uri;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    process::{Child, Command},
    time::{sleep, timeout},
};

use crate::Cluster;
use crate::launcher::{
    output::print_line,
    security::{CLIENT_VARIABLES, ROOT},
    spec::node_urls,
};

/// The version of the sample backends.
pub(super) const GOOD: &str = "v1";
const BROKEN: &str = "v2";

/// The name of the host's log and state directory.
const HOST: &str = "follower";
/// Time for the host to register, and to stop.
const HOST_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The exit code of `registryctl deploy` after a rollback.
const ROLLED_BACK: i32 = 7;

/// Adds a host that follows the deploys of `service`, deploys the broken release, and removes the host.
pub(super) async fn ship(cluster: &Cluster, registry: &Client, service: &str) -> Result<()> {
    let mut host = start_host(cluster, service)?;
    let deployed = async {
        let log = cluster.logs(HOST);
        let registered = timeout(HOST_TIMEOUT, async {
            while !registry
                .list(Some(service))
                .await?
                .value
                .iter()
                .any(|it| it.metadata.contains_key(SUPERVISOR_ID_KEY))
            {
                ensure!(host.try_wait()?.is_none(), "`registryctl run` has exited; see {}", log.display());
                sleep(POLL_INTERVAL).await;
            }
            anyhow::Ok(())
        });
        registered.await.with_context(|| format!("the host has not registered; see {}", log.display()))??;
        print_line(&command!("registryctl deploy {} {}", service, BROKEN));
        let status = registryctl(cluster)?.args(["deploy", service, BROKEN]).status().await?;
        ensure!(status.code() == Some(ROLLED_BACK), "the release was not rolled back ({status})");
        anyhow::Ok(())
    };
    let deployed = Box::pin(deployed).await;
    if let Some(pid) = host.id() {
        kill(Pid::from_raw(pid.cast_signed()), Signal::SIGTERM)?;
        timeout(HOST_TIMEOUT, host.wait()).await.context("`registryctl run` did not stop")??;
    }
    deployed
}

fn start_host(cluster: &Cluster, service: &str) -> Result<Child> {
    let node: Uri = node_urls(&cluster.specs()?).first().context("the cluster has no node")?.parse()?;
    let address = node.host().unwrap_or_default();
    let mut command = registryctl(cluster)?;
    command.args(["run", service, "--follow", "--version", GOOD, "--host", address, "--state-dir"]);
    command.arg(cluster.dir().join(HOST)).arg("--").arg(std::env::current_exe()?);
    command.args(["release", "--host", address, "--version", "{version}", "--broken", BROKEN]);
    Ok(command.stderr(File::create(cluster.logs(HOST))?).spawn()?)
}

/// Prepares a `registryctl` for the cluster, which gets SIGTERM if this process dies.
fn registryctl(cluster: &Cluster) -> Result<Command> {
    let (exe, security, specs) = (std::env::current_exe()?, cluster.security(), cluster.specs()?);
    let mut command = Command::new(&exe);
    command.args(["exec", "--owner", &std::process::id().to_string(), "--"]).arg(exe).arg("registryctl");
    for name in CLIENT_VARIABLES {
        command.env_remove(name);
    }
    command.env("REGISTRY_ENDPOINTS", node_urls(&specs).join(",")).stdin(Stdio::null()).kill_on_drop(true);
    if security.covers(&specs) {
        command.arg("--ca-file").arg(security.ca_file()).arg("--token-file").arg(security.token_file(ROOT));
    }
    Ok(command)
}
