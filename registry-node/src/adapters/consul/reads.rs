//! The catalog and health endpoints, with blocking queries.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use axum::{
    Router,
    body::{self, Body},
    extract::{Path, Request, State},
    http::{HeaderValue, header},
    response::{IntoResponse, Response},
    routing::{MethodRouter, get},
};
use bytes::Bytes;
use registry_catalog::Record;
use registry_core::registry::{Answer, Consistency, Error, Header, ReadApi, Registry, Visibility};
use registry_formats::consul::{
    Blocking,
    listing::{Endpoint, Listing},
    node, parse_status, quote,
};
use tokio::sync::OnceCell;

use super::{
    Consul,
    blocking::{deadline, until_shutdown},
    call::Call,
    reply::{Failure, read_headers},
};
use crate::{
    adapters::{
        Operation,
        cache::{Cache, CacheLimits},
        peer_host,
    },
    http::{compression::Encoding, slow_consumer::in_chunks},
};

/// Maximum number of records to filter on a worker thread. This many take a few milliseconds.
const INLINE_FILTER_MAX: usize = 256;

/// The cache holds the health responses of about 30,000 instances. One response may take half of it, so that it does not
/// evict all others.
const CACHE_LIMITS: CacheLimits =
    CacheLimits { bytes_max: 32 << 20, entry_bytes_max: 16 << 20, age_max: Duration::MAX };

/// The size that the cache counts for an entry, besides its bodies and the parameters in its key.
const ENTRY_BYTES: usize = 1 << 10;

/// The most memory that one byte of a URL takes in a key, once it is parsed.
const KEY_BYTES_PER_URL_BYTE: usize = 16;

/// Everything that a response depends on, apart from the index.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Key {
    listing: Arc<Listing>,
    visibility: Visibility,
}

/// The response to one read at one index.
pub(super) struct Bodies {
    plain: Bytes,
    /// Set by the first request that accepts gzip. `None` if the body is too small to compress.
    gzip: OnceCell<Option<Bytes>>,
}

pub(super) fn cache() -> Cache<Key, Arc<Bodies>> {
    Cache::new(CACHE_LIMITS, |bodies| bodies.plain.len())
}

pub(super) fn routes() -> Router<Consul> {
    Router::new()
        .route("/v1/catalog/services", unnamed(Endpoint::Services))
        .route("/v1/catalog/service/{*name}", named(Endpoint::CatalogService))
        .route("/v1/catalog/nodes", unnamed(Endpoint::Nodes))
        .route("/v1/catalog/node/{*name}", named(Endpoint::Node))
        .route("/v1/catalog/node-services/{*name}", named(Endpoint::NodeServices))
        .route("/v1/health/service/{*name}", named(Endpoint::HealthService))
        .route("/v1/health/checks/{*name}", named(Endpoint::ServiceChecks))
        .route("/v1/health/node/{*name}", named(Endpoint::NodeChecks))
        .route("/v1/health/state/{*name}", get(checks_in_state))
}

fn unnamed(endpoint: Endpoint) -> MethodRouter<Consul> {
    get(move |State(consul): State<Consul>, call: Call, request: Request| {
        read(consul, call, endpoint, Transfer::of(request))
    })
}

fn named(endpoint: fn(String) -> Endpoint) -> MethodRouter<Consul> {
    get(move |State(consul): State<Consul>, Path(name): Path<String>, call: Call, request: Request| {
        read(consul, call, endpoint(name), Transfer::of(request))
    })
}

async fn checks_in_state(
    State(consul): State<Consul>,
    Path(state): Path<String>,
    call: Call,
    request: Request,
) -> Result<Response, Failure> {
    let health = parse_status(&state);
    if health.is_none() && state != "any" {
        let message = format!("invalid state {}: use any, passing, warning or critical", quote(&state));
        return Err(Failure::bad_request(message));
    }
    read(consul, call, Endpoint::State(health), Transfer::of(request)).await
}

/// What a read keeps of its request.
#[derive(Clone, Copy)]
struct Transfer {
    accepts_gzip: bool,
    url_bytes: usize,
}

impl Transfer {
    fn of(request: Request) -> Transfer {
        let url_bytes = request.uri().path_and_query().map_or(0, |url| url.as_str().len());
        Transfer { accepts_gzip: Encoding::of(&request, false) == Encoding::Gzip, url_bytes }
    }
}

