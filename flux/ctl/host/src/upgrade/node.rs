//! Restarts this host's node while the other voters can do without it.

use std::time::Duration;

use flux_client::{Member, Role};
use flux_session::{CliError, Session};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::servers::running::{self, State};
use crate::servers::turn::{Obstacle, POLL_INTERVAL, Turns, wait};
use crate::system::failpoint;

pub(super) const UNIT: &str = "flux-registry.service";
pub(super) const PROGRAM: &str = "registry-node";

/// How long a node may take to respond, and to apply a write, and still count as caught up.
const LAG_MAX: Duration = Duration::from_secs(3);

pub(super) async fn state(session: &Session<'_>, limit: Duration) -> Result<State, CliError> {
    running::state(session, UNIT, PROGRAM, limit).await
}

pub(super) async fn upgrade(session: &Session<'_>, turns: &Turns<'_>) -> Result<State, CliError> {
    let (id, limit) = (turns.host.node_id, turns.limit);
    let state = state(session, limit).await?;
    let is_back = async || caught_up(session, |node| node.id == id).await;
    if state == State::Current {
        // A killed command may have restarted it.
        wait(session, limit, &is_back).await?;
    }
    if state != State::Outdated {
        return Ok(state);
    }
    let others = async || caught_up(session, |node| node.id != id && node.role != Role::Learner).await;
    let restart = async |members: Vec<Member>| -> Result<State, CliError> {
        let voters: Vec<u64> = members.iter().filter(|it| it.role != Role::Learner).map(|it| it.id).collect();
        if voters.len() < 3 && voters.contains(&id) {
            session.log(
                "warning: with fewer than three voters, the registry is unavailable while this node restarts; \
                 the balancers keep serving",
            );
        }
        running::restart(session, UNIT, PROGRAM).await?;
        failpoint::reach("upgrade-node");
        wait(session, limit, &is_back).await?;
        Ok(State::Restarted)
    };
    turns.take(session, "node", others, restart).await
}

/// Returns all members if the chosen ones are ready, and have every change of the catalog that preceded the call.
async fn caught_up(
    session: &Session<'_>,
    is_chosen: impl Fn(&Member) -> bool,
) -> Result<Vec<Member>, Obstacle> {
    let revision = Box::pin(session.client.services()).await?.revision;
    let members = Box::pin(session.client.members()).await?.value;
    let chosen = members.iter().filter(|&node| is_chosen(node));
    let results = join_all(chosen.map(|node| reach(session, node, revision))).await;
    results.into_iter().find_map(Result::err).map_or(Ok(members), Err)
}

async fn reach(session: &Session<'_>, node: &Member, revision: u64) -> Result<(), Obstacle> {
    let (client, end) = (session.client.for_member(node, LAG_MAX)?, Instant::now() + LAG_MAX);
    loop {
        let why = match client.status().await {
            Err(error) => format!("{error}; if it is gone for good, use `registryctl hosts remove`"),
            Ok(status) if !status.value.ready => status.value.not_ready_reason,
            Ok(status) if status.revision < revision => {
                format!("it has revision {} of {revision}", status.revision)
            }
            Ok(_) => return Ok(()),
        };
        if Instant::now() >= end {
            return Err(Obstacle::Wait(format!("the node {} to catch up: {why}", node.name)));
        }
        sleep(POLL_INTERVAL).await;
    }
}
