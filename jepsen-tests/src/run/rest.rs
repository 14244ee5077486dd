//! A client of one node's REST API, without redirects, failover or retries.
//!
//! Flux follows the leader, but the tests also need clients that stay on one node. This client has its own proto3 JSON
//! types, so it also checks the wire format.

use std::fmt::Display;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use cluster::internal::{Access, Connector};
use http::{Method, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::json;

use super::call::{CallError, Reply, Write, port_of, value_of};
use crate::artifacts::{DENIED, UNREADABLE};
use crate::history::{Consistency, Entry, VALUE};
use crate::transcript::{Change, Changed, Event};

/// Larger than any response in a run.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// The number of changes requested in an instance history query.
const PAST_MAX: u32 = 20;

/// A client of one node.
#[derive(Clone, Debug)]
pub(super) struct Rest {
    base: String,
    call_timeout: Duration,
    access: Access,
    http: Client<Connector, Full<Bytes>>,
}

/// One update of a watch.
#[derive(Debug)]
pub(super) enum Update {
    /// A part of a snapshot.
    Reset { revision: u64, instances: Vec<Entry>, more: bool },
    /// A batch of change events.
    Events { revision: u64, events: Vec<Event> },
    /// A progress notification without changes.
    Progress { revision: u64 },
}

impl Update {
    /// The instance that changed last, if any did.
    pub(super) fn latest(&self) -> Option<&str> {
        match self {
            Self::Events { events, .. } => events.last().map(|event| event.entry.0.as_str()),
            _ => None,
        }
    }
}

impl Rest {
    /// Creates a client of the node at `base`, such as `http://127.0.0.1:8081`.
    pub(super) fn new(base: &str, call_timeout: Duration) -> Self {
        Self::with(&Access::default(), base, call_timeout)
    }

    /// Like [`Rest::new`], with the CA and the token of `access`.
    pub(super) fn with(access: &Access, base: &str, call_timeout: Duration) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_connect_timeout(Some(call_timeout));
        let connector = access.connector(connector);
        let http = Client::builder(TokioExecutor::new()).retry_canceled_requests(false).build(connector);
        Self { base: base.to_owned(), call_timeout, access: access.clone(), http }
    }

    pub(super) async fn put(&self, write: &Write<'_>) -> Result<Reply<Entry>, CallError> {
        let port = port_of(write.value);
        let body = json!({
            "id": write.key,
            "service": write.service,
            "host": "127.0.0.1",
            "port": port,
            "url": format!("http://127.0.0.1:{port}"),
            "ttlMs": write.ttl.as_millis() as u64,
            "metadata": { VALUE: write.value.to_string() },
        });
        let query = write.expected.map_or(String::new(), |expected| format!("?expected_revision={expected}"));
        let path = format!("/v1/instances/{}{query}", write.key);
        let answer: Answer = self.call(Method::PUT, &path, Some(body), self.call_timeout).await?;
        let entry = answer.its_instance()?;
        Ok(Reply { revision: Some(entry.3), value: entry })
    }

    pub(super) async fn deregister(&self, key: &str, reg_rev: Option<u64>) -> Result<Reply<bool>, CallError> {
        let query = reg_rev.map_or(String::new(), |reg_rev| format!("?reg_rev={reg_rev}"));
        let path = format!("/v1/instances/{key}{query}");
        let answer: Answer = self.call(Method::DELETE, &path, None, self.call_timeout).await?;
        Ok(Reply { revision: Some(answer.header.revision), value: answer.found })
    }

    pub(super) async fn renew(&self, key: &str, reg_rev: u64) -> Result<Reply<bool>, CallError> {
        let path = format!("/v1/instances/{key}/heartbeat?reg_rev={reg_rev}");
        match self.call::<Answer>(Method::POST, &path, None, self.call_timeout).await {
            Ok(answer) => Ok(Reply { revision: Some(answer.header.revision), value: true }),
            Err(error) if error.code == "LEASE_LOST" => Ok(Reply { revision: None, value: false }),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn get(&self, key: &str) -> Result<Reply<Option<Entry>>, CallError> {
        let path = format!("/v1/instances/{key}");
        match self.call::<Answer>(Method::GET, &path, None, self.call_timeout).await {
            Ok(answer) => {
                Ok(Reply { revision: Some(answer.header.revision), value: Some(answer.its_instance()?) })
            }
            Err(error) if error.code == "NOT_FOUND" => Ok(Reply { revision: None, value: None }),
            Err(error) => Err(error),
        }
    }

    /// Reads a key linearizably, and returns its value and `mod_rev`.
    pub(super) async fn key(&self, key: &str) -> Result<Option<(Vec<u8>, u64)>, CallError> {
        #[derive(Deserialize)]
        struct Response {
            entry: Option<KeyEntry>,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct KeyEntry {
            value: String,
            #[serde(deserialize_with = "number")]
            mod_rev: u64,
        }
        let path = format!("/v1/key?key={key}");
        let response: Response = self.call(Method::GET, &path, None, self.call_timeout).await?;
        let Some(entry) = response.entry else { return Ok(None) };
        Ok(Some((BASE64_STANDARD.decode(entry.value).map_err(unreadable)?, entry.mod_rev)))
    }

    pub(super) async fn list(
        &self,
        service: Option<&str>,
        consistency: Consistency,
    ) -> Result<Reply<Vec<Entry>>, CallError> {
        let path = service.map_or("/v1/instances".into(), |service| format!("/v1/services/{service}"));
        let consistency = match consistency {
            Consistency::Linearizable => "linearizable",
            Consistency::Stale => "stale",
        };
        let path = format!("{path}?consistency={consistency}");
        let answer: Answer = self.call(Method::GET, &path, None, self.call_timeout).await?;
        let value = answer.instances.into_iter().map(Instance::entry).collect();
        Ok(Reply { revision: Some(answer.header.revision), value })
    }

    /// Returns the latest retained changes of one instance.
    pub(super) async fn past(&self, key: &str) -> Result<Vec<Changed>, CallError> {
        let path = format!("/v1/instances/{key}/history?consistency=stale&limit={PAST_MAX}");
        let answer: Answer = self.call(Method::GET, &path, None, self.call_timeout).await?;
        Ok(answer.changes.into_iter().map(WireChanged::changed).collect())
    }

    /// Returns the node's term if it reports that it is the leader.
    pub(super) async fn leads(&self) -> Result<Option<u64>, CallError> {
        let status = self.status().await?;
        Ok((status.role == "LEADER").then_some(status.header.term))
    }

    /// Returns the alarm in the node's status, or an empty string.
    pub(super) async fn alarm(&self) -> Result<String, CallError> {
        Ok(self.status().await?.alarm)
    }

    async fn status(&self) -> Result<Status, CallError> {
        self.call(Method::GET, "/v1/status", None, self.call_timeout).await
    }

    /// One long poll. Without a position it begins with a snapshot.
    pub(super) async fn poll(
        &self,
        service: Option<&str>,
        position: Option<(&str, u64)>,
        wait: Duration,
    ) -> Result<(String, Vec<Update>), CallError> {
        let mut path = format!("/v1/watch?wait={}s", wait.as_secs());
        if let Some(service) = service {
            path.push_str(&format!("&service={service}"));
        }
        if let Some((cluster_id, since)) = position {
            path.push_str(&format!("&cluster_id={cluster_id}&since={since}"));
        }
        let answer: Polled = self.call(Method::GET, &path, None, wait + self.call_timeout).await?;
        let mut cluster_id = String::new();
        let mut updates = Vec::new();
        for response in answer.updates {
            cluster_id.clone_from(&response.header.cluster_id);
            updates.push(response.update());
        }
        Ok((cluster_id, updates))
    }

    /// Opens a watch over server-sent events, from `position` or from a snapshot.
    pub(super) async fn follow(&self, position: Option<(&str, u64)>) -> Result<EventStream, CallError> {
        let query = position
            .map_or(String::new(), |(cluster_id, since)| format!("?cluster_id={cluster_id}&since={since}"));
        let request = self
            .access
            .request()
            .uri(format!("{}/v1/watch{query}", self.base))
            .header(header::ACCEPT, "text/event-stream")
            .body(Full::new(Bytes::new()))
            .map_err(|error| CallError::refused(error.to_string()))?;
        let answer = async {
            let response = self.http.request(request).await;
            let response = response.map_err(|error| CallError::unknown(error.to_string()))?;
            let (status, body) = (response.status(), response.into_body());
            match status.is_success() {
                true => Ok(EventStream { body, read: Vec::new() }),
                false => Err(problem(status, &whole(body).await?)),
            }
        };
        let answered = tokio::time::timeout(self.call_timeout, answer).await;
        answered.unwrap_or_else(|_| Err(CallError::unknown("the watch request timed out")))
    }

    async fn call<A: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<serde_json::Value>,
        within: Duration,
    ) -> Result<A, CallError> {
        let reads = method == Method::GET;
        let called = tokio::time::timeout(within, self.exchange(method, path, body)).await;
        let result =
            called.unwrap_or_else(|_| Err(CallError::unknown(format!("no response within {within:?}"))));
        result.map_err(|error| CallError { no_effect: error.no_effect || reads, ..error })
    }

    async fn exchange<A: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<serde_json::Value>,
    ) -> Result<A, CallError> {
        let bytes = body.map_or(Bytes::new(), |body| Bytes::from(body.to_string()));
        let request = self
            .access
            .request()
            .method(method)
            .uri(format!("{}{path}", self.base))
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(bytes))
            .map_err(|error| CallError::refused(error.to_string()))?;
        let response = self.http.request(request).await.map_err(|error| {
            let text = format!(
                "{error}{}",
                std::error::Error::source(&error).map_or(String::new(), |s| format!(": {s}"))
            );
            if error.is_connect() { CallError::refused(text) } else { CallError::unknown(text) }
        })?;
        let status = response.status();
        let body = whole(response.into_body()).await?;
        if status.is_success() {
            return serde_json::from_slice(&body).map_err(unreadable);
        }
        Err(problem(status, &body))
    }
}

