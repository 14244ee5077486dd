//! The TCP proxy: connects a client to an endpoint and relays bytes, for a `tcp` listener or a passed-through TLS name.
//!
//! A connection takes the place of a request. It has a route and a [`RequestContext`], so picking, the queue, connect
//! retries, pauses, barriers, metrics and the access log work as they do for HTTP.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use balancer_http1::Request;
use http::{Method, StatusCode};
use ppp::v2::{Builder, Command, Protocol, Version};
use socket2::{SockRef, TcpKeepalive};
use tokio::time::Instant;

use self::relay::{PROBE_INTERVAL, Relay};
use crate::attempts::Observed;
use crate::http::context::RequestContext;
use crate::http::failure::{self, AttemptError};
use crate::http::select::{Selection, UpstreamSelector};
use crate::http::stream_drain::{Phase, StreamDrain, StreamKind, TcpActivity};
use crate::http::worker::Worker;
use crate::http::{burst, local_reply, pause};
use crate::net::acceptor::TcpClient;
use crate::net::socket::Socket;
use crate::pool::Endpoint;
use crate::route::tcp::{OnRemoval, TcpTarget};
use crate::telemetry::access::reason::Reason;
use crate::telemetry::request_info::ClientInfo;
use crate::upstream::retry::RequestBody;

mod held;
mod relay;

/// How long a connection waits for its route. A reload changes the listeners a moment before it publishes the routes.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(2);
const ROUTE_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// The unanswered keepalive probes that end a connection. A client gets more, because its network may be a mobile one.
const ENDPOINT_PROBES: u32 = 3;
const CLIENT_PROBES: u32 = 19;

/// Serves one connection until it ends.
pub async fn serve(worker: Rc<Worker>, client: TcpClient) {
    let TcpClient { mut socket, target, source, destination, server_name, already_read } = client;
    let address = source.ip().to_canonical().to_string();
    let protocol = if server_name.is_some() { "TLS" } else { "TCP" };
    let info = ClientInfo { address: &address, peer: &address, protocol, scheme: "tcp", is_forwarded: false };
    let Some(mut context) = open_context(&worker, &target, &info, destination, server_name.as_deref()).await
    else {
        return worker.count_rejection(Reason::NoRoute);
    };
    if worker.readiness.is_out() && !target.is_private() {
        worker.readiness.note_visit(std::time::Instant::now());
    }
    context.visit = (!target.is_private()).then(|| worker.visits.stream());
    if !local_reply::admits_address(&mut context, &info) {
        return context.response_started(StatusCode::FORBIDDEN);
    }
    let Some((mut upstream, endpoint)) = connect(&mut context, &socket, source).await else { return };
    context.response_started(StatusCode::OK);
    context.release_pools();
    let header = if target.sends_proxy_protocol { proxy_header(source, destination) } else { Vec::new() };
    let mut relay = Relay::new(&worker, header, already_read, target.idle_timeout);
    prepare(&socket, CLIENT_PROBES);
    prepare(&upstream, ENDPOINT_PROBES);
    let mut drain = StreamDrain::new(&context, StreamKind::Tcp(TcpActivity::new(crate::clock::now())));
    let reason = {
        let connected = crate::clock::now();
        endpoint.connections.record_open(connected);
        let (mut busy, idle_timer) = (None, worker.deadlines.add());
        let idle_time = context.local.table.routes.reconnect_after();
        let mut removal = pin!(removal(&worker, &target, &endpoint));
        poll_fn(|cx| {
            if removal.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Some(Reason::Removed));
            }
            let ended = relay.poll(cx, &mut socket, &mut upstream);
            if context.deploy.is_some() {
                match relay.bytes() {
                    (_, 1..) => context.metrics.observe(Observed::Succeeded),
                    // A client that has sent nothing may only have checked the port.
                    (0, 0) if ended.is_ready() && !relay.endpoint_ended_first() => {}
                    _ if ended.is_ready() => context.metrics.observe(Observed::Refused),
                    _ => context.observe_silence(cx, connected),
                }
            }
            // This follows the relay, so that a query that has just arrived keeps its connection.
            if ended.is_pending() {
                if let StreamKind::Tcp(activity) = &mut drain.kind {
                    activity.observe(relay.bytes(), relay.is_answered(), crate::clock::now());
                    // The endpoint's drain needs to know this at its start, before this task hears of it.
                    let is_busy = match activity.idle_for(idle_time) {
                        Some(at) if idle_timer.poll(cx, at).is_pending() => true,
                        // An expired timer would wake the task on every tick.
                        idle_at => {
                            idle_timer.clear();
                            idle_at.is_none()
                        }
                    };
                    if is_busy != busy.is_some() {
                        busy = is_busy.then(|| endpoint.connections.count_busy());
                    }
                }
                // A byte stream has no boundary to wait for.
                if drain.phase(cx, &context) != Phase::Open {
                    return Poll::Ready(Some(Reason::Drained));
                }
            }
            ended
        })
        .await
    };
    let must_reset = reason == Some(Reason::Drained) && drain.record_end(&mut context);
    if !must_reset && !relay.is_broken() {
        socket.set_reset_on_close(false);
        upstream.set_reset_on_close(false);
    }
    reason.into_iter().for_each(|reason| context.set_reason(reason));
    let (from_client, to_client) = relay.bytes();
    context.set_body_bytes(from_client, to_client);
}

