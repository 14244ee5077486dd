//! The v1 gRPC API.

use std::pin::Pin;

use axum::{Router, body::Body, extract, http::Method, routing::post};
use futures_util::{FutureExt, Stream, StreamExt, stream};
use proto::registry::{
    v1 as pb,
    v1::{
        admin_server::{Admin, AdminServer},
        catalog_server::{Catalog, CatalogServer},
        registry_server::{Registry, RegistryServer},
    },
};
use registry_catalog::InstanceId;
use registry_core::registry::{Error, Member};
use tonic::{Request, Response, Status, Streaming, codec::CompressionEncoding::Gzip};
use tower::{ServiceExt as _, util::MapRequest};

use super::{
    Api, Handler, auth, convert, legacy, observe, paging, pipeline,
    request::{Connection, default_by, within},
    rest, watch,
};

type Reply<T> = Result<Response<T>, Status>;

/// Routes for all gRPC services, including the legacy one. The body timeout applies to every call except `Watch` and
/// `Pipeline`.
pub fn routes(api: &Api) -> Router<Api> {
    let bytes_max = api.limits.message_bytes_max;
    let registry = registry_server(api);
    let admin = AdminServer::new(api.clone()).max_decoding_message_size(bytes_max).accept_compressed(Gzip);
    let catalog =
        CatalogServer::new(api.clone()).max_decoding_message_size(bytes_max).accept_compressed(Gzip);
    let limit = api.limits.body_timeout;
    let timed = move |request: extract::Request| request.map(|body| within(limit, body));
    Router::new()
        .route("/registry.v1.Registry/Watch", post(watch::serve))
        .route_service("/registry.v1.Registry/Pipeline", registry.clone())
        .route_service("/registry.v1.Registry/{*call}", MapRequest::new(registry, timed))
        .route_service("/registry.v1.Catalog/{*call}", MapRequest::new(catalog, timed))
        .route_service("/registry.v1.Admin/{*call}", MapRequest::new(admin, timed))
        .route_service("/serviceregistry.ServiceRegistry/{*call}", MapRequest::new(legacy::grpc(api), timed))
}

/// Serves the calls that every instance makes without the router, and passes other requests to `router`. The calls go
/// through the same middleware and service either way.
pub fn with_direct_calls(api: Api, router: Handler) -> Handler {
    let server = registry_server(&api);
    Handler::new(move |request| {
        let path = request.uri().path();
        let name = path.strip_prefix("/registry.v1.Registry/").filter(|_| request.method() == Method::POST);
        if !matches!(name, Some("Register" | "Heartbeat" | "Deregister" | "SetStatus")) {
            return router.call(request);
        }
        let (call, server, limit) = (observe::grpc_operation(path), server.clone(), api.limits.body_timeout);
        let serve = move |request: extract::Request| {
            server
                .oneshot(request.map(|body| within(limit, body)))
                .map(|Ok(response)| response.map(Body::new))
        };
        observe::run(api.clone(), call, request, serve).boxed()
    })
}

fn registry_server(api: &Api) -> RegistryServer<Api> {
    RegistryServer::new(api.clone())
        .max_decoding_message_size(api.limits.message_bytes_max)
        .accept_compressed(Gzip)
}

#[tonic::async_trait]
impl Registry for Api {
    async fn register(&self, request: Request<pb::RegisterRequest>) -> Reply<pb::RegisterResponse> {
        let registry = auth::registry(request.extensions())?;
        let by = caller_of(&request);
        let pb::RegisterRequest { instance, expected_revision, by: named, why, client, seq } =
            request.into_inner();
        let spec = convert::spec(instance, &self.limits).map_err(|error| self.status(error))?;
        let caller = convert::caller(named, why, client, seq, by).map_err(|error| self.status(error))?;
        let answer = registry.register(spec, expected_revision, caller).await;
        let answer = answer.map_err(|error| self.status(error))?;
        let instance = Some(convert::instance(&answer.value));
        Ok(Response::new(pb::RegisterResponse { header: Some(convert::header(&answer.header)), instance }))
    }

    async fn heartbeat(&self, request: Request<pb::HeartbeatRequest>) -> Reply<pb::HeartbeatResponse> {
        let registry = auth::registry(request.extensions())?;
        let beats: Result<_, Error> = request.into_inner().beats.into_iter().map(convert::beat).collect();
        let beats = beats.map_err(|error| self.status(error))?;
        let answer = registry.heartbeat(beats).await.map_err(|error| self.status(error))?;
        Ok(Response::new(convert::heartbeat(answer)))
    }

    async fn deregister(&self, request: Request<pb::DeregisterRequest>) -> Reply<pb::DeregisterResponse> {
        let registry = auth::registry(request.extensions())?;
        let by = caller_of(&request);
        let pb::DeregisterRequest { id, reg_rev, by: named, why, client, seq } = request.into_inner();
        let id = InstanceId::new(id).map_err(|invalid| self.status(invalid))?;
        let caller = convert::caller(named, why, client, seq, by).map_err(|error| self.status(error))?;
        let answer = registry.deregister(id, convert::reg_rev(reg_rev), caller).await;
        let answer = answer.map_err(|error| self.status(error))?;
        let header = Some(convert::header(&answer.header));
        Ok(Response::new(pb::DeregisterResponse { header, found: answer.value }))
    }

