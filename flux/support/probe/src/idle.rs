//! Keeps plain HTTP/1.1 connections open between checks. A new connection costs more CPU time than the check on it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::net::TcpStream;

/// The idle connections of all probes. Instances with the same host and port share theirs.
#[derive(Debug)]
pub struct IdleConnections {
    max: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    by_address: HashMap<Arc<str>, Vec<Idle>>,
    count: usize,
}

#[derive(Debug)]
struct Idle {
    tcp: TcpStream,
    since: Instant,
}

/// How one probe uses the idle connections.
#[derive(Clone, Copy, Debug)]
pub struct KeepAlive<'a> {
    /// Where the probe leaves its connection.
    pub idle: &'a IdleConnections,
    /// The `host:port` that the probe connects to.
    pub address: &'a Arc<str>,
    /// Whether the probe closes the idle connection that it would use, and opens a new one.
    pub reconnects: bool,
}

impl IdleConnections {
    /// Creates a set that holds at most `max` connections.
    pub fn new(max: usize) -> IdleConnections {
        IdleConnections { max, state: Mutex::default() }
    }

    /// Closes the connections of the instances at `address`.
    pub fn close(&self, address: &str) {
        let mut state = self.state();
        state.count -= state.by_address.remove(address).map_or(0, |connections| connections.len());
    }

    /// Closes the connections that have been idle for `limit` or longer.
    pub fn close_unused(&self, limit: Duration) {
        let (mut state, now) = (self.state(), Instant::now());
        let mut count = 0;
        state.by_address.retain(|_, connections| {
            connections.retain(|idle| now.duration_since(idle.since) < limit);
            count += connections.len();
            !connections.is_empty()
        });
        state.count = count;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl KeepAlive<'_> {
    pub(crate) fn take(&self) -> Option<TcpStream> {
        let State { by_address, count } = &mut *self.idle.state();
        let connections = by_address.get_mut(self.address)?;
        let idle = connections.pop()?;
        *count -= 1;
        (!self.reconnects).then_some(idle.tcp)
    }

    /// Closes the connection instead if the set is full.
    pub(crate) fn keep(&self, tcp: TcpStream) {
        let State { by_address, count } = &mut *self.idle.state();
        if *count < self.idle.max {
            let connections = by_address.entry(self.address.clone()).or_insert_with(|| Vec::with_capacity(1));
            connections.push(Idle { tcp, since: Instant::now() });
            *count += 1;
        }
    }
}
