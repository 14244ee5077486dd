//! The `cluster` commands, which inspect and change the membership.
//!
//! `replace` skips the steps that are already complete, so running it again resumes an interrupted replacement.

use std::time::Duration;

use clap::{Args, Subcommand};
use flux_client::{Answer, Client, Code, Error, Member, NodeStatus, Role};
use flux_input::command;
use flux_session::flags::values::seconds;
use flux_session::output::{FromPeers, MemberStatus, line};
use flux_session::{CliError, Session};
use futures_util::future::{LocalBoxFuture, join_all};
use proto::registry::v1 as wire;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::peer_view::PeerViews;
use crate::repeat;

/// A node that does not return its status within this time is shown as unreachable. A slow node gets longer once
/// its first bytes have arrived.
const STATUS_TIMEOUT_MAX: Duration = Duration::from_secs(4);

/// The interval between retries and polls.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The minimum interval between progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Subcommand)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub enum Command {
    /// Show each node's role, log position and readiness. Exits with 4 if no leader responds.
    Status,
    /// Add a node that was started with --join as a learner, which replicates the log but does not vote.
    Join {
        /// The new node's REST URL, such as http://10.0.0.9:8081.
        url: String,
    },
    /// Promote a learner to a voter once it has caught up.
    Promote {
        /// Node id or name.
        node: String,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Remove a node permanently.
    ///
    /// Its id cannot be reused. If the node is the leader, leadership is transferred first. The command is refused
    /// unless a majority of the remaining voters is reachable.
    Remove {
        /// Node id or name.
        node: String,
        /// Do not check from this host that a majority of the remaining nodes is reachable. The leader still refuses
        /// if it cannot reach a majority.
        #[arg(long)]
        force: bool,
    },
    /// Replace a node without downtime.
    ///
    /// Adds the new node, waits for it to catch up, promotes it, and removes OLD. Run the command again to resume after
    /// an interruption.
    Replace {
        /// Id or name of the node to remove. It may be down.
        old: String,
        /// REST URL of the new node, which must have been started with --join and an unused id.
        url: String,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Transfer leadership to another node.
    Transfer {
        /// Id or name of the new leader [default: the most up-to-date voter].
        node: Option<String>,
    },
    /// Clear the alarm that the registry was rolled back to older data.
    ///
    /// Run it after you have repeated the changes that were lost, such as deploys, routes and revocations of tokens.
    ClearAlarm,
}

#[derive(Debug, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct WaitArgs {
    /// How long to wait for the node to catch up, from 1s to 24h.
    #[arg(long = "wait-timeout", alias = "wait-s", value_name = "DURATION", default_value = "5m")]
    #[arg(value_parser = seconds::<86_400>)]
    wait_s: u64,
}

impl WaitArgs {
    fn limit(&self) -> Duration {
        Duration::from_secs(self.wait_s)
    }
}

pub(crate) async fn run(session: &mut Session<'_>, command: &Command) -> Result<(), CliError> {
    let members = match command {
        Command::Status => return status(session).await,
        Command::ClearAlarm => return clear_alarm(session).await,
        Command::Join { url } => join(session, url).await?,
        Command::Promote { node, wait } => {
            let id = find_member(&members(session).await?.value, node)?.id;
            promote(session, id, wait.limit()).await?
        }
        Command::Remove { node, force } => {
            let node = find_member(&members(session).await?.value, node)?.clone();
            let reminder = host_reminder(session, &node).await;
            let members = remove(session, &node, *force).await?;
            reminder.inspect(|text| session.log(text));
            members
        }
        Command::Replace { old, url, wait } => replace(session, old, url, wait.limit()).await?,
        Command::Transfer { node } => transfer(session, node.as_deref()).await?,
    };
    session.print(&session.output.members(&members))
}

async fn clear_alarm(session: &mut Session<'_>) -> Result<(), CliError> {
    let answer = session.call(wire::ClearAlarmRequest::default()).await;
    let found = answer.map_err(|error| CliError::call("cannot clear the alarm", error))?.value.found;
    session.print(&match (session.output.json, found) {
        (true, _) => line(&json!({ "cleared": found })),
        (false, true) => "cleared the rollback alarm\n".to_owned(),
        (false, false) => "the registry has no rollback alarm\n".to_owned(),
    })
}