    async fn set_status(&self, request: Request<pb::SetStatusRequest>) -> Reply<pb::SetStatusResponse> {
        let registry = auth::registry(request.extensions())?;
        let by = caller_of(&request);
        let pb::SetStatusRequest { id, status, reg_rev, by: named, why, client, seq } = request.into_inner();
        let id = InstanceId::new(id).map_err(|invalid| self.status(invalid))?;
        let status = convert::new_status(status).map_err(|error| self.status(error))?;
        let caller = convert::caller(named, why, client, seq, by).map_err(|error| self.status(error))?;
        let answer = registry.set_status(id, status, convert::reg_rev(reg_rev), caller).await;
        let answer = answer.map_err(|error| self.status(error))?;
        let instance = Some(convert::instance(&answer.value));
        Ok(Response::new(pb::SetStatusResponse { header: Some(convert::header(&answer.header)), instance }))
    }

    async fn list(&self, request: Request<pb::ListRequest>) -> Reply<pb::ListResponse> {
        let registry = auth::registry(request.extensions())?;
        let pb::ListRequest { service, consistency, min_revision, at_revision } = request.into_inner();
        let service = convert::service_filter(service).map_err(|error| self.status(error))?;
        let consistency = convert::consistency(consistency).map_err(|error| self.status(error))?;
        let answer = match at_revision {
            0 => registry.list(service, consistency, min_revision).await,
            revision => registry.list_at(service, revision).await,
        };
        let answer = answer.map_err(|error| self.status(error))?;
        let message = self.encoded(&registry, answer, convert::list).await;
        message.map(Response::new).map_err(|error| self.status(error))
    }

    async fn get(&self, request: Request<pb::GetRequest>) -> Reply<pb::GetResponse> {
        let registry = auth::registry(request.extensions())?;
        let pb::GetRequest { id, consistency, min_revision } = request.into_inner();
        let id = InstanceId::new(id).map_err(|invalid| self.status(invalid))?;
        let consistency = convert::consistency(consistency).map_err(|error| self.status(error))?;
        let answer = registry.get(id.clone(), consistency, min_revision).await;
        let answer = answer.map_err(|error| self.status(error))?;
        let not_found = || self.status(Error::NotFound { id: id.to_string() });
        let record = answer.value.ok_or_else(not_found)?;
        let instance = Some(convert::instance(&record));
        Ok(Response::new(pb::GetResponse { header: Some(convert::header(&answer.header)), instance }))
    }

    async fn history(&self, request: Request<pb::HistoryRequest>) -> Reply<pb::HistoryResponse> {
        let registry = auth::registry(request.extensions())?;
        let answer = rest::read_history(&registry, request.into_inner()).await;
        answer.map(|answer| Response::new(convert::history(answer))).map_err(|error| self.status(error))
    }

    async fn list_services(
        &self,
        request: Request<pb::ListServicesRequest>,
    ) -> Reply<pb::ListServicesResponse> {
        let registry = auth::registry(request.extensions())?;
        let pb::ListServicesRequest { consistency, min_revision } = request.into_inner();
        let consistency = convert::consistency(consistency).map_err(|error| self.status(error))?;
        let answer = registry.services(consistency, min_revision).await;
        answer.map(|answer| Response::new(convert::services(answer))).map_err(|error| self.status(error))
    }

    type PipelineStream = Pin<Box<dyn Stream<Item = Result<pb::PipelineResponse, Status>> + Send>>;

    async fn pipeline(
        &self,
        request: Request<Streaming<pb::PipelineRequest>>,
    ) -> Reply<Self::PipelineStream> {
        let registry = auth::registry(request.extensions())?;
        let by = caller_of(&request);
        let stop = Connection::of(request.extensions()).map(|via| via.stop.clone()).unwrap_or_default();
        let answers = pipeline::answers(self.clone(), &registry, request.into_inner(), by, stop);
        Ok(Response::new(Box::pin(answers.map_err(|error| self.status(error))?)))
    }

    type WatchStream = stream::Empty<Result<pb::WatchResponse, Status>>;

    /// Unreachable: `watch::serve` handles this method and sends pre-encoded messages.
    async fn watch(&self, _: Request<Streaming<pb::WatchRequest>>) -> Reply<Self::WatchStream> {
        Err(Status::unimplemented("Watch is served by a separate route"))
    }
}

#[tonic::async_trait]
impl Catalog for Api {
    async fn list_instances(
        &self,
        request: Request<pb::ListInstancesRequest>,
    ) -> Reply<pb::ListInstancesResponse> {
        let registry = auth::registry(request.extensions())?;
        let page = paging::list(self, &registry, request.into_inner(), Response::new).await;
        page.map_err(|error| Api::status(self, error))
    }

