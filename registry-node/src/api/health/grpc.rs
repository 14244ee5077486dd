//! The `grpc.health.v1` service. It reports readiness, for the whole server and for each of its services alike.

use std::{pin::Pin, time::Duration};

use futures_util::{Stream, StreamExt, stream};
use tokio::time::sleep;
use tonic::{Request, Response, Status};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus, health_server::Health,
};

use crate::api::{Api, input::quote, reflection::SERVICES, request::Connection};

/// The interval between the readiness checks of a watch.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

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
    service.is_empty() || SERVICES.contains(&service)
}

async fn readiness(api: &Api) -> ServingStatus {
    if api.gate.ready().await.is_ok() { ServingStatus::Serving } else { ServingStatus::NotServing }
}
