//! Checks each watch transcript against the merged log in one pass.
//!
//! - W1: events are ordered by revision and follow the watcher's position.
//! - W2: no (revision, instance) pair is delivered twice.
//! - W3: exactly the log's matching events are delivered between two positions.
//! - W4: a revision is delivered in one message.
//! - W5: after a reconnect or an explicit resume, the first event follows the position. The same checks cover this,
//!   because the transcript continues.
//! - W6: a progress message never skips undelivered events or moves the position back.
//! - W7: an instance history query returns the correct previous record for each change.
//! - W9, W10: a snapshot is complete, at or beyond the position, and equal to the replay up to it. A watcher that resumes
//!   from a future revision may get an earlier snapshot, which must include all that any watcher had received by then.
//! - W11: no watcher is left behind permanently.
//! - W12: changes arrive within 200 ms, a message arrives every second, and every change arrives by the end. This is
//!   checked only outside faults, with wide margins for a busy machine.
//! - R4: no response indicates a bug in the node.

use std::collections::HashSet;
use std::ops::Range;

use super::log::{Log, Record, state_of};
use super::{Findings, middle_third};
use crate::history::{Call, CheckedCounts, Entry, History, service_of};
use crate::transcript::{Body, Change, Changed, Event, Message, Transcript};

/// The guaranteed 99th percentile of delivery latency. To allow for a busy machine, only the median is checked.
const LATE: u64 = 200_000_000;
/// The minimum sample for the median.
const CHANGES_MIN: usize = 100;
/// Twice the time after which a client abandons a silent connection.
const SILENCE: u64 = 6_000_000_000;
/// Long enough for several failovers. A run waits 20 s for its watchers, so a merely slow watcher catches up.
const LEFT_BEHIND: u64 = 15_000_000_000;

/// Checks every transcript against `log`. Returns the counts of resumes and history results.
pub fn check(transcripts: &[Transcript], log: &Log, findings: &mut Findings) -> CheckedCounts {
    transcripts.iter().for_each(|transcript| Walk::new(transcript, log, findings).all(transcripts));
    snapshots(transcripts, log, findings);
    let (resumes, resets) = resumed(transcripts);
    CheckedCounts { resumes, resets, pasts: pasts(transcripts, log, findings), ..CheckedCounts::default() }
}

/// Counts the explicit resumes that received a response, and those that received a snapshot.
fn resumed(transcripts: &[Transcript]) -> (u64, u64) {
    let messages = transcripts.iter().flat_map(|transcript| transcript.messages.windows(2));
    let resumed = messages.filter(|two| matches!(two[0].body, Body::Resume { .. }));
    let answers: Vec<&Body> =
        resumed.map(|two| &two[1].body).filter(|body| body.delivered_position().is_some()).collect();
    let resets = answers.iter().filter(|body| matches!(body, Body::Reset { .. })).count();
    (answers.len() as u64, resets as u64)
}

/// Returns the highest revision that any watcher had received before `time`.
fn received_before(transcripts: &[Transcript], time: u64) -> u64 {
    let messages = transcripts.iter().flat_map(|transcript| &transcript.messages);
    messages.filter(|it| it.time < time).filter_map(|it| it.body.delivered_position()).max().unwrap_or(0)
}

struct Walk<'a> {
    transcript: &'a Transcript,
    log: &'a Log,
    findings: &'a mut Findings,
    /// `None` before the first snapshot.
    position: Option<u64>,
}

impl<'a> Walk<'a> {
    fn new(transcript: &'a Transcript, log: &'a Log, findings: &'a mut Findings) -> Self {
        Self { transcript, log, findings, position: None }
    }

    fn all(mut self, transcripts: &[Transcript]) {
        // The time of an explicit resume that has had no response yet.
        let mut resumed_at = None;
        for Message { time, body } in &self.transcript.messages {
            match body {
                Body::Open { .. } | Body::Past { .. } => {}
                Body::Resume { revision } => {
                    self.position = Some(*revision);
                    resumed_at = Some(*time);
                }
                Body::Reset { revision, .. } => {
                    if let Some(resumed_at) = resumed_at.filter(|_| self.position > Some(*revision)) {
                        self.position = self.position.min(Some(received_before(transcripts, resumed_at)));
                    }
                    self.reset(*time, *revision);
                }
                Body::Events { revision, events } => self.events(*time, *revision, events),
                Body::Progress { revision } => self.advance(*time, *revision, &[], "W6"),
                Body::Bug { error } => self.add("R4", *time, error.clone()),
            }
            if body.delivered_position().is_some() {
                resumed_at = None;
            }
        }
    }

    fn reset(&mut self, time: u64, revision: u64) {
        if let Some(position) = self.position
            && revision < position
        {
            self.add("W9", time, format!("a snapshot goes back from {position} to {revision}"));
        }
        self.position = Some(revision);
    }

