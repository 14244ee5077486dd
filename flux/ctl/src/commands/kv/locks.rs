//! `kv locks` and `kv end-wait`.

use proto::registry::v1 as wire;
use serde_json::{Value, json};

use super::failed;
use crate::output::{line, table};
use crate::{CliError, Session};

pub(super) async fn list(session: &mut Session<'_>, prefix: &str) -> Result<(), CliError> {
    let (mut request, mut locks) = (wire::ListLocksRequest::default(), Vec::new());
    request.prefix = prefix.to_owned();
    let wait_ms = loop {
        let page = session.call(request.clone()).await;
        let page = page.map_err(|error| failed("cannot list the locks", error))?.value;
        locks.extend(page.locks);
        if page.next_page_token.is_empty() {
            break page.recovery_wait_ms;
        }
        request.page_token = page.next_page_token;
    };
    if wait_ms > 0 {
        session.log(&format!(
            "no lock is granted for up to {} s after the cluster's recovery; once all earlier holders have stopped, `registryctl kv end-wait` ends that",
            wait_ms.div_ceil(1_000)
        ));
    }
    let text = if session.output.json {
        let locks: Vec<Value> = locks.into_iter().map(fields).collect();
        line(&json!({ "locks": locks, "recovery_wait_ms": wait_ms }))
    } else {
        table(&["LOCK", "FENCE", "HOLDER", "HOST", "TOKEN", "WAITERS"], locks.into_iter().map(row).collect())
    };
    session.print(&text)
}

fn row(lock: wire::HeldLock) -> Vec<String> {
    let holder = lock.holder.unwrap_or_default();
    let name = if holder.name.is_empty() { holder.id } else { holder.name };
    vec![lock.key, lock.fence.to_string(), name, holder.host, holder.owner, lock.waiters.to_string()]
}

fn fields(lock: wire::HeldLock) -> Value {
    let holder = lock.holder.unwrap_or_default();
    json!({
        "key": lock.key, "fence": lock.fence, "waiters": lock.waiters, "session": holder.id, "name": holder.name,
        "host": holder.host, "owner": holder.owner, "ttl_ms": holder.ttl_ms, "consul": holder.consul,
    })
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
