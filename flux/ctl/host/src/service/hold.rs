//! Has the balancers hold a service's requests while its unit restarts.

use std::time::Duration;

use flux_client::{Assignment, Client, Error, Supervision};
use flux_commands::losses;
use flux_records::supervision::{Profile, SupervisorState};
use flux_session::{CliError, Session};
use proto::registry::v1::loss::Need;
use tokio::time::timeout;

/// How long the registry may take to grant or to end a hold.
const RETRY_TIME: Duration = Duration::from_secs(60);

/// Reports as a supervisor that is about to stop its copies. The registry then pauses the service whenever no other host
/// serves it, until the reports end. It needs only the service's own token.
pub(super) struct Notice(Supervision);

impl Notice {
    /// Returns once the copies of `host` may stop.
    pub async fn give(client: &Client, service: &str, host: &str) -> Result<Notice, CliError> {
        let mut supervision = client.supervise(service, host, Profile { fixed: true, ..Profile::default() });
        let report = SupervisorState { has_started: true, wants_pause: true, ..SupervisorState::default() };
        supervision.report_state(&Assignment::default(), report);
        let consent = async { while !supervision.next().await.orders.is_some_and(|it| it.may_stop) {} };
        if timeout(RETRY_TIME, consent).await.is_ok() {
            return Ok(Notice(supervision));
        }
        let why = supervision.error().map_or("a balancer has not confirmed".to_owned(), |it| it.to_string());
        Err(CliError::TimedOut {
            what: format!("cannot hold the requests of {service}: {why}"),
            hint: "see `registryctl balancers`, and repeat the command".to_owned(),
        })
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

/// Returns whether other hosts can take all requests of the service's copies at `addresses`.
pub(super) async fn has_substitutes(
    session: &Session<'_>,
    service: &str,
    addresses: Vec<String>,
) -> Result<bool, Error> {
    let losses = losses::read(session, Some(service), addresses).await?;
    Ok(losses.iter().all(|loss| loss.need() == Need::MinReady))
}