    fn events(&mut self, time: u64, revision: u64, events: &[Event]) {
        let mut seen: HashSet<(u64, &str)> = HashSet::new();
        let mut last = self.position.unwrap_or(0);
        for event in events {
            let id = event.entry.0.as_str();
            if self.position.is_some_and(|position| event.revision <= position) {
                let position = self.position.unwrap_or(0);
                self.add(
                    "W1",
                    time,
                    format!("revision {} is not after the position {position}", event.revision),
                );
            } else if event.revision < last {
                self.add("W1", time, format!("revision {} after {last}", event.revision));
            }
            if !seen.insert((event.revision, id)) {
                self.add("W2", time, format!("{id} appears twice in revision {}", event.revision));
            }
            if event.revision > revision {
                self.add(
                    "W4",
                    time,
                    format!(
                        "a message that ends at revision {revision} has an event of revision {}",
                        event.revision
                    ),
                );
            }
            if self.transcript.service.as_deref().is_some_and(|service| service != service_of(id)) {
                self.add("W8", time, format!("{id} belongs to another service"));
            }
            last = last.max(event.revision);
        }
        self.advance(time, revision, events, "W3");
    }

    /// Moves the position to `revision`; `delivered` must be all that happened in between.
    fn advance(&mut self, time: u64, revision: u64, delivered: &[Event], rule: &'static str) {
        let Some(position) = self.position else {
            self.add("W9", time, format!("revision {revision} before any snapshot"));
            self.position = Some(revision);
            return;
        };
        if revision < position {
            self.add("W1", time, format!("the position goes back from {position} to {revision}"));
            return;
        }
        self.position = Some(revision);
        let wanted: Vec<&Event> = self.log_between(position, revision);
        let mut got: Vec<&Event> = delivered.iter().filter(|event| event.revision > position).collect();
        // A filtered watcher may receive events from a gap in the log, which cannot be verified.
        let log = self.log;
        got.retain(|event| log.revisions.contains_key(&event.revision) || log.knows_change(event.revision));
        if got == wanted {
            return;
        }
        let missing = wanted.iter().find(|event| !got.contains(event));
        let extra = got.iter().find(|event| !wanted.contains(event));
        let what = match (missing, extra) {
            (Some(missing), _) => format!("lacks {missing:?}"),
            (None, Some(extra)) => format!("{extra:?} is not in the log"),
            (None, None) => "the order or number of events differs from the log".into(),
        };
        self.add(rule, time, format!("between {position} and {revision}: {what}"));
    }

    fn log_between(&self, after: u64, until: u64) -> Vec<&'a Event> {
        if until <= after {
            return Vec::new();
        }
        let service = self.transcript.service.as_deref();
        let log = self.log;
        log.revisions
            .range(after + 1..=until)
            .flat_map(|(_, known)| &known.events)
            .filter(|event| service.is_none_or(|service| service == service_of(&event.entry.0)))
            .collect()
    }

    fn add(&mut self, rule: &'static str, time: u64, what: String) {
        self.findings.add(rule, format!("watch {} at {time} ns: {what}", self.transcript.id));
    }
}

/// Checks W11 and W12. Seeking watchers are skipped, because they may wait for a revision that their node has not
/// reached.
pub fn in_time(
    history: &History,
    calls: &[Call],
    transcripts: &[Transcript],
    log: &Log,
    findings: &mut Findings,
) {
    let read = last_read(calls);
    let end = transcripts.iter().flat_map(|it| &it.messages).map(|message| message.time).max().unwrap_or(0);
    let seeks = |message: &Message| matches!(message.body, Body::Resume { .. });
    for transcript in transcripts.iter().filter(|transcript| !transcript.messages.iter().any(seeks)) {
        let id = &transcript.id;
        if let Some(count) = late_before_faults(history, transcript, log) {
            let first = history.nemeses().next().map_or(end, |nemesis| nemesis.time);
            let late = "arrived more than 200 ms after their first observation";
            findings.late("W12", 0..first, format!("watch {id}: half of {count} changes {late}"));
        }
        for (from, until) in silences_after_faults(history, transcript, transcripts) {
            let (began, took) = (from / 1_000_000, (until - from) / 1_000_000);
            let what = format!("watch {id}: received nothing from {began} ms for {took} ms");
            findings.late("W12", from..until, what);
        }
        let position = transcript
            .messages
            .iter()
            .filter_map(|message| message.body.delivered_position())
            .max()
            .unwrap_or(0);
        if let Some((read, at)) = read.filter(|(read, _)| *read > position) {
            let what =
                format!("received nothing after revision {position}, but the final read was at {read}");
            let what = format!("watch {id}: {what}");
            match end > at + LEFT_BEHIND && others_received(transcripts, at..end) {
                true => findings.add("W11", what),
                false => findings.late("W12", at..at + LEFT_BEHIND, what),
            }
        }
    }
}

