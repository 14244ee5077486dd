//! Creating, listing, revoking and restoring tokens.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use registry_catalog::{
    Command, Effect, Grants, Invalid, Outcome, ROOT, Refusal, TOKENS_BYTES_MAX, Token, TokenHash,
    check_token_name,
};
use tracing::warn;

use super::{Answer, Caller, Consistency, Core, Error, Registry};
use crate::{
    access::{self, Identity, Need},
    consensus,
};

/// The start of every secret, by which secret scanners recognise one.
const SECRET_PREFIX: &str = "flux_";
/// The longest lifetime: 100 years.
const TTL_MAX: Duration = Duration::from_secs(36_525 * 86_400);
/// The maximum tokens in one restore call. They are proposed concurrently, so that they share log entries.
const RESTORE_MAX: usize = 256;

/// A token that was just created. It does not implement `Debug`, because it holds the secret.
pub struct NewToken {
    /// The text that clients send.
    pub secret: String,
    /// The token as the catalog stores it.
    pub token: Arc<Token>,
}

/// The result of one call that restores tokens.
#[derive(Debug, Clone, Default)]
pub struct RestoredTokens {
    /// The number of tokens that the catalog now has as in the backup.
    pub restored: u32,
    /// The names that belong to another token.
    pub kept: Vec<String>,
    /// The names of the tokens that this cluster has revoked.
    pub revoked: Vec<String>,
}

impl Registry {
    /// Creates a token that expires after `ttl`, or never.
    pub async fn create_token(
        &self,
        name: &str,
        grants: Grants,
        ttl: Option<Duration>,
        caller: Caller,
    ) -> Result<Answer<NewToken>, Error> {
        let core = self.authorize_issuing("create_token")?;
        self.check_name(name)?;
        if let Some(ttl) = ttl.filter(|ttl| *ttl > TTL_MAX) {
            let why = format!("is {}; the maximum is 100 years, and 0 means no expiry", ttl.as_millis());
            return Err(Invalid::new("ttl_ms", why).into());
        }
        let (secret, created_at_ms) = (new_secret()?, access::now_ms());
        let token = Arc::new(Token {
            name: name.into(),
            hash: TokenHash::of(&secret),
            grants,
            created_at_ms,
            expires_at_ms: ttl.map(|ttl| created_at_ms.saturating_add(ttl.as_millis() as u64)),
            created_by: self.identity().name().into(),
        });
        // The node can repeat the command, because creating the same token twice succeeds.
        let command = Command::CreateToken { token: token.clone(), restored: false };
        let Effect { revision, outcome } =
            self.propose(core, command, Caller { repeats: true, ..caller }).await?;
        match outcome {
            Outcome::TokenCreated => Ok(core.answer_at(revision, NewToken { secret, token })),
            Outcome::Refused(Refusal::Full) => Err(refused(table_is_full())),
            _ => {
                Err(refused(format!("a token named {name} exists: choose another name, or revoke it first")))
            }
        }
    }

    /// Returns the tokens in name order, with a linearizable read.
    pub async fn tokens(&self) -> Result<Answer<Vec<Arc<Token>>>, Error> {
        let core = self.authorize("list_tokens", Need::Admin)?;
        core.fresh(Consistency::Linearizable, 0).await?;
        Ok(core.read(|catalog| catalog.tokens().iter().cloned().collect()))
    }

    /// Revokes a token and its invitations, ends its sessions, and returns whether it existed.
    pub async fn revoke_token(&self, name: &str, caller: Caller) -> Result<Answer<bool>, Error> {
        let core = self.authorize("revoke_token", Need::Admin)?;
        if name == ROOT {
            let why = "is \"root\"; to revoke a root token, remove it from the root token file of every node";
            return Err(Invalid::new("name", why).into());
        }
        self.check_name(name)?;
        let Effect { revision, outcome } =
            self.propose(core, Command::RevokeToken { name: name.into() }, caller.clone()).await?;
        if let Err(error) = Box::pin(self.end_sessions_of(core, name, &caller)).await {
            warn!(%error, "cannot end the sessions of a revoked token, the leader will end them");
        }
        // The call has succeeded, because an invitation is refused once its creator is revoked.
        if let Err(error) = Box::pin(self.revoke_invitations_of(core, name, &caller)).await {
            warn!(%error, "cannot update the invitations of a revoked token");
        }
        Ok(core.answer_at(revision, outcome == Outcome::TokenRevoked { found: true }))
    }

