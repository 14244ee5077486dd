//! The `Keys` service.

pub mod convert;

use std::{sync::Arc, time::Duration};

use axum::{extract::Request, response::Response};
use futures_util::future::{join, join_all};
use proto::registry::v1 as pb;
use registry_catalog::keys::{Action, Entry, Key, Op};
use registry_core::registry::{
    Answer, Caller, Consistency, Error, KeyPageRequest, KeyRead, KeySelector, Source, Transacted,
};

use super::{client::Client, rest::respond};
use crate::{
    api::{
        convert::{consistency, header, invalid},
        request::{read_fields, with_body, with_fields},
    },
    http::{
        error::call_error,
        input::{self, Body},
        reply::Problem,
    },
};

/// Maximum duration of a long poll. A longer `wait_ms` is shortened.
pub const POLL_MAX: Duration = Duration::from_secs(60);
const PAGE_SIZE_DEFAULT: u32 = 1_000;
const PAGE_SIZE_MAX: u32 = 10_000;
/// Maximum reads in a batch, and maximum writes.
const BATCH_MAX: usize = 256;
/// Maximum size of the values in the response to a batch.
const BATCH_BYTES_MAX: usize = 1 << 20;

pub async fn get_key(request: pb::GetKeyRequest, client: Client) -> Result<pb::GetKeyResponse, Error> {
    let answer = get(request, &client).await?;
    let mut response = pb::GetKeyResponse::default();
    (response.header, response.revision) = (Some(header(&answer.header)), answer.value.revision);
    response.entry = answer.value.value.as_deref().map(convert::entry);
    Ok(response)
}

pub async fn list_keys(request: pb::ListKeysRequest, client: Client) -> Result<pb::ListKeysResponse, Error> {
    let size = if request.page_size == 0 { PAGE_SIZE_DEFAULT } else { request.page_size.min(PAGE_SIZE_MAX) };
    let page = KeyPageRequest {
        after: convert::read_page_token(&request.page_token, &client.registry.header().cluster_id)?,
        prefix: request.prefix.into(),
        consistency: consistency(request.consistency)?,
        keys_only: request.keys_only,
        size: size as usize,
    };
    let answer = client.registry.list_keys(page).await?;
    let (mut response, page) = (pb::ListKeysResponse::default(), answer.value);
    (response.header, response.revision) = (Some(header(&answer.header)), page.revision);
    let encode = if request.keys_only { convert::entry_without_value } else { convert::entry };
    response.entries = page.entries.iter().map(|entry| encode(entry)).collect();
    if let Some(last) = page.entries.last().filter(|_| page.more) {
        response.next_page_token = convert::page_token(&answer.header.cluster_id, page.revision, &last.key);
    }
    (response.store_bytes, response.store_bytes_max) =
        (page.store_bytes, client.api.limits.key_store_bytes_max);
    Ok(response)
}

/// Refuses a request without a body, which would empty the key. It usually comes from a script whose input has failed.
pub async fn put_key_over_rest(client: Client, request: Request) -> Result<Response, Problem> {
    let (mut parts, body) = with_body(request, &client.api).await?;
    let message: pb::PutKeyRequest = with_fields(&mut parts, Body::Optional(&body), read_fields).await?;
    if matches!(body.trim_ascii(), b"" | b"null")
        && !input::has_parameter(parts.uri.query().unwrap_or_default(), "value")
    {
        let why = r#"is missing, because the request has no body: send {"value":"BASE64"}, or {"value":""} for an empty value"#;
        return Err(client.api.problem(invalid("value", why)));
    }
    respond(put_key, message, client).await
}

pub async fn put_key(request: pb::PutKeyRequest, client: Client) -> Result<pb::PutKeyResponse, Error> {
    let Answer { header: head, value: (revision, result) } = put(request, &client).await?;
    let mut response = pb::PutKeyResponse::default();
    (response.header, response.revision, response.mod_rev) = (Some(header(&head)), revision, result.mod_rev);
    Ok(response)
}

pub async fn delete_key(
    request: pb::DeleteKeyRequest,
    client: Client,
) -> Result<pb::DeleteKeyResponse, Error> {
    let (key, delete) = (Key::from(request.key), Action::Delete { expected: None });
    let ops = match (!key.is_empty(), !request.prefix.is_empty(), request.all, request.expected_revision) {
        (true, false, false, None) => vec![Op::new(key, delete)],
        (true, false, false, Some(expected)) => {
            vec![Op::new(key.clone(), Action::CheckRevision(expected)), Op::new(key, delete)]
        }
        (false, true, false, None) | (false, false, true, None) => {
            vec![Op::new(request.prefix, Action::DeletePrefix)]
        }
        (false, _, _, Some(_)) => {
            return Err(invalid("expected_revision", "applies to one key: give key, or omit it"));
        }
        _ => return Err(invalid("key", "give exactly one of key, prefix and all")),
    };
    let caller = client.numbered_caller(request.by, request.why, request.client, request.seq)?;
    let Answer { header: head, value: (revision, result) } = write(ops, caller, &client).await?;
    let mut response = pb::DeleteKeyResponse::default();
    (response.header, response.revision, response.deleted) = (Some(header(&head)), revision, result.deleted);
    Ok(response)
}

