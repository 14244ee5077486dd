//! The format of `site.json`, which has everything that the users of a site saw during a site test. Times are
//! nanoseconds since the start of the run.

use std::fmt;
use std::ops::Range;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::files;
use crate::history::Error;

mod commands;
mod faults;
mod layout;

pub(crate) use commands::{Access, Action, Command, Deploy, Setting, State};
pub(crate) use faults::{Damage, Effect, Fault};
pub(crate) use layout::{FIRST_VERSION, Flaw, Host, Layout, Placement, Role, Service};

/// The file name, next to the history.
pub(crate) const FILE: &str = "site.json";
pub(crate) const SECOND: u64 = 1_000_000_000;
/// Later than everything in a run, with room to add to it.
pub(crate) const NEVER: u64 = u64::MAX / 2;
/// A client gives a request up after this time.
pub(crate) const REQUEST_TIMEOUT: u64 = 20 * SECOND;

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
    pub writes: Vec<Write>,
    pub diagnoses: Vec<Diagnosis>,
    /// The last comparison of the hosts and balancers with the registry.
    pub survey: Option<Survey>,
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
    /// Whether it ended because its release or its variables are broken.
    pub has_crashed: bool,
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

/// Where a request comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Client {
    /// An address that the access policy admits.
    Allowed,
    Outsider,
    /// A program on the balancer's host, which uses the internal listener.
    Local,
}

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Page {
    /// The public route of `web`.
    Front,
    /// The route of a service that [`Setting::Access`] controls.
    Guarded(Service),
    /// The internal name of `pay`.
    Internal,
    /// A route that spreads its requests over all services that are not internal.
    Any,
}

impl Page {
    /// The host name and the path.
    pub fn address(self) -> (&'static str, &'static str) {
        match self {
            Self::Front => ("web.test", "/"),
            Self::Guarded(Service::Web) => ("web.test", "/admin"),
            Self::Guarded(Service::Pay) => ("pay.test", "/"),
            Self::Internal => ("pay.internal", "/"),
            Self::Any => ("any.test", "/"),
        }
    }

    pub fn service(self) -> Option<Service> {
        match self {
            Self::Front => Some(Service::Web),
            Self::Guarded(service) => Some(service),
            Self::Internal => Some(Service::Pay),
            Self::Any => None,
        }
    }
}

impl fmt::Display for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (host, path) = self.address();
        write!(f, "{host}{path}")
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Request {
    pub balancer: Host,
    pub client: Client,
    pub page: Page,
    pub is_post: bool,
    pub during: Range<u64>,
    /// `None` if no response arrived.
    pub status: Option<u16>,
    /// The copy that made the response, unless the balancer made it.
    pub copy: Option<usize>,
    /// The requests from this balancer that the copy had in progress, including this one.
    pub in_flight: u32,
    /// The body of an error response, or the reason why no response arrived.
    pub error: String,
}

impl Request {
    pub fn is_served(&self) -> bool {
        self.status == Some(200)
    }
}

/// A write to the registry, which shows whether the registry is of use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Write {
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
    pub is_in_maintenance: bool,
}

/// A balancer's own list of instances.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BalancerView {
    pub host: Host,
    /// The id of each instance, and whether the balancer takes its status to be up.
    pub instances: Vec<(String, bool)>,
}

/// Formats a time as seconds.
pub(crate) struct At(pub u64);

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1} s", self.0 as f64 / SECOND as f64)
    }
}

/// Reads the file in `dir`. Returns `None` if the run was not a site test.
pub(crate) fn read(dir: &Path) -> Result<Option<SiteLog>, Error> {
    let path = dir.join(FILE);
    if !path.exists() {
        return Ok(None);
    }
    files::json(FILE, 0, &std::fs::read_to_string(path)?).map(Some)
}
