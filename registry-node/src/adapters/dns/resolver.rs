//! Answers a query from this node's copy of the catalog, with the anonymous grants of its source address.

use std::{
    net::IpAddr,
    panic::AssertUnwindSafe,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};

use futures_util::FutureExt;
use registry_core::registry::{Consistency, Error, Registry};
use registry_formats::dns::{Records, Request, Response, ResponseCode, Selector, Subject, Zone};
use tokio::time::Instant;
use tracing::{debug, error, warn};

use super::cache::Cache;
use crate::adapters::Context;

/// Minimum interval between two warnings of one kind, because any client can cause them.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The state that all queries share.
pub struct Resolver {
    context: Arc<OnceLock<Context>>,
    zone: OnceLock<Arc<Zone>>,
    cache: Cache,
    limit_warning: Throttle,
    name_warning: Throttle,
}

impl Resolver {
    pub fn new(context: Arc<OnceLock<Context>>) -> Resolver {
        let (limit_warning, name_warning) = Default::default();
        Resolver { context, zone: OnceLock::new(), cache: Cache::default(), limit_warning, name_warning }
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
        let records = match &subject {
            // A hidden service looks like an unknown one. A lookup would write an audit line for each datagram.
            Subject::Service(selector) if registry.may_look_up(&selector.service) => {
                let records = self.cache.service(context, zone, &registry, selector).await?;
                if records.is_empty() {
                    self.warn_about_dots(&registry, selector).await;
                }
                records
            }
            Subject::Node(name) => Arc::new(self.cache.node(context, &registry, name).await?),
            _ => Arc::<Records>::default(),
        };
        Ok(zone.answer(
            request,
            (&subject, &records),
            || registry.header().revision,
            &mut fastrand::Rng::new(),
        ))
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

/// The time of the last warning of one kind.
#[derive(Default)]
struct Throttle(Mutex<Option<Instant>>);

impl Throttle {
    fn is_due(&self) -> bool {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
    }

    fn restart(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }
}
