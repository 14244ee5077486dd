//! The handle to a self-renewing registration.

mod barriers;
pub(crate) mod deadline;
mod lease;
mod renewal;
mod retirement;
mod task;

use std::sync::{Arc, Once};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::nodes::failover::Dispatcher;
use crate::{Code, Error, Instance, Status};

/// The minimum and default drain time: 500 ms. It covers the balancers and clients that take no part in barriers.
pub const DRAIN_MIN: Duration = Duration::from_millis(500);

/// The state of a [`Registration`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RegistrationState {
    /// The registry has acknowledged the lease within the last TTL.
    Registered {
        /// The fencing token of the current registration. See [`Instance::reg_rev`].
        reg_rev: u64,
    },
    /// The lease is lost, or has not been acknowledged for a whole TTL. The task keeps retrying.
    Lost {
        /// A description of the most recent failure.
        reason: String,
    },
    /// Shutdown is in progress. Heartbeats continue until the instance is deregistered.
    Draining,
    /// The background task has ended, after a shutdown or because the registration was abandoned.
    Stopped,
}

/// Options for [`Registration::shutdown`].
#[derive(Clone, Copy, Debug)]
pub struct ShutdownOptions {
    /// The least time between setting the status to draining and deregistering. The default and minimum is [`DRAIN_MIN`].
    pub drain: Duration,
}

impl Default for ShutdownOptions {
    fn default() -> ShutdownOptions {
        ShutdownOptions { drain: DRAIN_MIN }
    }
}

/// Keeps an instance registered. Created by [`Client::register`](crate::Client::register).
///
/// A background task sends a heartbeat every third of the TTL and retries failures indefinitely. If the lease is lost,
/// it registers the instance again, with a jittered backoff of at most 5 s. It logs an
/// [access error](crate::Error::is_access_error) once, and recovers when the token file or the certificates are fixed.
///
/// Heartbeats and the deregistration carry the fencing token [`Instance::reg_rev`]. If another process has registered
/// the same id with a different URL in the meantime, its record is left alone and the state stays
/// [`RegistrationState::Lost`].
///
/// Call [`Registration::ready`] to wait until the balancers send requests, and [`Registration::shutdown`] to stop
/// gracefully. Dropping the handle is the same as [`Registration::abandon`].
#[derive(Debug)]
#[must_use = "dropping a registration lets it expire"]
pub struct Registration {
    dispatcher: Arc<Dispatcher>,
    commands: mpsc::Sender<Command>,
    instance: watch::Receiver<Arc<Instance>>,
    state: watch::Receiver<RegistrationState>,
    end: watch::Receiver<Option<Result<(), Error>>>,
    /// Cancelled on shutdown or drop, to interrupt a status change in progress.
    shutting_down: CancellationToken,
    /// Completed once [`Registration::shutdown`] has started its task.
    shutdown: Once,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.shutting_down.cancel();
    }
}

#[derive(Debug)]
enum Command {
    SetStatus(Status, oneshot::Sender<Result<(), Error>>),
    /// Stop replacing a lost lease, and find the record of an unanswered registration.
    Retire(oneshot::Sender<Result<(), Error>>),
    /// Register as retiring, if the registry has lost the record.
    Reinstate(oneshot::Sender<Result<(), Error>>),
    /// Take the instance out of rotation for good, without waiting.
    Announce(oneshot::Sender<Result<(), Error>>),
    Deregister,
}

impl Registration {
    /// Returns the record that the registry last acknowledged.
    pub fn instance(&self) -> Arc<Instance> {
        Arc::clone(&self.instance.borrow())
    }

    /// Returns the fencing token of the last acknowledged registration. It changes on re-registration.
    #[doc(alias = "create_revision", alias = "fencing_token")]
    pub fn reg_rev(&self) -> u64 {
        self.instance.borrow().reg_rev
    }

    /// Returns a receiver for the current state and its changes.
    pub fn state(&self) -> watch::Receiver<RegistrationState> {
        self.state.clone()
    }

    /// Sets the instance's status. On success, later re-registrations use the new status too.
    ///
    /// # Errors
    ///
    /// The errors of [`Client::set_status`](crate::Client::set_status), or [`Code::InvalidArgument`] once shutdown has
    /// started. After an error, re-registrations use the previous status.
    pub async fn set_status(&self, status: Status) -> Result<(), Error> {
        if self.shutting_down.is_cancelled() {
            return Err(stopped());
        }
        self.request(|answer| Command::SetStatus(status, answer)).await
    }

    /// Sets the status to draining, waits until no balancer has a request for the instance, and deregisters it.
    ///
    /// The wait ends at the service's deadline. That is the instance's metadata `flux-deadline`, such as `5m`. Without
    /// that key, it is 30 s, or the service's response timeout if that is longer, up to ten minutes. The wait lasts at
    /// least for [`ShutdownOptions::drain`] and for the service's `min_drain`, and heartbeats continue meanwhile. It
    /// ignores the service's `min_ready`, which [`Registration::shutdown_within`] respects.
    ///
    /// The wait also ends once the registry has been unavailable for 10 s. Requests may then still be open, so stop
    /// the server gracefully afterwards, even if this method fails.
    ///
    /// Once started, the shutdown continues even if this future is dropped. Further calls wait for the same shutdown
    /// and return the same result.
    ///
    /// # Errors
    ///
    /// Any error means that the deregistration was not confirmed. The lease then expires after its TTL.
    pub async fn shutdown(&self, options: ShutdownOptions) -> Result<(), Error> {
        self.shutting_down.cancel();
        if self.end.borrow().is_none() {
            self.shutdown.call_once(|| _ = tokio::spawn(self.second_handle().drain_and_deregister(options)));
        }
        self.result().await
    }

    /// Stops sending heartbeats without deregistering. The lease expires after its TTL.
    pub fn abandon(self) {}

    /// Sends a command to the task and waits for its result.
    async fn request(
        &self,
        command: impl FnOnce(oneshot::Sender<Result<(), Error>>) -> Command,
    ) -> Result<(), Error> {
        let (answer, answered) = oneshot::channel();
        self.commands.send(command(answer)).await.map_err(|_| stopped())?;
        answered.await.unwrap_or_else(|_| Err(stopped()))
    }

    /// Returns a handle that keeps the task running after this one is dropped.
    fn second_handle(&self) -> Registration {
        Registration {
            dispatcher: Arc::clone(&self.dispatcher),
            commands: self.commands.clone(),
            instance: self.instance.clone(),
            state: self.state.clone(),
            end: self.end.clone(),
            shutting_down: self.shutting_down.clone(),
            shutdown: Once::new(),
        }
    }

    /// Waits for the end of the task, and returns its result.
    async fn result(&self) -> Result<(), Error> {
        let mut end = self.end.clone();
        match end.wait_for(Option::is_some).await {
            Ok(end) => end.clone().unwrap_or(Ok(())),
            Err(_) => Err(Error::new(Code::Unavailable, "the runtime stopped before the shutdown completed")),
        }
    }
}

fn stopped() -> Error {
    Error::invalid("the registration is shut down")
}
