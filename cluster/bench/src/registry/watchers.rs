//! Lightweight watch clients, which decode only the fields that are measured.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use flux_records::history::{HISTORY_HEADER, NO_HISTORY};
use flux_records::internal::{PARTICIPANT, WATCHER_HEADER};
use futures_util::Stream;
use http::uri::PathAndQuery;
use prost::Message as _;
use proto::registry::v1 as pb;
use tokio::{task::JoinSet, time::Instant};
use tokio_util::sync::DropGuard;
use tonic::{Request, Status, Streaming, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

use super::nodes::{Unary, instance};
use crate::{etcd, net::open_stream, report::quantile};

/// Watchers per connection. They share connections, as watchers behind a proxy do.
pub(super) const PER_CONNECTION: usize = 50;

/// The send and acknowledgement time of each write, in microseconds since the start of the run.
#[derive(Clone, Debug)]
struct WriteTimes {
    begun: Instant,
    sent: Arc<[AtomicU64]>,
    acknowledged: Arc<[AtomicU64]>,
}

impl WriteTimes {
    /// Creates the timestamps for `writes` writes.
    fn new(writes: usize) -> Self {
        let blank = || (0..writes).map(|_| AtomicU64::new(0)).collect();
        Self { begun: Instant::now(), sent: blank(), acknowledged: blank() }
    }

    fn now(&self) -> u64 {
        // Add 1, because zero means unset.
        self.begun.elapsed().as_micros() as u64 + 1
    }

    /// Returns the delay of each event in milliseconds, from sending the write and from its acknowledgement. An event
    /// that arrived before the acknowledgement counts as zero.
    fn lags(&self, arrivals: &[(u32, u64)]) -> (Vec<f64>, Vec<f64>) {
        let since = |marks: &[AtomicU64]| {
            let lag = |(nth, at): &(u32, u64)| {
                let mark = marks.get(*nth as usize).map_or(0, |mark| mark.load(Ordering::Relaxed));
                (mark > 0).then(|| at.saturating_sub(mark) as f64 / 1e3)
            };
            arrivals.iter().filter_map(lag).collect()
        };
        (since(&self.sent), since(&self.acknowledged))
    }
}

/// A message on a watch stream.
#[derive(Debug)]
pub(super) enum WatchMessage {
    /// The watch restarts from a snapshot.
    Reset,
    /// Events, identified by the numbers of their writes.
    Events(Vec<u32>),
    /// There are no new events up to this revision.
    Progress(u64),
}

/// A watch of all services.
#[derive(Debug)]
pub(super) struct Watch {
    messages: Streaming<Response>,
    _requests: DropGuard,
}

/// Returns the request stream of a watch, which stays open until the guard is dropped.
fn requests(open: pb::WatchOpen) -> (Request<impl Stream<Item = pb::WatchRequest>>, DropGuard) {
    open_stream(pb::WatchRequest { kind: Some(pb::watch_request::Kind::Open(open)) })
}

impl Watch {
    /// Opens a watch at the current revision and reads the initial snapshot.
    pub async fn open(channel: &Channel) -> Result<Self> {
        let mut watch = Self::begin(channel, String::new(), 0).await?;
        let first =
            watch.messages.message().await.context("the watch has ended")?.context("the watch has ended")?;
        let mut reset = first.reset.context("a watch without a revision must begin with a reset")?;
        while reset.more {
            let next = watch.messages.message().await.context("the watch has ended")?;
            reset = next.and_then(|next| next.reset).context("the snapshot is incomplete")?;
        }
        Ok(watch)
    }

    /// Opens a watch after the revision in `from`, without reading any message.
    pub async fn resume(channel: &Channel, from: &pb::ResponseHeader) -> Result<Self> {
        Self::begin(channel, from.cluster_id.clone(), from.revision).await
    }

    async fn begin(channel: &Channel, cluster_id: String, after_revision: u64) -> Result<Self> {
        let mut grpc = Grpc::new(channel.clone()).max_decoding_message_size(64 << 20);
        grpc.ready().await?;
        let watcher = "bench".into();
        let open = pb::WatchOpen { watcher, cluster_id, after_revision, ..pb::WatchOpen::default() };
        let (mut requests, guard) = requests(open);
        // The node does the same work as for a balancer.
        requests.metadata_mut().insert(WATCHER_HEADER, PARTICIPANT.parse()?);
        requests.metadata_mut().insert(HISTORY_HEADER, NO_HISTORY.parse()?);
        let path = PathAndQuery::from_static("/registry.v1.Registry/Watch");
        let codec = ProstCodec::<pb::WatchRequest, Response>::default();
        let response = grpc.streaming(requests, path, codec).await.context("the node rejected the watch")?;
        Ok(Self { messages: response.into_inner(), _requests: guard })
    }

    /// Returns the next message.
    pub async fn next(&mut self) -> Result<WatchMessage> {
        let message =
            self.messages.message().await.context("the watch has ended")?.context("the watch has ended")?;
        Ok(match message {
            Response { reset: Some(_), .. } => WatchMessage::Reset,
            Response { events: Some(Events { events }), .. } => {
                let number = |event: &Event| event.instance.as_ref()?.version.parse().ok();
                WatchMessage::Events(events.iter().filter_map(number).collect())
            }
            response => WatchMessage::Progress(response.header.map_or(0, |header| header.revision)),
        })
    }
}

/// A watch of flux or etcd.
pub(super) trait Watcher: Send + 'static {
    /// Returns the numbers of the writes in the next message. Fails if the watch has ended or has missed events.
    fn next_writes(&mut self) -> impl Future<Output = Result<Vec<u32>>> + Send;
}

