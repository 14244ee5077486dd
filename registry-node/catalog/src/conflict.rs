//! Finds registrations that would affect another service through a name that the services share: a Consul node, a check
//! id, an instance id that an adapter derives, or a service name that other APIs read differently.

use std::sync::Arc;

use compact_str::CompactString;

use super::{
    Catalog, CheckKind, Foreign, Guard, Protocol, Record, Role, Scope, ServiceName, Spec, fold_name,
};

/// The key of [`Foreign::attributes`] that marks an instance of Consul's `catalog/register`. Such an instance states the
/// address and the metadata of its node.
pub const EXTERNAL_ATTRIBUTE: &str = "external";

/// The lowest number that counts as a port in Spring's default id, `NAME-PORT`. Lower ones usually number hosts.
const PORT_MIN: u16 = 80;

/// What a registration would take from another service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// It would describe a Consul node on which this service has an instance.
    Node(ServiceName),
    /// Its id, or that of a check, is one that an adapter derives for this service.
    Id(ServiceName),
    /// Clients of Consul, Eureka or DNS would take the instance for one of this service.
    Name(ServiceName),
    /// Another instance on its Consul node has a check with this id.
    Check {
        /// The check's id.
        id: CompactString,
        /// The other instance.
        holder: Arc<Record>,
    },
}

impl Catalog {
    /// Returns the first conflict of registering `spec` with `guard`. An instance keeps the names that it already has.
    /// The result does not include [`Catalog::host_conflict`].
    pub fn conflict(&self, spec: &Spec, guard: &Guard) -> Option<Conflict> {
        if !guard.scopes().contains(&Scope::All) {
            let node = || self.node_owner(spec, guard).map(Conflict::Node);
            let id = || self.id_owner(spec, guard).map(Conflict::Id);
            let name = || self.name_owner(spec, guard).map(Conflict::Name);
            if let Some(conflict) = node().or_else(id).or_else(name) {
                return Some(conflict);
            }
        }
        self.check_conflict(spec)
    }

