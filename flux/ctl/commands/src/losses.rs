//! Asks the leader what the services would lose without some hosts.

use std::time::Duration;

use flux_client::Error;
use flux_session::Session;
use futures_util::future::LocalBoxFuture;
use proto::registry::v1::{ListLossesRequest, Loss};
use tokio::time::{Instant, sleep};

/// How long the balancers may take to confirm the other instances, as after an election or a restart.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Lists the losses of one service, or of all, without the instances and workers at `addresses`.
pub fn read<'a>(
    session: &'a Session<'_>,
    service: Option<&str>,
    addresses: impl IntoIterator<Item = String>,
) -> LocalBoxFuture<'a, Result<Vec<Loss>, Error>> {
    let request = ListLossesRequest {
        service: service.unwrap_or_default().to_owned(),
        hosts: addresses.into_iter().filter(|address| !address.is_empty()).collect(),
    };
    Box::pin(async move {
        let end = Instant::now() + CONFIRMATION_WAIT;
        loop {
            let losses = Box::pin(session.call(request.clone())).await?.value.losses;
            match losses.iter().find(|loss| loss.uncertain) {
                Some(loss) if Instant::now() < end => {
                    session.console.progress(&format!(
                        "waiting for the balancers to confirm {} elsewhere",
                        loss.service
                    ));
                    sleep(POLL_INTERVAL).await;
                }
                _ => return Ok(losses),
            }
        }
    })
}
