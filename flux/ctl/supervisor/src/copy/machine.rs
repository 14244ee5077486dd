//! What the life of a copy needs from its host: processes, ports and probes. The simulation has its own implementation.

use std::any::Any;
use std::io;
use std::process::ExitStatus;
use std::rc::Rc;

use flux_client::Instance;
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;
use tokio::sync::watch;

use crate::copy::health::Prober;
use crate::process::child::Stopped;
use crate::process::relay::RelayRoute;
use crate::release::Release;

/// The host of a supervisor.
pub trait Machine {
    /// Starts a program. It is cancel-safe, because that is the last step.
    fn start<'a>(
        &'a self,
        session: &'a Session<'_>,
        what: Startable<'a>,
    ) -> LocalBoxFuture<'a, Result<Rc<dyn Program>, CliError>>;

    /// Returns `preferred` if it is free, and otherwise another port.
    fn free_port(&self, preferred: Option<u16>) -> io::Result<(u16, Reservation)>;

    /// Shows the host that a copy has a port that [`Machine::free_port`] has not chosen.
    fn claim_port(&self, _port: u16) -> Reservation {
        Box::new(())
    }

    /// Returns whether another process keeps listening at the address of `instance`.
    fn is_taken<'a>(&'a self, instance: &'a Instance) -> LocalBoxFuture<'a, bool>;

    /// Listens on `port` until the result is dropped, and passes connections on by the latest `route`.
    fn relay(&self, port: u16, route: watch::Receiver<RelayRoute>) -> io::Result<Reservation>;

    /// Returns what sends health checks and requests to a copy at `host`.
    fn prober(&self, host: &str) -> Box<dyn Prober>;
}

/// Keeps the other supervisors of the host from choosing a port, and its firewall from forgetting it, until it is dropped.
pub type Reservation = Box<dyn Any>;

/// A program to start.
pub struct Startable<'a> {
    pub(crate) release: &'a Release,
    /// What it is for.
    pub purpose: Purpose<'a>,
    /// What the log calls it.
    pub name: &'a str,
}

impl Startable<'_> {
    /// Returns the version of its release.
    pub fn version(&self) -> &str {
        &self.release.version
    }
}

/// What to start from a release.
#[derive(Clone, Copy)]
pub enum Purpose<'a> {
    /// The copy in a slot. A worker has no instance.
    Copy(u32, Option<&'a Instance>),
    /// A line for `sh -c`.
    Command(&'a str),
}

/// The processes or the container of a copy, or of a single command. Dropping it kills them.
pub trait Program: Any {
    /// Returns the id of its first process.
    fn pid(&self) -> i32;

    /// Returns whether a signal has stopped its main process, which then does no work although its port stays open.
    fn is_frozen(&self) -> bool;

    /// Waits until it exits. It is cancel-safe, and can be called again.
    fn wait(&self) -> LocalBoxFuture<'_, ExitStatus>;

    /// Sends the stop signal, and SIGKILL after its grace period. `instance` has its address, if it has one.
    /// `is_exclusive` is set if its successor cannot start before it has stopped.
    fn stop<'a>(&'a self, instance: Option<&'a Instance>, is_exclusive: bool) -> LocalBoxFuture<'a, Stopped>;

    /// Stops what it has left behind at its exit.
    fn clean_up(&self) -> LocalBoxFuture<'_, ()>;

    /// Returns the end of its output, without secrets.
    fn last_lines(&self) -> LocalBoxFuture<'_, String>;

    /// Is called once it looks healthy. Fails, with the reason, if another process has answered at `instance`.
    fn confirm<'a>(&'a self, instance: Option<&'a Instance>) -> LocalBoxFuture<'a, Result<(), String>>;

    /// Returns whether it listens on the port of `instance`, but not at its address.
    fn is_only_on_loopback(&self, instance: &Instance) -> bool;

    /// Returns whether it has exited with 0 only to continue as a daemon.
    fn is_in_background<'a>(
        &'a self,
        instance: Option<&'a Instance>,
        was_healthy: bool,
    ) -> LocalBoxFuture<'a, bool>;
}
