//! Tests the SDK against a fake registry, through a proxy that can reset, black-hole or block HTTP/2 connections. The
//! tests against real nodes are in `registry-node` and `cluster`.

#![cfg_attr(
    not(feature = "system-tests"),
    allow(dead_code, reason = "helpers are shared with the system tests")
)]

mod cli;
mod credentials;
mod logs;
mod misreads;
mod outcomes;
mod pipeline;
mod registration;
mod serve;
mod supervisor;
mod tables;
mod transport;
mod watch;

use std::future::Future;
use std::time::Duration;

use testkit::wait::eventually;
use testkit::{middlebox, registry as fake};

/// Much longer than any expected wait, so that only a failing test reaches it.
const DEADLINE: Duration = Duration::from_secs(20);

/// Awaits `future`, and panics with `what` after [`DEADLINE`].
async fn within_deadline<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, future).await.unwrap_or_else(|_| panic!("timed out waiting for: {what}"))
}
