//! The `token revoke` command, which also accounts for what the token has created.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use flux_client::{Error, TokenInfo};
use flux_session::flags::instance::Reason;
use flux_session::output::{line, table};
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use serde::Serialize;
use serde_json::json;

use super::lineage::Lineage;
use crate::{kv, repeat};

/// The longest name of a token. A secret is longer.
const NAME_BYTES_MAX: usize = 64;

/// A name of this length may be a root token, so errors do not quote it.
const SECRET_BYTES_MIN: usize = 32;

/// How often `--cascade` looks for tokens that were created while it ran.
const ROUNDS_MAX: usize = 8;

#[derive(Debug, Args)]
pub struct Revoke {
    /// The token's name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Also revoke the tokens that it has created, and theirs, except the one that this command uses. The token itself may
    /// be revoked already.
    #[arg(long)]
    cascade: bool,
    #[command(flatten)]
    reason: Reason,
}

/// What the revoked tokens have created, and is still valid.
#[derive(Serialize)]
struct Remaining {
    tokens: Vec<String>,
    invitations: Vec<String>,
    hosts: Vec<String>,
    /// Newer tokens and hosts whose creator was revoked earlier, so that their origin is unknown.
    untraced: Vec<String>,
}

pub(super) async fn run(session: &mut Session<'_>, what: &Revoke) -> Result<(), CliError> {
    let Revoke { name, cascade, reason } = what;
    let hint = "`registryctl token list` shows the names".to_owned();
    // A secret that is given by mistake must not reach a message or a log.
    if name.len() > NAME_BYTES_MAX {
        return Err(CliError::Usage { what: "give the token's name, not its secret".to_owned(), hint });
    }
    let shown = if name.len() < SECRET_BYTES_MIN { format!("{name:?}") } else { "with this name".to_owned() };
    let (client, failed) = (reason.apply(&session.client), |error| {
        CliError::call(format!("cannot revoke the token {shown}"), error)
    });
    let mut tokens = client.tokens().await.map_err(failed)?.value;
    let token = tokens.iter().find(|token| token.name == *name).cloned();
    let (own, before) =
        (client.whoami().await.map_err(failed)?.value.name, hosts(session).await.map_err(failed)?);
    let held = kv::held_by_token(session).await.map_err(failed)?;
    // A repetition cannot tell a token that the first attempt revoked from a misspelt name.
    let revoke = async |name: &str| {
        let attempt = async |is_repetition| {
            Ok(client.revoke_token(name).await?.value || is_repetition && token.is_some())
        };
        repeat::until_known(session, attempt).await.map_err(failed)
    };
    // The caller's own token goes last.
    let is_own = own == *name && token.is_some();
    let found = is_own || revoke(name).await?;
    let mut revoked = vec![name.clone()];
    for round in 0..=ROUNDS_MAX {
        tokens = client.tokens().await.map_err(failed)?.value;
        let mut due = Lineage::of(&tokens).made_by(&revoked);
        due.retain(|other| *other != own);
        if !cascade || due.is_empty() || round == ROUNDS_MAX {
            break;
        }
        // Creators go last, so that a repetition finds what is left.
        for other in due.iter().rev() {
            revoke(other).await?;
        }
        revoked.extend(due);
    }
    let after = hosts(session).await.map_err(failed)?;
    if is_own {
        revoke(name).await?;
    }
    let ended =
        before.invitations.iter().filter(|one| after.invitations.iter().all(|open| open.id != one.id));
    let ended = Vec::from_iter(ended.map(|one| one.id.clone()));
    if !ended.is_empty() {
        session.log(&format!("also revoked these invitations: {}", ended.join(", ")));
    }
    let locks =
        Vec::from_iter(held.into_iter().filter(|(_, owner)| revoked.contains(owner)).map(|(key, _)| key));
    if !locks.is_empty() {
        session.log(&format!(
            "its sessions held these locks, which stay unavailable for the sessions' TTL or lock delay: {}; once a \
             holder has stopped, `registryctl kv end-wait KEY` frees its lock",
            kv::name_keys(&locks)
        ));
    }
    let remaining = Remaining::find(&revoked, token.as_ref(), &tokens, &after);
    remaining.warn(session);
    if !found && revoked.len() == 1 {
        return Err(CliError::NotFound { what: format!("there is no token {shown}"), hint });
    }
    if !session.output.json {
        let rows = revoked.into_iter().map(|name| vec![name, "revoked".to_owned()]);
        return session.print(&table(&["NAME", "STATE"], rows.collect()));
    }
    let mut value = json!({"name": name, "found": found});
    if revoked.len() > 1 || !ended.is_empty() {
        value["also_revoked"] = json!({"tokens": revoked[1..], "invitations": ended});
    }
    if !locks.is_empty() {
        value["locks"] = json!(locks);
    }
    if remaining.parts().iter().any(|(names, ..)| !names.is_empty()) {
        value["remaining"] = json!(remaining);
    }
    session.print(&line(&value))
}

