//! The data path: accepts clients, sends each request to the endpoint the picker names, and passes the answer
//! back, without ever holding a whole body.
//!
//! ```text
//! listeners (change while running) ─▶ worker ─▶ door (TLS, PROXY protocol)
//!   └────▶ connection ─▶ exchange ─▶ course (what is decided) ─▶ route, picker, headers, grpc, retry (pure)
//!              │              ├────▶ upstream (connections)        meter (what ends with a response)
//!              │              └────▶ relay (bodies both ways), tunnel (upgrades)
//!              └──▶ http1 (pure: what bytes mean)   socket, buffer, deadline (bytes and time on their way)
//! ```
//!
//! One task serves a client's connection and drives the endpoint's with it: a request costs no channel, no further
//! task and, in the steady state, no allocation.

use std::io;
use std::thread::JoinHandle;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

mod account;
mod belonging;
mod buffer;
mod connection;
mod course;
mod deadline;
mod door;
mod exchange;
pub mod explain;
mod grpc;
mod headers;
mod http1;
mod http2;
mod listeners;
mod meter;
mod proxy_protocol;
mod relay;
mod retry;
mod socket;
mod stream;
mod tls;
mod trail;
mod tunnel;
mod upstream;
mod worker;

pub use listeners::{Listeners, check};
pub use worker::{Exposition, Shared};

/// Starts `count` workers, each with its own sockets of `listeners`. They accept until `stop`, and end when nothing is in
/// flight any more or at `cut`. A worker that ends for any other reason cancels `stop`, so that the rest is not left
/// half alive.
pub fn spawn(
    listeners: &Listeners,
    count: usize,
    shared: &Shared,
    stop: &CancellationToken,
    cut: &CancellationToken,
) -> io::Result<Vec<JoinHandle<io::Result<()>>>> {
    let connections_max = shared.limits.connections_max.div_ceil(count.max(1));
    let listening = TaskTracker::new();
    listening.close();
    let start = |n| {
        let (sockets, shared, fallen) = (listeners.of_worker(n), shared.clone(), stop.clone().drop_guard());
        let (stop, cut, listens) = (stop.child_token(), cut.clone(), listening.token());
        std::thread::Builder::new().name(format!("worker-{n}")).spawn(move || {
            let _fallen = fallen;
            worker::run(sockets, &shared, connections_max, listens, stop, cut)
        })
    };
    (0..count).map(start).collect()
}