async fn status(session: &mut Session<'_>) -> Result<(), CliError> {
    let answer = members(session).await?;
    let mut statuses = fetch_statuses(session, answer.value).await;
    // The table would show the nodes as down.
    let denials: Vec<_> =
        statuses.iter().filter_map(|node| node.status.as_ref().err()).filter(|e| e.is_denial()).collect();
    if let Some(&denial) = denials.first().filter(|_| denials.len() == statuses.len()) {
        return Err(CliError::call("cannot read the status of the nodes", denial.clone()));
    }
    let responding: Vec<_> = statuses.iter().map(|node| (&node.member, node.status.is_ok())).collect();
    let timeout = STATUS_TIMEOUT_MAX.min(session.timeout);
    let views = Box::pin(PeerViews::read(session, &answer.cluster_id, &responding, timeout)).await;
    for node in statuses.iter_mut().filter(|_| views.has_any()) {
        let reported = views.status_of(node.member.id);
        node.from_peers = reported.map_or(FromPeers::Down, |reported| FromPeers::Running(Box::new(reported)));
    }
    session.print(&session.output.cluster(&answer.cluster_id, &statuses))?;
    // These nodes may be healthy: this client may not ask them, or does not trust them.
    let errors = statuses.iter().filter_map(|status| status.status.as_ref().err());
    let mut refusals =
        errors.filter(|error| error.code() == Code::InvalidArgument || error.is_access_error());
    if statuses.iter().any(is_leader) {
        refusals.for_each(|error| session.log(&format!("warning: {error}")));
        return Ok(());
    }
    if let Some(error) = refusals.next() {
        return Err(CliError::call("cannot read the status of every node", error.clone()));
    }
    // The leader may be healthy but unreachable from this machine.
    let silent = |status: &&MemberStatus| status.member.role == Role::Leader && status.status.is_err();
    let Some(MemberStatus { member, .. }) = statuses.iter().find(silent) else {
        return Err(CliError::NoLeader);
    };
    Err(CliError::TimedOut {
        what: format!("the leader is node {}, but it is unreachable at {}", member.id, member.rest),
        hint: "if that node is running, its URL is unreachable from this machine; otherwise a new leader will be elected shortly".to_owned(),
    })
}

/// Adds the node at `url` as a learner, unless it is already a member. If its id is a member at another address, the
/// registry's error explains the remedy.
async fn join(session: &mut Session<'_>, url: &str) -> Result<Answer<Vec<Member>>, CliError> {
    let node = identify_new_node(session, url).await?;
    let members = members(session).await?;
    let is_same_node = |member: &Member| {
        (member.id, &member.name) == (node.id, &node.name)
            && [&member.peer, &member.grpc, &member.rest] == [&node.peer, &node.grpc, &node.rest]
    };
    if members.value.iter().any(is_same_node) {
        session.log(&format!("node {} is already a member", node.id));
        return Ok(members);
    }
    let add = async |is_repetition| {
        if is_repetition
            && let Ok(members) = session.client.members().await
            && members.value.iter().any(is_same_node)
        {
            return Ok(members);
        }
        session.client.add_learner(&node).await
    };
    repeat::until_known(session, add).await.map_err(|error| CliError::Call {
        what: format!("cannot add node {}", node.id),
        hint: match error.code() {
            Code::Precondition => "if another membership change is in progress, retry shortly".to_owned(),
            _ => String::new(),
        },
        error,
    })
}

/// The reason that `retry_change` stopped.
enum RetryError {
    /// The error is permanent.
    Refused(Error),
    /// The deadline passed. This is the last error.
    TimedOut(Error),
}

