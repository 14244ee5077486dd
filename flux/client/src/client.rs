//! The client handle and its request methods.

mod backup;
mod barriers;
mod builder;
mod deploys;
mod tokens;
mod traffic;

use std::sync::Arc;
use std::time::Duration;

use proto::registry::v1 as wire;

pub use self::backup::Backup;
pub use self::barriers::{ParticipantInfo, ParticipantState};
pub use self::builder::{Builder, SLOW_CALL_TIMEOUT};
pub use self::tokens::{Identity, NewToken, TokenInfo};
pub use self::traffic::{
    AttemptTally, InstanceTraffic, ServiceTraffic, Traffic, TrafficPoint, TrafficQuery, TrafficSummary,
    VersionTraffic,
};
#[cfg(doc)]
use crate::Code;
use crate::keys::{self, Keys};
use crate::lock::Lock;
use crate::nodes::failover::Dispatcher;
use crate::nodes::leader_hint::Node;
use crate::nodes::transport::call::Call;
use crate::{
    Answer, Error, History, Instance, Member, NodeStatus, Pipeline, Registration, ServiceSummary, Status,
    Watch, WriteOptions,
};

/// The minimum timeout for membership changes. The registry allows them 30 s, because a node may need a snapshot.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(35);

/// A client of the registry.
///
/// Cloning is cheap. All clones share connections, the member list and the leader hint.
///
/// # Errors
///
/// A call fails over between nodes until [`Builder::call_timeout`] (5 s by default) elapses. It then returns the code
/// of a node's last failure, typically [`Code::Unavailable`] or [`Code::Timeout`]. Any call can also fail with
/// [`Code::InvalidArgument`] or [`Code::ResourceExhausted`]. Each method lists its other errors. An
/// [access error](crate::Error::is_access_error) is returned without waiting for the timeout.
///
/// Reads and heartbeats are retried freely. A write is retried only if the previous attempt certainly had no effect. If
/// a write fails and [`Error::had_no_effect`] is false, it may or may not have been applied.
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) dispatcher: Arc<Dispatcher>,
    /// The reason recorded for writes that do not specify one. May be empty.
    pub(crate) why: Arc<str>,
    keys: Arc<keys::Shared>,
}

impl Client {
    fn new(dispatcher: Dispatcher, why: Arc<str>) -> Client {
        let dispatcher = Arc::new(dispatcher);
        Client { keys: Arc::new(keys::Shared::new(&dispatcher)), dispatcher, why }
    }

