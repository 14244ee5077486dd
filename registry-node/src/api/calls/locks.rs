//! The `Locks` service.

use std::time::Duration;

use proto::registry::v1 as pb;
use registry_catalog::keys::{Session, SessionSpec};
use registry_core::{
    consensus,
    registry::{Acquisition, Consistency, Error, ListedLock, LockRequest, LockState},
};

use super::{
    client::Client,
    keys::{
        POLL_MAX,
        convert::{page_token, read_page_token},
    },
};
use crate::api::convert::header;

/// The most sessions in a page. A name can have 4 KiB.
const PAGE_SIZE: usize = 500;

pub async fn create_session(
    request: pb::CreateSessionRequest,
    client: Client,
) -> Result<pb::CreateSessionResponse, Error> {
    let spec = SessionSpec {
        name: request.name,
        node: request.host,
        native: true,
        ttl_ms: request.ttl_ms,
        lock_delay_ms: request.lock_delay_ms,
        delete_keys: !request.keep_keys,
        ..SessionSpec::default()
    };
    let caller = client.numbered_caller(request.by, request.why, request.client, request.seq)?;
    let answer = client.registry.create_session(spec, caller).await?;
    let mut response = pb::CreateSessionResponse::default();
    (response.header, response.session) = (Some(header(&answer.header)), Some(session(&answer.value)));
    Ok(response)
}

pub async fn renew_session(
    request: pb::RenewSessionRequest,
    client: Client,
) -> Result<pb::RenewSessionResponse, Error> {
    let answer = client.registry.renew_session(&request.id).await?;
    let mut response = pb::RenewSessionResponse::default();
    (response.header, response.ttl_ms) = (Some(header(&answer.header)), answer.value.spec.ttl_ms);
    Ok(response)
}

pub async fn end_session(
    request: pb::EndSessionRequest,
    client: Client,
) -> Result<pb::EndSessionResponse, Error> {
    let caller = client.caller(request.by, request.why)?;
    let answer = client
        .registry
        .end_session_with_delay(&request.id, request.stopped, request.delay_ms, caller)
        .await?;
    let mut response = pb::EndSessionResponse::default();
    (response.header, response.found) = (Some(header(&answer.header)), answer.value);
    Ok(response)
}

pub async fn list_sessions(
    request: pb::ListSessionsRequest,
    client: Client,
) -> Result<pb::ListSessionsResponse, Error> {
    let answer = client.registry.list_sessions(Consistency::Linearizable).await?;
    let mut rest = answer.value.value.iter().filter(|found| *found.id > *request.page_token);
    let mut response = pb::ListSessionsResponse {
        header: Some(header(&answer.header)),
        sessions: rest.by_ref().take(PAGE_SIZE).map(|found| session(found)).collect(),
        ..Default::default()
    };
    if let Some(last) = rest.next().and(response.sessions.last()) {
        response.next_page_token = last.id.clone();
    }
    Ok(response)
}

pub async fn acquire_lock(
    request: pb::AcquireLockRequest,
    client: Client,
) -> Result<pb::AcquireLockResponse, Error> {
    let lock = LockRequest {
        key: request.key.into(),
        session: request.session.into(),
        value: request.value.into(),
        wait: Duration::from_millis(request.wait_ms.into()).min(POLL_MAX),
    };
    let acquire =
        Box::pin(client.registry.acquire_lock(lock, client.caller(request.by, request.why)?, client.peer));
    let stopped = || consensus::Error::Unknown { why: "shutdown is in progress: repeat the call".into() };
    let answer = client.stop.run_until_cancelled(acquire).await.ok_or_else(stopped)??;
    let mut response = pb::AcquireLockResponse { header: Some(header(&answer.header)), ..Default::default() };
    match answer.value {
        Acquisition::Acquired { fence } => (response.acquired, response.fence) = (true, fence),
        Acquisition::Unavailable { reason, holder } => {
            (response.reason, response.holder) = (reason, holder.as_deref().map(session))
        }
    }
    Ok(response)
}

pub async fn release_lock(
    request: pb::ReleaseLockRequest,
    client: Client,
) -> Result<pb::ReleaseLockResponse, Error> {
    let caller = client.numbered_caller(request.by, request.why, request.client, request.seq)?;
    let answer = client.registry.release_lock(request.key.into(), request.session.into(), caller).await?;
    let mut response = pb::ReleaseLockResponse::default();
    (response.header, response.found) = (Some(header(&answer.header)), answer.value);
    Ok(response)
}

pub async fn list_locks(
    request: pb::ListLocksRequest,
    client: Client,
) -> Result<pb::ListLocksResponse, Error> {
    let (_, after) =
        read_page_token(&request.page_token, &client.registry.header().cluster_id)?.unwrap_or_default();
    let answer = client.registry.list_locks(&request.prefix, &after).await?;
    let (mut response, page) = (pb::ListLocksResponse::default(), answer.value);
    response.header = Some(header(&answer.header));
    if let Some(last) = page.locks.last().filter(|_| page.more) {
        response.next_page_token = page_token(&answer.header.cluster_id, 0, &last.key);
    }
    response.recovery_wait_ms = page.recovery_wait.map_or(0, |wait| wait.as_millis() as u32);
    for lock in page.locks {
        add_lock(&mut response, lock);
    }
    Ok(response)
}

pub async fn end_lock_wait(
    request: pb::EndLockWaitRequest,
    client: Client,
) -> Result<pb::EndLockWaitResponse, Error> {
    let key = (!request.key.is_empty()).then(|| request.key.as_str().into());
    let answer = client.registry.end_lock_wait(key, client.caller(request.by, request.why)?).await?;
    let mut response = pb::EndLockWaitResponse::default();
    (response.header, response.found) = (Some(header(&answer.header)), answer.value);
    Ok(response)
}

fn session(Session { id, spec, owner, create_rev, .. }: &Session) -> pb::SessionInfo {
    let mut info = pb::SessionInfo::default();
    (info.id, info.owner, info.create_rev) = (id.to_string(), owner.clone(), *create_rev);
    (info.name, info.host, info.consul) = (spec.name.clone(), spec.node.clone(), !spec.native);
    (info.ttl_ms, info.lock_delay_ms) = (spec.ttl_ms, spec.lock_delay_ms);
    info
}

fn add_lock(response: &mut pb::ListLocksResponse, listed: ListedLock) {
    let ListedLock { key, state, since_ms, waiters, waiter_names } = listed;
    match state {
        LockState::Held { holder, fence } => {
            let lock = pb::HeldLock {
                key: key.to_string(),
                fence,
                holder: Some(session(&holder)),
                since_ms: since_ms.unwrap_or(0),
                waiters: waiters as u32,
                waiter_names,
            };
            response.locks.push(lock);
        }
        LockState::Delayed(length) => {
            let lock = pb::DelayedLock {
                key: key.to_string(),
                delay_ms: length.as_millis() as u32,
                since_ms: since_ms.unwrap_or(0),
                waiters: waiters as u32,
                waiter_names,
            };
            response.delayed.push(lock);
        }
    }
}
