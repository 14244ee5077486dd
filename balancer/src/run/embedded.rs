//! Runs a balancer without sockets inside another program, such as the simulation. It has the control task and one worker's
//! routes, pauses, picks, retries and counts. Its caller stands in for the connections to the instances.

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use balancer_http1::{Request, Response};
use futures_util::future::LocalBoxFuture;
use http::StatusCode;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::startup::{Common, Edges, build_control, open_when_ready, routing_state};
use crate::config::Config;
use crate::control::probe::Probes;
use crate::control::traffic;
use crate::http::context::RequestContext;
use crate::http::failure::{self, AttemptError};
use crate::http::select::{Selection, UpstreamSelector};
use crate::http::worker::Worker;
use crate::http::{deploy, pause};
use crate::pool::{Endpoint, UpstreamTls};
use crate::table::Table;
use crate::telemetry::request_info::ClientInfo;
use crate::upstream::error::ConnectError;
use crate::upstream::retry::{Fault, RequestBody};

const CLIENT: ClientInfo<'static> = ClientInfo {
    address: "192.0.2.1",
    peer: "192.0.2.1",
    protocol: "HTTP/1.1",
    scheme: "http",
    is_forwarded: false,
};

/// A running balancer.
pub struct Embedded {
    worker: Rc<Worker>,
    participant: flux_client::Participant,
    open: CancellationToken,
    stop_control: CancellationToken,
}

/// What has become of one attempt.
pub enum Attempt {
    /// The instance has responded with this status.
    Answered(StatusCode),
    /// Nothing listens at its address.
    Refused,
    /// It has closed the connection without a response.
    Broke,
    /// It has not responded within the response timeout.
    TimedOut,
}

/// Sends a request to an endpoint.
pub type Transmit<'a> = &'a dyn Fn(&Endpoint) -> LocalBoxFuture<'static, Attempt>;

impl Embedded {
    /// Starts the balancer's `tasks`, which need a local runtime.
    pub fn start(
        config: &Config,
        client: flux_client::Builder,
        prober: Arc<dyn Probes>,
        tasks: &mut JoinSet<()>,
    ) -> anyhow::Result<Embedded> {
        let common = Common::new(config, Arc::default(), Default::default());
        let edges = Edges { client, prober, tls: UpstreamTls::default(), open_ports: Box::new(|_, _| None) };
        let state_dir = super::state_dir::create(&config.state_dir)?;
        let (control, reporter) = build_control(
            config,
            state_dir.as_deref(),
            watch::channel(config.routes.clone()).1,
            edges,
            &common,
        )?;
        tasks.spawn(traffic::report(reporter.attempts.clone(), control.participant()));
        let shared = routing_state(config, reporter, control.discovery_status(), &common);
        tasks.spawn(open_when_ready(control.discovery_status(), shared.open.clone()));
        let balancer = Embedded {
            worker: Rc::new(Worker::new(&shared)),
            participant: control.participant(),
            open: shared.open,
            stop_control: CancellationToken::new(),
        };
        tasks.spawn_local(crate::server::run_timers(balancer.worker.clone()));
        tasks.spawn(Box::pin(control.run(balancer.stop_control.clone())));
        Ok(balancer)
    }

    /// Returns whether it would accept connections.
    pub fn is_open(&self) -> bool {
        self.open.is_cancelled()
    }

    /// Returns the table from which it picks.
    pub fn table(&self) -> Arc<Table> {
        self.worker.table.latest().table.clone()
    }

    /// Shuts down as on SIGTERM. `requests` completes when the open requests have ended.
    pub async fn shut_down(&self, requests: impl Future<Output = ()>) {
        self.participant.report(flux_client::Report::close);
        requests.await;
        self.stop_control.cancel();
        self.participant.leave().await;
    }

    /// Handles a request that has this HTTP/1.1 `head` and no body. The error is the status of the balancer's own reply.
    pub fn request<'a>(
        &'a self,
        head: &'a str,
        transmit: Transmit<'a>,
    ) -> LocalBoxFuture<'a, Result<StatusCode, StatusCode>> {
        Box::pin(async move {
            let mut request = Request::default();
            request.parse(head.as_bytes()).map_err(|_| StatusCode::BAD_REQUEST)?;
            let mut context = RequestContext::new(&self.worker, &request, &CLIENT);
            if context.route_error.is_some() {
                return Err(StatusCode::NOT_FOUND);
            }
            let result = forward(&mut context, &request, transmit).await;
            context.response_started(result.unwrap_or_else(|status| status));
            result
        })
    }
}

async fn forward(
    context: &mut RequestContext,
    request: &Request,
    transmit: Transmit<'_>,
) -> Result<StatusCode, StatusCode> {
    let mut selector = UpstreamSelector::new(context, &request.method);
    let mut selection = selector.first(context);
    loop {
        selection = match selection {
            Selection::Endpoint(endpoint) => {
                let (fault, detail) = match transmit(&endpoint).await {
                    Attempt::Answered(status) => {
                        let mut response = Response::default();
                        response.status = status;
                        context.metrics.response_received(&response);
                        deploy::classify(&response)
                            .into_iter()
                            .for_each(|seen| context.metrics.observe(seen));
                        return Ok(status);
                    }
                    Attempt::Refused => match failure::connect_failed(context, ConnectError::Refused) {
                        AttemptError::Upstream(fault, detail) => (fault, detail),
                        _ => return Err(StatusCode::BAD_GATEWAY),
                    },
                    Attempt::TimedOut => {
                        context.deliveries += 1;
                        (Fault::Timeout, "timed out".into())
                    }
                    Attempt::Broke => {
                        context.deliveries += 1;
                        (Fault::Broke, "closed the connection".into())
                    }
                };
                selector.after_failure(context, &endpoint, fault, &detail, RequestBody::None)
            }
            Selection::Queued => poll_fn(|cx| selector.poll_queue(cx, context)).await,
            Selection::Paused(service) => {
                let verdict = pause::wait(context, &service, (None, None), |_| Poll::Pending).await;
                context.join_deploy(request);
                selector.after_pause(context, verdict).expect("the client does not leave")
            }
            Selection::LocalReply(reply) => return Err(reply.status),
        };
    }
}
