//! Grants: which role a caller has for which services, hosts or keys.

mod hosts;
mod keys;

use std::{fmt, str::FromStr, sync::Arc};

use compact_str::CompactString;

pub use self::hosts::HostScope;
use super::types::{Invalid, NAME_BYTES_MAX, ServiceName};

/// Maximum number of grants of one token. A proposal carries their scopes and must fit in a log entry.
pub const GRANTS_MAX: usize = 32;

/// A set of operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Lists, watches and metrics.
    Read,
    /// The life cycle of instances.
    Register,
    /// Taking part in deploy barriers.
    Balance,
    /// Changing statuses and service settings.
    Operate,
    /// Everything, including members, backups and tokens.
    Admin,
    /// Deploying, promoting and rolling back.
    Deploy,
    /// Claiming hosts for routes. Its scope is [`Scope::Hosts`].
    Route,
    /// Reading and writing the sealed certificates. Its scope is all hosts.
    Certificates,
    /// Reading the output of programs.
    Logs,
    /// Reading and watching keys. Its scope is [`Scope::Keys`].
    KeyRead,
    /// Reading, writing and locking keys.
    KeyWrite,
    /// Giving a service a TCP port. Its scope is [`Scope::Port`].
    TcpPort,
}

impl Role {
    /// All roles.
    pub const ALL: [Role; 12] = [
        Role::Read,
        Role::Register,
        Role::Balance,
        Role::Operate,
        Role::Admin,
        Role::Deploy,
        Role::Route,
        Role::Certificates,
        Role::Logs,
        Role::KeyRead,
        Role::KeyWrite,
        Role::TcpPort,
    ];

    /// Returns the name that users write.
    pub fn as_str(self) -> &'static str {
        match self {
            Role::Read => "read",
            Role::Register => "register",
            Role::Balance => "balance",
            Role::Operate => "operate",
            Role::Admin => "admin",
            Role::Deploy => "deploy",
            Role::Route => "route",
            Role::Certificates => "certificates",
            Role::Logs => "logs",
            Role::KeyRead => "kv-read",
            Role::KeyWrite => "kv-write",
            Role::TcpPort => "tcp-port",
        }
    }

    /// Returns whether this role allows all that `other` does. Among the roles for services, each includes `read`,
    /// and `admin` includes all. `kv-write` includes `kv-read`.
    pub fn includes(self, other: Role) -> bool {
        let for_services = self.is_for_services() && other.is_for_services();
        self == other
            || (self, other) == (Role::KeyWrite, Role::KeyRead)
            || (for_services && (self == Role::Admin || other == Role::Read))
    }

    /// Returns whether the role applies to hosts instead of services.
    pub fn is_for_hosts(self) -> bool {
        matches!(self, Role::Route | Role::Certificates)
    }

    /// Returns whether the role applies to services.
    pub fn is_for_services(self) -> bool {
        !self.is_for_hosts() && !self.is_for_keys() && self != Role::TcpPort
    }

    fn is_for_keys(self) -> bool {
        matches!(self, Role::KeyRead | Role::KeyWrite)
    }
}

/// The services, hosts or keys that a grant applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// Every service.
    All,
    /// One service.
    Service(ServiceName),
    /// The services whose names start with this text, which is not empty.
    Prefix(CompactString),
    /// Some hosts, and no service.
    Hosts(HostScope),
    /// The keys that start with this text, which may be empty, and no service.
    Keys(CompactString),
    /// One TCP port, and no service.
    Port(u16),
}

impl Scope {
    /// Returns whether the scope contains `service`.
    pub fn matches(&self, service: &ServiceName) -> bool {
        match self {
            Scope::All => true,
            Scope::Service(name) => name == service,
            Scope::Prefix(prefix) => service.as_str().starts_with(prefix.as_str()),
            Scope::Hosts(_) | Scope::Keys(_) | Scope::Port(_) => false,
        }
    }

    /// Returns whether this is a prefix of keys that ends inside a name. It also covers the neighbours of that name, so it is
    /// written with a final `*`.
    pub fn ends_inside_name(&self) -> bool {
        matches!(self, Scope::Keys(prefix) if prefix.ends_with(char::is_alphanumeric))
    }