/// Returns the number of changes before the first fault if their median latency was too high.
fn late_before_faults(history: &History, transcript: &Transcript, log: &Log) -> Option<usize> {
    let first = history.nemeses().next().map_or(u64::MAX, |nemesis| nemesis.time);
    let mut lags = Vec::new();
    for message in transcript.messages.iter().take_while(|message| message.time < first) {
        let Body::Events { events, .. } = &message.body else { continue };
        let seen = events.iter().filter_map(|event| log.revisions.get(&event.revision));
        lags.extend(seen.map(|known| message.time.saturating_sub(known.seen)));
    }
    lags.sort_unstable();
    let half = lags.get(lags.len() / 2)?;
    (lags.len() >= CHANGES_MIN && *half > LATE).then_some(lags.len())
}

/// Returns the long intervals after the last fault in which this watcher received nothing while others did.
fn silences_after_faults(
    history: &History,
    transcript: &Transcript,
    others: &[Transcript],
) -> Vec<(u64, u64)> {
    let healed: Option<Vec<u64>> = history.episodes().iter().map(|episode| episode.healed).collect();
    let Some(healed) = healed.and_then(|healed| healed.into_iter().max()) else { return Vec::new() };
    let times: Vec<u64> =
        transcript.messages.iter().map(|message| message.time).filter(|time| *time >= healed).collect();
    let silences =
        times.windows(2).map(|two| (two[0], two[1])).filter(|(from, until)| until - from > SILENCE);
    silences.filter(|(from, until)| others_received(others, *from..*until)).collect()
}

/// Returns whether any watcher received a message in the middle of `pause`. If none did, the machine stalled.
fn others_received(others: &[Transcript], pause: Range<u64>) -> bool {
    let middle = middle_third(pause);
    others.iter().flat_map(|other| &other.messages).any(|message| middle.contains(&message.time))
}

/// Returns the highest revision of the final reads, and its time.
fn last_read(calls: &[Call]) -> Option<(u64, u64)> {
    let reads = calls.iter().filter(|call| call.is_final_read()).filter_map(Call::ok);
    reads.filter_map(|ok| Some((ok.revision?, ok.time))).max()
}

/// Checks W10 in one pass over all snapshots by revision.
fn snapshots(transcripts: &[Transcript], log: &Log, findings: &mut Findings) {
    let mut shown: Vec<(u64, &Transcript, &[Entry])> = Vec::new();
    for transcript in transcripts {
        for message in &transcript.messages {
            if let Body::Reset { revision, instances } = &message.body {
                shown.push((*revision, transcript, instances));
            }
        }
    }
    shown.sort_by_key(|(revision, ..)| *revision);
    let mut cursor = log.cursor();
    for (revision, transcript, instances) in shown {
        let Some(state) = cursor.seek(revision) else { continue };
        let mut wanted = state.clone();
        if let Some(service) = &transcript.service {
            wanted.retain(|key, _| service_of(key) == service);
        }
        if state_of(instances) != wanted || instances.len() != wanted.len() {
            let id = &transcript.id;
            let what = format!("watch {id}: the snapshot at {revision} differs from the replayed log");
            findings.add("W10", what);
        }
    }
}

/// Checks W7 in one pass over all history results, and returns the number of changes checked. A removal carries the
/// previous record in its event.
fn pasts(transcripts: &[Transcript], log: &Log, findings: &mut Findings) -> u64 {
    let mut results: Vec<(&Transcript, &Changed)> = Vec::new();
    for transcript in transcripts {
        for message in &transcript.messages {
            if let Body::Past { changes } = &message.body {
                results.extend(changes.iter().map(|changed| (transcript, changed)));
            }
        }
    }
    results.retain(|(_, changed)| log.knows_change(changed.event.revision));
    results.sort_by_key(|(_, changed)| changed.event.revision);
    let (count, mut cursor) = (results.len() as u64, log.cursor());
    for (transcript, Changed { event, previous }) in results {
        let Some(state) = cursor.seek(event.revision - 1) else { continue };
        let (id, revision) = (&event.entry.0, event.revision);
        let mut add = |what: String| findings.add("W7", format!("watch {}: {what}", transcript.id));
        if !log.revisions.get(&revision).is_some_and(|known| known.events.contains(event)) {
            add(format!("{event:?} from a history query is not in the log"));
        }
        let before = state.get(id).copied().filter(|_| event.change == Change::Put);
        let said = previous.as_ref().map(Record::from);
        if said != before {
            add(format!(
                "before revision {revision}, {id} was {before:?}, but the history query returned {said:?}"
            ));
        }
    }
    count
}