    /// Adds the tokens of a backup, except those whose name is taken or that this cluster has revoked. The call can be
    /// repeated. An error reports no effect only if no token was added.
    pub async fn restore_tokens(
        &self,
        tokens: Vec<Token>,
        caller: Caller,
    ) -> Result<Answer<RestoredTokens>, Error> {
        let core = self.authorize_issuing("restore_tokens")?;
        if tokens.len() > RESTORE_MAX {
            let why = format!(
                "has {} entries; at most {RESTORE_MAX} are allowed: split them into several calls",
                tokens.len()
            );
            return Err(Invalid::new("tokens", why).into());
        }
        let restore = |token: Token| {
            let name = token.name.to_string();
            let command = Command::CreateToken { token: Arc::new(token), restored: true };
            let effect = self.propose(core, command, Caller { repeats: true, ..caller.clone() });
            async move { (name, effect.await) }
        };
        let (mut restored, mut failed) = (RestoredTokens::default(), None);
        for (name, effect) in join_all(tokens.into_iter().map(restore)).await {
            match effect.map(|effect| effect.outcome) {
                Ok(Outcome::TokenCreated) => restored.restored += 1,
                Ok(Outcome::Refused(Refusal::Revoked)) => restored.revoked.push(name),
                Ok(Outcome::Refused(Refusal::Full)) => failed = failed.or(Some(refused(table_is_full()))),
                Ok(_) => restored.kept.push(name),
                Err(error) if failed.as_ref().is_none_or(Error::had_no_effect) => failed = Some(error),
                Err(_) => {}
            }
        }
        match failed {
            None => Ok(core.answer(restored)),
            Some(error) if restored.restored == 0 => Err(error),
            Some(error) => {
                let why = format!("restore failed after {} tokens were restored: {error}", restored.restored);
                Err(consensus::Error::Unknown { why }.into())
            }
        }
    }

    /// Returns the caller's identity.
    pub fn who_am_i(&self) -> Result<Answer<Identity>, Error> {
        Ok(self.authorize("who_am_i", Need::Authenticated)?.answer(self.identity().clone()))
    }

    /// Validates a token's name. This keeps a secret that was sent instead of the name out of the logs.
    fn check_name(&self, name: &str) -> Result<(), Invalid> {
        if self.is_root_token(name) {
            let why = "is a root token; to revoke it, remove it from the root token file of every node";
            return Err(Invalid::new("name", why));
        }
        check_token_name(name)
    }

    /// Authorizes a call that adds tokens. Without a token, anyone who reaches an open cluster could keep access to it
    /// after it is secured.
    fn authorize_issuing(&self, operation: &str) -> Result<&Arc<Core>, Error> {
        let core = self.authorize(operation, Need::Admin)?;
        match (self.identity().is_authenticated(), self.identity().has_token()) {
            (_, true) => Ok(core),
            (true, false) => Err(self.needs_token(operation)),
            (false, false) => Err(refused(
                "tokens cannot be added while authentication is off: start the node with --root-token-file, and send the \
                 root token"
                    .into(),
            )),
        }
    }
}

/// Returns 256 bits from the operating system's random source, as text.
fn new_secret() -> Result<String, Error> {
    let mut random = [0_u8; 32];
    getrandom::fill(&mut random).map_err(|error| consensus::Error::NotReady {
        why: format!("the system's random number generator failed: {error}"),
    })?;
    Ok(format!("{SECRET_PREFIX}{}", hex::encode(random)))
}

fn table_is_full() -> String {
    format!(
        "the tokens have reached their limit of {} MiB: revoke those that are expired or unused",
        TOKENS_BYTES_MAX >> 20
    )
}

fn refused(why: String) -> Error {
    consensus::Error::Refused { why }.into()
}
