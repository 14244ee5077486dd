//! The clients and watchers of the registers. Each call goes to a random node.

use std::time::Duration;

use key_checker::{
    Call, Change, Event, Outcome, Request, Update,
    workload::{Generator, PREFIX, decode, encode},
};
use registry_catalog::{
    Origin,
    keys::{Action, Op},
};
use registry_core::registry::{Caller, Consistency, KeySelector, Registry};
use tokio::time::sleep;

use super::History;
use crate::actor::Actor;

/// How long one poll of a watch waits for a change.
const POLL: Duration = Duration::from_millis(300);

/// Reads and writes until the workload stops, and then lists all registers.
pub(super) async fn call(mut actor: Actor, history: History) {
    let (mut generator, mut seq) = (Generator::new(actor.number, actor.rng.fork()), 0);
    while !actor.stopped() {
        sleep(actor.up_to_ms(150)).await;
        seq += 1;
        let invoked = actor.now();
        let (key, request) = generator.call(invoked);
        let put = |value, expected| Action::Put { value: encode(value).into(), flags: 0, expected };
        let outcome = match request {
            Request::Get => get(&mut actor, &key).await,
            Request::Put(value) => write(&mut actor, &key, vec![put(value, None)], seq).await,
            Request::Swap { expected, to, .. } => {
                let actions = match to {
                    Some(value) => vec![put(value, Some(expected))],
                    None => vec![Action::CheckRevision(expected), Action::Delete { expected: None }],
                };
                write(&mut actor, &key, actions, seq).await
            }
        };
        let call = Call { key, request, invoked, returned: actor.now(), outcome };
        generator.observe(&call);
        history.add(Event::Call(call));
    }
    let invoked = actor.now();
    let (revision, entries) = list(&mut actor).await;
    history.add(Event::List { invoked, revision, entries });
}

async fn get(actor: &mut Actor, key: &str) -> Outcome {
    let get = |registry: Registry| async move { registry.get_key(key, Consistency::Linearizable).await };
    match actor.call("get key", Duration::ZERO, get).await.map(|answer| answer.value.value) {
        Some(Some(entry)) => Outcome::Found { value: decode(&entry.value), revision: entry.meta.mod_rev },
        Some(None) => Outcome::Missing,
        None => Outcome::Failed,
    }
}

/// Sends a numbered transaction, and sends it once more if its outcome is unknown.
async fn write(actor: &mut Actor, key: &str, actions: Vec<Action>, seq: u64) -> Outcome {
    let ops: Vec<Op> = actions.into_iter().map(|action| Op::new(key, action)).collect();
    let origin = Some(Origin { client: format!("keys-{}", actor.number).into(), seq });
    let caller = Caller { origin, repeats: actor.rng.bool(), ..Caller::default() };
    for is_first in [true, false] {
        let (ops, caller) = (ops.clone(), caller.clone());
        let write =
            async |registry: Registry| registry.transact(ops, Consistency::Linearizable, caller).await;
        match actor.try_call("write key", Duration::ZERO, write).await {
            Some(Ok(answer)) if answer.value.result.is_ok() => return Outcome::Wrote(answer.value.revision),
            Some(Ok(_)) => return Outcome::Failed,
            Some(Err(error)) if is_first && error.had_no_effect() => return Outcome::Failed,
            _ => {}
        }
    }
    Outcome::Unknown
}

/// Returns the revision and all registers. Retries until a node responds.
async fn list(actor: &mut Actor) -> (u64, Vec<Change>) {
    loop {
        let list = async |registry: Registry| registry.list_all_keys(PREFIX, Consistency::Linearizable).await;
        let Some(answer) = actor.call("list keys", Duration::ZERO, list).await else { continue };
        let entries = answer.value.value.iter().map(|entry| Change {
            revision: entry.meta.mod_rev,
            key: entry.key.to_string(),
            value: Some(decode(&entry.value)),
        });
        return (answer.value.revision, entries.collect());
    }
}

/// Follows the registers up to the revision at which the workload stops.
pub(super) async fn watch(mut actor: Actor, history: History) {
    let (watcher, mut position, mut end) = (actor.number, None, None);
    while end.is_none() || position < end {
        sleep(actor.up_to_ms(200)).await;
        if actor.stopped() && end.is_none() {
            end = Some(list(&mut actor).await.0);
        }
        let (revision, changes) = match position {
            None => list(&mut actor).await,
            Some(after) => {
                let poll = |registry: Registry| async move {
                    registry
                        .watch_keys(KeySelector::Prefix(PREFIX.into()), Default::default(), after, POLL, None)
                        .await
                };
                let Some(answer) = actor.call("watch keys", POLL, poll).await else { continue };
                if answer.value.compacted {
                    position = None;
                    continue;
                }
                let changes = answer.value.events.iter().map(|(revision, event)| Change {
                    revision: *revision,
                    key: event.key.to_string(),
                    value: event.entry.as_ref().map(|entry| decode(&entry.value)),
                });
                (answer.value.revision, changes.collect())
            }
        };
        let reset = position.replace(revision).is_none();
        history.add(Event::Update(Update { watcher, revision, reset, changes }));
    }
}
