//! The tokens of a host. Its own can only read. The others, for its balancer and its services, name that token as their
//! creator, which is how they are found when the host is removed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use flux_input::command;
use proto::registry::v1 as pb;
use registry_catalog::{
    Catalog, Command, Grant, Grants, Invalid, Outcome, Refusal, Role, Scope, ServiceName,
    TOKEN_NAME_BYTES_MAX, Token, TokenHash,
};

use super::{
    refused,
    rows::{self, BALANCER, HOST, HostRow, INTERNAL, SERVICES, has},
};
use crate::{
    access::{self, Need},
    registry::{Answer, Caller, Core, Error, Registry},
};

/// The most tokens of one host, so that it cannot fill the cluster's table.
const OWNED_MAX: usize = 256;

/// The number of digits of a token's hash that end its name.
const SUFFIX_DIGITS: usize = 8;

impl Registry {
    /// Adds a token for one service of the calling host.
    pub async fn add_service_token(
        &self,
        request: &pb::AddServiceTokenRequest,
        caller: Caller,
    ) -> Result<Answer<pb::AddServiceTokenResponse>, Error> {
        let core = self.authorize("add_service_token", Need::Authenticated)?;
        let row = self.calling_host(core).await?;
        let stored_port = core.watchable.read(|catalog| {
            Some(catalog.settings().get(&ServiceName::new(request.service.as_str()).ok()?)?.calls.tcp_port)
        });
        let new = service_token(&row, request, stored_port, access::now_ms())?;
        let existing = core.watchable.read(|catalog| catalog.tokens().find(&new.hash).cloned());
        let mut response = pb::AddServiceTokenResponse::default();
        (response.name, response.grants) = (new.name.to_string(), new.grants.to_strings());
        match existing {
            Some(old)
                if (&old.name, &old.grants, &old.created_by) == (&new.name, &new.grants, &new.created_by) => {
            }
            Some(_) => {
                return Err(refused(
                    "a token with this secret and other grants exists: make a new secret".into(),
                ));
            }
            None => self.add_owned(core, new, &caller).await?,
        }
        Ok(core.answer(response))
    }

    /// Revokes the calling host's tokens for one service.
    pub async fn revoke_service_tokens(
        &self,
        request: &pb::RevokeServiceTokensRequest,
        caller: Caller,
    ) -> Result<Answer<pb::RevokeServiceTokensResponse>, Error> {
        let core = self.authorize("revoke_service_tokens", Need::Authenticated)?;
        let owner = host_token_name(&self.calling_host(core).await?);
        let is_due = |token: &&Arc<Token>| {
            service_of(token) == Some(request.service.as_str())
                && !token.hash.to_hex().eq_ignore_ascii_case(&request.keep_sha256)
        };
        let due = |catalog: &Catalog| {
            owned_by(catalog, &owner).filter(is_due).map(|token| token.name.to_string()).collect()
        };
        let (due, mut response) = (core.watchable.read(due), pb::RevokeServiceTokensResponse::default());
        response.revoked = self.revoke_all(core, due, &caller).await?;
        Ok(core.answer(response))
    }

    /// Returns the host whose token the caller has, with a linearizable read.
    pub(super) async fn calling_host(&self, core: &Core) -> Result<HostRow, Error> {
        core.host_files()?;
        let identity = self.identity().name();
        let find = |catalog: &Catalog| {
            let (name, _) = identity.strip_prefix("host.")?.rsplit_once('.')?;
            let (row, _) = rows::get::<HostRow>(catalog, &format!("{HOST}{name}"))?;
            (catalog.tokens().get(identity)?.hash.to_hex() == row.token_sha256).then_some(row)
        };
        let no_host = || {
            refused("this call needs the token of a host, which `registryctl init` or `join` writes".into())
        };
        core.read_fresh(find).await?.value.ok_or_else(no_host)
    }