/// Retries a membership change for up to `limit`. Rejections can be temporary, for example while a learner catches up
/// or a leader is elected.
async fn retry_change(
    session: &mut Session<'_>,
    limit: Duration,
    attempt: impl AsyncFn(&Client) -> Result<Answer<Vec<Member>>, Error>,
) -> Result<Answer<Vec<Member>>, RetryError> {
    let deadline = Instant::now() + limit;
    let mut last_progress = None;
    loop {
        let error = match attempt(&session.client).await {
            Ok(members) => return Ok(members),
            Err(error) => error,
        };
        if !matches!(error.code(), Code::Precondition | Code::Unavailable | Code::Timeout) {
            return Err(RetryError::Refused(error));
        }
        if Instant::now() >= deadline {
            return Err(RetryError::TimedOut(error));
        }
        if last_progress.is_none_or(|at: Instant| at.elapsed() >= PROGRESS_INTERVAL) {
            session.log(&format!("waiting: {error}"));
            last_progress = Some(Instant::now());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Promotes a learner, waiting up to `limit` for it to catch up.
pub fn promote<'a>(
    session: &'a mut Session<'_>,
    id: u64,
    limit: Duration,
) -> LocalBoxFuture<'a, Result<Answer<Vec<Member>>, CliError>> {
    Box::pin(async move {
        let promoted = retry_change(session, limit, async |client| client.promote(id).await).await;
        promoted.map_err(|error| match error {
            RetryError::Refused(error) => CliError::call(format!("cannot promote node {id}"), error),
            RetryError::TimedOut(error) => CliError::TimedOut {
                what: format!("node {id} was not promoted within {}: {error}", humantime::format_duration(limit)),
                hint:
                    "the node remains a learner and keeps catching up; check its log, then run the command again with a larger --wait-timeout"
                        .to_owned(),
            },
        })
    })
}

/// Returns a warning if `node` belongs to a host, which the removal of the member leaves in the cluster.
async fn host_reminder(session: &Session<'_>, node: &Member) -> Option<String> {
    let hosts = Box::pin(session.call(wire::ListHostsRequest::default())).await.ok()?.value.hosts;
    let name = hosts.into_iter().find(|host| host.node_id == node.id && host.name == node.name)?.name;
    Some(format!(
        "warning: the host {name} keeps its tokens, and knows the root token and the CA's key; to retire it, run `{remove}`",
        remove = command!("registryctl hosts remove {}", name),
    ))
}

/// Removes a member, first transferring leadership if it is the leader.
pub fn remove<'a>(
    session: &'a mut Session<'_>,
    node: &'a Member,
    force: bool,
) -> LocalBoxFuture<'a, Result<Answer<Vec<Member>>, CliError>> {
    Box::pin(async move {
        if !force {
            check_majority_without(session, node).await?;
        }
        if leader(session).await == Some(node.id) {
            transfer(session, None).await?;
        }
        // A failed attempt may have taken effect during a leader change, so check whether the node is already gone.
        let attempt = async |client: &Client| match client.remove_member(node.id).await {
            Ok(members) => Ok(members),
            Err(error) => match client.members().await {
                Ok(now) if now.value.iter().all(|member| member.id != node.id) => Ok(now),
                _ => Err(error),
            },
        };
        let removed = retry_change(session, session.timeout, attempt).await;
        removed.map_err(|(RetryError::Refused(error) | RetryError::TimedOut(error))| CliError::Call {
            what: format!("cannot remove node {}", node.id),
            error,
            hint: "check the members with `registryctl cluster status`; the command can be run again"
                .to_owned(),
        })
    })
}

/// Fails if too few of the other voters respond to go on without `node`.
pub fn check_majority_without<'a>(
    session: &'a mut Session<'_>,
    node: &'a Member,
) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        let others: Vec<Member> =
            members(session).await?.value.into_iter().filter(|other| other.id != node.id).collect();
        let voters: Vec<Member> = others.into_iter().filter(|other| other.role != Role::Learner).collect();
        if node.role != Role::Learner {
            let names: Vec<String> = voters.iter().map(|voter| voter.id.to_string()).collect();
            let answering =
                fetch_statuses(session, voters).await.iter().filter(|voter| voter.status.is_ok()).count();
            if answering * 2 <= names.len() {
                return Err(CliError::Refused {
                    what: format!(
                        "removing node {} would leave no majority: of the remaining voters [{}], only {answering} are reachable",
                        node.id,
                        names.join(", ")
                    ),
                    hint: "start the unreachable nodes first (see `registryctl cluster status`). If they are unreachable only from this machine, use --force to leave the check to the leader"
                        .to_owned(),
                });
            }
        }
        Ok(())
    })
}

