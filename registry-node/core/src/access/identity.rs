//! A caller's identity, and the rules that compare its grants with what a call needs. Does no I/O.
//!
//! Every role for services includes `read` of those services, and `admin` includes every role.

use std::sync::{Arc, LazyLock};

use registry_catalog::{ANONYMOUS, Grant, Grants, ROOT, Role, Scope, ServiceName, Token};

/// The roles that may register, renew and deregister an instance.
pub(crate) const REGISTER: &[Role] = &[Role::Register];
/// The roles that may change the status of an instance or drain it.
pub(crate) const CHANGE_STATUS: &[Role] = &[Role::Register, Role::Operate];

static ALL_GRANTS: LazyLock<Grants> = LazyLock::new(Grants::admin);

/// What a call requires of its caller.
#[derive(Clone, Copy, Debug)]
pub enum Need<'a> {
    /// Any grant. The call must reveal nothing about services.
    Authenticated,
    /// Any grant but `register` and those for hosts or keys. The call shows the state of nodes.
    Monitor,
    /// The role for at least one service. The call must check or filter by service itself.
    Any(Role),
    /// The role for this service.
    Service(Role, &'a ServiceName),
    /// One of the roles for this service, or for at least one service if it is not known yet.
    OneOf(&'static [Role], Option<&'a ServiceName>),
    /// Like `OneOf`, for the service of a record that the caller has named by its id. A denial names that service only
    /// to a caller that may read it.
    OfRecord(&'static [Role], Option<&'a ServiceName>),
    /// `route` for this canonical host or wildcard. `None` is a route without a host, which needs `route` for all.
    Route(Option<&'a str>),
    /// `tcp-port` for this port.
    TcpPort(u16),
    /// `certificates`.
    Certificates,
    /// The role for this key and all that start with it. `None` stands for at least one key.
    Keys(Role, Option<&'a str>),
    /// `admin` without a service.
    Admin,
}

impl Need<'_> {
    /// Returns what it takes to read one service, or those of all services that the caller may see.
    pub(crate) fn read(service: Option<&ServiceName>) -> Need<'_> {
        Need::OneOf(&[Role::Read], service)
    }

    /// Returns whether the call helps to diagnose a node, and so must work while the node has not caught up.
    pub(crate) fn is_diagnostic(self) -> bool {
        matches!(self, Need::Authenticated | Need::Monitor)
    }

    /// Names the grants that would meet the need.
    pub(crate) fn grant(self) -> String {
        let named = |roles: &[Role], service: Option<&ServiceName>| {
            let name = |role: &Role| match service {
                Some(service) => format!("{}:{service}", role.as_str()),
                None => role.as_str().to_owned(),
            };
            roles.iter().map(name).collect::<Vec<_>>().join(" or ")
        };
        match self {
            Need::Authenticated | Need::Monitor => named(&[Role::Read], None),
            Need::Any(role) | Need::Keys(role, None | Some("")) => named(&[role], None),
            Need::Keys(role, Some(key)) => Grant { role, scope: Scope::Keys(key.into()) }.to_string(),
            Need::Service(role, service) => named(&[role], Some(service)),
            Need::OneOf(roles, service) | Need::OfRecord(roles, service) => named(roles, service),
            Need::Route(Some(host)) => format!("route:{host}"),
            Need::Route(None) => named(&[Role::Route], None),
            Need::TcpPort(port) => format!("tcp-port:{port}"),
            Need::Certificates => named(&[Role::Certificates], None),
            Need::Admin => named(&[Role::Admin], None),
        }
    }
}

/// The sender of a request.
#[derive(Clone, Debug, PartialEq)]
pub struct Identity(Kind);

#[derive(Clone, Debug, PartialEq)]
enum Kind {
    /// Authentication is off.
    Unrestricted,
    Root,
    Anonymous(Grants),
    Token(Arc<Token>),
    /// The node itself.
    Registry,
}

