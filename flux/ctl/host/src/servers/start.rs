//! Starts the units of a host's roles, and waits until the cluster has its node and its balancer.

use std::time::Duration;

use flux_client::{Client, Error, ParticipantState, Role, RouteState};
use flux_input::shell;
use flux_session::host::layout::{self, Layout};
use flux_session::{CliError, Session};
use tokio::time::{Instant, sleep};

use crate::config::record::{NODE, Record};
use crate::system::changes::Changes;
use crate::system::units;

const NODE_UNIT: &str = "flux-registry";
const BALANCER_UNIT: &str = "flux-balancer";
const SOCKET_UNIT: &str = "flux-balancer.socket";
const TIMER_UNIT: &str = "flux-refresh.timer";
pub(crate) const HEARTBEAT_TIMER: &str = "flux-heartbeat.timer";
pub(crate) const BACKUP_TIMER: &str = "flux-backup.timer";

/// How long a running server may take to appear in the cluster.
const APPEAR_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the command waits for a promotion. The leader makes it later too.
const PROMOTION_WAIT: Duration = Duration::from_secs(30);
/// How long a new balancer may take to report on the stored routes, and how many failed ones are named.
const ROUTES_WAIT: Duration = Duration::from_secs(10);
const ROUTES_NAMED_MAX: usize = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) async fn start(
    session: &mut Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    record: &Record,
) -> Result<(), CliError> {
    if !layout.is_system {
        return Ok(());
    }
    layout.connect(session, &layout.endpoints()?)?;
    reload_units().await?;
    // A joining node starts last. It may make others voters, which a later failure could not undo.
    let is_joining = record.is_joining();
    if record.has(NODE) && !is_joining {
        Box::pin(start_node(session, changes, record)).await?;
    }
    if record.has_balancer() {
        Box::pin(start_balancer(session, changes, record)).await?;
    }
    enable(session, changes, TIMER_UNIT).await?;
    enable(session, changes, BACKUP_TIMER).await?;
    if record.has(NODE) && is_joining {
        Box::pin(start_node(session, changes, record)).await?;
    }
    Ok(())
}

async fn start_node(
    session: &Session<'_>,
    changes: &mut Changes<'_>,
    record: &Record,
) -> Result<(), CliError> {
    changes.remove_on_failure(layout::NODE_DATA);
    enable(session, changes, NODE_UNIT).await?;
    let is_member = async |client: &Client| {
        Ok(client.members().await?.value.iter().any(|node| node.id == record.node_id))
    };
    let hint = format!(
        "check that a firewall lets the nodes reach each other at port 7091, as in {}",
        record.at(7091)
    );
    wait(session, NODE_UNIT, hint, is_member).await?;
    await_promotion(session, record.node_id).await;
    Ok(())
}

async fn start_balancer(
    session: &Session<'_>,
    changes: &mut Changes<'_>,
    record: &Record,
) -> Result<(), CliError> {
    changes.remove_on_failure(layout::BALANCER_STATE);
    changes.systemctl_on_failure(&["stop", SOCKET_UNIT]);
    enable(session, changes, BALANCER_UNIT).await?;
    let is_connected = async |client: &Client| {
        let roster = client.participants().await?.value;
        Ok(roster.iter().any(|one| one.name == record.name && one.state == ParticipantState::Connected))
    };
    let hint = "check that this host reaches the nodes at port 8081".to_owned();
    wait(session, BALANCER_UNIT, hint, is_connected).await?;
    warn_about_routes(session, &record.name).await;
    Ok(())
}

