//! The client's calls for tokens and identities.

use std::fmt;
use std::time::Duration;

use proto::registry::v1 as wire;
use serde::Serialize;

use super::Client;
#[cfg(doc)]
use crate::Code;
use crate::{Answer, Error};

/// A token without its secret, as returned by [`Client::tokens`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct TokenInfo {
    /// The name, which history and the audit log record as the caller's identity.
    pub name: String,
    /// The grants, such as `register:web`.
    pub grants: Vec<String>,
    /// When the token was created, as Unix time in milliseconds.
    pub created_at_ms: u64,
    /// When the token expires, as Unix time in milliseconds. `None` if it does not.
    pub expires_at_ms: Option<u64>,
    /// The identity that created the token.
    pub created_by: String,
}

/// The result of [`Client::create_token`]. `Debug` does not show the secret.
#[derive(Clone)]
#[non_exhaustive]
pub struct NewToken {
    /// The secret. It cannot be read again.
    pub secret: String,
    /// The token's name, grants and expiry.
    pub info: TokenInfo,
}

/// The caller as a node sees it, as returned by [`Client::whoami`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Identity {
    /// Whether the node checks tokens. If it does not, every caller has the grant `admin`.
    pub authentication_enabled: bool,
    /// The token's name, `root` or `anonymous`. Empty if authentication is off.
    pub name: String,
    /// The caller's grants.
    pub grants: Vec<String>,
    /// When the caller's token expires, as Unix time in milliseconds. `None` if it does not.
    pub expires_at_ms: Option<u64>,
}

/// Tokens and identities. The token calls need the grant `admin`.
impl Client {
    /// Creates a token with `grants`, such as `register:web`. It expires after `ttl`, or never for `None`.
    ///
    /// # Errors
    ///
    /// - [`Code::Precondition`] if the name is taken, or if this client did not authenticate with a token.
    /// - [`Code::InvalidArgument`] if the name, a grant or `ttl` is invalid.
    ///
    /// If the outcome is unknown, the token may exist although its secret is lost. Revoke it and create it again.
    pub async fn create_token(
        &self,
        name: &str,
        grants: impl IntoIterator<Item = impl Into<String>>,
        ttl: Option<Duration>,
    ) -> Result<Answer<NewToken>, Error> {
        let ttl_ms = ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
        if ttl_ms == Some(0) {
            // In the protocol, 0 means that the token does not expire.
            return Err(Error::invalid("the lifetime of a token must be at least 1 ms"));
        }
        let request = wire::CreateTokenRequest {
            name: name.to_owned(),
            grants: grants.into_iter().map(Into::into).collect(),
            ttl_ms: ttl_ms.unwrap_or(0),
            by: self.dispatcher.name.clone(),
            why: self.why.to_string(),
        };
        let answer = self.dispatcher.call(request).await?;
        Ok(answer.map(|reply| NewToken { secret: reply.token, info: info(reply.info.unwrap_or_default()) }))
    }

    /// Lists the tokens in name order. An expired token is listed until it is revoked.
    pub async fn tokens(&self) -> Result<Answer<Vec<TokenInfo>>, Error> {
        let answer = self.dispatcher.call(wire::ListTokensRequest {}).await?;
        Ok(answer.map(|reply| reply.tokens.into_iter().map(info).collect()))
    }

    /// Revokes a token and ends its open streams. The value is `false` if no token has the name.
    pub async fn revoke_token(&self, name: &str) -> Result<Answer<bool>, Error> {
        if name.is_empty() {
            return Err(Error::invalid("the token's name is empty"));
        }
        let (name, by, why) = (name.to_owned(), self.dispatcher.name.clone(), self.why.to_string());
        Ok(self.dispatcher.call(wire::RevokeTokenRequest { name, by, why }).await?.map(|reply| reply.found))
    }

    /// Returns this client's name and grants, according to the first configured endpoint that responds.
    pub async fn whoami(&self) -> Result<Answer<Identity>, Error> {
        Ok(self.dispatcher.call(wire::WhoAmIRequest {}).await?.map(Into::into))
    }
}

#[doc(hidden)]
impl From<wire::WhoAmIResponse> for Identity {
    fn from(reply: wire::WhoAmIResponse) -> Identity {
        Identity {
            authentication_enabled: reply.authentication_enabled,
            name: reply.name,
            grants: reply.grants,
            expires_at_ms: Some(reply.expires_at_ms).filter(|at| *at > 0),
        }
    }
}

impl fmt::Debug for NewToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewToken").field("info", &self.info).finish_non_exhaustive()
    }
}

fn info(token: wire::TokenInfo) -> TokenInfo {
    let wire::TokenInfo { name, grants, created_at_ms, expires_at_ms, created_by, .. } = token;
    TokenInfo {
        name,
        grants,
        created_at_ms,
        expires_at_ms: Some(expires_at_ms).filter(|at| *at > 0),
        created_by,
    }
}
