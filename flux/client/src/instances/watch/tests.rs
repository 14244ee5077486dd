use std::collections::BTreeMap;
use std::fmt::Write as _;

use expect_test::{Expect, expect};
use futures_util::stream;
use prometheus::core::Collector;
use proptest::prelude::*;
use wire::watch_response::Kind;

use super::*;
use crate::metrics::Metrics;
use crate::nodes::failover::LastSeen;
use crate::nodes::latency::STREAM_IDLE_TIMEOUT;
use crate::{Event, View};

fn header(cluster_id: &str, revision: u64) -> Option<wire::ResponseHeader> {
    Some(wire::ResponseHeader { cluster_id: cluster_id.to_owned(), revision, ..Default::default() })
}

fn record(id: &str, revision: u64) -> wire::Instance {
    wire::Instance { id: id.to_owned(), service: "pay".into(), mod_rev: revision, ..Default::default() }
}

fn reset(cluster_id: &str, revision: u64, ids: &[&str], first: bool, more: bool) -> wire::WatchResponse {
    let instances = ids.iter().map(|id| record(id, revision)).collect();
    let kind = Kind::Reset(wire::WatchReset { instances, more, first });
    wire::WatchResponse { header: header(cluster_id, revision), kind: Some(kind) }
}

fn progress(cluster_id: &str, revision: u64) -> wire::WatchResponse {
    let kind = Kind::Progress(wire::WatchProgress {});
    wire::WatchResponse { header: header(cluster_id, revision), kind: Some(kind) }
}

fn event_of(revision: u64, id: &str, kind: wire::event::Kind) -> wire::Event {
    wire::Event { revision, kind: kind.into(), instance: Some(record(id, revision)), cause: None }
}

fn events(cluster_id: &str, reached: u64, events: Vec<wire::Event>) -> wire::WatchResponse {
    let kind = Kind::Events(wire::WatchEvents { events });
    wire::WatchResponse { header: header(cluster_id, reached), kind: Some(kind) }
}

