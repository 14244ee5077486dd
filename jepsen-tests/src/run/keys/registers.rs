//! The clients and watchers of the registers.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use flux::{KeySelector, Keys};
use key_checker::workload::{Generator, PREFIX, decode, encode};
use key_checker::{Call, Change, Event, Outcome, Request, Update};
use tokio::time::sleep;

use super::{RETRY, Shared};
use crate::run::READY_WITHIN;
use crate::run::rest::Rest;

/// The time between the calls of one client.
const PAUSE: Duration = Duration::from_millis(20);

/// Waits until a new cluster has reached the feature level of keys.
pub(super) async fn wait_for_support(keys: &Keys) -> anyhow::Result<()> {
    let deadline = Instant::now() + READY_WITHIN;
    loop {
        match keys.list(PREFIX).await {
            Err(_) if Instant::now() < deadline => sleep(RETRY).await,
            listed => return listed.map(drop).context("the cluster does not serve keys"),
        }
    }
}

/// Reads and writes through the SDK until the workload stops, and then lists all registers.
pub(super) async fn call(keys: Keys, mut generator: Generator, shared: Shared) {
    while !shared.stop.is_cancelled() {
        let invoked = shared.now();
        let (key, request) = generator.call(invoked);
        let outcome = Box::pin(send(&keys, &key, request)).await.unwrap_or_else(|error| {
            if shared.failed(error) || request == Request::Get { Outcome::Failed } else { Outcome::Unknown }
        });
        let call = Call { key, request, invoked, returned: shared.now(), outcome };
        generator.observe(&call);
        shared.add(Event::Call(call));
        sleep(PAUSE).await;
    }
    list(&keys, &shared).await;
}

async fn send(keys: &Keys, key: &str, request: Request) -> Result<Outcome, flux::Error> {
    let revision = match request {
        Request::Get => {
            return Ok(found(keys.get(key).await?.value.map(|entry| (entry.value, entry.mod_rev))));
        }
        Request::Put(value) => Some(keys.put(key, encode(value)).await?.value),
        Request::Swap { expected, to: Some(value), .. } => {
            keys.compare_and_set(key, expected, encode(value)).await?.value
        }
        Request::Swap { expected, to: None, .. } => {
            let answer = keys.transaction().check_revision(key, expected).delete(key).commit().await?;
            answer.value.is_ok().then_some(answer.revision)
        }
    };
    Ok(revision.map_or(Outcome::Failed, Outcome::Wrote))
}

fn found(entry: Option<(Vec<u8>, u64)>) -> Outcome {
    entry.map_or(Outcome::Missing, |(bytes, revision)| Outcome::Found { value: decode(&bytes), revision })
}

/// Reads from one node, even while it is cut off. Ends with the first success after the workload has stopped.
pub(super) async fn read(node: Rest, mut generator: Generator, shared: Shared) {
    loop {
        let (invoked, is_last) = (shared.now(), shared.stop.is_cancelled());
        let key = generator.key(invoked);
        let outcome =
            node.key(&key).await.map_err(|error| shared.failed(error)).map_or(Outcome::Failed, found);
        shared.add(Event::Call(Call {
            key,
            request: Request::Get,
            invoked,
            returned: shared.now(),
            outcome,
        }));
        if is_last && outcome != Outcome::Failed {
            return;
        }
        sleep(PAUSE).await;
    }
}

/// Records a list of all registers, and returns the revision of the newest one. Retries until it succeeds.
async fn list(keys: &Keys, shared: &Shared) -> u64 {
    loop {
        let invoked = shared.now();
        let Ok(answer) = keys.list(PREFIX).await.map_err(|error| shared.failed(error)) else {
            sleep(RETRY).await;
            continue;
        };
        let newest = answer.value.iter().map(|entry| entry.mod_rev).max().unwrap_or(0);
        let entries = answer.value.into_iter().map(|entry| Change {
            revision: entry.mod_rev,
            value: Some(decode(&entry.value)),
            key: entry.key,
        });
        shared.add(Event::List { invoked, revision: answer.revision, entries: entries.collect() });
        return newest;
    }
}

/// Follows the registers up to their last write before the workload stopped.
pub(super) async fn watch(keys: Keys, watcher: u64, shared: Shared) {
    let (mut watch, mut position, mut end) = (keys.watch(KeySelector::prefix(PREFIX)), 0, None);
    while end.is_none_or(|end| position < end) {
        let update = tokio::select! {
            update = watch.next() => update,
            () = shared.stop.cancelled(), if end.is_none() => {
                end = Some(list(&keys, &shared).await);
                continue;
            }
        };
        let update = match update {
            Ok(update) => update,
            Err(error) => {
                shared.bug.get_or_init(|| format!("a watch of keys ended: {error}"));
                return;
            }
        };
        let changes = update.changes.into_iter().map(|change| Change {
            revision: change.entry.as_ref().map_or(change.revision, |entry| entry.mod_rev),
            value: change.entry.map(|entry| decode(&entry.value)),
            key: change.key,
        });
        position = update.revision;
        shared.add(Event::Update(Update {
            watcher,
            revision: position,
            reset: update.reset,
            changes: changes.collect(),
        }));
    }
}
