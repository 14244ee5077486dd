//! Tests of deploys with real nodes and balancers, and the helpers that they share.

mod availability;
mod barriers;
mod follow;
mod internal;
mod jobs;
mod logs;
mod rotation;
mod run;
mod sdk;
mod sdk_program;
mod tcp_ports;
mod traffic;

use std::{collections::BTreeSet, process::Stdio, time::Duration};

use cluster::Cluster;
use flux::Client;
use hyper::Method;
use tokio::{
    process::{Child, Command},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

use crate::support::{EXE, TIMEOUT, balancers, eventually, request, rest_urls};

fn client(cluster: &Cluster) -> Client {
    Client::connect(rest_urls(cluster).into_values()).expect("the URLs are valid")
}

/// Prepares a `registryctl` process for the cluster.
fn registryctl(cluster: &Cluster, args: &[&str]) -> Command {
    registryctl_of(EXE.as_ref(), cluster, args)
}

fn registryctl_of(exe: &std::path::Path, cluster: &Cluster, args: &[&str]) -> Command {
    let mut command = Command::new(exe);
    command.env("REGISTRY_ENDPOINTS", rest_urls(cluster).into_values().collect::<Vec<_>>().join(","));
    command.arg("registryctl").args(args).stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Runs `registryctl`, checks its exit code, and returns its standard output followed by its standard error.
async fn expect(cluster: &Cluster, code: i32, args: &[&str]) -> String {
    let output = registryctl(cluster, args).output().await.expect("the binary runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "registryctl {args:?}: {text}");
    text
}

/// Starts the shell `script` as a worker of the service `jobs`, in the cluster's directory. `host` is only its name.
fn worker(cluster: &Cluster, host: &str, script: &str) -> Child {
    worker_with(cluster, "--capture ", host, script)
}

/// The same with other `flags`, each of which is followed by a space.
fn worker_with(cluster: &Cluster, flags: &str, host: &str, script: &str) -> Child {
    let flags =
        format!("run jobs --follow --version v1 --port none --ready-after 1s --restart always {flags}--host");
    let mut command = registryctl(cluster, &Vec::from_iter(flags.split(' ')));
    command.args([host, "--env", "SECRET_KEY=open-sesame", "--", "sh", "-c", script]);
    command.current_dir(cluster.dir()).env("STATE_DIRECTORY", cluster.dir().join(host));
    command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the binary runs")
}

/// Repeats the command `line` until it exits with `code` and prints all of `texts`, and returns what it printed.
async fn shows(cluster: &Cluster, code: i32, line: &str, texts: &[&str]) -> String {
    eventually(&format!("`{line}` exits with {code} and shows {texts:?}"), TIMEOUT, async || {
        let output =
            registryctl(cluster, &Vec::from_iter(line.split(' '))).output().await.expect("the binary runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let holds = output.status.code() == Some(code) && texts.iter().all(|part| text.contains(part));
        if holds { Ok(text) } else { Err(text) }
    })
    .await
}

/// POSTs to `server.py` through all balancers. A balancer never retries them.
struct Load {
    stop: CancellationToken,
    clients: JoinSet<Vec<Result<String, String>>>,
}

impl Load {
    /// Starts clients whose requests take up to `longest_ms`.
    fn start(cluster: &Cluster, longest_ms: u64) -> Load {
        let (stop, mut clients) = (CancellationToken::new(), JoinSet::new());
        for (nth, url) in balancers(cluster).into_iter().cycle().take(12).enumerate() {
            let (stop, mut rng) = (stop.clone(), fastrand::Rng::with_seed(nth as u64));
            clients.spawn(async move {
                let mut results = Vec::new();
                while !stop.is_cancelled() {
                    let ms = if nth < 8 { rng.u64(..=longest_ms) } else { 0 };
                    results.push(match request(Method::POST, &format!("{url}/{ms}"), None).await {
                        Ok((200, body)) => Ok(String::from_utf8_lossy(&body).into_owned()),
                        other => Err(format!("{url}/{ms}: {other:?}")),
                    });
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                results
            });
        }
        Load { stop, clients }
    }

    /// Stops the clients, checks that no request failed, and returns the processes that responded.
    async fn finish(self) -> BTreeSet<String> {
        self.stop.cancel();
        let results = self.clients.join_all().await.concat();
        let failures: Vec<_> = results.iter().filter_map(|result| result.as_ref().err()).collect();
        assert!(
            failures.is_empty(),
            "{} of {} requests failed: {failures:#?}",
            failures.len(),
            results.len()
        );
        results.into_iter().flatten().collect()
    }
}