impl Watcher for Watch {
    async fn next_writes(&mut self) -> Result<Vec<u32>> {
        match self.next().await? {
            WatchMessage::Events(numbers) => Ok(numbers),
            WatchMessage::Progress(_) => Ok(Vec::new()),
            WatchMessage::Reset => bail!("the watcher has fallen behind the event history"),
        }
    }
}

impl Watcher for etcd::Watch {
    async fn next_writes(&mut self) -> Result<Vec<u32>> {
        Ok(self.next_versions().await?.filter_map(|version| version.parse().ok()).collect())
    }
}

/// A client that stores instance records in flux or etcd.
pub(super) trait Writer: Clone + Send + 'static {
    fn write(&mut self, instance: pb::Instance) -> impl Future<Output = Result<(), Status>> + Send;
}

impl Writer for Unary {
    async fn write(&mut self, instance: pb::Instance) -> Result<(), Status> {
        self.put(instance).await
    }
}

impl Writer for etcd::Client {
    async fn write(&mut self, instance: pb::Instance) -> Result<(), Status> {
        self.put(format!("{}/{}", instance.service, instance.id).into_bytes(), instance.encode_to_vec()).await
    }
}

/// The events that the watchers received during one series of writes.
#[derive(Debug, Default)]
pub(super) struct Received {
    /// The number of acknowledged writes.
    pub acknowledged: usize,
    /// The number of failed writes, for which no event is expected.
    pub failed: usize,
    /// The number of events received, over all watchers.
    pub events: usize,
    /// The number of those events that arrived within a second of sending the write.
    pub in_time: usize,
    /// Milliseconds from sending the write to receiving the event.
    pub since_sent: Vec<f64>,
    /// Milliseconds from the write's acknowledgement to the event. The leader acknowledges a write once it is committed
    /// and applied.
    pub since_acknowledged: Vec<f64>,
}

impl Received {
    /// Formats the p50 and p99 of both delays.
    pub fn describe(&self) -> String {
        format!(
            "from the acknowledgement p50 {:.2} ms p99 {:.2} ms; from sending the write p50 {:.2} ms p99 {:.2} ms",
            quantile(&self.since_acknowledged, 0.5),
            quantile(&self.since_acknowledged, 0.99),
            quantile(&self.since_sent, 0.5),
            quantile(&self.since_sent, 0.99),
        )
    }
}

