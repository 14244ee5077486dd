//! Starts and stops a fake node, and filters its requests.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;

use super::catalog::Catalog;
use super::node::{Node, Settings, refused, unimplemented};
use super::{calls, rest};
use crate::ports::listen;

impl Node {
    /// Starts a node on a free port of 127.0.0.1.
    pub async fn start(catalog: &Catalog) -> Node {
        Node::at((Ipv4Addr::LOCALHOST, 0).into(), catalog, None)
    }

    /// Starts a node on `address`. With `tls`, it speaks only TLS.
    pub fn at(address: SocketAddr, catalog: &Catalog, tls: Option<flux_tls::Server>) -> Node {
        let settings = Arc::new(Mutex::new(Settings { id: 1, ..Settings::default() }));
        Node {
            address,
            catalog: catalog.clone(),
            settings,
            tls: tls.map(Arc::new),
            stop: CancellationToken::new(),
        }
        .restart()
    }

    /// Closes the listener and all connections, soon after the call returns.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Starts a stopped node again, with the same address and settings.
    pub fn restart(&self) -> Node {
        let (listener, address) = listen(self.address);
        let node = Node { address, stop: CancellationToken::new(), ..self.clone() };
        let refuse = async || unimplemented().into_http::<axum::body::Body>();
        let app = calls::routes(&node).merge(rest::routes(node.clone())).fallback(refuse);
        let (app, server) = (app.layer(middleware::from_fn_with_state(node.clone(), gateway)), node.clone());
        tokio::spawn(node.stop.clone().run_until_cancelled_owned(async move {
            // Dropping the set closes every connection.
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(serve(server.clone(), stream, app.clone()));
            }
        }));
        node
    }
}

async fn serve(node: Node, stream: TcpStream, app: Router) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    let stream = match &node.tls {
        Some(tls) => Either::Right(Box::pin(tls.accept(stream)).await.ok()?),
        None => Either::Left(stream),
    };
    let builder = auto::Builder::new(TokioExecutor::new());
    let builder = if node.settings().http1_only { builder.http1_only() } else { builder };
    builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(app)).await.ok()
}

async fn gateway(State(node): State<Node>, request: Request, next: Next) -> Response {
    let headers = request.headers();
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let is_grpc = header("content-type").starts_with("application/grpc");
    let settings = node.settings();
    if settings.bad_gateway && is_grpc {
        return StatusCode::BAD_GATEWAY.into_response();
    }
    if settings.token.is_some_and(|token| header("authorization") != format!("Bearer {token}")) {
        let status = refused(tonic::Code::Unauthenticated, "UNAUTHENTICATED", "unknown token");
        return if is_grpc { status.into_http() } else { rest::json::<()>(Err(status)) };
    }
    if settings.foreign_responses.is_some() {
        node.set(|settings| settings.foreign_responses = settings.foreign_responses.map(|count| count + 1));
        return Json(serde_json::json!({"status": "ok"})).into_response();
    }
    next.run(request).await
}
