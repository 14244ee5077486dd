//! Keys and locks through the SDK and `registryctl`.

mod commands;
mod lock_command;
mod sdk;

use std::process::{Output, Stdio};

use cluster::{Cluster, Options};
use flux::Client;
use serde_json::Value;
use testkit::wait::until;
use tokio::{io::AsyncWriteExt, process::Command, time::timeout};

use crate::support::{EXE, TIMEOUT, only_nodes, rest_urls};

fn one_node(name: &str) -> Options {
    Options { nodes: 1, ..only_nodes(name) }
}

/// Returns a client once the cluster serves keys.
async fn client(cluster: &Cluster) -> Client {
    let builder = cluster.client_builder().expect("the cluster state is readable");
    let client = builder.call_timeout(TIMEOUT).build().expect("the endpoints are valid");
    until("the cluster serves keys", async || client.keys().get("any").await).await;
    client
}

async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, future).await.expect("it ends in time")
}

/// Prepares `registryctl` in the cluster's directory, with pipes for all streams.
fn ctl(cluster: &Cluster, line: &str) -> Command {
    let mut command = Command::new(EXE);
    command.arg("registryctl").args(line.split(' ')).current_dir(cluster.dir()).kill_on_drop(true);
    command.env("REGISTRY_ENDPOINTS", &rest_urls(cluster)["node-1"]).env("EXE", EXE);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

async fn run_with(cluster: &Cluster, line: &str, input: &[u8]) -> Outcome {
    let mut child = ctl(cluster, line).spawn().expect("the binary starts");
    let _ = child.stdin.take().expect("a pipe").write_all(input).await; // it may refuse the input
    Outcome::of(child).await
}

async fn run(cluster: &Cluster, line: &str) -> Outcome {
    run_with(cluster, line, b"").await
}

async fn wait_for_waiters(cluster: &Cluster, count: u64) {
    let has_count = async || run(cluster, "kv locks -o json").await.json()["locks"][0]["waiters"] == count;
    until(&format!("the lock has {count} waiters"), has_count).await;
}

struct Outcome(Output);

impl Outcome {
    /// Waits until `child` and every process that shares its output have ended.
    async fn of(child: tokio::process::Child) -> Outcome {
        Outcome(soon(child.wait_with_output()).await.expect("the output is readable"))
    }

    /// Checks the exit code and a part of the messages, and returns the standard output.
    #[track_caller]
    fn ends(self, code: i32, message: &str) -> Vec<u8> {
        let (status, messages) = (self.0.status, String::from_utf8_lossy(&self.0.stderr));
        assert!(status.code() == Some(code) && messages.contains(message), "{status}: {messages}");
        self.0.stdout
    }

    #[track_caller]
    fn ok(self) -> Vec<u8> {
        self.ends(0, "")
    }

    #[track_caller]
    fn json(self) -> Value {
        serde_json::from_slice(&self.ok()).expect("the output is JSON")
    }
}