/// The steps that a cached read skips are boxed, because the router copies this future several times.
async fn read(
    consul: Consul,
    call: Call,
    endpoint: Endpoint,
    transfer: Transfer,
) -> Result<Response, Failure> {
    let consistency = call.consistency()?;
    let Call { registry, peer, query } = call;
    let listing =
        Arc::new(Listing::new(endpoint, &query)?.with_agent(peer).with_servers(|| servers(&registry)));
    let blocking = query.blocking()?;
    if let Some(Blocking { index, wait }) = blocking {
        let change = Box::pin(registry.wait_for_change(listing.service(), index, deadline(wait), peer));
        until_shutdown(&consul, change).await??;
    }
    let key = Key { listing, visibility: registry.visibility() };
    let key_bytes = ENTRY_BYTES + KEY_BYTES_PER_URL_BYTE * transfer.url_bytes;
    let (header, index, bodies) = current(&consul, &registry, &key, key_bytes, consistency).await?;
    if let Some(service) = key.listing.service() {
        registry.note_read(ReadApi::Consul, Some(service));
    }
    let gzip = match transfer.accepts_gzip {
        true => {
            let compress = || Box::pin(compress(&consul, &key, index, bodies.plain.clone()));
            bodies.gzip.get_or_init(compress).await.clone()
        }
        false => None,
    };
    let content = [(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))];
    let head = (read_headers(index, &header), content);
    let mut response = match gzip {
        Some(gzip) => {
            let encoding = [(header::CONTENT_ENCODING, "gzip"), (header::VARY, "accept-encoding")];
            (head, encoding, in_chunks(Body::from(gzip))).into_response()
        }
        None => (head, Body::from(bodies.plain.clone())).into_response(),
    };
    response.extensions_mut().insert(Operation(if blocking.is_some() { "watch" } else { "list" }));
    Ok(response)
}

/// Returns the hosts of the registry's nodes, if the caller may read the service that lists them.
fn servers(registry: &Registry) -> BTreeSet<String> {
    let members = registry.may_look_up(node::SERVERS).then(|| registry.members().ok()).flatten();
    members.iter().flat_map(|members| &members.value).map(|member| peer_host(member).to_owned()).collect()
}

/// Returns the current index and the response at that index. The registry checks the grants and the consistency
/// of every read, also when the body comes from the cache.
async fn current(
    consul: &Consul,
    registry: &Registry,
    key: &Key,
    key_bytes: usize,
    consistency: Consistency,
) -> Result<(Header, u64, Arc<Bodies>), Error> {
    let (cache, service) = (&consul.0.cache, key.listing.service());
    let Answer { header, value: lookup } = match cache.get(key) {
        Some((index, bodies)) => match registry.lookup_if_changed(service, consistency, index).await? {
            Answer { header, value: None } => return Ok((header, index, bodies)),
            Answer { header, value: Some(value) } => Answer { header, value },
        },
        None => registry.lookup(service, consistency).await?,
    };
    let index = lookup.revision;
    let encode = || async {
        let plain = encode(consul, registry, key.listing.clone(), lookup.records).await?;
        Ok(Arc::new(Bodies { plain, gzip: OnceCell::new() }))
    };
    let bodies =
        Box::pin(cache.get_or_encode(key, key_bytes, index, consul.limits.call_timeout, encode)).await?;
    Ok((header, index, bodies))
}

async fn encode(
    consul: &Consul,
    registry: &Registry,
    listing: Arc<Listing>,
    records: Vec<Arc<Record>>,
) -> Result<Bytes, Error> {
    let is_slow = listing.has_filter() && records.len() > INLINE_FILTER_MAX;
    let settings = consul.settings.clone();
    let encode = move |records: &[Arc<Record>]| {
        // The cache counts the length, so release the spare capacity.
        Bytes::from(listing.encode(records, &settings.datacenter).into_boxed_slice())
    };
    match is_slow {
        true => registry.run_blocking(move || encode(&records)).await,
        false => consul.encode(registry, &records, encode).await,
    }
}

/// Compresses a body and adds it to the size of its cache entry, unless it is too small.
async fn compress(consul: &Consul, key: &Key, index: u64, plain: Bytes) -> Option<Bytes> {
    let response = Encoding::Gzip.apply(Response::new(Body::from(plain))).await;
    response.headers().get(header::CONTENT_ENCODING)?;
    let gzip = body::to_bytes(response.into_body(), usize::MAX).await.expect("the body is in memory");
    consul.0.cache.grow(key, index, gzip.len());
    Some(Bytes::copy_from_slice(&gzip))
}
