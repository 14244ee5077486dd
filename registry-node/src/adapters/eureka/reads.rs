//! Reads of applications and instances. All are linearizable, so a node without a leader sends its clients elsewhere.

use std::{io::Write, time::Duration};

use axum::{
    body::Body,
    http::{HeaderValue, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use registry_catalog::{InstanceId, Protocol, Record};
use registry_core::registry::{Answer, Consistency, Error, Lookup, RecentChanges, Registry, Visibility};
use registry_formats::eureka::{self, Format, client_id};

use super::{Context, Failure};
use crate::{
    adapters::cache::{Cache, CacheLimits},
    http::slow_consumer::in_chunks,
};

/// How far back a delta reaches. This is Eureka's value: six of the clients' default intervals.
const DELTA_WINDOW: Duration = Duration::from_secs(180);

/// One list may fill the cache. An older delta would still be correct, but would repeat changes that have left its window.
const CACHE_LIMITS: CacheLimits =
    CacheLimits { bytes_max: 64 << 20, entry_bytes_max: 64 << 20, age_max: Duration::from_secs(30) };

/// The size that the cache counts for an entry, besides its body.
const ENTRY_BYTES: usize = 1 << 10;

/// The encoded full list and delta. Every client polls one of them.
pub type ListCache = Cache<Key, Bytes>;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum List {
    All,
    Delta,
}

/// Everything that a list depends on, apart from the revision.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Key {
    visibility: Visibility,
    list: List,
    format: Format,
    gzip: bool,
}

pub fn cache() -> ListCache {
    Cache::new(CACHE_LIMITS, Bytes::len)
}

/// The reads of one request.
pub struct Reader<'a> {
    pub context: &'a Context,
    pub registry: &'a Registry,
    pub format: Format,
}

impl Reader<'_> {
    /// Returns all applications or their delta, from the cache if the catalog has not changed.
    pub async fn list(&self, cache: &ListCache, list: List, gzip: bool) -> Result<Response, Failure> {
        let key = Key { visibility: self.registry.visibility(), list, format: self.format, gzip };
        // No lookup has revision 0.
        let (known, mut body) = cache.get(&key).unwrap_or_default();
        let changed = self.registry.lookup_if_changed(None, Consistency::Linearizable, known).await?;
        if let Some(lookup) = changed.value {
            let (revision, wait_max) = (lookup.revision, self.context.limits.call_timeout);
            let encode = || self.encode(&key, changed.header.revision, lookup);
            body = cache.get_or_encode(&key, ENTRY_BYTES, revision, wait_max, encode).await?;
        }
        if !gzip {
            return Ok(self.respond(body));
        }
        let mut response = self.respond(in_chunks(body.into()));
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        response.headers_mut().append(header::VARY, HeaderValue::from_static("accept-encoding"));
        Ok(response)
    }

    pub async fn virtual_host(&self, name: String, secure: bool) -> Result<Response, Failure> {
        let Answer { header, value } = self.registry.lookup(None, Consistency::Linearizable).await?;
        let (format, revision) = (self.format, header.revision);
        let body = self.context.encode(self.registry, &value.records, move |records| {
            eureka::virtual_host(format, revision, records, &name, secure)
        });
        Ok(self.respond(body.await?))
    }

    pub async fn application(&self, name: String) -> Result<Response, Failure> {
        let records = self.registry.lookup(Some(&name), Consistency::Linearizable).await?.value.records;
        if records.is_empty() {
            return Err(Failure::NotFound);
        }
        let format = self.format;
        let body = self
            .context
            .encode(self.registry, &records, move |records| eureka::application(format, &name, records));
        Ok(self.respond(body.await?))
    }

    /// Returns the instance that clients know as `id`. Without `app`, it is the first of those that have the id.
    pub async fn instance(&self, app: Option<&str>, id: &str) -> Result<Response, Failure> {
        let (registry, consistency) = (self.registry, Consistency::Linearizable);
        let mut records = match app {
            Some(app) => registry.lookup_registered(Some(app)).await?.records,
            None => registry.find_foreign(Protocol::Eureka, id, consistency).await?.value,
        };
        if app.is_none()
            && records.is_empty()
            && let Ok(id) = InstanceId::new(id)
        {
            records.extend(registry.get(id, consistency, 0).await?.value);
        }
        let full = app.and_then(|app| eureka::instance_id(app, id).ok());
        let is_meant = |record: &Record| {
            client_id(&record.spec) == id
                || full.as_ref().is_some_and(|id| eureka::may_be_known_as(&record.spec, id))
        };
        let record = records.iter().find(|record| is_meant(record)).ok_or(Failure::NotFound)?;
        Ok(self.respond(eureka::instance(self.format, record)))
    }

    async fn encode(&self, key: &Key, revision: u64, lookup: Lookup) -> Result<Bytes, Error> {
        let Key { format, gzip, .. } = *key;
        let finish = move |body: Vec<u8>| Bytes::from(if gzip { compress(&body) } else { body });
        if key.list == List::All {
            let encode = move |records: &[_]| finish(eureka::applications(format, revision, records));
            return self.context.encode(self.registry, &lookup.records, encode).await;
        }
        // The lookup has already caught up with the leader.
        let Answer { header, value } = self.registry.recent_changes(DELTA_WINDOW, Consistency::Stale).await?;
        let RecentChanges { records, changes } = value;
        // The work depends on both lists: many removals can leave a small catalog with a large delta.
        let changed = changes.iter().flatten().map(|event| event.record.clone());
        let all: Vec<_> = records.iter().cloned().chain(changed).collect();
        let revision = header.revision;
        let encode = move |_: &[_]| finish(eureka::delta(format, revision, &records, changes.as_deref()));
        self.context.encode(self.registry, &all, encode).await
    }

    fn respond(&self, body: impl Into<Body>) -> Response {
        ([(header::CONTENT_TYPE, self.format.content_type()), (header::VARY, "accept")], body.into())
            .into_response()
    }
}

/// Compresses in one step, unlike [`Encoding`](crate::http::compression::Encoding), because a large list is encoded on a blocking thread.
fn compress(body: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(body).and_then(|()| encoder.finish()).expect("writing to memory cannot fail")
}
