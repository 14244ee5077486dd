//! Watchers that follow the catalog or one service, through flux or one node, and record what they receive.

use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::call::{CallError, entry};
use super::recorder::TranscriptWriter;
use super::rest::{Rest, Update};
use crate::artifacts::is_bug;
use crate::history::Entry;
use crate::transcript::{Body, Change, Event};

/// The wait time of a long poll.
const POLL_WAIT: Duration = Duration::from_secs(2);
/// An event stream that is silent for this long is abandoned. An idle stream sends progress every second.
const SILENCE: Duration = Duration::from_secs(5);
/// The delay after a failed poll.
const RETRY: Duration = Duration::from_millis(100);

/// How many revisions a seek may go back. This often crosses the node's snapshots, and sometimes its compaction point.
const BACK_MAX: u64 = 600;
/// How many revisions a seek may go ahead of the watcher's position.
const AHEAD_MAX: u64 = 30;
/// A seeking watcher queries an instance's history after one in this many responses with changes.
const HISTORY_QUERY_EVERY: u8 = 8;

/// A watcher's current revision, or `None` before its first snapshot.
pub(super) type Position = watch::Sender<Option<u64>>;

/// Follows through flux until `stop`.
pub(super) async fn through_flux(
    mut watch: flux::Watch,
    mut transcript: TranscriptWriter,
    position: Position,
    stop: CancellationToken,
) -> std::io::Result<()> {
    loop {
        let update = tokio::select! {
            () = stop.cancelled() => return transcript.finish(),
            update = watch.next() => update,
        };
        let (revision, body) = match update {
            flux::Update::Reset { revision, instances } => {
                let instances = instances.iter().map(|instance| entry(instance)).collect();
                (revision, Body::Reset { revision, instances })
            }
            flux::Update::Events { revision, events } => {
                let events = events.iter().map(event).collect();
                (revision, Body::Events { revision, events })
            }
            flux::Update::Progress { revision } => (revision, Body::Progress { revision }),
            other => panic!("the checker does not know {other:?}"),
        };
        transcript.write(body);
        position.send_replace(Some(revision));
    }
}

/// Follows one node with long polls until `stop`, resuming after failures and restarts. With `seeks`, the watcher
/// sometimes resumes at another revision, usually an older one, and queries the history of a just-changed instance.
pub(super) async fn through_node(
    node: Rest,
    transcript: TranscriptWriter,
    position: Position,
    mut seeks: Option<fastrand::Rng>,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let mut cluster_id = String::new();
    let mut state = WatcherState { transcript, position, snapshot: Vec::new(), first: None };
    loop {
        if let Some(rng) = &mut seeks
            && rng.u8(..4) == 0
        {
            state.seek(rng.u64(..=BACK_MAX + AHEAD_MAX));
        }
        let at = *state.position.borrow();
        let resume = at.map(|at| (cluster_id.as_str(), at));
        let Some(polled) = stop.run_until_cancelled(node.poll(None, resume, POLL_WAIT)).await else {
            return state.transcript.finish();
        };
        let (cluster, updates) = match polled {
            Ok(polled) => polled,
            Err(error) => {
                state.note_bug(error);
                stop.run_until_cancelled(tokio::time::sleep(RETRY)).await;
                continue;
            }
        };
        if !cluster.is_empty() {
            cluster_id = cluster;
        }
        state.snapshot.clear();
        let changed = updates.iter().rev().find_map(Update::latest).map(str::to_owned);
        updates.into_iter().for_each(|update| state.note(update));
        if let (Some(rng), Some(key)) = (&mut seeks, changed)
            && rng.u8(..HISTORY_QUERY_EVERY) == 0
            && let Some(past) = stop.run_until_cancelled(node.past(&key)).await
        {
            match past {
                Ok(changes) => state.transcript.write(Body::Past { changes }),
                Err(error) => state.note_bug(error),
            }
        }
    }
}

/// Follows one node with server-sent events until `stop`, resuming after failures and restarts.
pub(super) async fn through_events(
    node: Rest,
    transcript: TranscriptWriter,
    position: Position,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let mut cluster_id = String::new();
    let mut state = WatcherState { transcript, position, snapshot: Vec::new(), first: None };
    loop {
        let follow = async {
            let at = *state.position.borrow();
            let mut followed = node.follow(at.map(|at| (cluster_id.as_str(), at))).await?;
            state.snapshot.clear();
            loop {
                let (cluster, update) = followed.next(SILENCE).await?;
                cluster_id = cluster;
                state.note(update);
            }
        };
        let ended: Option<Result<(), CallError>> = stop.run_until_cancelled(follow).await;
        match ended {
            None => return state.transcript.finish(),
            Some(Err(error)) => state.note_bug(error),
            Some(Ok(())) => {}
        }
        stop.run_until_cancelled(tokio::time::sleep(RETRY)).await;
    }
}

/// The state of a watcher of one node.
struct WatcherState {
    transcript: TranscriptWriter,
    position: Position,
    /// The parts of an incomplete snapshot.
    snapshot: Vec<Entry>,
    /// The lowest revision that a seek may reach.
    first: Option<u64>,
}

impl WatcherState {
    /// Moves the position to [`AHEAD_MAX`] ahead minus `by`, but not before the first snapshot, where the log has no
    /// data.
    fn seek(&mut self, by: u64) {
        let Some(at) = *self.position.borrow() else { return };
        let first = *self.first.get_or_insert(at);
        let revision = (at + AHEAD_MAX).saturating_sub(by).max(first);
        self.transcript.write(Body::Resume { revision });
        self.position.send_replace(Some(revision));
    }

    /// Records an error only if it indicates a bug in the node.
    fn note_bug(&mut self, error: CallError) {
        if is_bug(&error.message) {
            self.transcript.write(Body::Bug { error: error.message });
        }
    }

    fn note(&mut self, update: Update) {
        let (revision, body) = match update {
            Update::Reset { instances, more: true, .. } => return self.snapshot.extend(instances),
            Update::Reset { revision, instances, more: false } => {
                self.snapshot.extend(instances);
                (revision, Body::Reset { revision, instances: std::mem::take(&mut self.snapshot) })
            }
            Update::Events { revision, events } => (revision, Body::Events { revision, events }),
            Update::Progress { revision } => (revision, Body::Progress { revision }),
        };
        self.transcript.write(body);
        self.position.send_replace(Some(revision));
    }
}

fn event(event: &flux::Event) -> Event {
    let change = match event.kind {
        flux::EventKind::Put => Change::Put,
        flux::EventKind::Delete => Change::Delete,
        flux::EventKind::Expire => Change::Expire,
        other => panic!("the checker does not know {other:?}"),
    };
    Event { revision: event.revision, change, entry: entry(&event.instance) }
}
