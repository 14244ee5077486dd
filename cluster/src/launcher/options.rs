//! Launch options.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    time::Duration,
};

use crate::Ports;

/// Options for [`crate::Cluster::launch`].
#[derive(Clone, Debug)]
pub struct Options {
    /// Number of registry nodes, 1 to 9.
    pub nodes: usize,
    /// Number of balancers, 0 to 9.
    pub balancers: usize,
    /// Number of sample backends, 0 to 90.
    pub backends: usize,
    /// The directory for state, data and logs. `None` uses a temporary directory that is removed at shutdown.
    pub dir: Option<PathBuf>,
    /// How ports are chosen.
    pub ports: Ports,
    /// The local address that all processes listen on and advertise.
    pub host: Ipv4Addr,
    /// Separate hosts for the first nodes, in order. All other processes use [`Options::host`]. The caller must be able
    /// to reach these addresses.
    pub hosts: Vec<Host>,
    /// Routes traffic between nodes through a TCP proxy, which [`crate::Cluster::partition`] requires. The proxy adds a
    /// little latency.
    pub wires: bool,
    /// Whether the processes exit with their owner.
    pub lifetime: Lifetime,
    /// The service name of the sample backends.
    pub service: String,
    /// The load-balancing strategy. `None` uses the balancer's default.
    pub strategy: Option<String>,
    /// Appended to every node's arguments.
    pub node_args: Vec<String>,
    /// Appended to every balancer's arguments.
    pub balancer_args: Vec<String>,
    /// Appended to every sample backend's arguments.
    pub backend_args: Vec<String>,
    /// Added to every process's environment.
    pub env: BTreeMap<String, String>,
    /// The executable for all processes. `None` uses the current executable, which must call [`crate::role_main`].
    pub exe: Option<PathBuf>,
    /// How long [`crate::Cluster::wait_ready`] waits.
    pub ready_within: Duration,
    /// Called with each human-readable progress message.
    pub progress: fn(&str),
}

impl Default for Options {
    /// Returns options for 3 nodes, 2 balancers and 3 backends of the service `hello`.
    fn default() -> Options {
        Options {
            nodes: 3,
            balancers: 2,
            backends: 3,
            dir: None,
            ports: Ports::Default,
            host: Ipv4Addr::LOCALHOST,
            hosts: Vec::new(),
            wires: false,
            lifetime: Lifetime::Owned,
            service: "hello".into(),
            strategy: None,
            node_args: Vec::new(),
            balancer_args: Vec::new(),
            backend_args: Vec::new(),
            env: BTreeMap::new(),
            exe: None,
            ready_within: Duration::from_secs(60),
            progress: |_| (),
        }
    }
}

/// A separate address and network namespace for one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// The address that the node listens on and advertises.
    pub address: IpAddr,
    /// The node is started in this network namespace, which needs root.
    pub netns: Option<String>,
}

/// Whether processes exit with their owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lifetime {
    /// The processes exit when the [`crate::Cluster`] is dropped or the owning process is killed.
    #[default]
    Owned,
    /// The processes run until they are stopped.
    Detached,
}