/// Names the stored routes that the balancer cannot serve, such as those with a policy that its file lacks.
async fn warn_about_routes(session: &Session<'_>, balancer: &str) {
    let deadline = Instant::now() + ROUTES_WAIT;
    while let Ok(list) = Box::pin(session.client.routes(None)).await {
        let own: Vec<_> = list
            .value
            .routes
            .iter()
            .filter_map(|route| Some((&route.name, route.balancers.iter().find(|at| at.name == balancer)?)))
            .collect();
        if Instant::now() >= deadline || own.iter().all(|(_, at)| at.state != RouteState::Pending) {
            for (name, at) in
                own.iter().filter(|(_, at)| at.state == RouteState::Failed).take(ROUTES_NAMED_MAX)
            {
                session.log(&format!(
                    "warning: this balancer cannot serve the route {name}: {}; correct its balancer.yaml before it gets requests",
                    at.reason
                ));
            }
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Stops the servers of a host that is about to join again.
pub(crate) async fn stop(layout: &Layout, changes: &mut Changes<'_>) -> Result<(), CliError> {
    for unit in [BALANCER_UNIT, NODE_UNIT].into_iter().filter(|_| layout.is_system) {
        if units::is_active(unit).await {
            changes.systemctl_on_failure(&["enable", "--now", unit]);
        }
        let stopped = units::systemctl(&["disable", "--now", unit]).await;
        let stopped = stopped.and(units::systemctl(&["stop", SOCKET_UNIT]).await);
        stopped.map_err(|why| CliError::Other(format!("cannot stop {unit}: {why}")))?;
    }
    Ok(())
}

pub(crate) async fn reload_units() -> Result<(), CliError> {
    units::systemctl(&["daemon-reload"])
        .await
        .map_err(|why| CliError::Other(format!("cannot reload systemd: {why}")))
}

/// Starts a unit now and at every boot.
pub(crate) async fn enable(
    session: &Session<'_>,
    changes: &mut Changes<'_>,
    unit: &str,
) -> Result<(), CliError> {
    let was_active = units::is_active(unit).await;
    if !was_active {
        let was_enabled = units::systemctl(&["is-enabled", unit]).await.is_ok();
        changes.systemctl_on_failure(&if was_enabled {
            vec!["stop", unit]
        } else {
            vec!["disable", "--now", unit]
        });
    }
    units::control(session, "enable", unit).await?;
    units::control(session, "start", unit).await?;
    if !was_active {
        session.log(&format!("started {unit}"));
    }
    Ok(())
}

async fn wait(
    session: &Session<'_>,
    unit: &str,
    hint: String,
    has_appeared: impl AsyncFn(&Client) -> Result<bool, Error>,
) -> Result<(), CliError> {
    let deadline = Instant::now() + APPEAR_TIMEOUT;
    loop {
        let cause = match has_appeared(&session.client).await {
            Ok(true) => return Ok(()),
            Ok(false) => String::new(),
            Err(error) => format!(": {error}"),
        };
        if Instant::now() >= deadline {
            crate::system::journal::show(session, unit, std::time::UNIX_EPOCH).await;
            let what = format!(
                "{unit} has not appeared in the cluster within {} s{cause}",
                APPEAR_TIMEOUT.as_secs()
            );
            return Err(CliError::TimedOut { what, hint });
        }
        session.console.progress(&format!("waiting for {unit} to appear in the cluster{cause}"));
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits for a promotion that is due, and says what the node is.
async fn await_promotion(session: &Session<'_>, id: u64) {
    let deadline = Instant::now() + PROMOTION_WAIT;
    while let Ok(members) = session.client.members().await.map(|answer| answer.value) {
        let voters = members.iter().filter(|node| node.role != Role::Learner).count();
        if members.iter().any(|node| node.id == id && node.role != Role::Learner) {
            return session.log(&format!("node {id} is a voter, and the cluster has {voters}"));
        } else if voters % 2 == 1 && members.len() == voters + 1 {
            return session.log(&format!(
                "node {id} is a learner, and will vote once that makes the number of voters odd"
            ));
        } else if Instant::now() >= deadline {
            return session
                .log(&format!("node {id} is a learner, and will vote once the learners have caught up"));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Says how to run a system below `--root`.
pub(crate) fn describe(session: &Session<'_>, layout: &Layout, record: &Record) {
    for (is_run, program, config) in [
        (record.has(NODE), "registry-node", layout::NODE_CONFIG),
        (record.has_balancer(), "balancer", layout::BALANCER_CONFIG),
    ] {
        if !layout.is_system && is_run {
            session.log(&format!(
                "with --root, nothing is started; run: {program} --config {}",
                shell::word(&layout.shown(config))
            ));
        }
    }
}
