//! `kv locks`, `kv end-wait` and `kv end-session`.

use std::time::{Duration, SystemTime};

use flux_client::Error;
use flux_session::output::{line, table, unix_ms};
use flux_session::registry::keys::failed;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use serde_json::{Value, json};

const COLUMNS: [&str; 9] =
    ["LOCK", "FENCE", "HOLDER", "HOST", "TOKEN", "WAITERS", "AGE", "SESSION", "WAITING"];

pub(super) async fn list(session: &mut Session<'_>, prefix: &str) -> Result<(), CliError> {
    let all = read(session, prefix).await.map_err(|error| failed("cannot list the locks", error))?;
    let wait_ms = all.recovery_wait_ms;
    if wait_ms > 0 {
        session.log(&format!(
            "no lock is granted for up to {} s after the cluster's recovery; once all earlier holders have stopped, `registryctl kv end-wait` ends that",
            wait_ms.div_ceil(1_000)
        ));
    }
    if session.output.json {
        let locks: Vec<Value> = all.locks.into_iter().map(held_fields).collect();
        let delayed: Vec<Value> = all.delayed.into_iter().map(delayed_fields).collect();
        return session
            .print(&line(&json!({ "locks": locks, "delayed": delayed, "recovery_wait_ms": wait_ms })));
    }
    if !all.delayed.is_empty() {
        session.log("a delayed lock is free when its delay ends; once its last holder has stopped, `registryctl kv end-wait KEY` ends the delay");
    }
    let mut rows =
        Vec::from_iter(all.locks.into_iter().map(held_row).chain(all.delayed.into_iter().map(delayed_row)));
    rows.sort();
    session.print(&table(&COLUMNS, rows))
}

/// Returns the held locks, each with the name of its holder's token.
pub(crate) async fn held_by_token(session: &Session<'_>) -> Result<Vec<(String, String)>, Error> {
    let locks = read(session, "").await?.locks;
    Ok(locks.into_iter().map(|lock| (lock.key, lock.holder.unwrap_or_default().owner)).collect())
}

/// Joins all pages.
async fn read(session: &Session<'_>, prefix: &str) -> Result<wire::ListLocksResponse, Error> {
    let (mut request, mut all) = (wire::ListLocksRequest::default(), wire::ListLocksResponse::default());
    request.prefix = prefix.to_owned();
    loop {
        let page = session.call(request.clone()).await?.value;
        all.locks.extend(page.locks);
        all.delayed.extend(page.delayed);
        all.recovery_wait_ms = page.recovery_wait_ms;
        if page.next_page_token.is_empty() {
            return Ok(all);
        }
        request.page_token = page.next_page_token;
    }
}

fn held_row(lock: wire::HeldLock) -> Vec<String> {
    let holder = lock.holder.unwrap_or_default();
    let name = if holder.name.is_empty() { holder.id.clone() } else { holder.name };
    let (fence, waiters, waiting) =
        (lock.fence.to_string(), lock.waiters.to_string(), lock.waiter_names.join(", "));
    vec![lock.key, fence, name, holder.host, holder.owner, waiters, age(lock.since_ms), holder.id, waiting]
}

fn delayed_row(lock: wire::DelayedLock) -> Vec<String> {
    let state = format!("(delayed for {})", seconds(u64::from(lock.delay_ms).div_ceil(1_000)));
    let (none, waiters, waiting) = (String::new, lock.waiters.to_string(), lock.waiter_names.join(", "));
    vec![lock.key, none(), state, none(), none(), waiters, age(lock.since_ms), none(), waiting]
}

/// The time is 0 if the node does not know it.
fn age(since_ms: u64) -> String {
    match since_ms {
        0 => String::new(),
        _ => seconds(unix_ms(SystemTime::now()).saturating_sub(since_ms) / 1_000),
    }
}

fn seconds(count: u64) -> String {
    humantime::format_duration(Duration::from_secs(count)).to_string()
}

fn held_fields(lock: wire::HeldLock) -> Value {
    let holder = lock.holder.unwrap_or_default();
    json!({
        "key": lock.key, "fence": lock.fence, "waiters": lock.waiters, "session": holder.id, "name": holder.name,
        "host": holder.host, "owner": holder.owner, "ttl_ms": holder.ttl_ms, "consul": holder.consul,
        "waiter_names": lock.waiter_names, "since_ms": (lock.since_ms > 0).then_some(lock.since_ms),
    })
}

fn delayed_fields(lock: wire::DelayedLock) -> Value {
    json!({
        "key": lock.key, "delay_ms": lock.delay_ms, "waiters": lock.waiters, "waiter_names": lock.waiter_names,
        "since_ms": (lock.since_ms > 0).then_some(lock.since_ms),
    })
}

pub(super) async fn end_session(session: &mut Session<'_>, id: &str, why: &str) -> Result<(), CliError> {
    let request = wire::EndSessionRequest {
        id: id.to_owned(),
        by: session.actor(),
        why: why.to_owned(),
        ..Default::default()
    };
    let answer = session.call(request).await.map_err(|error| failed("cannot end the session", error))?;
    if !answer.value.found {
        return Err(CliError::NotFound {
            what: format!("the session {id:?} has ended or never existed"),
            hint: "`registryctl kv locks` shows the sessions that hold locks".to_owned(),
        });
    }
    let text = if session.output.json {
        line(&json!({ "found": true }))
    } else {
        "the session has ended, and its locks are free after their delay\n".to_owned()
    };
    session.print(&text)
}

pub(super) async fn end_wait(session: &mut Session<'_>, key: Option<&str>) -> Result<(), CliError> {
    let mut request = wire::EndLockWaitRequest::default();
    (request.by, request.key) = (session.actor(), key.unwrap_or_default().to_owned());
    let text = match session
        .call(request)
        .await
        .map_err(|error| failed("cannot end the wait", error))?
        .value
        .found
    {
        found if session.output.json => line(&json!({ "found": found })),
        true if key.is_some() => "the lock's delay has ended\n".to_owned(),
        true => "locks are granted again\n".to_owned(),
        false => "there was no wait to end\n".to_owned(),
    };
    session.print(&text)
}