/// Time after the last write for its event to reach the watchers.
const DRAIN: Duration = Duration::from_secs(5);

/// Sends `per_second` writes per second for `duration`, and returns what `watches` received.
pub(super) async fn follow(
    watches: Vec<impl Watcher>,
    writers: Vec<impl Writer>,
    per_second: u64,
    duration: Duration,
) -> Result<Received> {
    let writes = (per_second as f64 * duration.as_secs_f64()) as usize;
    let clock = WriteTimes::new(writes);
    let deadline = Instant::now() + duration + DRAIN;
    let mut watching = JoinSet::new();
    for mut watch in watches {
        let clock = clock.clone();
        // Closing a watch would delay the last events of the others, so all stay open until the end.
        watching.spawn(async move { (collect(&mut watch, clock, writes, deadline).await, watch) });
    }
    let failed = pace(writers, &clock, writes, per_second).await?;
    let mut received = Received { acknowledged: writes - failed, failed, ..Received::default() };
    for (arrivals, _watch) in watching.join_all().await {
        let (sent, acknowledged) = clock.lags(&arrivals);
        received.events += sent.len();
        received.in_time += sent.iter().filter(|lag| **lag <= 1_000.0).count();
        received.since_sent.extend(sent);
        received.since_acknowledged.extend(acknowledged);
    }
    Ok(received)
}

/// Returns the write number and arrival time of each event, once all have arrived or the deadline has passed.
async fn collect(
    watch: &mut impl Watcher,
    clock: WriteTimes,
    writes: usize,
    deadline: Instant,
) -> Vec<(u32, u64)> {
    let mut arrivals = Vec::with_capacity(writes);
    let mut timeout = pin!(tokio::time::sleep_until(deadline));
    while arrivals.len() < writes {
        tokio::select! {
            numbers = watch.next_writes() => {
                // After an error, the remaining events count as missed.
                let Ok(numbers) = numbers else { break };
                let now = clock.now();
                arrivals.extend(numbers.into_iter().map(|nth| (nth, now)));
            }
            () = &mut timeout => break,
        }
    }
    arrivals
}

/// The number of distinct instances that are written in rotation.
const INSTANCES: u64 = 1_000;

/// Sends `writes` writes at a fixed rate without waiting for responses. Returns the number that failed.
async fn pace(
    writers: Vec<impl Writer>,
    clock: &WriteTimes,
    writes: usize,
    per_second: u64,
) -> Result<usize> {
    let mut calls = JoinSet::new();
    let begun = Instant::now();
    for (nth, writer) in (0..writes).zip(writers.iter().cycle()) {
        tokio::time::sleep_until(begun + Duration::from_secs_f64(nth as f64 / per_second as f64)).await;
        let (clock, mut writer) = (clock.clone(), writer.clone());
        calls.spawn(async move {
            let mut instance = instance(nth as u64 % INSTANCES);
            instance.version = nth.to_string();
            if let Some(sent) = clock.sent.get(nth) {
                sent.store(clock.now(), Ordering::Relaxed);
            }
            let answered = writer.write(instance).await;
            if let (Ok(()), Some(at)) = (&answered, clock.acknowledged.get(nth)) {
                at.store(clock.now(), Ordering::Relaxed);
            }
            answered
        });
    }
    let mut failed = 0;
    while let Some(answered) = calls.join_next().await {
        failed += usize::from(answered.context("a writer task panicked")?.is_err());
    }
    Ok(failed)
}

#[derive(Clone, PartialEq, prost::Message)]
struct Response {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(message, optional, tag = "2")]
    reset: Option<Reset>,
    #[prost(message, optional, tag = "3")]
    events: Option<Events>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Header {
    #[prost(uint64, tag = "4")]
    revision: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Reset {
    #[prost(bool, tag = "2")]
    pub more: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Events {
    #[prost(message, repeated, tag = "1")]
    events: Vec<Event>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Event {
    #[prost(message, optional, tag = "3")]
    instance: Option<Instance>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Instance {
    #[prost(string, tag = "10")]
    version: String,
}