/// A watch by server-sent events. It ends with its connection.
#[derive(Debug)]
pub(super) struct EventStream {
    body: Incoming,
    /// The bytes received of the next event.
    read: Vec<u8>,
}

impl EventStream {
    /// Returns the cluster id and the next update. Fails if nothing arrives `within` the timeout; an idle watch sends
    /// progress every second. Cancel-safe.
    pub(super) async fn next(&mut self, within: Duration) -> Result<(String, Update), CallError> {
        loop {
            if let Some(end) = self.read.windows(2).position(|two| two == b"\n\n") {
                let event: Vec<u8> = self.read.drain(..end + 2).collect();
                let data = event.split(|byte| *byte == b'\n').find_map(|line| line.strip_prefix(b"data: "));
                let Some(data) = data else { continue };
                let response: Response = serde_json::from_slice(data).map_err(unreadable)?;
                return Ok((response.header.cluster_id.clone(), response.update()));
            }
            let frame = tokio::time::timeout(within, self.body.frame()).await;
            let frame = frame.map_err(|_| CallError::unknown("the watch timed out"))?;
            let frame = frame.ok_or_else(|| CallError::unknown("the watch ended"))?;
            let frame = frame.map_err(|error| CallError::unknown(error.to_string()))?;
            self.read.extend(frame.into_data().unwrap_or_default());
            if self.read.len() > ANSWER_BYTES_MAX {
                return Err(CallError::unknown("a watch event exceeds the size limit"));
            }
        }
    }
}