async fn hosts(session: &Session<'_>) -> Result<wire::ListHostsResponse, Error> {
    Ok(session.call(wire::ListHostsRequest::default()).await?.value)
}

impl Remaining {
    fn find(
        revoked: &[String],
        first: Option<&TokenInfo>,
        all: &[TokenInfo],
        list: &wire::ListHostsResponse,
    ) -> Remaining {
        let lineage = Lineage::of(all);
        let tokens = lineage.made_by(revoked);
        let is_related = |name: &String| revoked.contains(name) || tokens.contains(name);
        // Only an administrator creates tokens.
        let since_ms = first
            .filter(|token| token.grants.iter().any(|grant| grant == "admin"))
            .map(|token| token.created_at_ms);
        let is_untraced = |creator: &String, at_ms: u64| {
            since_ms.is_some_and(|since_ms| at_ms >= since_ms)
                && !is_related(creator)
                && lineage.is_revoked(creator, at_ms)
        };
        let orphans = all
            .iter()
            .filter(|token| !is_related(&token.name) && is_untraced(&token.created_by, token.created_at_ms));
        let mut untraced = Vec::from_iter(orphans.map(|token| token.name.clone()));
        untraced.extend(lineage.made_by(&untraced));
        let mut hosts = Vec::new();
        for host in &list.hosts {
            match &host.invited_by {
                Some(creator) if is_related(creator) => hosts.push(host.name.clone()),
                Some(creator) if is_untraced(creator, host.joined_at_ms) => {
                    untraced.push(format!("host {}", host.name))
                }
                _ => {}
            }
        }
        let invitations = list
            .invitations
            .iter()
            .filter(|one| is_related(&one.created_by) || untraced.contains(&one.created_by));
        let invitations = invitations.map(|one| one.id.clone()).collect();
        Remaining { tokens, invitations, hosts, untraced }
    }

    /// Returns each list with its description and its remedy.
    fn parts(&self) -> [(&Vec<String>, &'static str, &'static str); 4] {
        [
            (&self.tokens, "the tokens that derive from it stay valid", "repeat the command with --cascade"),
            (
                &self.untraced,
                "these may derive from it, through a token that was revoked earlier",
                "revoke or remove each",
            ),
            (
                &self.invitations,
                "the invitations of those tokens stay valid",
                "run `registryctl hosts revoke ID`",
            ),
            (
                &self.hosts,
                "the hosts that joined with its invitations stay",
                "run `registryctl hosts remove NAME`",
            ),
        ]
    }

    fn warn(&self, session: &Session<'_>) {
        for (names, what, remedy) in self.parts().into_iter().filter(|(names, ..)| !names.is_empty()) {
            session.log(&format!("warning: {what}: {}; to end their access, {remedy}", names.join(", ")));
        }
    }
}