    /// Returns whether the scope contains all of `other`.
    fn covers(&self, other: &Scope) -> bool {
        match (self, other) {
            (Scope::Hosts(hosts), Scope::Hosts(other)) => hosts.covers(other),
            (Scope::Keys(prefix), Scope::Keys(other)) => other.starts_with(prefix.as_str()),
            (_, Scope::Port(_)) => self == other,
            (_, Scope::Hosts(_) | Scope::Keys(_)) => false,
            (_, Scope::Service(service)) => self.matches(service),
            (Scope::Prefix(prefix), Scope::Prefix(other)) => other.starts_with(prefix.as_str()),
            _ => *self == Scope::All,
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scope::All => out.write_str("*"),
            Scope::Service(name) => write!(out, "{name}"),
            Scope::Prefix(prefix) => write!(out, "{prefix}*"),
            Scope::Hosts(hosts) => write!(out, "{hosts}"),
            Scope::Keys(prefix) if self.ends_inside_name() => write!(out, "{prefix}*"),
            Scope::Keys(prefix) => out.write_str(prefix),
            Scope::Port(port) => write!(out, "{port}"),
        }
    }
}

/// A role for some services, written `role`, `role:service` or `role:prefix*`, or a role for some hosts or keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Grant {
    /// The operations allowed.
    pub role: Role,
    /// The services for which they are allowed.
    pub scope: Scope,
}

impl FromStr for Grant {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Grant, Invalid> {
        let invalid = |problem: &str| {
            let shown: String = text.chars().take(80).collect();
            Invalid::new("grants", format!("has {shown:?}, {problem}"))
        };
        if text.contains(',') {
            return Err(invalid("which contains a comma: give each grant separately"));
        }
        let (role, scope) = text.split_once(':').unwrap_or((text, "*"));
        let Some(role) = Role::ALL.into_iter().find(|known| known.as_str() == role) else {
            return Err(invalid(
                "which has an unknown role: use read, register, balance, operate, deploy, logs or admin, optionally \
                 followed by :SERVICE or :PREFIX*; route, optionally followed by :HOST or :*.DOMAIN; kv-read or \
                 kv-write, optionally followed by :PREFIX; tcp-port:PORT; or certificates",
            ));
        };
        if role == Role::Certificates && scope != "*" {
            return Err(invalid("which cannot be limited: write certificates"));
        }
        if role == Role::TcpPort {
            let port = scope.parse().map_err(|_| invalid("which names no port: write tcp-port:6379"))?;
            return Ok(Grant { role, scope: Scope::Port(port) });
        }
        if role.is_for_keys() {
            return Ok(Grant { role, scope: keys::parse_scope(scope).map_err(|problem| invalid(&problem))? });
        }
        if role.is_for_hosts() {
            let problem = "which names no host: write route:shop.example.com or route:*.example.com, without a \
                           scheme, port or path";
            return Ok(Grant {
                role,
                scope: Scope::Hosts(HostScope::parse(scope).ok_or_else(|| invalid(problem))?),
            });
        }
        let name = scope.strip_suffix('*').unwrap_or(scope);
        if scope.is_empty() {
            Err(invalid("which has no service after the colon: name one, or omit the colon for all services"))
        } else if name.contains('*') {
            Err(invalid("which has a * before its end: only a prefix such as shop-* is supported"))
        } else if scope.trim() != scope || scope.chars().any(char::is_control) {
            Err(invalid("which has a control character or surrounding spaces: remove them"))
        } else if name.len() > NAME_BYTES_MAX {
            Err(invalid(&format!(
                "whose service has {} bytes; at most {NAME_BYTES_MAX} are allowed",
                name.len()
            )))
        } else if name.is_empty() {
            Ok(Grant { role, scope: Scope::All })
        } else if name.len() < scope.len() {
            Ok(Grant { role, scope: Scope::Prefix(name.into()) })
        } else {
            Ok(Grant { role, scope: Scope::Service(ServiceName::new(name)?) })
        }
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = self.role.as_str();
        match &self.scope {
            Scope::All | Scope::Hosts(HostScope::All) => out.write_str(role),
            Scope::Keys(prefix) if prefix.is_empty() => out.write_str(role),
            scope => write!(out, "{role}:{scope}"),
        }
    }
}

/// The grants of one caller, sorted and without duplicates. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Grants(Arc<[Grant]>);