/// Reads a whole response body.
async fn whole(body: Incoming) -> Result<Bytes, CallError> {
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
    Ok(body.map_err(|error| CallError::unknown(error.to_string()))?.to_bytes())
}

/// Builds the error for a complete response that cannot be parsed.
fn unreadable(why: impl Display) -> CallError {
    CallError::unknown(format!("{UNREADABLE}: {why}"))
}

fn problem(status: StatusCode, body: &[u8]) -> CallError {
    #[derive(Deserialize)]
    struct Problem {
        code: String,
        #[serde(default)]
        detail: String,
        #[serde(default)]
        had_no_effect: bool,
    }
    match serde_json::from_slice::<Problem>(body) {
        Ok(problem) if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
            CallError::refused(format!("{DENIED}: {}", problem.detail))
        }
        Ok(problem) => CallError {
            no_effect: problem.had_no_effect,
            message: format!("{status} {}: {}", problem.code, problem.detail),
            code: problem.code,
        },
        Err(_) => CallError::unknown(format!("{status} without a problem document")),
    }
}

/// The union of the proto3 JSON responses to reads and writes. Absent fields are empty.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Answer {
    header: Header,
    instance: Option<Instance>,
    instances: Vec<Instance>,
    changes: Vec<WireChanged>,
    found: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Status {
    header: Header,
    role: String,
    alarm: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Header {
    cluster_id: String,
    #[serde(deserialize_with = "number")]
    term: u64,
    #[serde(deserialize_with = "number")]
    revision: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Instance {
    id: String,
    port: u16,
    metadata: std::collections::BTreeMap<String, String>,
    #[serde(deserialize_with = "number")]
    reg_rev: u64,
    #[serde(deserialize_with = "number")]
    mod_rev: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Polled {
    updates: Vec<Response>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Response {
    header: Header,
    reset: Option<Snapshot>,
    events: Option<Events>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Snapshot {
    instances: Vec<Instance>,
    more: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Events {
    events: Vec<WireEvent>,
}

#[derive(Debug, Deserialize)]
struct WireEvent {
    #[serde(deserialize_with = "number")]
    revision: u64,
    kind: WireChange,
    instance: Instance,
}

#[derive(Debug, Deserialize)]
struct WireChanged {
    event: WireEvent,
    previous: Option<Instance>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum WireChange {
    Put,
    Delete,
    Expire,
}

impl Answer {
    fn its_instance(self) -> Result<Entry, CallError> {
        self.instance.map(Instance::entry).ok_or_else(|| unreadable("the response has no instance"))
    }
}

impl Instance {
    fn entry(self) -> Entry {
        let value = value_of(&self.metadata, self.port);
        Entry(self.id, value, self.reg_rev, self.mod_rev)
    }
}

impl Response {
    fn update(self) -> Update {
        let revision = self.header.revision;
        if let Some(reset) = self.reset {
            let instances = reset.instances.into_iter().map(Instance::entry).collect();
            return Update::Reset { revision, instances, more: reset.more };
        }
        match self.events {
            None => Update::Progress { revision },
            Some(events) => {
                Update::Events { revision, events: events.events.into_iter().map(WireEvent::event).collect() }
            }
        }
    }
}

impl WireEvent {
    fn event(self) -> Event {
        let change = match self.kind {
            WireChange::Put => Change::Put,
            WireChange::Delete => Change::Delete,
            WireChange::Expire => Change::Expire,
        };
        Event { revision: self.revision, change, entry: self.instance.entry() }
    }
}

impl WireChanged {
    fn changed(self) -> Changed {
        Changed { event: self.event.event(), previous: self.previous.map(Instance::entry) }
    }
}

/// Proto3 JSON writes 64-bit numbers as strings, and readers accept both.
fn number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Either {
        Number(u64),
        Text(String),
    }
    match Either::deserialize(deserializer)? {
        Either::Number(number) => Ok(number),
        Either::Text(text) => text.parse().map_err(D::Error::custom),
    }
}
