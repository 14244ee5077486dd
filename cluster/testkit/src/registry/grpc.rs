//! The fake registry's calls for instances and members.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::registry::v1 as wire;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming};
use wire::registry_server::Registry;

use super::node::{Answer, Node, gone, refused, unimplemented};

/// The progress interval of an idle stream. The API requires at least one message per second.
pub(super) const PROGRESS_EVERY: Duration = Duration::from_millis(200);

#[tonic::async_trait]
impl Registry for Node {
    async fn register(&self, request: Request<wire::RegisterRequest>) -> Answer<wire::RegisterResponse> {
        self.enter()?;
        let request = request.into_inner();
        self.note(request.client, request.seq);
        self.check_sequence()?;
        let instance = request.instance.unwrap_or_default();
        if let Some(expected) = request.expected_revision
            && expected != self.catalog.lock().instances.get(&instance.id).map_or(0, |held| held.mod_rev)
        {
            return Err(refused(tonic::Code::Aborted, "PRECONDITION", "precondition failed"));
        }
        let instance = self.catalog.store(instance, false);
        if self.settings().drop_register_responses {
            std::future::pending::<()>().await;
        }
        Ok(wire::RegisterResponse { header: self.header(), instance: Some(instance) }.into())
    }

    async fn heartbeat(&self, request: Request<wire::HeartbeatRequest>) -> Answer<wire::HeartbeatResponse> {
        self.enter()?;
        self.set(|settings| {
            settings.heartbeats_before_status_change =
                settings.heartbeats_before_status_change.saturating_sub(1)
        });
        let records = self.catalog.lock();
        let renewed = |beat: &wire::Beat| {
            records.instances.get(&beat.id).is_some_and(|i| beat.reg_rev == 0 || i.reg_rev == beat.reg_rev)
        };
        let result = |renewed| if renewed { wire::BeatResult::Renewed } else { wire::BeatResult::LeaseLost };
        let results = request.into_inner().beats.iter().map(|beat| result(renewed(beat)).into()).collect();
        drop(records);
        Ok(wire::HeartbeatResponse { header: self.header(), results }.into())
    }

    async fn deregister(
        &self,
        request: Request<wire::DeregisterRequest>,
    ) -> Answer<wire::DeregisterResponse> {
        self.enter()?;
        let request = request.into_inner();
        self.note(request.client, request.seq);
        let held = self.catalog.lock().instances.get(&request.id).map(|held| held.reg_rev);
        if request.reg_rev != 0 && held.is_some_and(|held| held != request.reg_rev) {
            return Err(refused(tonic::Code::FailedPrecondition, "SUPERSEDED", "superseded"));
        }
        let found = self.catalog.remove(&request.id, wire::event::Kind::Delete).is_some();
        Ok(wire::DeregisterResponse { header: self.header(), found }.into())
    }

    async fn set_status(&self, request: Request<wire::SetStatusRequest>) -> Answer<wire::SetStatusResponse> {
        self.enter()?;
        let request = request.into_inner();
        self.note(request.client.clone(), request.seq);
        self.check_sequence()?;
        if self.settings().heartbeats_before_status_change > 0 {
            return Err(refused(tonic::Code::ResourceExhausted, "DISK_FULL", "the disk is full"));
        }
        let instance = self.catalog.set_status(&request).ok_or_else(|| gone(&request.id))?;
        Ok(wire::SetStatusResponse { header: self.header(), instance: Some(instance) }.into())
    }

    async fn list(&self, request: Request<wire::ListRequest>) -> Answer<wire::ListResponse> {
        self.enter()?;
        let service = request.into_inner().service;
        let all = self.catalog.lock().instances.clone();
        let wanted = |i: &wire::Instance| service.is_empty() || i.service == service;
        let instances = all.into_values().filter(wanted).collect();
        Ok(wire::ListResponse { header: self.header(), instances }.into())
    }

    async fn get(&self, request: Request<wire::GetRequest>) -> Answer<wire::GetResponse> {
        self.enter()?;
        let id = request.into_inner().id;
        let instance = self.catalog.lock().instances.get(&id).cloned();
        let instance = instance.ok_or_else(|| gone(&id))?;
        Ok(wire::GetResponse { header: self.header(), instance: Some(instance) }.into())
    }

    async fn history(&self, _: Request<wire::HistoryRequest>) -> Answer<wire::HistoryResponse> {
        Err(unimplemented())
    }

