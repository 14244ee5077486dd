//! Server-sent events give the same guarantees as a gRPC watch: each revision once and in order, accurate progress
//! notifications, a start no older than `min_revision`, and a reset when events are unavailable.

use std::collections::BTreeMap;
use std::time::Instant;

use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::{Value, json};
use testkit::http::{Client, request};
use tokio::time::timeout;

use super::node::{Cluster, TEST_TIMEOUT};
use super::wire::{call, call_as};

/// A stream of server-sent events, parsed according to the HTML standard, section 9.2.6.
pub struct Events {
    body: Incoming,
    text: String,
}

/// One server-sent event.
#[derive(Debug)]
pub struct Event {
    pub id: Option<String>,
    pub data: Value,
}

impl Events {
    pub async fn open(url: &str) -> Events {
        Self::open_after(url, None).await
    }

    /// Like [`Events::open`], with the `Last-Event-ID` header of a reconnecting browser.
    pub async fn open_after(url: &str, last_event_id: Option<&str>) -> Events {
        let mut headers = vec![("accept", "text/event-stream")];
        headers.extend(last_event_id.map(|id| ("last-event-id", id)));
        let answer = Client::new(false).open(request("GET", url, &headers, "")).await;
        assert_eq!(answer.status(), 200, "{url}");
        assert_eq!(answer.headers()["content-type"], "text/event-stream", "{url}");
        Events { body: answer.into_body(), text: String::new() }
    }

    pub async fn next(&mut self) -> Event {
        self.try_next().await.expect("the stream should stay open")
    }

    /// Returns `None` if the stream has ended or failed.
    async fn try_next(&mut self) -> Option<Event> {
        loop {
            if let Some((event, rest)) = self.text.split_once("\n\n") {
                let field = |name: &str| {
                    let values: Vec<&str> =
                        event.lines().filter_map(|line| line.strip_prefix(name)).collect();
                    (!values.is_empty()).then(|| values.join("\n"))
                };
                let (id, data) = (field("id: "), field("data: ").expect("every event should have data"));
                let event = Event { id, data: serde_json::from_str(&data).expect("JSON") };
                self.text = rest.to_owned();
                return Some(event);
            }
            let frame = timeout(TEST_TIMEOUT, self.body.frame()).await.expect("timed out")?.ok()?;
            let data = frame.into_data().expect("no trailers");
            self.text
                .push_str(std::str::from_utf8(&data).expect("frames should not split a UTF-8 character"));
        }
    }
}

impl Event {
    fn revision(&self) -> u64 {
        number(&self.data["header"]["revision"])
    }