    /// Creates a client with default settings. Connections are opened on first use.
    ///
    /// An endpoint has the form `http://host:port`, `https://host:port` or `host:port`. One string may hold several,
    /// separated by commas. One reachable node is enough, because the client discovers the others. For a token or a
    /// private CA, use [`Client::builder`] or [`Client::from_env`].
    ///
    /// # Errors
    ///
    /// [`Code::InvalidArgument`] if there is no endpoint or an endpoint is malformed.
    pub fn connect(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Result<Client, Error> {
        Client::builder(endpoints).build()
    }

    /// Returns a builder for a client with custom settings. See [`Client::connect`] for the endpoint format.
    pub fn builder(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Builder {
        Builder::new(endpoints.into_iter().map(Into::into).collect())
    }

    /// Returns a clone of this client that records `why` as the reason for its writes.
    ///
    /// The reason may be up to 256 bytes long. It appears in [`Client::history`].
    #[doc(alias = "with_reason")]
    pub fn because(&self, why: impl Into<Arc<str>>) -> Client {
        Client { why: why.into(), ..self.clone() }
    }

    /// Returns the key store.
    pub fn keys(&self) -> Keys {
        Keys::new(Arc::clone(&self.keys), Arc::clone(&self.why))
    }

    /// Returns the lock with the name `key`. If acquiring it creates the key, releasing it deletes the key. An existing
    /// key keeps its value.
    pub fn lock(&self, key: &str) -> Lock {
        Lock::new(self.keys(), key)
    }

    /// Registers `instance` and keeps it registered with a background task. See [`Registration`].
    ///
    /// Returns when the registry first acknowledges the registration. Retryable failures are retried indefinitely, so
    /// wrap the call in a timeout if startup must not wait for the registry.
    ///
    /// # Errors
    ///
    /// Only errors that are not retryable, such as [`Code::InvalidArgument`] for an invalid instance or an
    /// [access error](crate::Error::is_access_error).
    pub async fn register(&self, instance: Instance) -> Result<Registration, Error> {
        instance.check()?;
        let why = if self.why.is_empty() { "started" } else { &self.why };
        Registration::begin(Arc::clone(&self.dispatcher), instance, why).await
    }

    /// Lists the instances of `service`, or of all services for `None`. The read is linearizable.
    ///
    /// The list includes instances in every [`Status`], and is empty for an unknown service.
    pub async fn list(&self, service: Option<&str>) -> Result<Answer<Vec<Instance>>, Error> {
        let consistency = wire::Consistency::Linearizable.into();
        self.list_as(service, wire::ListRequest { consistency, ..Default::default() }).await
    }

    /// Like [`Client::list`], but reads the responding node's local state, which needs no leader. [`Answer::age`]
    /// indicates how stale the result may be.
    pub async fn list_stale(&self, service: Option<&str>) -> Result<Answer<Vec<Instance>>, Error> {
        let consistency = wire::Consistency::Stale.into();
        self.list_as(service, wire::ListRequest { consistency, ..Default::default() }).await
    }

    /// Lists the instances of `service`, or of all services for `None`, as of `revision`.
    ///
    /// # Errors
    ///
    /// - [`Code::Compacted`] if the responding node no longer has that revision.
    /// - [`Code::InvalidArgument`] if `revision` is 0 or in the future.
    pub async fn list_at(
        &self,
        service: Option<&str>,
        revision: u64,
    ) -> Result<Answer<Vec<Instance>>, Error> {
        if revision == 0 {
            // In the protocol, 0 selects the current revision.
            return Err(Error::invalid("invalid revision 0: revisions start at 1"));
        }
        self.list_as(service, wire::ListRequest { at_revision: revision, ..Default::default() }).await
    }

    /// Returns the most recent changes to the instance `id`. An unknown id has an empty history.
    ///
    /// `limit` is the maximum number of changes, up to 1000. 0 selects the default of 100. Each node keeps a bounded
    /// history in memory, so older changes may be missing: see [`History::compact_revision`].
    pub async fn history(&self, id: &str, limit: u32) -> Result<Answer<History>, Error> {
        let request = wire::HistoryRequest { id: id.to_owned(), limit, ..Default::default() };
        Ok(self.dispatcher.call(request).await?.map(Into::into))
    }

    /// Returns the instance `id`. The read is linearizable.
    ///
    /// # Errors
    ///
    /// [`Code::NotFound`] if the id is not registered.
    pub async fn get(&self, id: &str) -> Result<Answer<Instance>, Error> {
        let request = wire::GetRequest { id: id.to_owned(), ..Default::default() };
        self.dispatcher.call(request).await?.instance(|reply| reply.instance)
    }

    /// Lists the services and their instance counts. The read is linearizable.
    pub async fn services(&self) -> Result<Answer<Vec<ServiceSummary>>, Error> {
        let answer = self.dispatcher.call(wire::ListServicesRequest::default()).await?;
        Ok(answer.map(|reply| reply.services.into_iter().map(Into::into).collect()))
    }

    /// Registers `instance` once, replacing any record with the same id, and returns the stored record.
    ///
    /// No heartbeats are sent, so the instance expires after its TTL unless the caller renews it. Services should use
    /// [`Client::register`] instead.
    ///
    /// # Errors
    ///
    /// [`Code::Precondition`] if [`WriteOptions::expected_revision`] does not match.
    pub async fn put(&self, instance: &Instance, options: WriteOptions) -> Result<Answer<Instance>, Error> {
        instance.check()?;
        let request = self.dispatcher.register(instance, options, &self.why);
        self.dispatcher
            .write(|client, seq| wire::RegisterRequest { client, seq, ..request })
            .await?
            .instance(|reply| reply.instance)
    }

    /// Removes the instance `id`. The value is `false` if it was not registered.
    ///
    /// # Errors
    ///
    /// [`Code::Superseded`] if `reg_rev` is given and differs from the current [`Instance::reg_rev`].
    pub async fn deregister(&self, id: &str, reg_rev: Option<u64>) -> Result<Answer<bool>, Error> {
        let request = self.dispatcher.deregister(id, reg_rev.unwrap_or(0), &self.why);
        let answer = self.dispatcher.write(|client, seq| wire::DeregisterRequest { client, seq, ..request });
        Ok(answer.await?.map(|reply| reply.found))
    }

    /// Renews the lease of the instance `id`.
    ///
    /// `reg_rev` is the fencing token from [`Instance::reg_rev`], or 0 to renew the current registration. The value is
    /// `false` if the lease is lost, in which case the caller must register again.
    #[doc(alias = "keep_alive", alias = "renew")]
    pub async fn heartbeat(&self, id: &str, reg_rev: u64) -> Result<Answer<bool>, Error> {
        self.dispatcher.heartbeat(id, reg_rev, self.dispatcher.limit).await
    }

    /// Sets the status of the instance `id` and returns the updated record.
    ///
    /// # Errors
    ///
    /// - [`Code::NotFound`] if the id is not registered.
    /// - [`Code::Superseded`] if `reg_rev` is given and differs from the current [`Instance::reg_rev`].
    pub async fn set_status(
        &self,
        id: &str,
        status: Status,
        reg_rev: Option<u64>,
    ) -> Result<Answer<Instance>, Error> {
        let request = self.dispatcher.set_status(id, status, reg_rev.unwrap_or(0), &self.why);
        self.dispatcher
            .write(|client, seq| wire::SetStatusRequest { client, seq, ..request })
            .await?
            .instance(|reply| reply.instance)
    }

    /// Lists the nodes of the cluster, according to the responding node.
    pub async fn members(&self) -> Result<Answer<Vec<Member>>, Error> {
        Ok(self.dispatcher.call(wire::MembersRequest {}).await?.map(members))
    }

    /// Returns the status of the first configured endpoint that responds. To query a specific node, create a client
    /// with only that endpoint.
    pub async fn status(&self) -> Result<Answer<NodeStatus>, Error> {
        Ok(self.dispatcher.call(wire::StatusRequest {}).await?.map(Into::into))
    }

    /// Returns a client whose only endpoint is `member`, with this client's credentials and the given call timeout. Use it
    /// for the calls that address one node, such as [`Client::status`]. While a node is slow, `timeout` grows up to this
    /// client's [limit](Builder::call_timeout).
    ///
    /// # Errors
    ///
    /// [`Code::InvalidArgument`] if the member has no address, or none that is safe for this client's credentials. See
    /// [`Builder::token`].
    pub fn for_member(&self, member: &Member, timeout: Duration) -> Result<Client, Error> {
        let refused =
            |why| Error::invalid(format!("not contacting node {} at {}: {why}", member.id, member.rest));
        let advertised = Node::from_urls(&member.rest, &member.rest).ok_or_else(|| refused("invalid URL"))?;
        let node = self.dispatcher.nodes().direct_address_of(&advertised).map_err(refused)?;
        let dispatcher = self.dispatcher.sibling(node, timeout.min(builder::CALL_TIMEOUT_MAX));
        Ok(Client::new(dispatcher, Arc::clone(&self.why)))
    }

    /// Adds a node as a learner, which replicates the log but does not vote. Returns the new member list.
    ///
    /// Take `member` from the new node's [`NodeStatus::node`]. Like all membership changes, this call has a timeout of
    /// at least 35 s.
    ///
    /// # Errors
    ///
    /// [`Code::Precondition`] if the cluster rejects the change, for example because another one is in progress.
    pub async fn add_learner(&self, member: &Member) -> Result<Answer<Vec<Member>>, Error> {
        let Member { id, name, peer, grpc, rest, .. } = member.clone();
        let member = wire::Member { id, name, peer, grpc, rest, ..Default::default() };
        Ok(self.call_with_long_timeout(wire::AddLearnerRequest { member: Some(member) }).await?.map(members))
    }

    /// Promotes the learner `id` to a voter. Returns the new member list. The timeout is at least 35 s.
    ///
    /// # Errors
    ///
    /// [`Code::Precondition`] if the learner has not caught up yet.
    pub async fn promote(&self, id: u64) -> Result<Answer<Vec<Member>>, Error> {
        Ok(self.call_with_long_timeout(wire::PromoteRequest { id }).await?.map(members))
    }

    /// Removes the node `id` permanently. Returns the new member list. The timeout is at least 35 s.
    ///
    /// # Errors
    ///
    /// [`Code::Precondition`] if the cluster rejects the change, for example because it would lose quorum.
    pub async fn remove_member(&self, id: u64) -> Result<Answer<Vec<Member>>, Error> {
        Ok(self.call_with_long_timeout(wire::RemoveMemberRequest { id }).await?.map(members))
    }

    /// Transfers leadership to the node `to`, or to the most up-to-date voter for `None`.
    ///
    /// Returns when the old leader has stepped down. The new leader may take a moment longer to be elected. The timeout
    /// is at least 35 s.
    pub async fn transfer_leadership(&self, to: Option<u64>) -> Result<Answer<()>, Error> {
        let request = wire::TransferLeadershipRequest { to: to.unwrap_or(0) };
        Ok(self.call_with_long_timeout(request).await?.map(|_| ()))
    }

    /// Immediately expires the leases that mass-expiry protection is delaying, and returns their number.
    ///
    /// When many leases lapse at once, the leader suspects a network failure and delays their expiry. Call this only
    /// after confirming that the instances are gone.
    #[doc(alias = "force_expiry")]
    pub async fn release_leases(&self) -> Result<Answer<u64>, Error> {
        Ok(self.dispatcher.call(wire::ReleaseLeasesRequest {}).await?.map(|reply| reply.released))
    }

    /// Makes the first configured endpoint that responds take a Raft snapshot and purge the log entries that it covers.
    /// Returns the snapshot's last log index. The timeout is at least 35 s.
    ///
    /// To copy the catalog, use [`Client::backup`] instead.
    pub async fn take_snapshot(&self) -> Result<Answer<u64>, Error> {
        Ok(self.call_with_long_timeout(wire::SnapshotRequest {}).await?.map(|reply| reply.snapshot_index))
    }

    /// Starts downloading a backup of the whole catalog at one revision. The read is linearizable.
    ///
    /// Nodes are tried in turn until one starts sending. An interrupted download is not resumed.
    pub async fn backup(&self) -> Result<Backup, Error> {
        let chunks = self.dispatcher.backup().await?;
        Ok(Backup { chunks, limit: self.dispatcher.lengthen(self.dispatcher.limit) })
    }

    /// Watches `service`, or all services for `None`. See [`Watch`].
    ///
    /// The first update is at least as recent as every response that this client has received.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    #[doc(alias = "subscribe")]
    pub fn watch(&self, service: Option<&str>) -> Watch {
        Watch::begin(Arc::clone(&self.dispatcher), service.unwrap_or(""))
    }

    /// Creates a [`Pipeline`], which multiplexes writes and heartbeats on one gRPC stream.
    ///
    /// Each call creates a separate stream, so clone the result to share it between tasks.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    pub fn pipeline(&self) -> Pipeline {
        Pipeline::begin(Arc::clone(&self.dispatcher), Arc::clone(&self.why))
    }

    /// Lists `service` with the consistency and revision given in `options`.
    async fn list_as(
        &self,
        service: Option<&str>,
        options: wire::ListRequest,
    ) -> Result<Answer<Vec<Instance>>, Error> {
        let request = wire::ListRequest { service: service.unwrap_or("").to_owned(), ..options };
        let answer = self.dispatcher.call(request).await?;
        Ok(answer.map(|reply| reply.instances.into_iter().map(Into::into).collect()))
    }

    /// Makes a call with the longer timeout for membership changes and snapshots.
    async fn call_with_long_timeout<C: Call>(&self, call: C) -> Result<Answer<C::Reply>, Error> {
        self.dispatcher.call_with_timeout(call, self.dispatcher.limit.max(MEMBERSHIP_TIMEOUT)).await
    }
}

fn members(reply: wire::MembersResponse) -> Vec<Member> {
    reply.members.into_iter().map(Into::into).collect()
}
