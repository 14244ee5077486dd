//! What a decision about a running deploy depends on, and what it can decide.

use std::time::{Duration, Instant};

use registry_catalog::deploys::{AssignedTask, ServiceOrders};

use crate::engine::{
    fleet::Fleet,
    hosts::{HostView, Hosts},
    record::{Deploy, Lead},
    supervisors::Supervisor,
    transitions::ServiceDeploys,
};

/// How long a barrier may take. It is far longer than it takes to declare a silent balancer lost.
pub(super) const BARRIER_MAX: Duration = Duration::from_secs(120);

/// Everything that a decision depends on, apart from the counts.
pub(in crate::engine) struct DeployView<'a> {
    pub fleet: Fleet<'a>,
    pub hosts: &'a Hosts<'a>,
    /// See [`Recent::is_quiet`](crate::traffic::Recent::is_quiet).
    pub is_quiet: bool,
    /// The engine's clock, the tracker's, and Unix milliseconds.
    pub now: Duration,
    pub instant: Instant,
    pub at_ms: u64,
}

impl<'a> DeployView<'a> {
    /// Iterates over the hosts that the deploy waits for.
    pub fn present(&self) -> impl Iterator<Item = &'a HostView<'a>> + use<'a> {
        self.hosts.values().filter(|host| !host.is_absent())
    }

    /// Iterates over their supervisors.
    pub fn supervisors(&self) -> impl Iterator<Item = &'a Supervisor> + use<'a> {
        self.present().filter_map(|host| host.supervisor)
    }
}

/// What a running deploy does next.
pub(super) enum Next {
    Apply(Decision),
    /// It waits for what the text names.
    WaitFor(String),
    /// It waits for the end of a hold.
    Hold,
}

impl Next {
    /// Turns a wait that has lasted for the start timeout into a rollback.
    pub fn or_time_out(self, deploy: &Deploy, waited: Duration) -> Next {
        match self {
            Next::WaitFor(what) => time_out(deploy, waited, what),
            other => other,
        }
    }
}

/// The next transition.
pub(super) enum Decision {
    /// Tell this supervisor, or all, to start the new version.
    StartCopies(Option<String>),
    StopCopies,
    /// Change what the hosts are told. The text names the transition.
    Order(&'static str, Box<ServiceOrders>),
    /// A renewal has loaded its release on all hosts, and has something to replace.
    Loaded {
        has_new_image: bool,
    },
    /// It has nothing to replace.
    Unchanged,
    Advance,
    /// Store that this kind of request is in doubt, for the next leader.
    RecordDoubt(usize),
    /// Store that the old version fails, and the new one does not.
    RecordLead(Lead),
    /// Assign `--before-deploy`, now that the old copies have stopped.
    RunCommand(AssignedTask),
    AwaitPromotion(String),
    RollBack(String),
    End,
}

impl Decision {
    pub fn order(
        name: &'static str,
        rows: &ServiceDeploys,
        change: impl FnOnce(&mut ServiceOrders),
    ) -> Decision {
        let mut orders = rows.versions.orders.clone();
        change(&mut orders);
        Decision::Order(name, Box::new(orders))
    }
}

/// Waits for `what` until the start timeout, and then rolls back.
pub(super) fn time_out(deploy: &Deploy, waited: Duration, what: String) -> Next {
    let limit = deploy.plan.start_timeout();
    if waited < limit {
        Next::WaitFor(what)
    } else {
        Next::Apply(Decision::RollBack(format!("waited {} s for {what}", limit.as_secs())))
    }
}

/// Names the first three hosts, if there are any.
pub(super) fn name_hosts<'a>(hosts: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let mut hosts = hosts.into_iter().peekable();
    hosts.peek()?;
    Some(flux_records::wording::first_of(3, hosts))
}

pub(super) fn with_detail(text: String, detail: &str) -> String {
    if detail.is_empty() { text } else { format!("{text} ({detail})") }
}
