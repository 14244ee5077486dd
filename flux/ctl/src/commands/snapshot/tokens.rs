//! Restores the tokens of a backup.

use std::collections::{BTreeMap, BTreeSet};

use flux_client::Code;
use proto::registry::v1 as wire;

use super::job::Job;
use super::record::Record;
use super::rules::{Action, Rules};
use crate::{CliError, Session};

/// The number of tokens in one request. Each has at most 9 KiB.
const BATCH_TOKENS: usize = 16;

const TAKEN: &str = "this cluster has another token of that name";
const REVOKED: &str = "this cluster has revoked it";

/// Fails, before anything is changed, if the cluster would refuse the tokens.
pub(super) async fn require_authentication(session: &Session<'_>) -> Result<(), CliError> {
    match session.client.whoami().await {
        Ok(answer) if answer.value.authentication_enabled && answer.value.name != "anonymous" => Ok(()),
        Err(error) if error.code() != Code::Unimplemented => Err(CliError::call("cannot restore", error)),
        _ => Err(CliError::Refused {
            what: "the backup has tokens, which only a client that authenticates with a token can restore"
                .to_owned(),
            hint: "start the nodes with --root-token-file and give that token, or add --skip-tokens"
                .to_owned(),
        }),
    }
}

/// Adds the tokens. No mode replaces or revokes a token, because that could lock out the cluster's current clients.
pub(super) async fn restore(job: &mut Job<'_, '_>, tokens: &[wire::StoredToken]) -> Result<(), CliError> {
    if tokens.is_empty() {
        return Ok(());
    }
    let listed = job.session.call(wire::ListTokensRequest::default()).await;
    let listed = listed.map_err(|error| job.failed("tokens", error))?.value.tokens;
    let current: BTreeMap<&str, &wire::TokenInfo> = listed.iter().map(|info| (&*info.name, info)).collect();
    let (lost, is_same_cluster) = (lost_hosts(&job.rules, tokens), job.rules.both.is_same_cluster());
    let skip = |why: &str| Action::Skip(why.to_owned());
    let decide = |info: &wire::TokenInfo| match current.get(&*info.name) {
        Some(current) if *current == info => Action::Keep,
        Some(_) => skip(TAKEN),
        None if is_same_cluster => skip(REVOKED),
        None if lost.contains(&*info.name) || lost.contains(&*info.created_by) => {
            skip("its host is not in this cluster")
        }
        None => Action::Add,
    };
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
                name if reply.kept.contains(name) => skip(TAKEN),
                name if reply.revoked.contains(name) => skip(REVOKED),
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
