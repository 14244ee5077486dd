//! What a copy or a piece of work shares with the supervisor's loop, and the events that it sends there.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};

use flux_plan::{Failure, Health};
use flux_session::{CliError, Session};
use tokio::sync::mpsc;

use crate::copy::checks::Old;
use crate::copy::health::Check;
use crate::copy::machine::{Machine, Program};
use crate::copy::registration::Record;
use crate::process::family::Family;
use crate::release::Release;

pub(crate) enum Event {
    Loaded(Rc<Release>),
    /// Other work has succeeded. It may have noted how the old version responds.
    Finished(Option<Old>),
    /// What a starting copy waits for, or nothing in particular.
    Waiting(String),
    Healthy(Rc<Identity>),
    /// The result of the checks that follow.
    Checked(Health),
    /// A healthy copy is not ready after `--deadline`, for this reason. It keeps trying.
    Overdue(String),
    /// It has the status that keeps the copy out of rotation, if any.
    Ready(Option<flux_client::Status>),
    /// A copy is about to stop. Its slot may have a new relay, which must be saved.
    Drained,
    /// A hung copy has drained, and is left running in case it is only busy.
    Spared,
    /// A sentence for the result of the deploy.
    Note(String),
    /// A sentence about the requests or the work that a stop cuts, for the result of the deploy or the reload.
    Cut(String),
    /// The balancers have cut this number of requests to end the drain. They tell a deploy themselves.
    CutByBalancers(u32),
    /// The work has failed, or the copy did not start or has exited without being asked to.
    Failed {
        failure: Failure,
        code: u8,
        /// The reason that a reload gives.
        reason: String,
    },
    /// The last event of a copy, with an exit code. Nothing of it is left.
    Ended(u8),
}

/// A healthy copy. A worker has no address, check or record.
pub(crate) struct Identity {
    pub name: String,
    /// Where it listens.
    pub address: Option<SocketAddr>,
    pub check: Option<Rc<Check>>,
    pub record: Option<Record>,
    pub running: Weak<dyn Program>,
}

/// What the copy of a job and the supervisor's loop know of each other.
#[derive(Default)]
pub(crate) struct Duty {
    /// Whether the copy may ask for runs: its release is the wanted one, and no handover has begun.
    pub may_ask: Cell<bool>,
    /// Whether the registry has, or may have, a run in the name of the copy.
    pub has_claim: Cell<bool>,
}

#[derive(Clone)]
pub(crate) struct Context<'a, 's> {
    pub session: &'a Session<'s>,
    pub family: Rc<Family>,
    pub machine: Rc<dyn Machine>,
    /// The name under which the supervisor reports.
    pub host: &'a str,
    /// The plan's id of the copy or the release.
    pub id: u64,
    /// The loop empties this before it lets any sender continue.
    pub events: mpsc::UnboundedSender<(u64, Event)>,
}

impl Context<'_, '_> {
    pub fn send(&self, event: Event) {
        let _ = self.events.send((self.id, event)); // the receiver outlives every sender
    }

    /// Logs and reports `error`, and returns its exit code.
    pub fn fail(&self, error: CliError, output: String) -> u8 {
        // `deploy` has a flag of the same name.
        let is_late = matches!(error, CliError::TimedOut { .. });
        let limit = if is_late { "; the limit is the --start-timeout of `run`" } else { "" };
        let is_mistake = matches!(error, CliError::Usage { .. } | CliError::Call { .. });
        let (code, reason) = self.session.log_error(error);
        let failure = Failure { detail: format!("{reason}{limit}"), output, is_mistake };
        self.send(Event::Failed { failure, code, reason });
        code
    }
}
