//! Runs a whole cluster on one machine: registry nodes, balancers and sample backends, each in its own process.
//!
//! A [`ProcessSpec`] describes a process, and a directory holds a cluster. The directory's `cluster.json` records the
//! pid and start time of each process. Any program can therefore open the directory and signal the processes without
//! hitting an unrelated process that has reused a pid. [`Cluster`] is the handle. The handle that launched the cluster
//! owns the processes and stops them; a handle that opens the directory later only controls them.
//!
//! The executable starts itself again for each process, with a hidden subcommand that runs one of the servers. A
//! program that uses this library must therefore call [`role_main`] first in its `main`.
//!
//! ```text
//! cli ──▶ launch ──▶ plan ──▶ ports, spec         pure: processes, arguments and ports
//!            ├─────▶ security ──▶ access         certificates and tokens; calls that use them
//!            └─────▶ cluster ──▶ state, process   cluster.json; spawning, signals, /proc
//!                       └──────▶ status ──▶ http  status queries
//! roles ──▶ registry-node, balancer, backend      entry points of the child processes
//!      └──▶ partition_proxy                       simulated partitions between nodes
//! ```

mod launcher;
mod program;
mod shipped;

/// Helpers shared with `cluster-bench` and the fault tests. They are not part of the stable API.
#[doc(hidden)]
pub mod internal {
    pub use crate::launcher::{
        access::{Access, Connector, Stream},
        output::{Format, columns, note, print_line},
        ports::is_free,
        roles::{backend_main, is_cluster_process},
        security::{CLIENT_VARIABLES, Security},
        signals::Signals,
        stats::quantile,
    };
    pub use crate::{
        program::{find as find_program, is_run_by_cargo},
        shipped::Program,
    };

    /// The executable that runs the servers.
    pub mod executable {
        pub use crate::launcher::executable::{build, path, prepare};
    }

    /// Load generation.
    pub mod load {
        pub use crate::launcher::load::{Client, Failure, Sample, open_loop, pace, read};
    }

    /// A minimal HTTP client.
    pub mod http {
        pub use crate::launcher::http::{Response, get, get_prefix, get_with};
    }
}

pub use launcher::cluster::Cluster;
pub use launcher::error::Error;
pub use launcher::options::{Host, Lifetime, Options};
pub use launcher::plan::Error as PlanError;
pub use launcher::ports::{Error as PortError, Ports};
pub use launcher::process::{Exit, NAMESPACES, Pid, in_netns};
pub use launcher::roles::role_main;
pub use launcher::spec::{Kind, ProcessSpec};
pub use launcher::status::{BackendStatus, BalancerStatus, NodeStatus, Role, Status};
pub use launcher::{backend, cli};
