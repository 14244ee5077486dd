//! `/v1/kv`: reads of keys and prefixes with blocking queries, and writes of one key.

use std::sync::Arc;

use axum::{
    Router,
    body::Body,
    extract::State,
    http::{StatusCode, Uri, header},
    response::{IntoResponse, Response},
    routing::get,
};
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use registry_catalog::keys::{self, Action, Entry, Key, Op, VALUE_BYTES_MAX};
use registry_core::registry::{Answer, Consistency, Error, KeyRead, KeySelector};
use registry_formats::consul::{
    Blocking, Query,
    kv::{self, Pair},
    quote,
    txn::explain,
};

use super::{
    Consul,
    agent::store::caller,
    blocking::{self, respond_at},
    call::Call,
    reply::{Failure, json, json_list},
};
use crate::adapters::read_body_up_to;

const ROOT: &str = "/v1/kv/";

pub(super) fn routes() -> Router<Consul> {
    let methods = || get(read).put(put).delete(delete);
    let root = get(async |uri: Uri| redirect("", &uri));
    Router::new().route("/v1/kv", root).route(ROOT, methods()).route("/v1/kv/{*key}", methods())
}

fn encoded_key(uri: &Uri) -> &str {
    uri.path().strip_prefix(ROOT).unwrap_or_default()
}

/// Returns the key in the path. Only a prefix may be empty.
fn key_of(uri: &Uri, is_prefix: bool) -> Result<Key, Failure> {
    match percent_decode_str(encoded_key(uri)).decode_utf8() {
        Ok(key) if key.is_empty() && !is_prefix => Err(Failure::bad_request("Missing key name")),
        Ok(key) => Ok(key.into()),
        Err(_) => Err(Failure::bad_request("the key must be UTF-8")),
    }
}

fn redirect(encoded_key: &str, uri: &Uri) -> Response {
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    (StatusCode::MOVED_PERMANENTLY, [(header::LOCATION, format!("{ROOT}{encoded_key}{query}"))])
        .into_response()
}

/// As in Consul, these parameters count whatever their value.
fn is_listing(query: &Query) -> bool {
    query.get("keys").or(query.get("recurse")).is_some()
}

async fn read(State(consul): State<Consul>, call: Call, uri: Uri) -> Result<Response, Failure> {
    let query = &call.query;
    let key = key_of(&uri, is_listing(query))?;
    if let Some(clean) = kv::cleaned(encoded_key(&uri))
        && !Box::pin(exists(&consul, &call, &key)).await?
    {
        return Ok(redirect(&clean, &uri));
    }
    let Answer { header, value: found } =
        Box::pin(fetch(&consul, &call, &key, call.consistency()?, query.blocking()?)).await?;
    Ok(respond_at(found.index, &header, query, present(query, key, found.value)))
}

/// Returns whether the caller can read something at exactly this path. The native API can write a key such as `a//b`,
/// and a redirect would then show another key's value.
async fn exists(consul: &Consul, call: &Call, key: &Key) -> Result<bool, Failure> {
    if !call.registry.may_read_key(key) {
        return Ok(false);
    }
    let found = fetch(consul, call, key, call.consistency()?, None).await?;
    Ok(!found.value.value.is_empty())
}

async fn fetch(
    consul: &Consul,
    call: &Call,
    key: &Key,
    consistency: Consistency,
    blocking: Option<Blocking>,
) -> Result<Answer<KeyRead<Vec<Arc<Entry>>>>, Error> {
    let is_prefix = is_listing(&call.query);
    if let Some(Blocking { index, wait }) = blocking {
        let selector =
            if is_prefix { KeySelector::Prefix(key.clone()) } else { KeySelector::Key(key.clone()) };
        let change = |deadline| call.registry.wait_for_keys(selector, index, deadline, call.peer);
        Box::pin(blocking::wait_for_store(consul, wait, consistency, change)).await?;
    }
    if is_prefix {
        return call.registry.list_all_keys(key, consistency).await;
    }
    let Answer { header, value: KeyRead { revision, index, value } } =
        call.registry.get_key(key, consistency).await?;
    Ok(Answer { header, value: KeyRead { revision, index, value: Vec::from_iter(value) } })
}

fn present(query: &Query, key: Key, mut entries: Vec<Arc<Entry>>) -> Response {
    let wants_names = query.get("keys").is_some();
    if entries.is_empty() && !(wants_names && key.is_empty()) {
        StatusCode::NOT_FOUND.into_response()
    } else if wants_names {
        // Consul accepts the misspelling of its first releases.
        let separator = query.get("separator").or(query.get("seperator")).unwrap_or_default().to_owned();
        entries.dedup_by(|next, last| {
            kv::folder(&next.key, &key, &separator) == kv::folder(&last.key, &key, &separator)
        });
        json_list(entries, move |out, entry| {
            serde_json::to_writer(out, kv::folder(&entry.key, &key, &separator))
        })
    } else if query.get("raw").is_some() && !is_listing(query) {
        // A browser must not run a value as a page of this origin.
        let headers = [
            (header::CONTENT_TYPE, "text/plain"),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::CONTENT_SECURITY_POLICY, "sandbox"),
        ];
        (headers, Bytes::from_owner(entries[0].value.clone())).into_response()
    } else {
        json_list(entries, |out, entry| serde_json::to_writer(out, &Pair::of(entry)))
    }
}

async fn put(State(consul): State<Consul>, call: Call, uri: Uri, body: Body) -> Result<Response, Failure> {
    let value = read_body_up_to(&consul.limits, body, VALUE_BYTES_MAX).await.map_err(|mut rejection| {
        if rejection.status == StatusCode::PAYLOAD_TOO_LARGE {
            rejection.message = format!("Value exceeds {VALUE_BYTES_MAX} byte limit");
        }
        rejection
    })?;
    write(&call, &uri, kv::put(&call.query, &value)?).await
}

async fn delete(call: Call, uri: Uri) -> Result<Response, Failure> {
    write(&call, &uri, kv::delete(&call.query)?).await
}

async fn write(call: &Call, uri: &Uri, action: Action) -> Result<Response, Failure> {
    // After a redirect, most clients would drop the body or send a GET, and report success.
    if let Some(clean) = kv::cleaned(encoded_key(uri)) {
        let why = format!(
            "the path has an empty, . or .. segment: use the key {}, or write its slashes as %2F",
            quote(&clean)
        );
        return Err(Failure::bad_request(why));
    }
    let op = Op::new(key_of(uri, action.is_prefix())?, action);
    let ops = vec![op.clone()];
    keys::validate_ops(&ops)?;
    let answer = Box::pin(call.registry.transact(ops, Consistency::Linearizable, caller(call, ""))).await?;
    let Err(failures) = answer.value.result else { return Ok(json(&true)) };
    match (&op.action, &failures[..]) {
        (Action::Acquire { .. }, [(_, failure @ keys::Failure::NoSession)]) => {
            Err(Failure::new(StatusCode::INTERNAL_SERVER_ERROR, explain(&op, failure)))
        }
        (_, [(_, failure @ keys::Failure::NotOwner)]) => Err(Failure::denied(&failure.to_string())),
        _ => Ok(json(&false)),
    }
}