    /// Adds the tokens of a host and of its balancer, unless they exist.
    pub(super) async fn add_host_tokens(
        &self,
        core: &Core,
        row: &HostRow,
        balancer: TokenHash,
        caller: &Caller,
    ) -> Result<(), Error> {
        let (host, hash) = (&row.host, TokenHash::from_hex(&row.token_sha256)?);
        let reads: Vec<String> = host.services.iter().map(|service| format!("read:{service}")).collect();
        let grants = if reads.is_empty() { Grants::parse(["read"]) } else { Grants::parse(reads) };
        let own =
            Token { created_by: "registry".into(), ..token(row, "host", hash, grants?, host.joined_at_ms) };
        self.add(core, own, caller).await?;
        let is_public = has(&host.roles, BALANCER);
        if is_public || has(&host.roles, INTERNAL) {
            let grants = Grants::parse(["balance"].into_iter().chain(is_public.then_some("certificates")))?;
            self.add_owned(core, token(row, "balancer", balancer, grants, host.joined_at_ms), caller).await?;
        }
        Ok(())
    }

    /// Adds a token, and revokes it again if its host was removed meanwhile.
    pub(super) async fn add_owned(&self, core: &Core, token: Token, caller: &Caller) -> Result<(), Error> {
        let (name, owner) = (token.name.to_string(), token.created_by.clone());
        if core.watchable.read(|catalog| owned_by(catalog, &owner).count()) >= OWNED_MAX {
            return Err(refused(format!(
                "this host has {OWNED_MAX} tokens, the limit: uninstall a service first"
            )));
        }
        self.add(core, token, caller).await?;
        if core.read_fresh(|catalog| catalog.tokens().get(&owner).is_some()).await?.value {
            return Ok(());
        }
        self.revoke_all(core, vec![name], caller).await?;
        Err(refused("this host has been removed".into()))
    }

    async fn add(&self, core: &Core, token: Token, caller: &Caller) -> Result<(), Error> {
        let command = Command::CreateToken { token: Arc::new(token), restored: false };
        let why = match self.propose(core, command, Caller { repeats: true, ..caller.clone() }).await?.outcome
        {
            Outcome::TokenCreated => return Ok(()),
            Outcome::Refused(Refusal::Revoked) => "the token has been revoked: make a new secret",
            Outcome::Refused(Refusal::Full) => {
                "the cluster has too many tokens: revoke those that are unused"
            }
            _ => "a token with this name or secret exists: make a new secret",
        };
        Err(refused(why.into()))
    }

    /// Revokes tokens, and returns the names of those that existed.
    pub(super) async fn revoke_all(
        &self,
        core: &Core,
        names: Vec<String>,
        caller: &Caller,
    ) -> Result<Vec<String>, Error> {
        let mut revoked = Vec::new();
        for name in names {
            let effect =
                self.propose(core, Command::RevokeToken { name: name.clone() }, caller.clone()).await?;
            revoked.extend((effect.outcome == Outcome::TokenRevoked { found: true }).then_some(name));
        }
        Ok(revoked)
    }
}

/// Returns the token that `request` asks for, if the host may have it.
pub(super) fn service_token(
    row: &HostRow,
    request: &pb::AddServiceTokenRequest,
    stored_port: Option<u16>,
    now_ms: u64,
) -> Result<Token, Error> {
    let pb::Host { name, roles, services, routes, .. } = &row.host;
    if !has(roles, SERVICES) {
        return Err(refused(format!(
            "host {name} lacks the role services: it joined as {}",
            roles.join(", ")
        )));
    }
    let service = &request.service;
    if !is_name(service) {
        return Err(Invalid::new("service", "is not valid; use letters, digits, '.', '_' and '-'").into());
    }
    let register = Grant { role: Role::Register, scope: Scope::Service(ServiceName::new(service.as_str())?) };
    if !allows(&grants_for(Role::Register, "services", services)?, &register) {
        return Err(refused(format!(
            "host {name} may install only {}, and not {service}",
            services.join(", ")
        )));
    }
    let (allowed, wanted) =
        (grants_for(Role::Route, "routes", routes)?, grants_for(Role::Route, "routes", &request.routes)?);
    if let Some(grant) = wanted.iter().find(|grant| !allows(&allowed, grant)) {
        return Err(refused(format!(
            "host {name} may route only {}, and not {}",
            routes.join(", "),
            grant.scope
        )));
    }
    let further = further_grants(&row.host, request, stored_port)?;
    let grants = Grants::parse(wanted.iter().chain([&register]).chain(further.iter()).map(Grant::to_string))?;
    Ok(token(row, service, hash("token_sha256", &request.token_sha256)?, grants, now_ms))
}

