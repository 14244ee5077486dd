//! The `balancers` commands, which show and edit the roster of deploy barriers.

use std::time::Duration;

use clap::{Args, Subcommand};
use flux_client::internal::call;
use flux_client::{Answer, Client, Error, ParticipantInfo, ParticipantState};
use flux_records::LostBalancers;
use flux_session::output::{line, table};
use flux_session::registry::host_list::{fetch_brief, has_role};
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;
use proto::registry::v1 as wire;
use serde_json::json;
use tokio::time::{Instant, sleep};

/// How long a refused request waits for an unreachable balancer. By default, that is connected or lost within 12 s.
const SILENCE_WAIT: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct Balancers {
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Remove a balancer that is gone for good, so that nothing waits for it. Its host
    /// loses that role until a balancer starts there again.
    Remove {
        /// The balancer's id, or its name if only one has it.
        id: String,
    },
}

pub(crate) async fn run(session: &mut Session<'_>, what: &Balancers) -> Result<(), CliError> {
    let roster = Box::pin(with_stopped(&session.client)).await;
    let roster = roster.map_err(|error| CliError::call("cannot list the balancers", error))?;
    match &what.command {
        None if session.output.json => {
            session.print(&line(&json!({"revision": roster.revision, "balancers": roster.value})))
        }
        None => {
            let header = ["NAME", "ID", "STATE", "REVISION", "LAG", "SERVICE"];
            session.print(&table(&header, roster.value.iter().map(row).collect()))
        }
        Some(Command::Remove { id }) => remove(session, &roster, id).await,
    }
}

/// Lists the roster, including the hosts' balancers that have stopped.
pub(crate) async fn with_stopped(client: &Client) -> Result<Answer<Vec<ParticipantInfo>>, Error> {
    let mut roster = client.participants().await?;
    let absent = Box::pin(call(client, wire::ListAbsentBalancersRequest::default())).await?.value.balancers;
    for balancer in absent.into_iter().filter(|it| it.stopped) {
        // It may have stopped between the two calls.
        roster.value.retain(|it| it.id != balancer.id);
        let mut info = ParticipantInfo::from(wire::Participant {
            id: balancer.id,
            name: balancer.name,
            revision: balancer.revision,
            lag: roster.revision.saturating_sub(balancer.revision),
            silent_ms: balancer.absent_ms,
            ..wire::Participant::default()
        });
        info.state = ParticipantState::Stopped;
        roster.value.push(info);
    }
    Ok(roster)
}

/// Lists the balancers, without the clients that balance for one service. If that fails, it warns and returns none.
async fn list(session: &Session<'_>) -> Vec<ParticipantInfo> {
    let roster = Box::pin(session.client.participants()).await.map(|answer| answer.value);
    if let Err(error) = &roster {
        session.log(&format!("warning: cannot find out whether a balancer is lost: {error}"));
    }
    roster.into_iter().flatten().filter(|participant| participant.service.is_empty()).collect()
}

/// Repeats a request that was refused for a balancer that has only just fallen silent, as it may after an election.
pub async fn outwait_silence<T>(
    session: &Session<'_>,
    is_refused: fn(&T) -> bool,
    request: impl AsyncFn() -> T,
) -> T {
    let (mut end, mut is_last) = (None, false);
    loop {
        let result = Box::pin(request()).await;
        if is_last || !is_refused(&result) {
            return result;
        }
        let silent = list(session).await.into_iter().find(|it| it.state == ParticipantState::Unreachable);
        is_last = silent.is_none() || Instant::now() >= *end.get_or_insert(Instant::now() + SILENCE_WAIT);
        if let Some(balancer) = silent {
            session.console.progress(&format!("waiting for {}, which is unreachable", balancer.name));
            sleep(Duration::from_secs(1)).await;
        }
    }
}

/// Returns the balancers that are not connected, apart from those that count as off.
pub fn silent<'a>(session: &'a Session<'_>) -> LocalBoxFuture<'a, Option<LostBalancers>> {
    Box::pin(async move {
        let mut all = list(session).await;
        if let Ok(absent) = Box::pin(session.call(wire::ListAbsentBalancersRequest::default())).await {
            all.retain(|balancer| {
                !absent.value.balancers.iter().any(|off| off.id == balancer.id && !off.keeps_copies)
            });
        }
        LostBalancers::among(all.iter().map(|it| (it.name.as_str(), it.state != ParticipantState::Connected)))
    })
}

fn row(participant: &ParticipantInfo) -> Vec<String> {
    let ParticipantInfo { id, name, service, state, revision, lag, silent, .. } = participant.clone();
    let state = match state {
        ParticipantState::Connected => state.as_str().to_owned(),
        _ => format!("{} (silent for {} s)", state.as_str(), silent.as_secs()),
    };
    vec![name, id, state, revision.to_string(), lag.to_string(), service]
}

async fn has_balancer_role(session: &Session<'_>, name: &str) -> bool {
    let hosts = Box::pin(fetch_brief(session)).await.unwrap_or_default();
    hosts.iter().any(|host| host.name == name && (has_role(host, "balancer") || has_role(host, "internal")))
}

async fn remove(
    session: &mut Session<'_>,
    roster: &Answer<Vec<ParticipantInfo>>,
    wanted: &str,
) -> Result<(), CliError> {
    let hint = "`registryctl balancers` lists the ids".to_owned();
    let named: Vec<_> = roster.value.iter().filter(|participant| participant.name == wanted).collect();
    let lacks_entry = named.is_empty() && has_balancer_role(session, wanted).await;
    let (id, name, state) =
        match (roster.value.iter().find(|participant| participant.id == wanted), &named[..]) {
            (Some(participant), _) | (None, &[participant]) => {
                (&*participant.id, &*participant.name, Some(participant.state))
            }
            (None, []) if lacks_entry => (wanted, wanted, None),
            (None, []) => {
                return Err(CliError::NotFound {
                    what: format!("no balancer has the id or name {wanted:?}"),
                    hint,
                });
            }
            (None, _) => {
                let what = format!("{} balancers have the name {wanted:?}; give an id instead", named.len());
                return Err(CliError::Usage { what, hint });
            }
        };
    let answer = session.client.remove_participant(id).await;
    let answer = answer.map_err(|error| CliError::call(format!("cannot remove {id:?}"), error))?;
    if state.is_none() && has_balancer_role(session, wanted).await {
        return Err(CliError::Refused {
            what: format!("the host {wanted} has kept the role of a balancer"),
            hint: "upgrade the nodes, and use a token with the grant operate".to_owned(),
        });
    }
    if state == Some(ParticipantState::Connected) {
        session.log(&format!("{name} is connected, so it will join again unless it is stopped"));
    }
    if session.output.json {
        return session.print(&line(&json!({"revision": answer.revision, "id": id, "found": answer.value})));
    }
    session.print(&table(
        &["NAME", "ID", "STATE"],
        vec![vec![name.to_owned(), id.to_owned(), "removed".to_owned()]],
    ))
}
