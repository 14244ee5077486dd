//! The `grpc.health.v1` service. It reports readiness, for the whole server and for each of its services alike.

use std::{pin::Pin, time::Duration};

use axum::{Router, extract};
use futures_util::{Stream, StreamExt, stream};
use proto::calls::{Call, Grant, Limit};
use tokio::time::sleep;
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse,
    health_check_response::ServingStatus,
    health_server::{Health, HealthServer},
};
use tower::util::MapRequest;

use crate::{
    api::{Api, reflection, request::within},
    http::{connection::Connection, input::quote},
};

/// The interval between the readiness checks of a watch.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum size of a request, which needs no token and holds only a service name.
const CHECK_BYTES_MAX: usize = 1 << 10;

const CHECK: Call = Call {
    grpc: Some("/grpc.health.v1.Health/Check"),
    rest: &[],
    label: None,
    is_legacy: false,
    grant: Grant::None,
    limit: Limit::None,
    compresses: false,
};

/// The methods of the service, which has no `.proto` file in this project.
pub static CALLS: [Call; 2] = [
    CHECK,
    Call {
        grpc: Some("/grpc.health.v1.Health/Watch"),
        label: Some("health_watch"),
        limit: Limit::Stream,
        ..CHECK
    },
];

/// Routes for [`CALLS`].
pub fn routes(api: &Api) -> Router<Api> {
    let service =
        HealthServer::new(api.clone()).max_decoding_message_size(CHECK_BYTES_MAX).accept_compressed(Gzip);
    let limits = api.limits.clone();
    let timed =
        MapRequest::new(service, move |request: extract::Request| request.map(|body| within(&limits, body)));
    CALLS
        .iter()
        .filter_map(|call| call.grpc)
        .fold(Router::new(), |router, path| router.route_service(path, timed.clone()))
}

#[tonic::async_trait]
impl Health for Api {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let service = request.into_inner().service;
        if !is_served(&service) {
            return Err(Status::not_found(format!(
                "unknown service {}: send an empty name",
                quote(&service)
            )));
        }
        Ok(Response::new(HealthCheckResponse { status: readiness(self).await.into() }))
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send>>;

    /// Sends the status and then each change. At shutdown it sends `NOT_SERVING` and ends.
    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let stop = Connection::of(request.extensions()).map(|via| via.stop.clone()).unwrap_or_default();
        let served = is_served(&request.get_ref().service);
        let changes = stream::unfold((self.clone(), None), move |(api, sent)| async move {
            loop {
                if sent.is_some() {
                    sleep(WATCH_INTERVAL).await;
                }
                let status = if served { readiness(&api).await } else { ServingStatus::ServiceUnknown };
                if sent != Some(status) {
                    return Some((status, (api, Some(status))));
                }
            }
        });
        let statuses =
            changes.take_until(stop.cancelled_owned()).chain(stream::iter([ServingStatus::NotServing]));
        Ok(Response::new(Box::pin(statuses.map(|status| Ok(HealthCheckResponse { status: status.into() })))))
    }
}

fn is_served(service: &str) -> bool {
    service.is_empty() || reflection::services().any(|name| name == service)
}

async fn readiness(api: &Api) -> ServingStatus {
    if api.gate.ready().await.is_ok() { ServingStatus::Serving } else { ServingStatus::NotServing }
}
