//! The requests of a deploy test: the clients that send them to the balancers, and the instances that record them.
//!
//! An instance keeps listening while it is drained, so that it records any request that it should not have received.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{Log, RETRY};
use crate::deploy_log::{Event, Request};

/// The header in which a client names its balancer. Health checks do not have it.
const BALANCER: &str = "x-test-balancer";
/// The header that tells the instance how many milliseconds to wait before it responds.
const DELAY: &str = "x-test-delay-ms";
/// A client's pause between requests.
const PAUSE: Duration = Duration::from_millis(10);

/// Sends POST requests to the balancer at `url` until `stop`. One in ten is slow.
///
/// There is no timeout, because an instance could still be working on a request that its balancer has cancelled.
pub(super) async fn send(balancer: String, url: String, mut rng: fastrand::Rng, stop: CancellationToken) {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    let client: Client<HttpConnector, Full<Bytes>> = Client::builder(TokioExecutor::new()).build(connector);
    while !stop.is_cancelled() {
        let delay_ms = if rng.u8(..10) == 0 { rng.u64(100..400) } else { 0 };
        let request = http::Request::post(format!("{url}/work"))
            .header(BALANCER, balancer.as_str())
            .header(DELAY, delay_ms)
            .body(Full::new(Bytes::from_static(b"work")))
            .expect("the request is valid");
        // The checker uses only the instances' records.
        if let Ok(response) = client.request(request).await {
            drop(response.into_body().collect().await);
        }
        sleep(PAUSE).await;
    }
}

/// Accepts connections for `instance` until `stop`.
pub(super) async fn serve(listener: TcpListener, instance: String, log: Log, stop: CancellationToken) {
    while let Some(accepted) = stop.run_until_cancelled(listener.accept()).await {
        match accepted {
            Ok((stream, _)) => {
                tokio::spawn(serve_connection(stream, instance.clone(), log.clone()));
            }
            Err(_) => sleep(RETRY).await,
        }
    }
}

async fn serve_connection(stream: TcpStream, instance: String, log: Log) {
    let service =
        service_fn(move |request: http::Request<Incoming>| respond(request, instance.clone(), log.clone()));
    // A balancer may close its connection at any time.
    drop(http1::Builder::new().serve_connection(TokioIo::new(stream), service).await);
}

async fn respond(
    request: http::Request<Incoming>,
    instance: String,
    log: Log,
) -> Result<http::Response<Full<Bytes>>, hyper::Error> {
    let arrived = log.now();
    let balancer = header(&request, BALANCER);
    let delay_ms = header(&request, DELAY).and_then(|value| value.parse::<u64>().ok());
    request.into_body().collect().await?;
    if let Some(balancer) = balancer {
        sleep(Duration::from_millis(delay_ms.unwrap_or(0))).await;
        log.add(Event::Request(Request { instance, balancer, arrived, ended: log.now() }));
    }
    Ok(http::Response::new(Full::new(Bytes::from_static(b"ok"))))
}

fn header(request: &http::Request<Incoming>, name: &str) -> Option<String> {
    request.headers().get(name)?.to_str().ok().map(str::to_owned)
}
