//! Simulated balancers. Each has its own connections and makes the calls of a real one: it joins the roster, follows the
//! feed of all services, and acknowledges each new revision, or else twice a second.
//!
//! They skip the records in each message. The SDK would decode them, which takes minutes for 1,000 copies of a large
//! catalog. The intervals and timeouts are the SDK's.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use http::uri::PathAndQuery;
use proto::registry::v1 as pb;
use proto::registry::v1::{acknowledge_response::Result as Receipt, deploys_client::DeploysClient};
use tokio::{
    sync::{Semaphore, watch},
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tonic::{
    Request, Response, Status,
    client::Grpc,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use crate::registry::watchers::Reset;

/// The number of balancers that load the catalog at once. It bounds the data in transit.
pub(super) const STARTING_MAX: usize = 16;
/// The interval between acknowledgements when nothing changes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout of a call, and the silence after which a feed moves to another node.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The running balancers. They stop when this is dropped.
pub(super) struct Balancers {
    progress: watch::Sender<Progress>,
    _tasks: JoinSet<()>,
}

/// What all balancers have received.
#[derive(Default)]
struct Progress {
    /// The revision of each balancer, or 0 before its first catalog.
    revisions: Vec<u64>,
    first_catalog_millis: Vec<f64>,
    snapshots: usize,
    last_error: Option<String>,
}

impl Balancers {
    /// Starts `count` balancers in the background. `nodes` are the gRPC URLs.
    pub fn start(nodes: &[String], count: usize) -> Result<Balancers> {
        let progress = watch::Sender::new(Progress { revisions: vec![0; count], ..Progress::default() });
        let (starting, mut tasks) = (Arc::new(Semaphore::new(STARTING_MAX)), JoinSet::new());
        for nth in 0..count {
            let connect =
                |url: &String| anyhow::Ok((url.clone(), Endpoint::from_shared(url.clone())?.connect_lazy()));
            let balancer = Balancer {
                nth,
                nodes: nodes.iter().map(connect).collect::<Result<_>>()?,
                leader: AtomicUsize::new(0),
                position: watch::Sender::default(),
                progress: progress.clone(),
            };
            tasks.spawn(balancer.run(starting.clone()));
        }
        Ok(Balancers { progress, _tasks: tasks })
    }

    /// Waits until every balancer has received `revision`.
    pub async fn wait_for(&self, revision: u64, within: Duration) -> Result<()> {
        let mut changes = self.progress.subscribe();
        let all = changes.wait_for(|progress| progress.revisions.iter().all(|own| *own >= revision));
        if timeout(within, all).await.is_ok() {
            return Ok(());
        }
        let progress = self.progress.borrow();
        let behind = progress.revisions.iter().filter(|own| **own < revision).count();
        let error = progress.last_error.as_deref().unwrap_or("none");
        bail!("{behind} balancers do not have the current catalog after {within:?}; last error: {error}")
    }

    /// Returns the time that each balancer took from its first call to the end of its first snapshot.
    pub fn first_catalog_millis(&self) -> Vec<f64> {
        self.progress.borrow().first_catalog_millis.clone()
    }

    /// Returns the number of complete snapshots that the balancers have received.
    pub fn snapshots(&self) -> usize {
        self.progress.borrow().snapshots
    }
}

struct Balancer {
    nth: usize,
    /// The URL of each node, and a connection that opens on first use.
    nodes: Vec<(String, Channel)>,
    /// The index of the node that receives the calls.
    leader: AtomicUsize,
    position: watch::Sender<Position>,
    progress: watch::Sender<Progress>,
}

/// The end of the last whole step of a feed.
#[derive(Clone, Default)]
struct Position {
    cluster_id: String,
    revision: u64,
    history: String,
    cursor: String,
}

impl Balancer {
    async fn run(self, starting: Arc<Semaphore>) {
        let permit = starting.acquire().await;
        let begun = Instant::now();
        self.join().await;
        let release_permit = async {
            // This fails only if the sender is dropped, and `self` holds it.
            drop(self.position.subscribe().wait_for(|position| position.revision > 0).await);
            drop(permit);
        };
        tokio::join!(self.follow_feed(begun), release_permit, self.acknowledge());
    }

    fn id(&self) -> String {
        format!("simulated-{}", self.nth)
    }

    /// Makes one call to the leader. After a failure it pauses, turns to the next node and returns `None`.
    async fn call<T, F>(&self, send: impl FnOnce(Channel) -> F) -> Option<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let node = self.leader.load(Ordering::Relaxed);
        let error = match timeout(TIMEOUT, Box::pin(send(self.nodes[node].1.clone()))).await {
            Ok(Ok(response)) => return Some(response.into_inner()),
            Ok(Err(status)) => status.to_string(),
            Err(_) => format!("no response within {TIMEOUT:?}"),
        };
        // Another call may already have found the new leader.
        let _ = self.leader.compare_exchange(
            node,
            (node + 1) % self.nodes.len(),
            Ordering::Relaxed,
            Ordering::Relaxed,
        );
        self.pause_after(error).await;
        None
    }

    async fn pause_after(&self, error: String) {
        self.progress.send_modify(|progress| progress.last_error = Some(error));
        sleep(RETRY_PAUSE).await;
    }

    /// Sends the next calls to the leader that `header` names.
    fn follow_leader(&self, header: Option<&pb::ResponseHeader>) {
        let Some(leader) = header.and_then(|header| header.leader.as_ref()) else { return };
        if let Some(node) = self.nodes.iter().position(|(url, _)| url.ends_with(&leader.grpc)) {
            self.leader.store(node, Ordering::Relaxed);
        }
    }

    async fn join(&self) {
        loop {
            let request = pb::JoinRequest { id: self.id(), name: self.id(), service: String::new() };
            if let Some(response) =
                self.call(|channel| async move { DeploysClient::new(channel).join(request).await }).await
            {
                return self.follow_leader(response.header.as_ref());
            }
        }
    }

    async fn acknowledge(&self) {
        let (mut position, mut base_seq) = (self.position.subscribe(), 0);
        for seq in 1..=u64::MAX {
            let Position { cluster_id, revision, .. } = position.borrow_and_update().clone();
            let request = pb::AcknowledgeRequest {
                id: self.id(),
                cluster_id,
                revision,
                seq,
                base_seq,
                ..Default::default()
            };
            base_seq = 0;
            let response = self
                .call(|channel| async move { DeploysClient::new(channel).acknowledge(request).await })
                .await;
            let Some(response) = response else { continue };
            self.follow_leader(response.header.as_ref());
            match response.result() {
                Receipt::Accepted => {
                    base_seq = seq;
                    drop(timeout(KEEPALIVE_INTERVAL, position.changed()).await);
                }
                Receipt::NotJoined => self.join().await,
                Receipt::SendAll | Receipt::Unspecified => {}
            }
        }
    }

    /// Follows the feed of one node, and resumes on the next after a failure. The balancers are spread evenly over the nodes.
    async fn follow_feed(&self, begun: Instant) {
        for (_, channel) in self.nodes.iter().cycle().skip(self.nth % self.nodes.len()) {
            if let Err(error) = Box::pin(self.read_stream(channel.clone(), begun)).await {
                self.pause_after(format!("feed: {error:#}")).await;
            }
        }
    }

    async fn read_stream(&self, channel: Channel, begun: Instant) -> Result<()> {
        let Position { cluster_id, revision, history, cursor } = self.position.borrow().clone();
        let request = Request::new(pb::SyncRequest {
            cluster_id,
            after_revision: revision,
            history,
            cursor,
            participant: self.id(),
            ..pb::SyncRequest::default()
        });
        let mut client = Grpc::new(channel);
        timeout(TIMEOUT, client.ready()).await??;
        let path = PathAndQuery::from_static("/registry.v1.Tables/Sync");
        let opening = client.server_streaming(request, path, ProstCodec::<_, SyncResponse>::default());
        let mut messages = timeout(TIMEOUT, opening).await??.into_inner();
        let mut has_snapshot = false;
        loop {
            let message =
                timeout(TIMEOUT, messages.message()).await??.context("the node ended the stream")?;
            has_snapshot |= message.reset.is_some();
            if !message.continues && message.reset.as_ref().is_none_or(|reset| !reset.more) {
                self.end_step(message, std::mem::take(&mut has_snapshot), begun)?;
            }
        }
    }

    /// Records the position of the step that `message` ends.
    fn end_step(&self, message: SyncResponse, has_snapshot: bool, begun: Instant) -> Result<()> {
        let header = message.header.context("the message has no header")?;
        let has_advanced = self.position.send_if_modified(|position| {
            (position.cluster_id, position.history) = (header.cluster_id, message.history);
            if !message.cursor.is_empty() {
                position.cursor = message.cursor;
            }
            std::mem::replace(&mut position.revision, header.revision) < header.revision
        });
        if has_advanced || has_snapshot {
            self.progress.send_modify(|progress| {
                if std::mem::replace(&mut progress.revisions[self.nth], header.revision) == 0 {
                    progress.first_catalog_millis.push(begun.elapsed().as_secs_f64() * 1e3);
                }
                progress.snapshots += usize::from(has_snapshot);
            });
        }
        Ok(())
    }
}

/// [`pb::SyncResponse`] without the records, the settings and the rows.
#[derive(Clone, PartialEq, prost::Message)]
struct SyncResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<pb::ResponseHeader>,
    #[prost(message, optional, tag = "2")]
    reset: Option<Reset>,
    #[prost(bool, tag = "5")]
    continues: bool,
    #[prost(string, tag = "8")]
    cursor: String,
    #[prost(string, tag = "14")]
    history: String,
}