    /// Returns the revision and instance ID of each change in the event.
    fn changes(&self) -> Vec<(u64, String)> {
        let events = self.data["events"]["events"].as_array().cloned().unwrap_or_default();
        let change = |event: &Value| (number(&event["revision"]), text(&event["instance"]["id"]));
        events.iter().map(change).collect()
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn number(value: &Value) -> u64 {
    value.as_str().and_then(|text| text.parse().ok()).unwrap_or_else(|| panic!("{value} is not a number"))
}

/// Registers an instance and returns the revision.
async fn put(node: &str, id: &str, service: &str) -> u64 {
    let body = json!({ "service": service, "url": "http://127.0.0.1:1", "ttlMs": 3_600_000 }).to_string();
    let reply = call("PUT", &format!("{node}/v1/instances/{id}"), &body).await;
    assert_eq!(reply.status, 201, "{}", reply.json());
    number(&reply.json()["instance"]["modRev"])
}

async fn index(node: &str, name: &str) -> u64 {
    number(&call("GET", &format!("{node}/v1/status"), "").await.json()[name])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn server_sent_events_have_the_guarantees_of_a_watch() {
    let mut cluster = Cluster::start(3, &["--snapshot-every=20", "--log-keep=5"]).await;
    let leader = cluster.leader().await;
    let behind = (leader + 1) % 3;
    let (through, follower) = (cluster.nodes[leader].rest.clone(), cluster.nodes[behind].rest.clone());
    let url = format!("{follower}/v1/watch?service=w");
    let known = put(&through, "w-0", "w").await;
    let mut events = starts_at_min_revision(&url, known).await;
    changes_come_in_order(&mut events, &through).await;
    resumes_from_since(&url, &through).await;
    resumes_on_another_node(&mut cluster, leader).await;

    // A follower that installs a snapshot does not have the events in between, so it must send a reset.
    let mut held = events.next().await.revision();
    let missed = index(&follower, "appliedIndex").await;
    cluster.nodes[behind].pause();
    let deadline = Instant::now() + TEST_TIMEOUT;
    let mut written = 0;
    while index(&through, "purgedIndex").await <= missed + 100 {
        assert!(Instant::now() < deadline, "the leader did not purge its log");
        put(&through, &format!("w-{written}"), "w").await;
        written += 1;
    }
    cluster.nodes[behind].resume();
    let deadline = Instant::now() + TEST_TIMEOUT;
    let reset = loop {
        let event = events.next().await;
        assert!(Instant::now() < deadline, "the follower sent no reset");
        assert!(event.revision() >= held, "the revision went back from {held}: {event:?}");
        if event.data["reset"].is_object() {
            break event;
        }
        held = event.revision();
    };
    assert_eq!(reset.data["reset"]["first"], json!(true), "{reset:?}");
    let list = call("GET", &format!("{through}/v1/services/w"), "").await.json();
    let all = list["instances"].as_array().expect("a list").len();
    let sent = reset.data["reset"]["instances"].as_array().expect("records").len();
    assert!(sent > 0 && sent <= all && reset.revision() > held, "{sent} of {all}: {reset:?}");
}

/// A stream starts at `min_revision` or later, and fails if that revision is not available.
async fn starts_at_min_revision(url: &str, known: u64) -> Events {
    let mut events = Events::open(&format!("{url}&min_revision={known}")).await;
    let first = events.next().await;
    assert!(first.data["reset"].is_object() && first.revision() >= known, "{known}: {first:?}");
    let id = format!("{}:{}", text(&first.data["header"]["clusterId"]), first.revision());
    assert_eq!(first.id.as_deref(), Some(id.as_str()));
    let ahead = call_as("GET", &format!("{url}&min_revision=1000000"), "text/event-stream", false).await;
    assert_eq!((ahead.status, &ahead.json()["code"]), (503, &json!("NOT_READY")), "{}", ahead.json());
    assert!(ahead.json()["detail"].to_string().contains("the watch needs 1000000"), "{}", ahead.json());
    events
}

/// The watched service's changes arrive once each, in order, and never after a progress notification that covers them.
async fn changes_come_in_order(events: &mut Events, through: &str) {
    let mut written = BTreeMap::new();
    for number in 0..60 {
        let (id, service) = (format!("w-{}", number % 7), if number % 3 == 0 { "other" } else { "w" });
        // Use separate IDs for the other service, because an instance that moves appears as a delete.
        let id = if service == "w" { id } else { format!("other-{number}") };
        let revision = put(through, &id, service).await;
        if service == "w" {
            written.insert(revision, id);
        }
    }
    let end = put(through, "other", "other").await;
    let (mut received, mut reached) = (BTreeMap::new(), 0);
    while reached < end {
        let event = events.next().await;
        assert!(event.revision() >= reached, "the revision went back from {reached}: {event:?}");
        for (revision, id) in event.changes() {
            assert!(
                received.last_key_value().is_none_or(|(last, _)| *last < revision),
                "{received:?} {event:?}"
            );
            assert!(revision > reached, "after progress to {reached}: {event:?}");
            received.insert(revision, id);
        }
        assert!(event.id.is_some() && !event.data["reset"].is_object(), "{event:?}");
        reached = event.revision();
    }
    assert_eq!(received, written);
}

/// A stream with `since` gets exactly the later changes.
async fn resumes_from_since(url: &str, through: &str) {
    let mut first = Events::open(url).await;
    let held = first.next().await;
    drop(first);
    let after = [put(through, "w-1", "w").await, put(through, "w-2", "w").await];
    let cluster_id = text(&held.data["header"]["clusterId"]);
    let mut again = Events::open(&format!("{url}&cluster_id={cluster_id}&since={}", held.revision())).await;
    let mut received = Vec::new();
    while received.len() < after.len() {
        let event = again.next().await;
        assert!(!event.data["reset"].is_object(), "unexpected reset: {event:?}");
        received.extend(event.changes().into_iter().map(|(revision, _)| revision));
    }
    assert_eq!(received, after);
}

/// When its node is killed, a client reconnects to another with the last event ID and gets each later change once.
async fn resumes_on_another_node(cluster: &mut Cluster, leader: usize) {
    let (dies, lives) = ((leader + 2) % 3, (leader + 1) % 3);
    let through = cluster.nodes[leader].rest.clone();
    let url = |node: usize| format!("{}/v1/watch?service=w", cluster.nodes[node].rest);
    let (at_first, then) = (url(dies), url(lives));
    let mut events = Events::open(&at_first).await;
    let mut last = events.next().await;
    let read = put(&through, "w-3", "w").await;
    let mut received = Vec::new();
    while last.revision() < read {
        last = events.next().await;
        received.extend(last.changes().into_iter().map(|(revision, _)| revision));
    }
    received.retain(|revision| *revision >= read); // the stream may also contain earlier writes
    cluster.nodes[dies].kill();
    while let Some(event) = events.try_next().await {
        last = event;
    }
    let missed = [put(&through, "w-4", "w").await, put(&through, "w-5", "w").await];
    let mut events = Events::open_after(&then, last.id.as_deref()).await;
    while received.len() < 1 + missed.len() {
        let event = events.next().await;
        assert!(
            !event.data["reset"].is_object(),
            "unexpected reset from {then} after {:?}: {event:?}",
            last.id
        );
        received.extend(event.changes().into_iter().map(|(revision, _)| revision));
    }
    assert_eq!(received, [read, missed[0], missed[1]]);
    cluster.nodes[dies].spawn();
    cluster.nodes[dies].wait_ready().await;
}