/// Returns the grants with which a service finds others or is found, if `host` may give them. `stored_port` is the service's
/// TCP port.
fn further_grants(
    host: &pb::Host,
    request: &pb::AddServiceTokenRequest,
    stored_port: Option<u16>,
) -> Result<Grants, Error> {
    let grants = request.grants.iter().map(|text| text.parse::<Grant>()).collect::<Result<Grants, _>>()?;
    for grant in grants.iter() {
        if let Scope::Port(port) = grant.scope {
            if (host.services.is_empty() && host.routes.is_empty()) || stored_port == Some(port) {
                continue;
            }
            return Err(refused(format!(
                "host {} has limits, and may not open a port on every host: first run `{set}` as an operator",
                host.name,
                set = command!("registryctl service set {} --internal --tcp-port {}", request.service, port),
            )));
        }
        if !matches!((grant.role, &grant.scope), (Role::Read, _) | (Role::Balance, Scope::Service(_))) {
            let why =
                format!("has {grant}; a host can give only read, or balance for one service, as in read:pay");
            return Err(Invalid::new("grants", why).into());
        }
        if !allows(&grants_for(grant.role, "services", &host.services)?, grant) {
            let (name, services) = (&host.name, host.services.join(", "));
            return Err(refused(format!("host {name} may give grants only for {services}, and not {grant}")));
        }
    }
    Ok(grants)
}

/// Returns the grants of `role` for each of `scopes`, which are the request's `field`.
pub(super) fn grants_for(role: Role, field: &'static str, scopes: &[String]) -> Result<Grants, Invalid> {
    let grants = scopes.iter().map(|scope| format!("{}:{scope}", role.as_str()).parse::<Grant>());
    grants.collect::<Result<Grants, _>>().map_err(|invalid| Invalid::new(field, invalid.why))
}

/// A host without limits may have every grant.
fn allows(limits: &Grants, wanted: &Grant) -> bool {
    limits.is_empty() || limits.covers(wanted)
}

/// Parses the hash in the request's `field`.
pub(super) fn hash(field: &'static str, digits: &str) -> Result<TokenHash, Invalid> {
    TokenHash::from_hex(digits).map_err(|invalid| Invalid::new(field, invalid.why))
}

/// Returns whether `text` can be part of a token's name.
pub(super) fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn token(row: &HostRow, purpose: &str, hash: TokenHash, grants: Grants, created_at_ms: u64) -> Token {
    let name = token_name(purpose, &row.host.name, &hash.to_hex()).into();
    Token { name, hash, grants, created_at_ms, expires_at_ms: None, created_by: host_token_name(row).into() }
}

pub(super) fn token_name(purpose: &str, host: &str, sha256: &str) -> String {
    let width = TOKEN_NAME_BYTES_MAX - 1 - SUFFIX_DIGITS;
    let start = format!("{purpose}.{host}");
    format!("{start:.width$}.{sha256:.SUFFIX_DIGITS$}")
}

pub(super) fn host_token_name(row: &HostRow) -> String {
    token_name("host", &row.host.name, &row.token_sha256)
}

/// Returns the tokens of the host whose own token is named `owner`.
pub(super) fn owned_by<'a>(catalog: &'a Catalog, owner: &'a str) -> impl Iterator<Item = &'a Arc<Token>> {
    catalog.tokens().iter().filter(move |token| token.created_by == owner)
}

/// Returns the services that have a token, by the token's creator.
pub(super) fn installed(catalog: &Catalog) -> BTreeMap<&str, BTreeSet<String>> {
    let mut installed: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for token in catalog.tokens().iter() {
        installed.entry(token.created_by.as_str()).or_default().extend(service_of(token).map(str::to_owned));
    }
    installed
}

fn service_of(token: &Token) -> Option<&str> {
    token.grants.iter().find_map(|grant| match (grant.role, &grant.scope) {
        (Role::Register, Scope::Service(service)) => Some(service.as_str()),
        _ => None,
    })
}
