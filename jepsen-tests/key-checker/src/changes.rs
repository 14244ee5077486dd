//! V2, V3: merges the changes that any client saw, and compares each list and each watch with them.

use std::collections::{BTreeMap, BTreeSet};

use crate::Violation;
use crate::event::{Change, Event, Outcome, Request, Update, calls};

pub(crate) fn check(events: &[Event], found: &mut Vec<Violation>) {
    let known = Known::of(events);
    known.check_origins(events, found);
    let mut positions = BTreeMap::new();
    for event in events {
        match event {
            Event::List { invoked, revision, entries } => {
                let earlier = calls(events).filter(|call| call.returned < *invoked);
                let mut lost =
                    earlier.filter(|call| matches!(call.outcome, Outcome::Wrote(at) if at > *revision));
                let error = lost.next().map(|call| format!("lacks {call:?}"));
                if let Some(error) = error.or_else(|| known.compare_state(*revision, entries)) {
                    found.push(("V2", format!("the list at revision {revision} {error}")));
                }
            }
            Event::Update(Update { watcher, revision, reset, changes }) => {
                let after = positions.insert(watcher, *revision).unwrap_or(0);
                let error = match reset {
                    _ if *revision < after => Some("goes backwards".into()),
                    true => known.compare_state(*revision, changes),
                    false => known.compare_changes(after, *revision, changes),
                };
                if let Some(error) = error {
                    found.push((
                        "V3",
                        format!("the update of watcher {watcher} from {after} to {revision} {error}"),
                    ));
                }
            }
            _ => {}
        }
    }
}

struct Known {
    /// In revision order.
    changes: Vec<Change>,
    /// The values that a call with an unknown outcome may have deleted.
    maybe_deleted: BTreeSet<u64>,
}

impl Known {
    fn of(events: &[Event]) -> Self {
        let (mut changes, mut maybe_deleted) = (BTreeSet::new(), BTreeSet::new());
        for event in events {
            match event {
                Event::Call(call) => {
                    let (revision, value) = match (call.request, call.outcome) {
                        (request, Outcome::Wrote(revision)) => (revision, request.written()),
                        (_, Outcome::Found { value, revision }) => (revision, Some(value)),
                        (Request::Swap { from, to: None, .. }, Outcome::Unknown) => {
                            maybe_deleted.extend(from);
                            continue;
                        }
                        _ => continue,
                    };
                    changes.insert(Change { revision, key: call.key.clone(), value });
                }
                Event::List { entries: seen, .. } | Event::Update(Update { changes: seen, .. }) => {
                    changes.extend(seen.iter().cloned());
                }
                _ => {}
            }
        }
        Self { changes: changes.into_iter().collect(), maybe_deleted }
    }

    /// Checks that each change has a revision of its own, and comes from one call that did not fail. A deletion is
    /// identified by the value that it removes, which its caller has read.
    fn check_origins(&self, events: &[Event], found: &mut Vec<Violation>) {
        let (mut writes, mut deletions, mut state) = (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
        for call in calls(events).filter(|call| call.outcome != Outcome::Failed) {
            match call.request {
                Request::Swap { from, to: None, .. } => deletions.extend(from),
                request => writes.extend(request.written().map(|value| (&call.key, value))),
            }
        }
        for change in &self.changes {
            let previous = state.insert(&change.key, change.value).flatten();
            let requested = match change.value {
                Some(value) => writes.remove(&(&change.key, value)),
                None => previous.is_some_and(|value| deletions.remove(&value)),
            };
            if !requested {
                found
                    .push(("V1", format!("{change:?} was not requested, was refused, or took effect twice")));
            }
        }
        for pair in self.changes.windows(2).filter(|pair| pair[0].revision == pair[1].revision) {
            found.push(("V2", format!("two calls have the same revision: {pair:?}")));
        }
    }

    fn up_to(&self, revision: u64) -> &[Change] {
        &self.changes[..self.changes.partition_point(|change| change.revision <= revision)]
    }

    /// Describes how `entries` differ from the keys at `revision`.
    fn compare_state(&self, revision: u64, entries: &[Change]) -> Option<String> {
        let mut state: BTreeMap<&String, &Change> = BTreeMap::new();
        state.extend(self.up_to(revision).iter().map(|change| (&change.key, change)));
        for entry in entries {
            let last = state.remove(&entry.key);
            if last != Some(entry) {
                return Some(format!("has {entry:?} instead of {last:?}"));
            }
        }
        let must_exist =
            |change: &&Change| change.value.is_some_and(|value| !self.maybe_deleted.contains(&value));
        state.into_values().find(must_exist).map(|change| format!("lacks {change:?}"))
    }

    /// Describes how `changes` differ from those of the revisions `after + 1..=revision`.
    fn compare_changes(&self, after: u64, revision: u64, changes: &[Change]) -> Option<String> {
        let expected = &self.up_to(revision)[self.up_to(after).len()..];
        let at = (0..expected.len().max(changes.len())).find(|at| expected.get(*at) != changes.get(*at))?;
        Some(format!("has {:?} instead of {:?}", changes.get(at), expected.get(at)))
    }
}
