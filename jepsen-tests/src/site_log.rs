//! The format of `site.json`, which has everything that the users of a site saw during a site test. Times are
//! nanoseconds since the start of the run.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::files;
use crate::history::Error;

mod commands;
mod faults;
mod kinds;
mod layout;
mod requests;
mod time;

pub(crate) use commands::{Access, Action, Command, Deploy, HostState, Setting, State};
pub(crate) use faults::{Damage, Departure, Effect, Fault};
pub(crate) use kinds::{Kind, PART_INTERVAL};
pub use layout::Preset;
pub(crate) use layout::{
    CALLER_NAME, FIRST_VERSION, Flaw, Host, Layout, MAIL_HOSTS, NEW_HOST, PRIMARY_HOST, Placement, Role, Sdk,
    Service,
};
pub(crate) use requests::{Client, Delivery, Ending, Page, Request, Session};
pub(crate) use time::{
    At, COMMAND_TIMEOUT, DRAIN_GRACE, LEASE, NEVER, RECONNECT_AFTER, REQUEST_TIMEOUT, SECOND,
};

/// The file name, next to the history.
pub(crate) const FILE: &str = "site.json";

/// The content of the file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SiteLog {
    pub layout: Layout,
    /// From the first request until the last fault has ended. The site was healthy at its start.
    pub turmoil: Range<u64>,
    /// In the order in which they began.
    pub faults: Vec<Fault>,
    /// In the order in which they ended.
    pub commands: Vec<Command>,
    pub edits: Vec<Edit>,
    /// Other records refer to a copy by its index here.
    pub copies: Vec<Process>,
    pub requests: Vec<Request>,
    /// By the id of the request, oldest first.
    pub deliveries: BTreeMap<u64, Vec<Delivery>>,
    pub writes: Vec<Write>,
    pub diagnoses: Vec<Diagnosis>,
    /// The runs of `hosts heartbeat` whose request has reached the monitor.
    #[serde(default)]
    pub heartbeats: Vec<Range<u64>>,
    /// The last comparison of the hosts and balancers with the registry.
    pub survey: Option<Survey>,
    /// When the site had settled after the faults. The closing deploys follow, and then another survey.
    #[serde(default)]
    pub settled: Option<u64>,
}

impl SiteLog {
    /// The hosts of the site, including one that has left or joined during the run.
    pub fn all_hosts(&self) -> Vec<Host> {
        let has_joined = self.faults.iter().any(|fault| matches!(fault.effect, Effect::Join { .. }));
        (1..=self.layout.hosts).chain(has_joined.then_some(NEW_HOST)).collect()
    }

    /// The hosts that had begun to join at `time`, and had not begun to leave.
    pub fn hosts_at(&self, time: u64) -> Vec<Host> {
        let mut hosts: Vec<Host> = (1..=self.layout.hosts).collect();
        for fault in self.faults.iter().filter(|fault| fault.during.start <= time) {
            match fault.effect {
                Effect::Join { .. } => hosts.push(NEW_HOST),
                Effect::Leave { host, .. } => hosts.retain(|it| *it != host),
                _ => {}
            }
        }
        hosts
    }

    /// The hosts that should run `service` at `time`.
    pub fn hosts_running(&self, service: Service, time: u64) -> Vec<Host> {
        let hosts = self.hosts_at(time).into_iter().chain(MAIL_HOSTS);
        hosts.filter(|host| self.layout.runs(service, *host)).collect()
    }

    pub fn deliveries_of(&self, request: &Request) -> &[Delivery] {
        self.deliveries.get(&request.id).map_or(&[], Vec::as_slice)
    }

    /// The copy that responded to the request, or else the last one that received it, or else the caller's pick.
    pub fn copy_of(&self, request: &Request) -> Option<&Process> {
        let last = self.deliveries_of(request).last().map(|delivery| delivery.copy);
        request.copy.or(last).or(request.picked).map(|copy| &self.copies[copy])
    }
}

/// The operator changed a service's variables on all hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Edit {
    pub service: Service,
    /// Counts the edits of the run, from 1.
    pub generation: u32,
    /// Whether a copy crashes with these variables.
    pub crashes: bool,
    pub at: u64,
}

/// A copy of a service, from the time at which it listens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Process {
    pub service: Service,
    pub host: Host,
    pub port: u16,
    pub pid: i32,
    pub version: String,
    /// The [`Edit::generation`] of its variables.
    pub generation: u32,
    pub started: u64,
    pub ended: Option<u64>,
    /// Whether it ended because its release or its variables are broken, or because of a fatal request.
    pub has_crashed: bool,
    /// When a fault has suspended it.
    pub hung: Option<u64>,
}

impl Process {
    pub fn runs_at(&self, time: u64) -> bool {
        self.started <= time && self.ended.is_none_or(|ended| time < ended)
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} at {}:{}", self.service, self.version, Role::Services(self.host), self.port)
    }
}

/// A write of a new key, which also shows whether the registry is of use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Write {
    pub key: String,
    pub during: Range<u64>,
    pub is_acknowledged: bool,
}

/// A run of `doctor`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Diagnosis {
    pub during: Range<u64>,
    pub exit: Option<i32>,
    pub problems: Vec<Problem>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Problem {
    pub check: String,
    pub message: String,
    pub remedy: String,
}

/// What the registry and the balancers say about the site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Survey {
    pub at: u64,
    /// The reason why the survey is incomplete.
    pub error: Option<String>,
    /// The names of the nodes that are not ready.
    pub unready_nodes: Vec<String>,
    pub services: Vec<ServiceView>,
    pub instances: Vec<Instance>,
    pub balancers: Vec<BalancerView>,
    pub keys: Vec<String>,
}

/// The registry's records of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServiceView {
    pub service: Service,
    pub version: String,
    /// Empty if no version is on standby.
    pub standby: String,
    pub is_deploying: bool,
    pub is_paused: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Instance {
    pub id: String,
    pub service: Service,
    pub host: Host,
    pub port: u16,
    pub is_up: bool,
    /// Whether the instance itself is known to be in maintenance.
    pub is_in_maintenance: bool,
    /// Whether the drain of its host hides the instance's own status.
    pub is_host_drained: bool,
}

/// A balancer's own list of instances.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BalancerView {
    pub host: Host,
    /// The id of each instance, and whether the balancer takes its status to be up.
    pub instances: Vec<(String, bool)>,
}

/// Reads the file in `dir`. Returns `None` if the run was not a site test.
pub(crate) fn read(dir: &Path) -> Result<Option<SiteLog>, Error> {
    let path = dir.join(FILE);
    if !path.exists() {
        return Ok(None);
    }
    files::json(FILE, 0, &std::fs::read_to_string(path)?).map(Some)
}