impl Identity {
    /// Every caller's identity while authentication is off.
    pub(crate) const UNRESTRICTED: Identity = Identity(Kind::Unrestricted);

    /// The identity of the changes that a node makes by itself, or for a host that joins.
    pub(crate) const REGISTRY: Identity = Identity(Kind::Registry);

    pub(super) fn root() -> Identity {
        Identity(Kind::Root)
    }

    pub(super) fn anonymous(grants: Grants) -> Identity {
        Identity(Kind::Anonymous(grants))
    }

    pub(super) fn token(token: Arc<Token>) -> Identity {
        Identity(Kind::Token(token))
    }

    /// Returns the token's name, `root` or `anonymous`. The name is empty while authentication is off.
    pub fn name(&self) -> &str {
        match &self.0 {
            Kind::Unrestricted => "",
            Kind::Root => ROOT,
            Kind::Registry => "registry",
            Kind::Anonymous(_) => ANONYMOUS,
            Kind::Token(token) => &token.name,
        }
    }

    /// Returns whether authentication is on.
    pub fn is_authenticated(&self) -> bool {
        !matches!(self.0, Kind::Unrestricted)
    }

    /// Returns whether the caller sent a valid token, which may be a root token.
    pub fn has_token(&self) -> bool {
        matches!(self.0, Kind::Root | Kind::Token(_))
    }

    pub(crate) fn is_anonymous(&self) -> bool {
        matches!(self.0, Kind::Anonymous(_))
    }

    /// Returns whether the caller's token is stored in the catalog.
    pub(crate) fn is_replicated(&self) -> bool {
        matches!(self.0, Kind::Token(_))
    }

    /// Returns the caller's grants. They are `admin` for a root token, and while authentication is off.
    pub fn grants(&self) -> &Grants {
        match &self.0 {
            Kind::Unrestricted | Kind::Root | Kind::Registry => &ALL_GRANTS,
            Kind::Anonymous(grants) => grants,
            Kind::Token(token) => &token.grants,
        }
    }

    /// Returns when the caller's token expires, as Unix time in milliseconds.
    pub fn expires_at_ms(&self) -> Option<u64> {
        match &self.0 {
            Kind::Token(token) => token.expires_at_ms,
            _ => None,
        }
    }

    /// Returns whether the caller has `role` for `service`.
    pub fn allows(&self, role: Role, service: &ServiceName) -> bool {
        self.grants().allows(role, service)
    }

    /// Returns whether the caller has `role` for all services.
    pub fn allows_all(&self, role: Role) -> bool {
        self.grants().allows_all(role)
    }

    /// Returns whether the caller's grants meet `need`.
    pub(crate) fn meets(&self, need: Need<'_>) -> bool {
        match need {
            _ if matches!(self.0, Kind::Unrestricted | Kind::Root) => true,
            Need::Authenticated => true,
            Need::Monitor => {
                self.grants().iter().any(|grant| grant.role != Role::Register && grant.role.is_for_services())
            }
            Need::Any(role) => self.grants().allows_any(role),
            Need::Service(role, service) => self.allows(role, service),
            Need::OfRecord(roles, service) => self.meets(Need::OneOf(roles, service)),
            Need::OneOf(roles, Some(service)) => roles.iter().any(|role| self.allows(*role, service)),
            Need::OneOf(roles, None) => roles.iter().any(|role| self.grants().allows_any(*role)),
            Need::Route(host) => self.grants().allows_route(host),
            Need::TcpPort(port) => {
                self.grants().covers(&Grant { role: Role::TcpPort, scope: Scope::Port(port) })
            }
            Need::Certificates => self.grants().allows_certificates(),
            Need::Keys(role, Some(key)) => self.grants().allows_key(role, key),
            Need::Keys(role, None) => self.grants().allows_any_key(role),
            Need::Admin => self.allows_all(Role::Admin),
        }
    }
}
