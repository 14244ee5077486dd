//! The tokens of an installed service.

use std::collections::BTreeSet;

use flux_client::Code;
use flux_session::host::layout::{self, NODE_USER, failed};
use flux_session::host::secret;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;

use super::Service;
use crate::system::changes::Changes;
use crate::system::units;

impl Service<'_> {
    /// Returns the token that the unit was started with, if it runs.
    pub(super) fn running_token(&self) -> Option<String> {
        let text = self.layout.read(&format!("run/credentials/{}/token", self.unit)).ok()??;
        Some(text.trim().to_owned())
    }

    /// Returns the grants that the service's token has from `--grant` and `--tcp-port`.
    pub(super) async fn further_grants(&self, session: &Session<'_>) -> Result<Vec<String>, CliError> {
        let token = self.layout.read(&self.token)?.unwrap_or_default();
        let client = self.layout.client(session, token.trim())?;
        let mut grants = match Box::pin(client.whoami()).await {
            Ok(answer) => answer.value.grants,
            Err(error) if error.code() == Code::Unauthenticated => Vec::new(),
            Err(error) => return Err(failed("cannot ask the registry", &error)),
        };
        grants.retain(|grant| !grant.starts_with("register:") && !grant.starts_with("route"));
        Ok(grants)
    }

    /// Returns whether the registry accepts `token`, and `grants` are all that it has from `--grant`.
    pub(super) async fn is_current(
        &self,
        session: &Session<'_>,
        token: &str,
        grants: &[String],
    ) -> Result<bool, CliError> {
        let client = self.layout.client(session, token)?;
        match Box::pin(client.whoami()).await {
            Ok(answer) => {
                let is_further = |grant: &&str| grant.starts_with("read") || grant.starts_with("balance");
                let held =
                    BTreeSet::from_iter(answer.value.grants.iter().map(String::as_str).filter(is_further));
                let wanted = BTreeSet::from_iter(grants.iter().map(|grant| grant.trim_end_matches(":*")));
                if held != wanted {
                    session.log(&format!("{} must restart, because --grant has changed", self.unit));
                }
                Ok(held == wanted)
            }
            Err(error) if error.code() == Code::Unauthenticated => Ok(false),
            Err(error) => Err(failed(&format!("cannot check the token of {}", self.name), &error)),
        }
    }

    /// Revokes the tokens but the one with the hash `kept`, unless the unit runs with another. Returns whether it did.
    pub(super) async fn revoke_unused(
        &self,
        session: &Session<'_>,
        changes: &mut Changes<'_>,
        kept: &str,
    ) -> Result<bool, CliError> {
        if self.running_token().is_some_and(|token| secret::hash(&token) != kept)
            && self.layout.is_system
            && units::is_active(&self.unit).await
        {
            return Ok(false);
        }
        self.revoke_tokens(session, changes, kept).await.map(|_| true)
    }

    /// Makes `token` valid for the service, `routes` and `grants`. The inner error is a refusal, which another secret may avoid.
    pub(super) async fn add_token(
        &self,
        session: &Session<'_>,
        changes: &mut Changes<'_>,
        token: &str,
        routes: &[String],
        grants: &[String],
    ) -> Result<Result<(), CliError>, CliError> {
        let mut request = wire::AddServiceTokenRequest::default();
        (request.service, request.routes, request.token_sha256) =
            (self.name.to_owned(), routes.to_vec(), secret::hash(token));
        request.grants = grants.to_vec();
        if self.edit_seed(changes, "", Some(&request))?.is_some() {
            return Ok(Ok(()));
        }
        let what = format!("cannot obtain a token for {}", self.name);
        match session.call(request).await {
            Ok(_) => Ok(Ok(())),
            Err(error) if error.code() == Code::Precondition => Ok(Err(failed(&what, &error))),
            Err(error) => Err(failed(&what, &error)),
        }
    }

    /// Revokes the service's tokens on this host, except the one with the hash `kept`. Returns their number.
    pub(super) async fn revoke_tokens(
        &self,
        session: &Session<'_>,
        changes: &mut Changes<'_>,
        kept: &str,
    ) -> Result<usize, CliError> {
        if let Some(removed) = self.edit_seed(changes, kept, None)? {
            return Ok(removed);
        }
        let mut request = wire::RevokeServiceTokensRequest::default();
        (request.service, request.keep_sha256) = (self.name.to_owned(), kept.to_owned());
        let answer = session.call(request).await;
        Ok(answer
            .map_err(|error| failed(&format!("cannot revoke the tokens of {}", self.name), &error))?
            .value
            .revoked
            .len())
    }

    /// Returns the seed file's text, if the first node has never run.
    pub(super) fn seed(&self) -> Result<Option<String>, CliError> {
        Ok(self.layout.read(layout::SEED)?.filter(|_| !self.layout.has(layout::NODE_DATA)))
    }

    /// Changes the service's tokens in the seed, if there is one. Returns the number that it removed.
    fn edit_seed(
        &self,
        changes: &mut Changes<'_>,
        kept: &str,
        added: Option<&wire::AddServiceTokenRequest>,
    ) -> Result<Option<usize>, CliError> {
        let Some(text) = self.seed()? else { return Ok(None) };
        let damaged = |_| CliError::Other(format!("{} is damaged", self.layout.shown(layout::SEED)));
        let mut seed: wire::HostSeed = serde_json::from_str(&text).map_err(damaged)?;
        let before = seed.services.len();
        seed.services.retain(|one| one.service != self.name || one.token_sha256 == kept);
        let removed = before - seed.services.len();
        seed.services.extend(added.cloned());
        changes.write(
            layout::SEED,
            &serde_json::to_string(&seed).expect("the seed is valid JSON"),
            0o600,
            Some(NODE_USER),
        )?;
        Ok(Some(removed))
    }
}
