//! Has the balancers hold a service's requests while its unit restarts.

use std::time::Duration;

use flux_client::tables::Table;
use flux_client::{Assignment, Client, Error, Follower};
use flux_commands::pause;
use flux_records::PauseOwner;
use flux_records::follow::{Profile, Report};
use flux_session::host::layout::failed;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use tokio::time::{Instant, sleep, timeout};

use crate::servers::turn::POLL_INTERVAL;

/// How long the registry may take to grant or to end a hold.
const RETRY_TIME: Duration = Duration::from_secs(60);

/// Reports as a supervisor that is about to stop its copies. The registry then pauses the service whenever no other host
/// serves it, until the reports end. It needs feature level 5, but only the service's own token.
pub(super) struct Notice(Follower);

impl Notice {
    /// Returns once the copies of `host` may stop.
    pub async fn give(client: &Client, service: &str, host: &str) -> Result<Notice, CliError> {
        let mut follower = client.supervise(service, host, Profile { fixed: true, ..Profile::default() });
        let report = Report { has_started: true, wants_pause: true, ..Report::default() };
        follower.report_state(&Assignment::default(), report);
        let consent = async { while !follower.next().await.orders.is_some_and(|it| it.may_stop) {} };
        if timeout(RETRY_TIME, consent).await.is_ok() {
            return Ok(Notice(follower));
        }
        let why = follower.error().map_or("a balancer has not confirmed".to_owned(), |it| it.to_string());
        Err(unconfirmed(service, &why))
    }

    /// Like [`Notice::give`], for a restart that goes ahead in any case.
    pub async fn offer(session: &Session<'_>, client: &Client, service: &str, host: &str) -> Option<Notice> {
        let notice = Box::pin(Notice::give(client, service, host)).await.ok();
        if notice.is_none() {
            session.log(&format!(
                "warning: the balancers have not confirmed that they hold the requests of {service}"
            ));
        }
        notice
    }

    pub async fn withdraw(self) {
        self.0.leave();
        let _ = timeout(RETRY_TIME, self.0.left()).await; // the silence ends it too
    }
}

fn unconfirmed(service: &str, why: &str) -> CliError {
    let hint = "see `registryctl balancers`, and repeat the command".to_owned();
    CliError::TimedOut { what: format!("cannot hold the requests of {service}: {why}"), hint }
}

/// Returns whether the service has the pause of [`pause()`].
pub(super) async fn is_held(session: &Session<'_>, service: &str) -> Result<bool, Error> {
    Ok(Box::pin(pause::owner(session, service)).await? == Some(PauseOwner::Upgrade))
}

async fn set_pause(
    operator: &Client,
    service: &str,
    state: &str,
    hold_ms: Option<u32>,
) -> Result<u64, Error> {
    let mut request = wire::SetPauseRequest::default();
    (request.service, request.state, request.max_hold_ms) = (service.to_owned(), state.to_owned(), hold_ms);
    Box::pin(operator.set_pause(request)).await
}

/// Pauses the service as an operator does, which nodes of 0.1.2 support.
pub(super) async fn pause(operator: &Client, service: &str) -> Result<(), CliError> {
    let what = format!("cannot hold the requests of {service}");
    let revision = set_pause(operator, service, "paused", Some(PauseOwner::UPGRADE_HOLD_MS)).await;
    let barrier = operator.table_barrier(Table::Pauses, revision.map_err(|error| failed(&what, &error))?);
    let outcome = barrier.wait().await.map_err(|error| failed(&what, &error))?;
    if outcome.report.is_confirmed() && outcome.failed.is_empty() {
        return Ok(());
    }
    Err(unconfirmed(service, &outcome.to_string()))
}

/// Ends the pause, unless an operator has replaced it. A signal does not interrupt it.
pub(super) async fn resume(session: &Session<'_>, operator: &Client, service: &str) -> Result<(), CliError> {
    let end = Instant::now() + RETRY_TIME;
    loop {
        let result = match is_held(session, service).await {
            Ok(true) => set_pause(operator, service, "running", None).await.map(drop),
            other => other.map(drop),
        };
        let Err(error) = result else { return Ok(()) };
        if Instant::now() >= end {
            return Err(CliError::TimedOut {
                what: format!("{service} may still be paused: {error}"),
                hint: format!("repeat the command, or run `registryctl service resume {service}`"),
            });
        }
        sleep(POLL_INTERVAL).await;
    }
}
