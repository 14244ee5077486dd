//! Answers a query from this node's copy of the catalog, with the anonymous grants of its source address.

use std::{
    net::IpAddr,
    panic::AssertUnwindSafe,
    sync::{Arc, OnceLock},
};

use futures_util::{FutureExt, future::join_all};
use registry_core::registry::{Consistency, Error, ReadApi, Registry};
use registry_formats::{
    consul::node,
    dns::{Family, HostName, Records, Request, Response, ResponseCode, Selector, Subject, Zone},
};
use tokio::time::Instant;
use tracing::{debug, error, warn};

use super::{cache::Cache, recursors::Recursors};
use crate::adapters::{Context, peer_host, throttle::Throttle};

/// Maximum length of a chain of aliases within the zone. It ends a cycle.
const ALIASES_MAX: usize = 8;

/// The state that all queries share.
pub struct Resolver {
    context: Arc<OnceLock<Context>>,
    zone: OnceLock<Arc<Zone>>,
    cache: Cache,
    recursors: Recursors,
    limit_warning: Throttle,
    name_warning: Throttle,
}

impl Resolver {
    pub fn new(context: Arc<OnceLock<Context>>) -> Resolver {
        let (cache, recursors, limit_warning, name_warning) = Default::default();
        Resolver { context, zone: OnceLock::new(), cache, recursors, limit_warning, name_warning }
    }

    /// Returns the encoded response. A panic fails only this query.
    pub async fn respond(&self, request: &Request, peer: IpAddr) -> Vec<u8> {
        let Some(context) = self.context.get() else { return request.fail(ResponseCode::ServFail).bytes };
        let begun = Instant::now();
        let answer = AssertUnwindSafe(self.answer(context, request, peer.to_canonical()));
        let answer = answer.catch_unwind().await.unwrap_or_else(|_| {
            error!(protocol = "dns", "a request panicked");
            Err(Failure::Unavailable)
        });
        let (response, result) = match answer {
            Ok(response) if response.code == ResponseCode::NXDomain => (response, "NOT_FOUND"),
            Ok(response) => (response, "ok"),
            Err(Failure::Invalid(code)) => (request.fail(code), "INVALID_ARGUMENT"),
            Err(Failure::NoGrants) => (request.fail(ResponseCode::Refused), "UNAUTHENTICATED"),
            Err(Failure::Unavailable) => (request.fail(ResponseCode::ServFail), "UNAVAILABLE"),
        };
        context.metrics.request("query", "dns", result, begun.elapsed());
        response.bytes
    }

    /// Counts a client that was turned away at `limit`.
    pub fn note_limit(&self, limit: &'static str, max: usize) {
        let Some(context) = self.context.get() else { return };
        let refused = context.metrics.refused(limit);
        if self.limit_warning.is_due() {
            self.limit_warning.restart();
            warn!(limit, max, refused, "rejecting DNS clients: a limit is reached");
        }
    }

    async fn answer(&self, context: &Context, request: &Request, peer: IpAddr) -> Result<Response, Failure> {
        let zone = self.zone.get_or_init(|| {
            let settings = &context.settings;
            let server = settings.dns.map(|address| address.ip()).filter(|ip| !ip.is_unspecified());
            let zone = Zone::new(&settings.dns_domain, &settings.datacenter, server);
            Arc::new(zone.expect("the configuration limits the domain and the datacenter"))
        });
        let subject = zone.subject(request).map_err(Failure::Invalid)?;
        let registry = context.gate.anonymous(peer).ok_or(Failure::NoGrants)?;
        let (search, mut rng) =
            (Search { resolver: self, context, zone, registry: &registry }, fastrand::Rng::new());
        let mut records = search.records(&subject).await?;
        let (names, families) = records.unresolved(request, &mut rng);
        if !names.is_empty() {
            let found = join_all(names.iter().map(|name| search.addresses(name, families))).await;
            records = Arc::new(records.resolved(&names.into_iter().zip(found).collect::<Vec<_>>()));
        }
        Ok(zone.answer(request, (&subject, &records), || registry.header().revision, &mut rng))
    }