/// Makes one side of a connection end as a direct connection would. Each peer's own keepalive probes reach only the
/// balancer, which must therefore find out whether the other peer still exists.
fn prepare(socket: &Socket, probes: u32) {
    let keepalive =
        TcpKeepalive::new().with_time(PROBE_INTERVAL).with_interval(PROBE_INTERVAL).with_retries(probes);
    // If this fails, only `idleTimeout` ends the connection of a peer that has vanished.
    let _ = SockRef::from(&*socket.tcp()).set_tcp_keepalive(&keepalive);
    socket.set_reset_on_close(true);
}

/// Starts the telemetry of a connection, which describes it as a CONNECT request for `destination`.
async fn open_context(
    worker: &Rc<Worker>,
    target: &TcpTarget,
    client: &ClientInfo<'_>,
    destination: SocketAddr,
    server_name: Option<&str>,
) -> Option<RequestContext> {
    let (mut request, host) = (Request::default(), server_name.map(|name| (&b"host"[..], name.as_bytes())));
    request.set_parts(Method::CONNECT, destination.to_string().as_bytes(), false, host.into_iter()).ok()?;
    let until = Instant::now() + ROUTE_TIMEOUT;
    while Instant::now() < until {
        let local = worker.table.latest();
        if let Some(index) = local.table.routes.tcp_route(&target.route) {
            return Some(RequestContext::on_route(worker, local, Ok(index), &request, client));
        }
        tokio::time::sleep(ROUTE_CHECK_INTERVAL).await;
    }
    None
}

/// Connects to an endpoint without reading from the `client`, because in many protocols the server speaks first. Only a
/// failed connect is retried.
async fn connect(
    context: &mut RequestContext,
    client: &Socket,
    source: SocketAddr,
) -> Option<(Socket, Arc<Endpoint>)> {
    let mut selector = UpstreamSelector::new(context, &Method::CONNECT);
    let mut selection = selector.first(context);
    loop {
        selection = match selection {
            Selection::Endpoint(endpoint) => {
                let connect = async || context.worker.upstreams.connect_tcp(&endpoint).await;
                let is_in_burst = burst::affects(&context.worker, &endpoint);
                let connected = if is_in_burst {
                    Box::pin(burst::connect(context, &endpoint, connect)).await
                } else {
                    connect().await
                };
                match connected.map_err(|error| failure::connect_failed(context, error)) {
                    Ok(mut upstream) => {
                        if is_in_burst {
                            upstream.confirm_first_segment();
                        }
                        context.connected();
                        context.metrics.connection_accepted();
                        return Some((upstream, endpoint));
                    }
                    Err(AttemptError::Upstream(fault, detail)) => {
                        selector.after_failure(context, &endpoint, fault, &detail, RequestBody::None)
                    }
                    Err(_) => return None,
                }
            }
            Selection::Queued => poll_fn(|cx| selector.poll_queue(cx, context)).await,
            Selection::Paused(service) => {
                // A client that has sent data before its FIN may still be waiting for the response.
                let has_left =
                    |_: &mut Context<'_>| match client.has_received_end() && !client.has_unread_data() {
                        true => Poll::Ready(()),
                        false => Poll::Pending,
                    };
                let (since, draining_slot) = (Instant::now(), held::draining_slot(context, selector.tried()));
                let verdict = tokio::select! {
                    biased;
                    slot = draining_slot => {
                        let endpoint = slot.endpoint().clone();
                        context.was_held(since.elapsed());
                        context.start_attempt(slot);
                        selection = Selection::Endpoint(endpoint);
                        continue;
                    }
                    verdict = pause::wait(context, &service, (Some(source.ip()), None), has_left) => verdict,
                };
                let next = selector.after_pause(context, verdict);
                next.or_else(|| {
                    context.set_reason(Reason::ClientLeft);
                    None
                })?
            }
            Selection::LocalReply(reply) => {
                context.response_started(reply.status);
                return None;
            }
        };
    }
}

/// Returns once the route no longer selects the instance of `endpoint`, if [`OnRemoval`] then closes its connections.
async fn removal(worker: &Worker, target: &TcpTarget, endpoint: &Endpoint) {
    if target.on_removal == OnRemoval::Drain {
        return std::future::pending().await;
    }
    let mut changes = worker.table_changes.subscribe();
    let is_selected = || {
        let latest = worker.table.latest();
        let table = &latest.table;
        // A reload that removes the listener leaves its connections alone.
        let Some(route) = table.routes.tcp_route(&target.route) else { return true };
        let Some(selector) = table.routes.get(route).targets(0).next().map(|it| it.selector) else {
            return true;
        };
        if !target.closes_on_removal(table.routes.selector(selector).tag.as_deref()) {
            return true;
        }
        let pool = table.pool(selector, table);
        pool.index_of(endpoint.id_hash)
            .is_some_and(|n| pool.entries()[n].endpoint.address == endpoint.address)
    };
    while is_selected() && changes.changed().await.is_ok() {}
}

/// Returns a version 2 PROXY protocol header.
fn proxy_header(source: SocketAddr, destination: SocketAddr) -> Vec<u8> {
    use std::net::IpAddr::{V4, V6};
    // Both addresses must be of one family.
    let (from, to) = match (source.ip().to_canonical(), destination.ip().to_canonical()) {
        (V4(from), V6(to)) => (V6(from.to_ipv6_mapped()), V6(to)),
        (V6(from), V4(to)) => (V6(from), V6(to.to_ipv6_mapped())),
        same => same,
    };
    let addresses = (SocketAddr::new(from, source.port()), SocketAddr::new(to, destination.port()));
    let builder = Builder::with_addresses(Version::Two | Command::Proxy, Protocol::Stream, addresses);
    builder.build().expect("two addresses fit in a header")
}