    /// Returns the Consul node whose address or metadata `spec` may change.
    pub fn described_node<'a>(&self, spec: &'a Spec) -> Option<&'a str> {
        let new = consul(spec).filter(|new| new.attributes.get(EXTERNAL_ATTRIBUTE).is_some())?;
        let stored = self.get(&spec.id).and_then(|record| consul(&record.spec));
        stored.is_none_or(|stored| stored.attributes != new.attributes).then_some(&new.node)
    }

    /// Returns the conflict of describing `node` with the instances of other APIs, whose node is their host. It reads
    /// every record, which is too slow for applying a proposal.
    pub fn host_conflict(&self, node: &str, guard: &Guard) -> Option<Conflict> {
        let on_node = |record: &&Arc<Record>| {
            consul(&record.spec).is_none()
                && host(&record.spec).eq_ignore_ascii_case(node)
                && !guard.allows(record.service())
        };
        self.records().find(on_node).map(|record| Conflict::Node(record.service().clone()))
    }

    fn node_owner(&self, spec: &Spec, guard: &Guard) -> Option<ServiceName> {
        let mut services =
            self.list_node(Protocol::Consul, self.described_node(spec)?).map(|it| it.service());
        services.find(|service| !guard.allows(service)).cloned()
    }

    /// Returns a service outside `guard` for which an adapter derives the id of `spec` or of one of its checks.
    fn id_owner(&self, spec: &Spec, guard: &Guard) -> Option<ServiceName> {
        let stored = self.get(&spec.id);
        let other = |name: &str| ServiceName::new(name).ok().filter(|service| !guard.allows(service));
        let known = |name: &str| other(name).filter(|service| self.knows(service));
        let owner = |id: &str| other(id).and_then(|_| known(id).or_else(|| known(without_port(id)?)));
        match spec.foreign.as_deref() {
            // Consul's default ids are `NAME` for an instance, and `service:ID` or `service:ID:NUMBER` for a check.
            Some(foreign) if foreign.protocol == Protocol::Consul => {
                let new_checks = foreign.checks.iter().filter(|check| !has_check(stored, &check.id));
                let named =
                    new_checks.filter_map(|check| check.id.strip_prefix("service:")?.split(':').next());
                let named = named.filter(|id| *id != foreign.client_id);
                let mut ids = stored.is_none().then_some(foreign.client_id.as_str()).into_iter().chain(named);
                ids.find_map(owner)
            }
            None if stored.is_none() => {
                if let Some((app, _)) =
                    spec.id.as_str().strip_prefix("eureka:").and_then(|id| id.split_once(':'))
                {
                    let app = app.replace("%3A", ":").replace("%25", "%");
                    return other(&app).filter(|_| app != fold_name(spec.service.as_str()));
                }
                // Programs also use ids such as `worker@10.0.0.5`, so only the name of a known service is refused.
                owner(spec.id.as_str().rsplit_once('@')?.0)
            }
            _ => None,
        }
    }

    /// Returns a service outside `guard` under which other APIs would list `spec`. They ignore case, and Eureka reads a
    /// comma as a separator of names. A grant for the exact name is the administrator's decision, unlike a prefix.
    fn name_owner(&self, spec: &Spec, guard: &Guard) -> Option<ServiceName> {
        let is_granted = |scope: &Scope| matches!(scope, Scope::Service(name) if *name == spec.service);
        if self.services.get(&spec.service).is_some() || guard.scopes().iter().any(is_granted) {
            return None;
        }
        let name = spec.service.as_str();
        let aliases = name.split(',').filter_map(|alias| ServiceName::new(alias.trim()).ok());
        let mut names = self.services_named(name).cloned().chain(aliases);
        names.find(|service| !guard.allows(service))
    }

    /// Two checks that are only stored may share an id, because a check of a node is stored with each of its services.
    fn check_conflict(&self, spec: &Spec) -> Option<Conflict> {
        let (foreign, stored) = (consul(spec)?, self.get(&spec.id));
        foreign.checks.iter().find_map(|check| {
            let is_reported = |kind: &CheckKind| *kind == CheckKind::Reported;
            let old = stored.and_then(|record| record.spec.check(&check.id));
            if old.is_some_and(|old| is_reported(&old.kind) == is_reported(&check.kind)) {
                return None;
            }
            let holder = self.find_check_on_node(&foreign.node, &check.id).find(|other| {
                let same = other.spec.check(&check.id).filter(|_| other.spec.id != spec.id);
                same.is_some_and(|same| !is_reported(&same.kind) || !is_reported(&check.kind))
            })?;
            Some(Conflict::Check { id: check.id.clone(), holder: holder.clone() })
        })
    }

    /// Returns whether the service has an instance, or a token that is meant to register one.
    fn knows(&self, service: &ServiceName) -> bool {
        let mut grants = self.tokens.iter().flat_map(|token| token.grants.iter());
        self.services.get(service).is_some()
            || grants.any(|grant| {
                grant.role.includes(Role::Register)
                    && matches!(&grant.scope, Scope::Service(name) if name == service)
            })
    }
}

fn consul(spec: &Spec) -> Option<&Foreign> {
    spec.foreign.as_deref().filter(|foreign| foreign.protocol == Protocol::Consul)
}

fn has_check(record: Option<&Arc<Record>>, id: &str) -> bool {
    record.is_some_and(|record| record.spec.check(id).is_some())
}

/// Returns the name in an id of the form `NAME-PORT`.
fn without_port(id: &str) -> Option<&str> {
    let (name, port) = id.rsplit_once('-')?;
    port.parse::<u16>().is_ok_and(|port| port >= PORT_MIN).then_some(name)
}

/// Returns the host of the instance's URL, without the brackets of an IPv6 address.
fn host(spec: &Spec) -> &str {
    let Some((_, rest)) = spec.url.split_once("://") else { return &spec.host };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let address = authority.rsplit('@').next().unwrap_or_default();
    match address.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next().unwrap_or_default(),
        None => address.split(':').next().unwrap_or_default(),
    }
}
