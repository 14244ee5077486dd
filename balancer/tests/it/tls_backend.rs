//! A backend that speaks HTTP/1, HTTP/2 and gRPC health checks over TLS.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::extract::Request;
use axum::routing::get;
use axum::{Json, Router};
use flux_tls::{CertificateInfo, Server};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use crate::backend::{self, BackendState};

/// Replaces the file at `path` atomically.
pub fn replace(path: &Path, contents: impl AsRef<[u8]>) {
    let temporary = path.with_extension("new");
    std::fs::write(&temporary, contents).unwrap();
    std::fs::rename(temporary, path).unwrap();
}

/// Serves the handlers of a [`backend::Backend`] on 127.0.0.1. Any path ending in `/tls` describes the connection.
pub struct TlsBackend {
    pub address: SocketAddr,
    seen: Arc<BackendState>,
    _task: AbortOnDropHandle<()>,
}

impl TlsBackend {
    pub async fn start(tls: Server) -> TlsBackend {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, seen, tls) =
            (listener.local_addr().unwrap(), Arc::<BackendState>::default(), Arc::new(tls));
        let (_, health) = tonic_health::server::health_reporter();
        let handlers =
            backend::handlers("tls", seen.clone()).route_service("/grpc.health.v1.Health/Check", health);
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(serve(stream, tls.clone(), handlers.clone()));
            }
        });
        TlsBackend { address, seen, _task: AbortOnDropHandle::new(task) }
    }

    pub fn url(&self) -> String {
        format!("https://{}", self.address)
    }

    /// Returns the number of requests, other than health checks and those for `/tls`.
    pub fn requests(&self) -> usize {
        self.seen.requests.load(Ordering::SeqCst)
    }
}

async fn serve(stream: TcpStream, tls: Arc<Server>, handlers: Router) -> Option<()> {
    let peer = stream.peer_addr().ok()?;
    stream.set_nodelay(true).ok()?;
    let stream = tls.accept(stream).await.ok()?;
    let session = stream.get_ref().1;
    let client = session.peer_certificates().and_then(|chain| CertificateInfo::parse(&chain[0]));
    let mut facts = json!({
        "peer": peer,
        "sni": session.server_name(),
        "alpn": session.alpn_protocol().map(String::from_utf8_lossy),
        "client": client.map(|info| info.subject),
    });
    let describe = get(move |request: Request| {
        facts["scheme"] = json!(request.uri().scheme_str());
        std::future::ready(Json(facts))
    });
    let handlers = handlers.route("/tls", describe.clone()).route("/{route}/tls", describe);
    let builder = auto::Builder::new(TokioExecutor::new());
    builder
        .serve_connection_with_upgrades(TokioIo::new(stream), TowerToHyperService::new(handlers))
        .await
        .ok()
}
