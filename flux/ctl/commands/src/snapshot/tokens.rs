//! Restores the tokens of a backup.

use std::collections::{BTreeMap, BTreeSet};

use flux_session::{CliError, Session};
use proto::registry::v1 as wire;

use super::job::Job;
use super::record::Record;
use super::rules::{Action, Rules, TOKEN_REVOKED, TOKEN_TAKEN};

/// The number of tokens in one request. Each has at most 9 KiB.
const BATCH_TOKENS: usize = 16;

/// The registry's limit on all tokens, and what it counts for each besides its name and grants.
const BYTES_MAX: usize = 2 << 20;
const OVERHEAD_BYTES: usize = 160;

/// Fails, before anything is changed, if the cluster would refuse the tokens.
pub(super) async fn require_authentication(session: &Session<'_>) -> Result<(), CliError> {
    match session.client.whoami().await {
        Ok(answer) if answer.value.authentication_enabled && answer.value.name != "anonymous" => Ok(()),
        Err(error) => Err(CliError::call("cannot restore", error)),
        Ok(_) => Err(CliError::Refused {
            what: "the backup has tokens, which only a client that authenticates with a token can restore"
                .to_owned(),
            hint: "start the nodes with --root-token-file and give that token, or add --skip-tokens"
                .to_owned(),
        }),
    }
}

/// Fails if the cluster has no room for the tokens that the restore would add.
pub(super) async fn check_room(
    session: &Session<'_>,
    rules: &Rules<'_>,
    tokens: &[wire::StoredToken],
) -> Result<(), CliError> {
    if tokens.is_empty() {
        return Ok(());
    }
    let listed = session.call(wire::ListTokensRequest::default()).await;
    let listed = listed.map_err(|error| CliError::call("cannot restore", error))?.value.tokens;
    let actions = decide_all(rules, tokens, &listed);
    let added = tokens.iter().flat_map(|token| &token.info).filter(|info| actions[&info.name] == Action::Add);
    let size = |info: &wire::TokenInfo| {
        info.name.len() + info.grants.iter().map(String::len).sum::<usize>() + OVERHEAD_BYTES
    };
    let bytes: usize = added.chain(&listed).map(size).sum();
    if bytes <= BYTES_MAX {
        return Ok(());
    }
    Err(CliError::Refused {
        what: format!("the restore would leave {bytes} bytes of tokens; the limit is {BYTES_MAX}"),
        hint: "nothing was restored; revoke unused tokens, or add --skip-tokens".to_owned(),
    })
}

/// Returns what happens to each of the backup's `tokens`, by name.
fn decide_all(
    rules: &Rules<'_>,
    tokens: &[wire::StoredToken],
    listed: &[wire::TokenInfo],
) -> BTreeMap<String, Action> {
    let current: BTreeMap<&str, &wire::TokenInfo> = listed.iter().map(|info| (&*info.name, info)).collect();
    let lost = lost_hosts(rules, tokens);
    let decide = |info: &wire::TokenInfo| {
        let lacks_host = lost.contains(&*info.name) || lost.contains(&*info.created_by);
        (info.name.clone(), rules.token(info, current.get(&*info.name).copied(), lacks_host))
    };
    tokens.iter().flat_map(|token| &token.info).map(decide).collect()
}

/// Adds the tokens that the cluster lacks.
pub(super) async fn restore(job: &mut Job<'_, '_>, tokens: &[wire::StoredToken]) -> Result<(), CliError> {
    if tokens.is_empty() {
        return Ok(());
    }
    let listed = job.session.call(wire::ListTokensRequest::default()).await;
    let listed = listed.map_err(|error| job.failed("tokens", error))?.value.tokens;
    let actions = decide_all(&job.rules, tokens, &listed);
    let decide = |info: &wire::TokenInfo| actions[&info.name].clone();
    let skip = |why: &str| Action::Skip(why.to_owned());
    let mut restored = 0;
    for batch in tokens.chunks(BATCH_TOKENS) {
        let is_new =
            |token: &&wire::StoredToken| token.info.as_ref().is_none_or(|info| decide(info) == Action::Add);
        let request = wire::RestoreTokensRequest { tokens: batch.iter().filter(is_new).cloned().collect() };
        let reply = if job.flags.dry_run || request.tokens.is_empty() {
            wire::RestoreTokensResponse::default()
        } else {
            job.session.call(request).await.map_err(|error| job.failed("tokens", error))?.value
        };
        for info in batch.iter().flat_map(|token| &token.info) {
            let action = match &info.name {
                name if reply.kept.contains(name) => skip(TOKEN_TAKEN),
                name if reply.revoked.contains(name) => skip(TOKEN_REVOKED),
                _ => decide(info),
            };
            if let Action::Skip(_) = action {
                job.report(&Record::new("token", &info.name, ""), &action)?;
            } else {
                job.report(&Record::token(info), &action)?;
                restored += u32::from(action == Action::Add);
            }
        }
    }
    if restored > 0 && !job.flags.rebuilds {
        job.log(&format!("restored {restored} of {} tokens", tokens.len()));
    }
    Ok(())
}

/// Returns the names of the own tokens of the hosts that the cluster will not list. A host's other tokens name that
/// token as their creator.
fn lost_hosts<'a>(rules: &Rules<'_>, tokens: &'a [wire::StoredToken]) -> BTreeSet<&'a str> {
    let listed = rules.host_tokens();
    let others = tokens.iter().filter(|token| !listed.contains(&*token.sha256)).flat_map(|token| &token.info);
    others
        .filter(|info| info.created_by == "registry" && info.name.starts_with("host."))
        .map(|info| &*info.name)
        .collect()
}
