//! The waits of `upgrade`, and the turns that keep hosts from restarting the same thing at once.
//!
//! A turn is an instance that is registered only if its id is free. Its lease frees it if its holder dies. A lease can
//! also end under a holder that is cut off, so the next one first checks the health of the others.

use std::time::Duration;

use flux_client::{Client, Code, Error, Instance, Status, WriteOptions};
use flux_session::host::layout::failed;
use flux_session::{CliError, Session};
use tokio::time::{Instant, sleep};

use crate::config::record::Record;
pub(crate) use flux_session::flags::instance::TURN_SERVICE as SERVICE;

/// The metadata key with the holder's name.
const HOLDER_KEY: &str = "holder";
/// An instance needs a port. This is that of the discard protocol.
const PORT: u16 = 9;
const TTL: Duration = Duration::from_secs(30);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Why a step cannot go ahead.
pub(crate) enum Obstacle {
    /// It may pass. The text completes "waiting for".
    Wait(String),
    Fatal(CliError),
}

impl From<Error> for Obstacle {
    fn from(error: Error) -> Obstacle {
        let is_passing = error.is_retryable() || matches!(error.code(), Code::Unavailable | Code::Timeout);
        match is_passing && !error.is_access_error() {
            true => Obstacle::Wait(format!("the registry: {error}")),
            false => Obstacle::Fatal(failed("cannot continue the upgrade", &error)),
        }
    }
}

/// Repeats `attempt` until it succeeds, `limit` has passed or the command is interrupted.
pub(crate) async fn wait<T>(
    session: &Session<'_>,
    limit: Duration,
    attempt: impl AsyncFn() -> Result<T, Obstacle>,
) -> Result<T, CliError> {
    let began = Instant::now();
    while !session.stop.is_cancelled() {
        match Box::pin(attempt()).await {
            Ok(value) => return Ok(value),
            Err(Obstacle::Fatal(error)) => return Err(error),
            Err(Obstacle::Wait(what)) if began.elapsed() >= limit => {
                return Err(CliError::TimedOut {
                    what: format!(
                        "gave up after {} of waiting for {what}",
                        humantime::format_duration(limit)
                    ),
                    hint: "see `registryctl doctor`, and repeat the command, which skips what is done"
                        .to_owned(),
                });
            }
            Err(Obstacle::Wait(what)) => session.console.progress(&format!("waiting for {what}")),
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(CliError::Interrupted)
}

/// Takes turns for one host. The caller must hold that host's lock.
pub(crate) struct Turns<'a> {
    /// It may register instances of [`SERVICE`]. A host that is limited to some services has none, and takes no turns.
    pub client: Option<Client>,
    pub host: &'a Record,
    /// The limit of each wait.
    pub limit: Duration,
}

impl Turns<'_> {
    /// Runs `work` with the result of `check`, once that has succeeded during this host's turn for `subject`.
    pub async fn take<T, R>(
        &self,
        session: &Session<'_>,
        subject: &str,
        check: impl AsyncFn() -> Result<T, Obstacle>,
        work: impl AsyncFnOnce(T) -> Result<R, CliError>,
    ) -> Result<R, CliError> {
        let Some(client) = &self.client else {
            return Box::pin(work(wait(session, self.limit, check).await?)).await;
        };
        let id = format!("{SERVICE}.{subject}");
        let attempt = async || -> Result<(u64, T), Obstacle> {
            // A host that cannot use the turn must not keep it from the one that it waits for.
            Box::pin(check()).await?;
            let reg_rev = Box::pin(self.acquire(client, &id)).await?;
            let obstacle = match Box::pin(check()).await {
                Ok(value) if renew(client, &id, reg_rev).await => return Ok((reg_rev, value)),
                Ok(_) => Obstacle::Wait("the registry to confirm this host's turn".to_owned()),
                Err(obstacle) => obstacle,
            };
            release(client, &id, reg_rev).await;
            Err(obstacle)
        };
        let (reg_rev, value) = wait(session, self.limit, attempt).await?;
        let heartbeats = async {
            loop {
                sleep(HEARTBEAT_INTERVAL).await;
                renew(client, &id, reg_rev).await;
            }
        };
        let result = tokio::select! {
            result = Box::pin(work(value)) => result,
            never = heartbeats => never,
        };
        release(client, &id, reg_rev).await;
        result
    }

    /// Takes the turn if it is free, or if a killed command of this host has left it.
    async fn acquire(&self, client: &Client, id: &str) -> Result<u64, Obstacle> {
        let busy = |host: &str| Obstacle::Wait(format!("the turn of {host} to end"));
        let revision = match client.get(id).await {
            Ok(held) => match held.value.metadata.get(HOLDER_KEY) {
                Some(holder) if *holder == self.host.name => held.value.mod_rev,
                holder => return Err(busy(holder.unwrap_or(&held.value.host))),
            },
            Err(error) if error.code() == Code::NotFound => 0,
            Err(error) => return Err(error.into()),
        };
        let turn = Instance::new(SERVICE, self.host.address.to_string(), PORT)
            .id(id)
            .ttl(TTL)
            .status(Status::Maintenance)
            .meta(HOLDER_KEY, &self.host.name);
        let options = WriteOptions { expected_revision: Some(revision), ..WriteOptions::default() };
        match client.put(&turn, options).await {
            Ok(answer) => Ok(answer.value.reg_rev),
            Err(error) if error.code() == Code::Precondition => Err(busy("another host")),
            Err(error) => Err(error.into()),
        }
    }
}

async fn renew(client: &Client, id: &str, reg_rev: u64) -> bool {
    Box::pin(client.heartbeat(id, reg_rev)).await.is_ok_and(|answer| answer.value)
}

/// After a failure, the lease ends the turn.
async fn release(client: &Client, id: &str, reg_rev: u64) {
    let _ = Box::pin(client.deregister(id, Some(reg_rev))).await;
}