    async fn instance_history(
        &self,
        request: Request<pb::HistoryRequest>,
    ) -> Reply<pb::InstanceHistoryResponse> {
        let registry = auth::registry(request.extensions())?;
        let answer = rest::read_history(&registry, request.into_inner()).await;
        answer.map(convert::instance_history).map(Response::new).map_err(|error| self.status(error))
    }
}

#[tonic::async_trait]
impl Admin for Api {
    async fn status(&self, request: Request<pb::StatusRequest>) -> Reply<pb::StatusResponse> {
        let registry = auth::registry(request.extensions())?;
        let status = registry.status().map_err(|error| Api::status(self, error))?;
        Ok(Response::new(convert::node_status(&registry.header(), status)))
    }

    async fn members(&self, request: Request<pb::MembersRequest>) -> Reply<pb::MembersResponse> {
        let registry = auth::registry(request.extensions())?;
        let answer = registry.members();
        answer.map(|answer| Response::new(convert::members(answer))).map_err(|error| Api::status(self, error))
    }

    async fn add_learner(&self, request: Request<pb::AddLearnerRequest>) -> Reply<pb::MembersResponse> {
        let registry = auth::registry(request.extensions())?;
        let member: Result<Member, Error> = convert::new_member(request.into_inner().member);
        let member = member.map_err(|error| Api::status(self, error))?;
        let answer = registry.add_learner(member).await;
        answer.map(|answer| Response::new(convert::members(answer))).map_err(|error| Api::status(self, error))
    }

    async fn promote(&self, request: Request<pb::PromoteRequest>) -> Reply<pb::MembersResponse> {
        let registry = auth::registry(request.extensions())?;
        let answer = registry.promote(request.into_inner().id).await;
        answer.map(|answer| Response::new(convert::members(answer))).map_err(|error| Api::status(self, error))
    }

    async fn remove_member(&self, request: Request<pb::RemoveMemberRequest>) -> Reply<pb::MembersResponse> {
        let registry = auth::registry(request.extensions())?;
        let answer = registry.remove_member(request.into_inner().id).await;
        answer.map(|answer| Response::new(convert::members(answer))).map_err(|error| Api::status(self, error))
    }

    async fn transfer_leadership(
        &self,
        request: Request<pb::TransferLeadershipRequest>,
    ) -> Reply<pb::TransferLeadershipResponse> {
        let registry = auth::registry(request.extensions())?;
        let to = request.into_inner().to;
        let answer = registry.transfer((to != 0).then_some(to)).await;
        let answer = answer.map_err(|error| Api::status(self, error))?;
        let header = Some(convert::header(&answer.header));
        Ok(Response::new(pb::TransferLeadershipResponse { header }))
    }

    type BackupStream = Pin<Box<dyn Stream<Item = Result<pb::BackupResponse, Status>> + Send>>;

    async fn backup(&self, request: Request<pb::BackupRequest>) -> Reply<Self::BackupStream> {
        let registry = auth::registry(request.extensions())?;
        let stop = Connection::of(request.extensions()).map(|via| via.stop.clone()).unwrap_or_default();
        let answer = registry.backup().await.map_err(|error| Api::status(self, error))?;
        let data = rest::until_stopped(convert::backup(answer), &registry, stop).map(|piece| match piece {
            Ok(data) => Ok(pb::BackupResponse { data: data.into() }),
            Err(stopped) => Err(convert::status(&stopped, None)),
        });
        Ok(Response::new(Box::pin(data)))
    }

    async fn restore(&self, request: Request<pb::RestoreRequest>) -> Reply<pb::RestoreResponse> {
        let registry = auth::registry(request.extensions())?;
        let pb::RestoreRequest { instances, mode } = request.into_inner();
        let records = convert::restored(instances, &self.limits);
        let records = records.map_err(|error| Api::status(self, error))?;
        let mode = convert::restore_mode(mode).map_err(|error| Api::status(self, error))?;
        let answer = registry.restore(records, mode).await.map_err(|error| Api::status(self, error))?;
        Ok(Response::new(convert::restore(&answer)))
    }

    async fn snapshot(&self, request: Request<pb::SnapshotRequest>) -> Reply<pb::SnapshotResponse> {
        let registry = auth::registry(request.extensions())?;
        let answer = registry.snapshot().await.map_err(|error| Api::status(self, error))?;
        let header = Some(convert::header(&answer.header));
        Ok(Response::new(pb::SnapshotResponse { header, snapshot_index: answer.value }))
    }

    async fn release_leases(
        &self,
        request: Request<pb::ReleaseLeasesRequest>,
    ) -> Reply<pb::ReleaseLeasesResponse> {
        let registry = auth::registry(request.extensions())?;
        let answer = registry.release_leases();
        answer
            .map(|answer| Response::new(convert::released(answer)))
            .map_err(|error| Api::status(self, error))
    }
}

/// Returns the actor to record for a request that has no `by` field.
fn caller_of<T>(request: &Request<T>) -> String {
    default_by("grpc", Connection::of(request.extensions()).map(|via| via.peer.ip()))
}