    async fn list_services(
        &self,
        _: Request<wire::ListServicesRequest>,
    ) -> Answer<wire::ListServicesResponse> {
        self.enter()?;
        let mut services: BTreeMap<String, wire::ServiceSummary> = BTreeMap::new();
        for instance in self.catalog.lock().instances.values() {
            let summary = services.entry(instance.service.clone()).or_default();
            summary.name = instance.service.clone();
            summary.instances += 1;
            summary.up += u32::from(instance.status() != wire::instance::Status::Draining);
        }
        let services = services.into_values().collect();
        Ok(wire::ListServicesResponse { header: self.header(), services }.into())
    }

    type PipelineStream = ReceiverStream<Result<wire::PipelineResponse, Status>>;

    async fn pipeline(
        &self,
        requests: Request<Streaming<wire::PipelineRequest>>,
    ) -> Answer<Self::PipelineStream> {
        self.enter()?;
        let (out, stream) = mpsc::channel(64);
        tokio::spawn(self.clone().serve_pipeline(requests.into_inner(), out));
        Ok(ReceiverStream::new(stream).into())
    }

    type WatchStream = ReceiverStream<Result<wire::WatchResponse, Status>>;

    async fn watch(&self, request: Request<Streaming<wire::WatchRequest>>) -> Answer<Self::WatchStream> {
        self.enter()?;
        let mut requests = request.into_inner();
        let Some(wire::watch_request::Kind::Open(open)) = requests.message().await?.and_then(|r| r.kind)
        else {
            return Err(Status::invalid_argument("open first"));
        };
        if self.is_behind(&open.cluster_id, open.min_revision) {
            return Err(Status::unavailable("the node is behind min_revision"));
        }
        let (out, messages) = mpsc::channel(4);
        tokio::spawn(stream(self.clone(), open, out));
        Ok(ReceiverStream::new(messages).into())
    }
}

impl Node {
    pub(super) async fn instance_history(
        self,
        _: wire::HistoryRequest,
    ) -> Answer<wire::InstanceHistoryResponse> {
        let change = |wire::Event { revision, kind, instance, .. }| wire::HistoryChange {
            event: Some(wire::HistoryEvent { revision, kind, instance, cause: None }),
            previous: None,
        };
        let changes = self.catalog.lock().history.iter().cloned().map(change).collect();
        Ok(wire::InstanceHistoryResponse { header: self.header(), changes, ..Default::default() }.into())
    }

    pub(super) async fn status(self, _: wire::StatusRequest) -> Answer<wire::StatusResponse> {
        self.enter()?;
        let settings = self.settings();
        let leads = settings.leader.is_some_and(|leader| leader.rest == self.url());
        let role = if leads { wire::member::Role::Leader } else { wire::member::Role::Follower };
        let (grpc, rest) = (self.url(), self.url());
        let status = wire::StatusResponse {
            header: self.header(),
            name: format!("node-{}", settings.id),
            node: Some(wire::Member { id: settings.id, grpc, rest, ..Default::default() }),
            role: role.into(),
            ready: true,
            ..Default::default()
        };
        Ok(status.into())
    }

    pub(super) async fn members(self, _: wire::MembersRequest) -> Answer<wire::MembersResponse> {
        self.enter()?;
        Ok(wire::MembersResponse { header: self.header(), members: self.settings().members }.into())
    }

    pub(super) async fn add_learner(self, _: wire::AddLearnerRequest) -> Answer<wire::MembersResponse> {
        Err(refused(tonic::Code::FailedPrecondition, "REFUSED", "it has another address: replace it"))
    }

    pub(super) async fn release_leases(
        self,
        _: wire::ReleaseLeasesRequest,
    ) -> Answer<wire::ReleaseLeasesResponse> {
        self.enter()?;
        if self.settings().drop_release_responses {
            std::future::pending::<()>().await;
        }
        Ok(wire::ReleaseLeasesResponse { header: self.header(), released: 0 }.into())
    }
}

async fn stream(node: Node, open: wire::WatchOpen, out: mpsc::Sender<Result<wire::WatchResponse, Status>>) {
    let token = node.settings().token;
    let (mut cluster_id, mut after) = (open.cluster_id, Some(open.after_revision).filter(|after| *after > 0));
    loop {
        let message = node.next_message(&cluster_id, after, &open.service, PROGRESS_EVERY).await;
        let (header, settings) = (message.header.clone().unwrap_or_default(), node.settings());
        (cluster_id, after) = (header.cluster_id, Some(header.revision));
        if settings.token != token
            || settings.foreign_responses.is_some()
            || out.send(Ok(message)).await.is_err()
        {
            return;
        }
    }
}
