//! The serializable description of a process.

use std::{collections::BTreeMap, path::PathBuf};

use serde::{Deserialize, Serialize};

/// Everything needed to start one process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessSpec {
    /// The name, which is unique in the cluster: `node-1`, `lb-1`, `backend-1`.
    pub name: String,
    /// The role and addresses of the process.
    pub kind: Kind,
    /// The program and its arguments.
    pub argv: Vec<String>,
    /// Variables that are added to the inherited environment.
    pub env: BTreeMap<String, String>,
    /// The working directory, which is created if missing. It holds all of the process's data.
    pub dir: PathBuf,
    /// The network namespace to start in, as named by `ip netns`. Requires root.
    pub netns: Option<String>,
}

impl ProcessSpec {
    /// Returns the value that follows `flag` in the arguments.
    pub(crate) fn flag(&self, flag: &str) -> Option<&str> {
        self.argv.windows(2).find(|pair| pair[0] == flag).map(|pair| pair[1].as_str())
    }

    /// Sets `flag` to `value`, replacing any earlier value.
    #[doc(hidden)]
    pub fn set_flag(&mut self, flag: &str, value: &str) {
        self.unset_flag(flag);
        self.argv.extend([flag.to_owned(), value.to_owned()]);
    }

    /// Removes `flag` and its value.
    #[doc(hidden)]
    pub fn unset_flag(&mut self, flag: &str) {
        if let Some(at) = self.argv.iter().position(|arg| arg == flag) {
            self.argv.drain(at..self.argv.len().min(at + 2));
        }
    }
}

/// The role of a process, with its addresses as full URLs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "snake_case")]
pub enum Kind {
    /// A registry node.
    Node {
        /// The Raft node id.
        id: u64,
        /// The URL of the REST API.
        rest: String,
        /// The URL of the gRPC API.
        grpc: String,
        /// The URL for traffic between nodes.
        peer: String,
    },
    /// A balancer.
    Balancer {
        /// The URL for proxied requests.
        http: String,
        /// The URL of the admin API: readiness, endpoints and metrics.
        admin: String,
    },
    /// A sample backend.
    Backend {
        /// The service name.
        service: String,
        /// The instance id.
        id: String,
        /// The URL for requests.
        url: String,
        /// The URL of the server that provides `/metrics`.
        metrics: String,
    },
}

impl Kind {
    /// Returns the URL that responds with 200 once the process is ready.
    pub(crate) fn ready_url(&self) -> String {
        match self {
            Kind::Node { rest, .. } => format!("{rest}/readyz"),
            Kind::Balancer { admin, .. } => format!("{admin}/readyz"),
            Kind::Backend { url, .. } => format!("{url}/health"),
        }
    }

    /// Returns the name and URL of each listener.
    pub(crate) fn listens(&self) -> Vec<(&'static str, &str)> {
        match self {
            Kind::Node { rest, grpc, peer, .. } => vec![("rest", rest), ("grpc", grpc), ("peer", peer)],
            Kind::Balancer { http, admin } => vec![("http", http), ("admin", admin)],
            Kind::Backend { url, metrics, .. } => vec![("http", url), ("metrics", metrics)],
        }
    }

    /// Returns the URL of the process's Prometheus metrics.
    pub fn metrics_url(&self) -> String {
        match self {
            Kind::Node { rest, .. } => format!("{rest}/metrics"),
            Kind::Balancer { admin, .. } => format!("{admin}/metrics"),
            Kind::Backend { metrics, .. } => format!("{metrics}/metrics"),
        }
    }

    /// Returns the position in the shutdown order. Balancers stop while they still have backends, and backends stop
    /// while they can still deregister.
    pub(crate) fn stop_rank(&self) -> u8 {
        match self {
            Kind::Balancer { .. } => 0,
            Kind::Backend { .. } => 1,
            Kind::Node { .. } => 2,
        }
    }
}

/// Returns the REST URLs of the nodes among `specs`.
pub(crate) fn node_urls(specs: &[ProcessSpec]) -> Vec<String> {
    let rest = |spec: &ProcessSpec| match &spec.kind {
        Kind::Node { rest, .. } => Some(rest.clone()),
        _ => None,
    };
    specs.iter().filter_map(rest).collect()
}

/// Returns the port of an `http://host:port` URL.
pub(crate) fn port_of(url: &str) -> Option<u16> {
    url.rsplit_once(':')?.1.parse().ok()
}
