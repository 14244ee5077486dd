//! Runs the supervisor's loop as one task of another program, such as the simulation.

use std::rc::Rc;

use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;
use tokio::sync::mpsc;

pub use crate::copy::health::{Page, Prober};
pub use crate::copy::machine::{Machine, Program, Purpose, Reservation, Startable};
use crate::event_loop::control::Request;
use crate::event_loop::readiness::Readiness;
use crate::event_loop::{self, Start};
pub use crate::process::child::Stopped;
pub use crate::process::relay::RelayRoute;
use crate::settings::flags::Run;
use crate::state::inheritance::Process;

/// Asks a supervisor for a reload, as SIGHUP does.
pub struct Reloads(mpsc::Sender<Request>);

impl Reloads {
    /// Does nothing if a request is already waiting.
    pub fn request(&self) {
        let _ = self.0.try_send(Request::default());
    }
}

/// Returns a supervisor that runs on `machine` until the session is stopped, and reports under the name `host`.
pub fn supervise<'a>(
    session: &'a Session<'_>,
    flags: &'a Run,
    machine: Rc<dyn Machine>,
    host: &'a str,
) -> (LocalBoxFuture<'a, Result<(), CliError>>, Reloads) {
    let (reloads, mut requests) = mpsc::channel(1);
    let start = Start {
        machine,
        process: Process { generation: 0, socket: None, is_under_nohup: false },
        inheritance: None,
        readiness: Readiness::new(false),
        stop: session.stop.clone(),
    };
    let run = async move {
        Box::pin(event_loop::run(session, Rc::default(), flags, start, host, &mut requests)).await
    };
    (Box::pin(run), Reloads(reloads))
}