#[test]
fn new_watch_starts_at_the_last_seen_revision() {
    check(
        "
        open
        open c1 0
        open c1 7
        reset c1 8 a
        open c1 9
        open c2 9
        ",
        expect![[r#"
            open                     after 0 of ""
            open c1 0                after 0 of ""
            open c1 7                after 0 of "c1", at least 7
            reset c1 8 a             deliver reset 8 a
            open c1 9                after 8 of "c1"
            open c2 9                after 8 of "c1"
        "#]],
    );
}

/// Runs a script of messages against a new cursor. `events c1 9 7+a 8-b` has header revision 9, a put of `a` at 7 and
/// an expiry of `b` at 8. `open` prints the resume request.
fn check(script: &str, want: Expect) {
    let mut cursor = Cursor::default();
    let mut out = String::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let revision = words.get(2).map_or(0, |text| text.parse().expect("a revision"));
        let rest = words.get(3..).unwrap_or_default();
        let message = match words[0] {
            // `open c1 7` means that the client has seen revision 7 of cluster c1.
            "open" => {
                let known = words.get(1).map_or("", |cluster_id| cluster_id).to_owned();
                let open = cursor.open("pay", "lb-1", LastSeen { cluster_id: known, revision });
                write!(out, "{line:<24} after {} of {:?}", open.after_revision, open.cluster_id)
                    .expect("writing to a String cannot fail");
                let least = (open.min_revision > 0).then(|| format!(", at least {}", open.min_revision));
                writeln!(out, "{}", least.unwrap_or_default()).expect("writing to a String cannot fail");
                continue;
            }
            "reset" => reset(words[1], revision, rest, true, false),
            "first" => reset(words[1], revision, rest, true, true),
            "middle" => reset(words[1], revision, rest, false, true),
            "last" => reset(words[1], revision, rest, false, false),
            "progress" => progress(words[1], revision),
            "events" => events(words[1], revision, rest.iter().map(|text| change(text)).collect()),
            other => panic!("unknown message {other}"),
        };
        let shown = match cursor.take(message) {
            Action::Deliver(Update::Reset { revision, instances }) => {
                let ids: Vec<&str> = instances.iter().map(|i| i.id.as_str()).collect();
                format!("deliver reset {revision} {}", ids.join(" "))
            }
            Action::Deliver(Update::Events { revision, events }) => {
                let shown = |e: &Event| format!(" {}:{:?}:{}", e.revision, e.kind, e.instance.id);
                format!("deliver events {revision}{}", events.iter().map(shown).collect::<String>())
            }
            Action::Deliver(Update::Progress { revision }) => format!("deliver progress {revision}"),
            Action::Skip => "skip".to_owned(),
            Action::Disconnect(why) => format!("disconnect: {why}"),
        };
        writeln!(out, "{line:<24} {}", shown.trim_end()).expect("writing to a String cannot fail");
    }
    want.assert_eq(&out);
}

fn change(text: &str) -> wire::Event {
    let at = text.find(['+', '-']).expect("REVISION+ID or REVISION-ID");
    let kind = if &text[at..=at] == "+" { wire::event::Kind::Put } else { wire::event::Kind::Expire };
    event_of(text[..at].parse().expect("a revision"), &text[at + 1..], kind)
}

#[test]
fn events_are_delivered_once_and_in_order() {
    check(
        "
        open
        events c1 5 5+a
        reset c1 5 a b
        events c1 6 6+c
        events c1 7 5+a 6+c 7-a
        events c1 7 6+c 7-a
        progress c1 9
        progress c1 8
        events c1 12 9+x 10+d 10-b
        open
        events c1 14 13+e 12+f
        events c2 20 20+z
        ",
        expect![[r#"
            open                     after 0 of ""
            events c1 5 5+a          disconnect: received changes without a preceding snapshot
            reset c1 5 a b           deliver reset 5 a b
            events c1 6 6+c          deliver events 6 6:Put:c
            events c1 7 5+a 6+c 7-a  deliver events 7 7:Expire:a
            events c1 7 6+c 7-a      skip
            progress c1 9            deliver progress 9
            progress c1 8            skip
            events c1 12 9+x 10+d 10-b deliver events 10 10:Put:d 10:Expire:b
            open                     after 10 of "c1"
            events c1 14 13+e 12+f   disconnect: received events out of order
            events c2 20 20+z        disconnect: received changes without a preceding snapshot
        "#]],
    );
}

#[test]
fn only_complete_snapshots_are_delivered() {
    check(
        "
        middle c1 5 a
        first c1 5 a
        middle c1 5 b
        last c1 5 c
        first c1 9 a
        progress c1 9
        open
        last c1 9 b
        reset c1 9
        ",
        expect![[r#"
            middle c1 5 a            disconnect: the first part of the snapshot is missing
            first c1 5 a             skip
            middle c1 5 b            skip
            last c1 5 c              deliver reset 5 a b c
            first c1 9 a             skip
            progress c1 9            disconnect: the snapshot is incomplete
            open                     after 5 of "c1"
            last c1 9 b              disconnect: the first part of the snapshot is missing
            reset c1 9               deliver reset 9
        "#]],
    );
}

#[test]
fn older_snapshot_is_accepted_only_from_another_cluster() {
    check(
        "
        reset c1 50 a
        reset c1 49
        first c1 49
        progress c1 49
        open
        reset c1 50 a b
        reset c2 3 z
        progress c2 4
        progress c1 60
        ",
        expect![[r#"
            reset c1 50 a            deliver reset 50 a
            reset c1 49              disconnect: the node's snapshot is older than the watch's revision
            first c1 49              disconnect: the node's snapshot is older than the watch's revision
            progress c1 49           skip
            open                     after 50 of "c1"
            reset c1 50 a b          deliver reset 50 a b
            reset c2 3 z             deliver reset 3 z
            progress c2 4            deliver progress 4
            progress c1 60           disconnect: received changes without a preceding snapshot
        "#]],
    );
}

/// The reference model: replays the history up to revision `upto`.
fn replay(history: &[wire::Event], upto: u64) -> BTreeMap<String, u64> {
    let mut held = BTreeMap::new();
    for event in history.iter().filter(|event| event.revision <= upto) {
        let record = event.instance.as_ref().expect("every event here has a record");
        match event.kind() {
            wire::event::Kind::Put => held.insert(record.id.clone(), record.mod_rev),
            _ => held.remove(&record.id),
        };
    }
    held
}

/// Returns the messages that a node at revision `applied` sends in response to `open`. Each covers `piece` revisions,
/// and `again` controls how many are repeated. A snapshot comes first if the node cannot resume.
fn sent(
    history: &[wire::Event],
    applied: u64,
    open: &wire::WatchOpen,
    piece: u64,
    again: u64,
) -> Vec<wire::WatchResponse> {
    let mut messages = Vec::new();
    let mut from = open.after_revision;
    if open.cluster_id != "c1" || from == 0 || from > applied || again == 0 {
        let instances: Vec<wire::Instance> =
            replay(history, applied).iter().map(|(id, revision)| record(id, *revision)).collect();
        let parts: Vec<_> = instances.chunks(2).map(<[_]>::to_vec).chain([vec![]]).collect();
        let last = parts.len() - 1;
        for (at, instances) in parts.into_iter().enumerate() {
            let kind = Kind::Reset(wire::WatchReset { instances, more: at < last, first: at == 0 });
            messages.push(wire::WatchResponse { header: header("c1", applied), kind: Some(kind) });
        }
        from = applied;
    }
    from = from.saturating_sub(again.saturating_sub(1));
    while from < applied {
        let to = (from + piece).min(applied);
        let within = |e: &&wire::Event| e.revision > from && e.revision <= to;
        messages.push(events("c1", to, history.iter().filter(within).cloned().collect()));
        from = to;
    }
    messages.push(progress("c1", applied));
    messages
}

/// For each change: the instance, whether it is a put, and whether it shares the previous change's revision.
type Changes = Vec<(u8, bool, bool)>;
/// For each successive stream: the node's applied revision, the revisions per message, the number of repeated revisions
/// (0 starts with a snapshot), and the number of messages before the stream breaks.
type Streams = Vec<(u64, u64, u64, usize)>;

fn changes() -> impl Strategy<Value = Changes> {
    prop::collection::vec((0u8..6, any::<bool>(), any::<bool>()), 1..40)
}

fn streams() -> impl Strategy<Value = Streams> {
    prop::collection::vec((0u64..45, 1u64..5, 0u64..4, 0usize..8), 1..25)
}

fn check_against_model(changes: Changes, streams: Streams) -> Result<(), TestCaseError> {
    let mut revision = 0;
    let of_one = |(id, put, joins): (u8, bool, bool)| {
        revision += u64::from(revision == 0 || !joins);
        let kind = if put { wire::event::Kind::Put } else { wire::event::Kind::Delete };
        event_of(revision, &format!("pay-{id}"), kind)
    };
    let history: Vec<wire::Event> = changes.into_iter().map(of_one).collect();
    let (mut cursor, mut view, mut known) = (Cursor::default(), View::default(), LastSeen::default());
    for (applied, piece, again, whole) in streams {
        let applied = applied.min(revision);
        let open = cursor.open("", "", known.clone());
        prop_assert_eq!(open.after_revision, view.revision());
        for message in sent(&history, applied, &open, piece, again).into_iter().take(whole) {
            let update = match cursor.take(message) {
                Action::Deliver(update) => update,
                Action::Skip => continue,
                Action::Disconnect(_) => break,
            };
            let before = view.revision();
            view.apply(&update);
            prop_assert!(view.revision() >= before, "went back from {} by {:?}", before, update);
            let held: BTreeMap<String, u64> =
                view.instances().iter().map(|(id, i)| (id.clone(), i.mod_rev)).collect();
            prop_assert_eq!(&held, &replay(&history, view.revision()), "at {}", view.revision());
        }
        // Meanwhile, the client received responses to other calls from that node.
        known = LastSeen { cluster_id: "c1".into(), revision: known.revision.max(applied) };
    }
    Ok(())
}

proptest! {
    /// The watch matches the model and never goes backwards, even if nodes lag, repeat events or disconnect at any
    /// point.
    #[test]
    fn watch_matches_the_replayed_history(changes in changes(), streams in streams()) {
        check_against_model(changes, streams)?;
    }
}

/// The property test must detect each injected cursor bug within 50 cases.
#[cfg(debug_assertions)]
#[test]
fn injected_cursor_bugs_are_detected() {
    use proptest::test_runner::{Config, RngAlgorithm, TestError, TestRng, TestRunner};

    let look_for = |bug| {
        let config = Config { cases: 50, failure_persistence: None, ..Config::default() };
        let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
        failpoints::here(bug, || {
            runner.run(&(changes(), streams()), |(changes, streams)| check_against_model(changes, streams))
        })
    };
    for bug in [failpoints::Bug::RevisionAdvances, failpoints::Bug::OlderSnapshotAccepted] {
        let Err(TestError::Fail(why, _)) = look_for(Some(bug)) else {
            panic!("50 cases did not detect {bug}")
        };
        println!("{bug}: {why}");
    }
    look_for(None).expect("the property holds without an injected bug");
}

/// Returns a watch task that the test feeds directly, and the receiver of its updates.
fn watch_task() -> (WatchTask, mpsc::Receiver<Update>) {
    let node = Node::parse("127.0.0.1:1").expect("an endpoint");
    let connections =
        crate::nodes::transport::Connections::new(Transport::Grpc, Arc::default(), Metrics::new(), None);
    let dispatcher = Dispatcher::new(vec![node], connections, "t".into(), Duration::from_secs(1));
    let (updates, incoming) = mpsc::channel(UPDATE_BUFFER_SIZE);
    let status = WatchStatus {
        connected: false,
        transport: Transport::Auto,
        endpoint: String::new(),
        revision: 0,
        last_heard: Instant::now(),
    };
    let watch_task = WatchTask {
        dispatcher: Arc::new(dispatcher),
        service: String::new(),
        cursor: Cursor::default(),
        consumer: Consumer::Watch(updates),
        status: watch::Sender::new(status),
        last_leaderless_move: None,
        tried: Vec::new(),
        latency: Arc::default(),
        node: None,
        bearer: Bearer::default(),
        access_error: watch::Sender::new(None),
        access_failures: AccessFailures::default(),
    };
    (watch_task, incoming)
}

/// Two nodes that reject the watch, or that accept it while partitioned, must not hide a healthy third node.
#[tokio::test]
async fn every_node_is_tried_in_turn() {
    for accepts in [false, true] {
        let (mut watch_task, _incoming) = watch_task();
        let others = ["127.0.0.1:2", "127.0.0.1:3"].map(|at| Node::parse(at).expect("an endpoint"));
        watch_task.dispatcher.nodes().learn(others);
        let mut tried = Vec::new();
        for failures in 0..4 {
            let node = watch_task.choose(0);
            watch_task.status.send_modify(|status| status.connected = accepts);
            watch_task.disconnected(&node, &Disconnect::stream("no leader"), failures);
            tried.push(node.rest.trim_start_matches("http://127.0.0.1:").to_owned());
        }
        assert_eq!(tried, ["1", "2", "3", "1"], "accepts the watch: {accepts}");
    }
}

#[tokio::test]
async fn dropped_watch_removes_its_revision_metric() {
    let (mut watch_task, _incoming) = watch_task();
    let revisions = watch_task.dispatcher.metrics.watch_revision.clone();
    let shown = || revisions.collect().iter().map(|family| family.get_metric().len()).sum::<usize>();
    watch_task.take(reset("c1", 5, &[], true, false)).await.expect("fresh");
    assert_eq!(shown(), 1);
    drop(watch_task);
    assert_eq!(shown(), 0);
}

#[tokio::test]
async fn stream_times_out_only_when_idle() {
    let (mut watch_task, _incoming) = watch_task();
    let begun = tokio::time::Instant::now();
    let pause = Duration::from_millis(100);
    let messages = [reset("c1", 5, &[], true, false), progress("c1", 5), progress("c1", 6)];
    let delayed = stream::iter(messages).then(|message| async move {
        sleep(pause).await;
        Ok(message)
    });
    let Err(disconnect) = watch_task.read(delayed.chain(stream::pending())).await;
    assert_eq!((disconnect.why.as_str(), disconnect.unreachable), ("no data for 3s", true));
    assert!(begun.elapsed() >= 3 * pause + STREAM_IDLE_TIMEOUT, "left after {:?}", begun.elapsed());
    assert_eq!(watch_task.cursor.revision(), 6);
}

#[tokio::test]
async fn slow_consumer_applies_backpressure_without_loss() {
    let (mut watch_task, mut incoming) = watch_task();
    let many = UPDATE_BUFFER_SIZE as u64 * 3;
    let put = |revision| events("c1", revision, vec![event_of(revision, "a", wire::event::Kind::Put)]);
    let messages: Vec<_> =
        std::iter::once(reset("c1", 1, &[], true, false)).chain((2..=many).map(put)).map(Ok).collect();
    let reading = tokio::spawn(async move { watch_task.read(stream::iter(messages)).await });
    while incoming.len() < UPDATE_BUFFER_SIZE {
        tokio::task::yield_now().await;
    }
    let mut view = View::default();
    for revision in 1..=many {
        view.apply(&incoming.recv().await.expect("the stream stays open"));
        assert_eq!(view.revision(), revision);
    }
    let Err(disconnect) = reading.await.expect("no panic");
    assert_eq!(disconnect.why, "the node ended the stream");
}

#[tokio::test]
async fn moves_away_from_leaderless_nodes_are_rate_limited() {
    let (mut watch_task, _incoming) = watch_task();
    watch_task.dispatcher.nodes().learn([Node::parse("127.0.0.1:2").expect("an endpoint")]);
    let stale = || {
        let mut message = progress("c1", 5);
        message.header.as_mut().expect("the message has a header").age_ms = 4000;
        message
    };
    watch_task.take(reset("c1", 5, &[], true, false)).await.expect("fresh");
    let disconnect = watch_task.take(stale()).await.expect_err("stale");
    assert_eq!(
        (disconnect.why.as_str(), disconnect.unreachable),
        ("the node has had no leader contact for 4s", false)
    );
    watch_task.take(stale()).await.expect("the watch moved recently");
    watch_task.last_leaderless_move = tokio::time::Instant::now().checked_sub(LEADERLESS_MOVE_INTERVAL);
    watch_task.take(stale()).await.expect_err("the node is still stale and the interval has passed");
}
