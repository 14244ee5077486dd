//! Runs the load generators wrk and h2load, and reads their summaries. Both exit with 0 after failed requests.

use std::{process::Stdio, time::Duration};

use anyhow::{Context as _, Result, ensure};
use tokio::process::Command;

use super::{
    baselines::{self, Proxy},
    load::{MESSAGE, PAGE, Tool, Workload},
};
use crate::report::Baseline;

/// The maximum duration of one run.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The rate per second at which a slice is converted to a number of requests for h2load. Given a duration, it would
/// abandon the open streams at the end, and a request that hangs would go unnoticed.
const H2LOAD_RATE: f64 = 40_000.0;

impl Tool {
    /// Describes the program, with its version if it is installed.
    pub fn detect(self) -> Baseline {
        let (name, package) = match self {
            Tool::Wrk => ("wrk", "wrk"),
            Tool::H2load => ("h2load", "nghttp2-client"),
        };
        Baseline { name, version: baselines::version(name, "--version"), package }
    }

    /// Sends `work` for about one `slice`. Returns the number of requests, and fails if any request fails.
    pub async fn closed_loop(self, proxy: &Proxy, work: &Workload, slice: Duration) -> Result<u64> {
        match self {
            Tool::Wrk => wrk(proxy, work, slice).await,
            Tool::H2load => {
                let count = (slice.as_secs_f64() * H2LOAD_RATE) as u64;
                h2load(proxy, work, &[], count).await.map(|()| count)
            }
        }
    }
}

async fn wrk(proxy: &Proxy, work: &Workload, slice: Duration) -> Result<u64> {
    let mut command = Command::new("wrk");
    command.args([format!("-c{}", work.connections), format!("-d{}", slice.as_secs_f64().ceil())]);
    let summary = output(command.arg(proxy.url(work))).await?;
    wrk_requests(&summary).with_context(|| format!("{}: requests failed: {summary}", work.what))
}

/// Sends `count` requests with additional `headers`. Fails if any request fails.
pub(super) async fn h2load(proxy: &Proxy, work: &Workload, headers: &[&str], count: u64) -> Result<()> {
    let (mut command, body) = (Command::new("h2load"), tempfile::NamedTempFile::new()?);
    command.args([format!("-c{}", work.connections), format!("-n{count}")]);
    command.arg(work.http2_streams.map_or_else(|| "--h1".into(), |streams| format!("-m{streams}")));
    command.args(headers.iter().map(|header| format!("-H{header}")));
    if work.posts {
        std::fs::write(&body, MESSAGE)?;
        command.arg("-d").arg(body.path());
        if work.http2_streams.is_some() {
            command.args(["-Hcontent-type: application/grpc", "-Hte: trailers"]);
        }
    }
    let summary = output(command.arg(proxy.url(work))).await?;
    // The page may be compressed.
    let bytes = (work.response_bytes != PAGE).then_some(count * work.response_bytes as u64);
    ensure!(h2load_succeeded(&summary, count, bytes), "{}: requests failed: {summary}", work.what);
    Ok(())
}

async fn output(command: &mut Command) -> Result<String> {
    let name = command.as_std().get_program().display().to_string();
    let running = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(TIMEOUT, running)
        .await
        .with_context(|| format!("{name} did not finish within {TIMEOUT:?}"))?
        .with_context(|| format!("cannot start {name}"))?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{name} failed with {}: {text}", output.status);
    Ok(text)
}

/// Returns the number of requests, unless there were none or one failed.
fn wrk_requests(summary: &str) -> Option<u64> {
    let count = summary.split_once(" requests in ")?.0.split_whitespace().next_back()?.parse().ok()?;
    (count > 0 && !summary.contains("Socket errors") && !summary.contains("Non-2xx")).then_some(count)
}

/// A failed gRPC call has status 200, so only the total `bytes` of the bodies reveal it.
fn h2load_succeeded(summary: &str, count: u64, bytes: Option<u64>) -> bool {
    summary.contains(&format!(" {count} succeeded, 0 failed, 0 errored"))
        && summary.contains(&format!(" {count} 2xx"))
        && bytes.is_none_or(|bytes| summary.contains(&format!("({bytes}) data")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrk_errors_fail_the_run() {
        let good = "  2 threads and 64 connections\n  512 requests in 1.00s, 0.55MB read\n";
        assert_eq!(wrk_requests(good), Some(512));
        assert_eq!(wrk_requests(&good.replace("512", "0")), None);
        for error in ["Socket errors: connect 0, read 1, write 0, timeout 0", "Non-2xx or 3xx responses: 1"] {
            assert_eq!(wrk_requests(&format!("{good}  {error}\n")), None);
        }
    }

    #[test]
    fn h2load_errors_and_missing_bodies_fail_the_run() {
        let good = "requests: 2 total, 2 started, 2 done, 2 succeeded, 0 failed, 0 errored, 0 timeout\n\
                    status codes: 2 2xx, 0 3xx, 0 4xx, 0 5xx\n\
                    traffic: 2.10KB (2152) total, 38B (38) headers (space savings 62.00%), 2.00KB (2048) data\n";
        assert!(h2load_succeeded(good, 2, Some(2048)));
        for (from, to) in [("2 succeeded, 0", "1 succeeded, 1"), ("2 2xx, 0", "1 2xx, 1"), ("2048", "1024")] {
            assert!(!h2load_succeeded(&good.replace(from, to), 2, Some(2048)), "{to}");
        }
    }
}