    /// Warns if the client meant a service whose name has a dot, which DNS reads as a tag and a name.
    async fn warn_about_dots(&self, registry: &Registry, selector: &Selector) {
        let Some(tag) = selector.tag.as_ref().filter(|_| self.name_warning.is_due()) else { return };
        let service = format!("{tag}.{}", selector.service);
        if !registry.may_look_up(&service) {
            return;
        }
        let found = registry.lookup_readable(&service, Consistency::Stale, 0).await;
        if found.is_ok_and(|found| found.value.is_some_and(|lookup| !lookup.records.is_empty())) {
            self.name_warning.restart();
            warn!(
                service,
                "DNS cannot find a service whose name has a dot; register it under a name without one"
            );
        }
    }
}

/// The lookups of one query, all with the grants of its client.
struct Search<'a> {
    resolver: &'a Resolver,
    context: &'a Context,
    zone: &'a Arc<Zone>,
    registry: &'a Registry,
}

impl Search<'_> {
    /// The rare steps are boxed, because this future is copied several times for each query.
    async fn records(&self, subject: &Subject) -> Result<Arc<Records>, Error> {
        let Search { resolver, context, zone, registry } = *self;
        Ok(match subject {
            // A hidden service looks like an unknown one. A lookup would write an audit line for each datagram.
            Subject::Service(selector) if registry.may_look_up(&selector.service) => {
                let records = resolver.cache.service(context, zone, registry, selector).await?;
                if !records.is_empty() {
                    registry.note_read(ReadApi::Dns, Some(&selector.service));
                    return Ok(records);
                }
                if selector.service == node::SERVERS && selector.tag.is_none() {
                    return Ok(Arc::new(self.live_servers()));
                }
                Box::pin(resolver.warn_about_dots(registry, selector)).await;
                records
            }
            Subject::Node(name) => Arc::new(Box::pin(resolver.cache.node(context, registry, name)).await?),
            Subject::Address(address) => Arc::new(Records::of_address(*address)),
            _ => Arc::default(),
        })
    }

    /// Returns the records of the registry nodes that this node knows to be running: itself and the leader.
    fn live_servers(&self) -> Records {
        let status = self.context.gate.status();
        let members = self.registry.header().leader.into_iter().chain([status.node]);
        let servers: Vec<_> = members.map(|member| node::server(peer_host(&member))).collect();
        Records::of_service(self.zone, &servers, None)
    }

    /// Returns the addresses of `name` in the first of `families` that has any.
    async fn addresses(&self, name: &HostName, families: &[Family]) -> Vec<IpAddr> {
        for &family in families {
            let found = self.follow(name.clone(), family).await;
            if let Some(addresses) = found.filter(|addresses| !addresses.is_empty()) {
                return addresses;
            }
        }
        Vec::new()
    }

    /// Follows the aliases of `name` through the zone, and asks the resolvers for a name outside it.
    async fn follow(&self, mut name: HostName, family: Family) -> Option<Vec<IpAddr>> {
        for _ in 0..ALIASES_MAX {
            let Some(subject) = self.zone.subject_of(&name) else {
                let servers = &self.context.settings.dns_recursors;
                return Some(self.resolver.recursors.addresses(servers, &name, family).await);
            };
            let records = self.records(&subject).await.ok()?;
            let Some(alias) = fastrand::choice(records.aliases()) else {
                return Some(records.addresses(family));
            };
            name = alias;
        }
        None
    }
}

/// Why a query gets no answer from the zone.
enum Failure {
    /// The query is malformed, unsupported or outside the zone.
    Invalid(ResponseCode),
    /// The source address has no anonymous grants.
    NoGrants,
    /// This node does not know the answer.
    Unavailable,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        debug!(%error, "cannot answer a DNS query");
        match error {
            Error::Unauthenticated { .. } | Error::PermissionDenied { .. } => Failure::NoGrants,
            _ => Failure::Unavailable,
        }
    }
}
