//! The frozen version 3 encodings of tokens, grants and guards.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::{Grant, HostScope, Invalid, Role, Scope, ServiceName, Token, TokenHash};

#[derive(Serialize, Deserialize)]
pub struct TokenV3<'a> {
    name: Cow<'a, str>,
    hash: [u8; 32],
    grants: Vec<GrantV3<'a>>,
    created_at_ms: u64,
    expires_at_ms: Option<u64>,
    created_by: Cow<'a, str>,
}

#[derive(Serialize, Deserialize)]
struct GrantV3<'a> {
    #[serde(with = "RoleV3")]
    role: Role,
    scope: ScopeV3<'a>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Role")]
enum RoleV3 {
    Read,
    Register,
    Balance,
    Operate,
    Admin,
    // Since version 5.
    Deploy,
    Route,
    Certificates,
    Logs,
    // Since version 8.
    KeyRead,
    KeyWrite,
    // Since version 9.
    TcpPort,
}

#[derive(Serialize, Deserialize)]
pub enum ScopeV3<'a> {
    All,
    Service(Cow<'a, str>),
    Prefix(Cow<'a, str>),
    // Since version 5.
    AllHosts,
    Host(Cow<'a, str>),
    HostsBelow(Cow<'a, str>),
    // Since version 8.
    Keys(Cow<'a, str>),
    // Since version 9.
    Port(u16),
}

impl<'a> From<&'a Token> for TokenV3<'a> {
    fn from(token: &'a Token) -> TokenV3<'a> {
        let grants =
            token.grants.iter().map(|Grant { role, scope }| GrantV3 { role: *role, scope: scope.into() });
        TokenV3 {
            name: token.name.as_str().into(),
            hash: token.hash.0,
            grants: grants.collect(),
            created_at_ms: token.created_at_ms,
            expires_at_ms: token.expires_at_ms,
            created_by: token.created_by.as_str().into(),
        }
    }
}

impl TryFrom<TokenV3<'_>> for Token {
    type Error = Invalid;
    fn try_from(token: TokenV3<'_>) -> Result<Token, Invalid> {
        let grants = token
            .grants
            .into_iter()
            .map(|GrantV3 { role, scope }| Ok(Grant { role, scope: scope.try_into()? }));
        Ok(Token {
            name: token.name.into(),
            hash: TokenHash(token.hash),
            grants: grants.collect::<Result<_, Invalid>>()?,
            created_at_ms: token.created_at_ms,
            expires_at_ms: token.expires_at_ms,
            created_by: token.created_by.into(),
        })
    }
}

impl<'a> From<&'a Scope> for ScopeV3<'a> {
    fn from(scope: &'a Scope) -> ScopeV3<'a> {
        match scope {
            Scope::All => ScopeV3::All,
            Scope::Service(name) => ScopeV3::Service(name.as_str().into()),
            Scope::Prefix(prefix) => ScopeV3::Prefix(prefix.as_str().into()),
            Scope::Keys(prefix) => ScopeV3::Keys(prefix.as_str().into()),
            Scope::Port(port) => ScopeV3::Port(*port),
            Scope::Hosts(HostScope::All) => ScopeV3::AllHosts,
            Scope::Hosts(HostScope::Exact(name)) => ScopeV3::Host(name.as_str().into()),
            Scope::Hosts(HostScope::Below(domain)) => ScopeV3::HostsBelow(domain.as_str().into()),
        }
    }
}

impl TryFrom<ScopeV3<'_>> for Scope {
    type Error = Invalid;
    fn try_from(scope: ScopeV3<'_>) -> Result<Scope, Invalid> {
        Ok(match scope {
            ScopeV3::All => Scope::All,
            ScopeV3::Service(name) => Scope::Service(ServiceName::new(name)?),
            ScopeV3::Prefix(prefix) => Scope::Prefix(prefix.into()),
            ScopeV3::Keys(prefix) => Scope::Keys(prefix.into()),
            ScopeV3::Port(port) => Scope::Port(port),
            ScopeV3::AllHosts => Scope::Hosts(HostScope::All),
            ScopeV3::Host(name) => Scope::Hosts(HostScope::Exact(name.into())),
            ScopeV3::HostsBelow(domain) => Scope::Hosts(HostScope::Below(domain.into())),
        })
    }
}