pub async fn transact(request: pb::TransactRequest, client: Client) -> Result<pb::TransactResponse, Error> {
    if request.operations.is_empty() {
        return Err(invalid("operations", "is empty: give at least one"));
    }
    let ops = request.operations.into_iter().enumerate().map(convert::operation).collect::<Result<_, _>>()?;
    let caller = client.numbered_caller(request.by, request.why, request.client, request.seq)?;
    let answer = client.registry.transact(ops, Consistency::Linearizable, caller).await?;
    let mut response = pb::TransactResponse::default();
    (response.header, response.revision) = (Some(header(&answer.header)), answer.value.revision);
    match answer.value.result {
        Ok(results) => {
            (response.succeeded, response.results) = (true, results.iter().map(convert::result).collect())
        }
        Err(failures) => response.failures = failures.iter().map(convert::failure).collect(),
    }
    Ok(response)
}

pub async fn batch_keys(
    request: pb::BatchKeysRequest,
    client: Client,
) -> Result<pb::BatchKeysResponse, Error> {
    client.registry.authorize_key_batch()?;
    for (field, count) in [("gets", request.gets.len()), ("puts", request.puts.len())] {
        if count > BATCH_MAX {
            let why = format!(
                "has {count} entries; at most {BATCH_MAX} are allowed: split them into several calls"
            );
            return Err(invalid(field, why));
        }
    }
    let gets = join_all(request.gets.into_iter().map(|request| get(request, &client)));
    let puts = join_all(request.puts.into_iter().map(|request| put(request, &client)));
    let (gets, puts) = join(gets, puts).await;
    let (mut response, mut room) = (pb::BatchKeysResponse::default(), BATCH_BYTES_MAX);
    response.header = Some(header(&client.registry.header()));
    for answer in gets {
        response.gets.push(batch_result(answer, |result, read| {
            result.revision = read.revision;
            let Some(entry) = read.value else { return };
            match room.checked_sub(entry.value.len()) {
                Some(left) => (room, result.entry) = (left, Some(convert::entry(&entry))),
                None => result.omitted = true,
            }
        }));
    }
    for answer in puts {
        response.puts.push(batch_result(answer, |result, (revision, written)| {
            (result.revision, result.mod_rev) = (revision, written.mod_rev);
        }));
    }
    Ok(response)
}

pub async fn watch_keys(
    request: pb::WatchKeysRequest,
    client: Client,
) -> Result<pb::WatchKeysResponse, Error> {
    let selector = match (request.key.is_empty(), request.prefix.is_empty()) {
        (true, _) => KeySelector::Prefix(request.prefix.into()),
        (false, true) => KeySelector::Key(request.key.into()),
        (false, false) => return Err(invalid("prefix", "is given with key: send only one of them")),
    };
    let wait = Duration::from_millis(request.wait_ms.into()).min(POLL_MAX);
    let source = Source { cluster_id: &request.cluster_id, history: Some(&request.history) };
    let watch = client.registry.watch_keys(selector, source, request.after_revision, wait, client.peer);
    let answer = client.until_shutdown(Box::pin(watch)).await?;
    let mut response = pb::WatchKeysResponse {
        header: Some(header(&answer.header)),
        revision: answer.value.revision,
        compacted: answer.value.compacted,
        ..Default::default()
    };
    if !response.compacted {
        response.history = client.registry.history_position();
    }
    response.changes = answer.value.events.iter().map(convert::change).collect();
    Ok(response)
}

async fn get(
    request: pb::GetKeyRequest,
    client: &Client,
) -> Result<Answer<KeyRead<Option<Arc<Entry>>>>, Error> {
    client.registry.get_key(&request.key, consistency(request.consistency)?).await
}

/// The store's revision, and the result of the last operation.
type Written = Answer<(u64, pb::KeyOperationResult)>;

async fn put(request: pb::PutKeyRequest, client: &Client) -> Result<Written, Error> {
    let caller = client.numbered_caller(request.by, request.why, request.client, request.seq)?;
    let action = Action::Put {
        value: request.value.into(),
        flags: request.flags,
        expected: request.expected_revision,
    };
    write(vec![Op::new(request.key, action)], caller, client).await
}

/// Runs operations on one key. A failed condition is an error.
async fn write(ops: Vec<Op>, caller: Caller, client: &Client) -> Result<Written, Error> {
    let key = ops[0].key.clone();
    let Answer { header, value: Transacted { revision, result } } =
        client.registry.transact(ops, Consistency::Linearizable, caller).await?;
    match result {
        Ok(results) => {
            Ok(Answer { header, value: (revision, results.last().map(convert::result).unwrap_or_default()) })
        }
        Err(failures) => {
            let cause = failures.first().map(|(_, failure)| failure.to_string()).unwrap_or_default();
            Err(Error::KeyCondition { why: format!("{key:?}: {cause}") })
        }
    }
}

fn batch_result<T>(
    answer: Result<Answer<T>, Error>,
    fill: impl FnOnce(&mut pb::BatchKeysResult, T),
) -> pb::BatchKeysResult {
    let mut result = pb::BatchKeysResult::default();
    match answer {
        Ok(answer) => fill(&mut result, answer.value),
        Err(error) => result.error = Some(call_error(&error)),
    }
    result
}