async fn transfer(session: &mut Session<'_>, to: Option<&str>) -> Result<Answer<Vec<Member>>, CliError> {
    let before = members(session).await?;
    let to = to.map(|to| find_member(&before.value, to).map(|member| member.id)).transpose()?;
    if to.is_some() && leader(session).await == to {
        session.log("the node is already the leader");
        return Ok(before);
    }
    let leader_of = |members: &[Member]| members.iter().find(|m| m.role == Role::Leader).map(|m| m.id);
    let old = leader_of(&before.value);
    let has_moved_to = |leader| to.map_or(Some(leader) != old, |to| to == leader);
    let hand_over = async |is_repetition| {
        if is_repetition
            && let Ok(members) = session.client.members().await
            && leader_of(&members.value).is_some_and(has_moved_to)
        {
            return Ok(());
        }
        session.client.transfer_leadership(to).await.map(|answer| answer.value)
    };
    repeat::until_known(session, hand_over).await.map_err(|error| CliError::Call {
        what: "cannot transfer leadership".to_owned(),
        error,
        hint: "check the leader with `registryctl cluster status`; the target must be a running voter"
            .to_owned(),
    })?;
    let deadline = Instant::now() + session.timeout;
    loop {
        let now = members(session).await?;
        match leader_of(&now.value) {
            Some(leader) if has_moved_to(leader) => return Ok(now),
            Some(leader) if Instant::now() >= deadline => {
                return Err(CliError::TimedOut {
                    what: format!(
                        "leadership did not move to the intended node; the leader is node {leader}"
                    ),
                    hint: "check the nodes with `registryctl cluster status`; the command can be run again"
                        .to_owned(),
                });
            }
            None if Instant::now() >= deadline => return Err(CliError::NoLeader),
            _ => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Replaces `old` with the node at `url`, skipping the steps that are already complete.
async fn replace(
    session: &mut Session<'_>,
    old: &str,
    url: &str,
    limit: Duration,
) -> Result<Answer<Vec<Member>>, CliError> {
    let new = identify_new_node(session, url).await?;
    let before = members(session).await?;
    let votes = before.value.iter().any(|member| member.id == new.id && member.role != Role::Learner);
    let old = match find_member(&before.value, old) {
        Ok(old) => old.clone(),
        Err(_) if votes => {
            session
                .log(&format!("node {} is a voter and {old} is not a member: nothing is left to do", new.id));
            return Ok(before);
        }
        Err(unknown) => return Err(unknown),
    };
    if old.id == new.id {
        return Err(CliError::Usage {
            what: format!("node {} cannot replace itself", old.id),
            hint: "start the new node with an unused id: `registry-node --id NEW --join HOST:PEER_PORT`"
                .to_owned(),
        });
    }
    let (new, old) = (new.id, &old);
    let step_failed = |step: &str, failed: CliError| step_failed(step, old.id, new, failed);
    if !votes {
        join(session, url).await.map_err(|failed| step_failed("1/3, join", failed))?;
        session.log(&format!("1/3 node {new} is a member"));
        promote(session, new, limit).await.map_err(|failed| step_failed("2/3, catch up", failed))?;
    }
    session.log(&format!("2/3 node {new} has caught up and is a voter"));
    let reminder = host_reminder(session, old).await;
    let members = remove(session, old, false).await.map_err(|failed| step_failed("3/3, remove", failed))?;
    reminder.inspect(|text| session.log(text));
    session.log(&format!(
        "3/3 node {} was removed; stop it and delete its data directory. Its id cannot be reused",
        old.id
    ));
    Ok(members)
}

/// Adds the failed step and recovery instructions to an error from `replace`.
fn step_failed(step: &str, old: u64, new: u64, failed: CliError) -> CliError {
    let recovery = format!(
        "no data was lost, and node {old} is still a member. Run the command again to resume, or roll back with `registryctl cluster remove {new}`"
    );
    let at = |what: String| format!("stopped at step {step}: {what}");
    match failed {
        CliError::Call { what, error, hint } => {
            let hint = if hint.is_empty() { recovery } else { format!("{hint}; {recovery}") };
            CliError::Call { what: at(what), error, hint }
        }
        CliError::TimedOut { what, .. } => CliError::TimedOut { what: at(what), hint: recovery },
        CliError::Refused { what, hint } => {
            CliError::Refused { what: at(what), hint: format!("{hint}; {recovery}") }
        }
        other => other,
    }
}

/// Fetches the identity of the node at `url`, and checks that it belongs to this cluster.
async fn identify_new_node(session: &mut Session<'_>, url: &str) -> Result<Member, CliError> {
    let is_plain = |url: &str| match url.trim().split_once("://") {
        Some((scheme, _)) => scheme.eq_ignore_ascii_case("http"),
        None => !session.credentials.has_tls_files(),
    };
    if session.credentials.token.is_some()
        && is_plain(url)
        && !session.endpoints.iter().any(|own| is_plain(own))
    {
        return Err(CliError::Usage {
            what: format!("the cluster uses TLS, but {url} would get its token in plain text"),
            hint: "give the new node's URL with https://".to_owned(),
        });
    }
    let what = || format!("cannot identify the new node at {url}");
    let hint = "start the node with an unused id: `registry-node --id NEW --dir DIR --join HOST:PEER_PORT`";
    let ask = async {
        let answer = session.client_at(url, session.timeout)?.status().await?;
        Ok::<_, Error>(answer)
    };
    let answer = ask.await.map_err(|error| CliError::Call { what: what(), error, hint: hint.to_owned() })?;
    let Some(node) = answer.value.node else {
        return Err(CliError::Other(format!("{}: its status lacks its addresses", what())));
    };
    let ours = members(session).await?.cluster_id;
    if answer.cluster_id != ours {
        return Err(CliError::Refused {
            what: format!(
                "node {} at {url} belongs to cluster {}, not to {ours}",
                node.id, answer.cluster_id
            ),
            hint: hint.to_owned(),
        });
    }
    Ok(node)
}

/// Lists the registry's nodes.
pub fn members<'a>(
    session: &'a mut Session<'_>,
) -> LocalBoxFuture<'a, Result<Answer<Vec<Member>>, CliError>> {
    Box::pin(async move {
        session.client.members().await.map_err(|error| CliError::call("cannot list the nodes", error))
    })
}

/// Finds a member by id or name. Ids take precedence, because one node's name may equal another's id.
fn find_member<'a>(members: &'a [Member], node: &str) -> Result<&'a Member, CliError> {
    let id = node.parse().ok();
    let by_id = members.iter().find(|member| Some(member.id) == id);
    let found = by_id.or_else(|| members.iter().find(|member| member.name == node));
    found.ok_or_else(|| {
        let names: Vec<String> =
            members.iter().map(|member| format!("{} ({})", member.id, member.name)).collect();
        CliError::NotFound {
            what: format!("{node:?} is not a member"),
            hint: format!("members are {}", names.join(", ")),
        }
    })
}

/// Returns the id of the node that reports itself as leader, if any.
async fn leader(session: &mut Session<'_>) -> Option<u64> {
    let members = session.client.members().await.ok()?.value;
    fetch_statuses(session, members)
        .await
        .iter()
        .find(|status| is_leader(status))
        .map(|status| status.member.id)
}

fn is_leader(status: &MemberStatus) -> bool {
    matches!(status.reported(), Some((NodeStatus { role: Role::Leader, .. }, _)))
}

async fn fetch_statuses(session: &Session<'_>, members: Vec<Member>) -> Vec<MemberStatus> {
    let timeout = STATUS_TIMEOUT_MAX.min(session.timeout);
    join_all(members.into_iter().map(|member| fetch_status(&session.client, member, timeout))).await
}

/// Fetches one node's own status.
async fn fetch_status(client: &Client, member: Member, timeout: Duration) -> MemberStatus {
    let status = match client.for_member(&member, timeout) {
        Ok(client) => client.status().await.map(|answer| (answer.value, answer.revision)),
        Err(error) => Err(error),
    };
    MemberStatus { member, status, from_peers: FromPeers::Unknown }
}