impl Grants {
    /// Parses between 1 and [`GRANTS_MAX`] grants.
    pub fn parse<T: AsRef<str>>(texts: impl IntoIterator<Item = T>) -> Result<Grants, Invalid> {
        let grants = texts.into_iter().map(|text| text.as_ref().parse()).collect::<Result<Grants, _>>()?;
        match grants.0.len() {
            0 => Err(Invalid::new("grants", "is empty: give at least one, such as read or register:web")),
            1..=GRANTS_MAX => Ok(grants),
            count => {
                let why = format!(
                    "has {count} entries; at most {GRANTS_MAX} are allowed: use a prefix such as shop-*"
                );
                Err(Invalid::new("grants", why))
            }
        }
    }

    /// Returns the grant `admin`, which allows everything.
    pub fn admin() -> Grants {
        Grants(Arc::new([Grant { role: Role::Admin, scope: Scope::All }]))
    }

    /// Iterates over the grants.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Grant> {
        self.0.iter()
    }

    /// Returns whether there are no grants.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the grants as users write them.
    pub fn to_strings(&self) -> Vec<String> {
        self.iter().map(Grant::to_string).collect()
    }

    /// Returns whether the caller has `role` for `service`.
    pub fn allows(&self, role: Role, service: &ServiceName) -> bool {
        self.scopes(role).any(|scope| scope.matches(service))
    }

    /// Returns whether the caller has `role` without a restriction to some services.
    pub fn allows_all(&self, role: Role) -> bool {
        self.scopes(role).any(|scope| *scope == Scope::All)
    }

    /// Returns whether the caller has `role` for at least one service.
    pub fn allows_any(&self, role: Role) -> bool {
        self.scopes(role).next().is_some()
    }

    /// Returns whether the caller may do all that `wanted` allows. Only `admin` for all services implies a role for hosts or keys.
    pub fn covers(&self, wanted: &Grant) -> bool {
        self.allows_all(Role::Admin) || self.scopes(wanted.role).any(|scope| scope.covers(&wanted.scope))
    }

    /// Returns whether the caller may route a canonical host or wildcard. `None` stands for a route without a host.
    pub fn allows_route(&self, host: Option<&str>) -> bool {
        self.covers(&Grant { role: Role::Route, scope: Scope::Hosts(HostScope::of(host)) })
    }

    /// Returns whether the caller may read and write the sealed certificates.
    pub fn allows_certificates(&self) -> bool {
        self.covers(&Grant { role: Role::Certificates, scope: Scope::Hosts(HostScope::All) })
    }

    /// Returns the guard for a write that one of `roles` allows, or `None` if it is allowed for every service.
    pub fn guard(&self, roles: &[Role]) -> Option<Guard> {
        if roles.iter().any(|role| self.allows_all(*role)) {
            return None;
        }
        let allowing = self.iter().filter(|grant| roles.iter().any(|role| grant.role.includes(*role)));
        Some(allowing.map(|grant| grant.scope.clone()).collect())
    }

    fn scopes(&self, role: Role) -> impl Iterator<Item = &Scope> {
        self.iter().filter(move |grant| grant.role.includes(role)).map(|grant| &grant.scope)
    }
}

impl FromIterator<Grant> for Grants {
    fn from_iter<I: IntoIterator<Item = Grant>>(grants: I) -> Grants {
        let mut grants: Vec<Grant> = grants.into_iter().collect();
        grants.sort();
        grants.dedup();
        Grants(grants.into())
    }
}

/// The services that a proposal may touch. Cheap to clone.
///
/// The node that receives a write may not have applied the latest owner of an instance id, so the catalog checks the
/// guard in log order. A guarded `Join` or `Leave` is also refused if another identity owns the participant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Guard(Arc<[Scope]>);

impl Guard {
    /// Returns a guard that allows one service.
    pub fn only(service: ServiceName) -> Guard {
        Guard(Arc::new([Scope::Service(service)]))
    }

    /// Returns a guard that allows every service, and so only protects the participants of other identities.
    pub fn any_service() -> Guard {
        Guard(Arc::new([Scope::All]))
    }

    /// Returns whether the proposal may touch `service`.
    pub fn allows(&self, service: &ServiceName) -> bool {
        self.0.iter().any(|scope| scope.matches(service))
    }

    /// Returns the allowed scopes.
    pub fn scopes(&self) -> &[Scope] {
        &self.0
    }
}

impl FromIterator<Scope> for Guard {
    fn from_iter<I: IntoIterator<Item = Scope>>(scopes: I) -> Guard {
        Guard(scopes.into_iter().collect())
    }
}
