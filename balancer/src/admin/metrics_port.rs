//! The port of the key `metrics`, which serves only `/metrics`. The registry verifies its tokens, so that one token suits
//! every balancer.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use flux_client::Code;
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderMap, WWW_AUTHENTICATE};
use sha2::{Digest, Sha256};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::auth::bearer;
use super::paced;
use super::problem::Problem;
use super::server::serve_router;
use super::state::Admin;
use crate::config::Config;
use crate::tasks::Tasks;
use crate::telemetry::exposition::Exposition;

/// The port has no TLS, so it asks for a grant that shows no real service at the registry.
const GRANT: &str = "read:flux-metrics";

/// A token is verified again after this time, which bounds the delay of a revocation.
const VERIFY_INTERVAL: Duration = Duration::from_secs(30);

/// Well below a scrape's timeout, so that a known token still gets its response while the registry is down.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(2);

/// Unknown tokens are verified one at a time, each after this delay, so that strangers cannot load the registry.
const UNKNOWN_DELAY: Duration = Duration::from_millis(100);

/// The number of valid tokens that are remembered. Each Prometheus has one.
const TOKENS_MAX: usize = 256;

/// In an upgrade, the old process holds the port until the new one is ready.
const BIND_INTERVAL: Duration = Duration::from_millis(200);

/// A failure to bind is logged at this attempt.
const BIND_ATTEMPT_LOGGED: u64 = 10;

type Verified = HashMap<[u8; 32], Instant>;

struct Port {
    /// The latest configuration has the current nodes, also after all the first ones were replaced.
    config: watch::Receiver<Arc<Config>>,
    exposition: Exposition,
    /// When each valid token was last verified, by its hash.
    verified: Mutex<Verified>,
    unknown: Semaphore,
}

enum Verdict {
    Valid,
    Invalid,
    Unverified,
}

/// Serves the address of the latest configuration, until another process has replaced this one.
pub(crate) async fn run(admin: Arc<Admin>, exposition: Exposition, tasks: Tasks) {
    let port = Port {
        config: admin.reloader.latest(),
        exposition,
        verified: Mutex::default(),
        unknown: Semaphore::new(1),
    };
    let router: Router = Router::new().route("/metrics", get(scrape)).with_state(Arc::new(port));
    let mut latest = admin.reloader.latest();
    loop {
        let current = latest.borrow().metrics;
        let serve = async {
            let Some(address) = current else { return std::future::pending::<()>().await };
            admin.open.cancelled().await;
            let listener = bind(address).await;
            serve_router(router.clone(), &admin, listener, tasks.clone()).await;
        };
        let changed = async { latest.wait_for(|config| config.metrics != current).await.is_ok() };
        tokio::select! {
            () = serve => {}
            _ = changed => {}
            () = admin.replaced.cancelled() => return,
        }
    }
}

/// Keeps trying, because traffic must not depend on this port.
async fn bind(address: SocketAddr) -> TcpListener {
    let mut attempts = 0;
    loop {
        attempts += 1;
        match TcpListener::bind(address).await {
            Ok(listener) => {
                info!(%address, "serving metrics");
                return listener;
            }
            Err(error) if attempts == BIND_ATTEMPT_LOGGED => {
                warn!(%address, %error, "cannot open the metrics port; free it, or change the key metrics");
            }
            Err(_) => {}
        }
        sleep(BIND_INTERVAL).await;
    }
}

async fn scrape(State(port): State<Arc<Port>>, headers: HeaderMap) -> Response {
    let token = bearer(&headers).filter(|token| !token.is_empty() && token.iter().all(u8::is_ascii_graphic));
    let verdict = match token {
        Some(token) => port.judge(&String::from_utf8_lossy(token)).await,
        None => Verdict::Invalid,
    };
    match verdict {
        Verdict::Valid => {
            ([(CONTENT_TYPE, prometheus::TEXT_FORMAT)], paced::body(port.exposition.text().await))
                .into_response()
        }
        Verdict::Invalid => {
            let detail = format!(
                "this port needs a registry token with the grant {GRANT}; see `registryctl prometheus`"
            );
            ([(WWW_AUTHENTICATE, "Bearer")], Problem::unauthenticated(detail)).into_response()
        }
        Verdict::Unverified => {
            (StatusCode::SERVICE_UNAVAILABLE, "The registry did not verify the token in time\n")
                .into_response()
        }
    }
}

impl Port {
    async fn judge(self: &Arc<Self>, token: &str) -> Verdict {
        let hash: [u8; 32] = Sha256::digest(token).into();
        let age = self.verified().get(&hash).map(Instant::elapsed);
        if age.is_some_and(|age| age < VERIFY_INTERVAL) {
            return Verdict::Valid;
        }
        let ask = async {
            if age.is_none() {
                let _turn = self.unknown.acquire().await;
                sleep(UNKNOWN_DELAY).await;
            }
            // The task outlasts this scrape, so a slow registry's verdict applies to the next one.
            let (port, token) = (Arc::clone(self), token.to_owned());
            tokio::spawn(async move { port.record(hash, port.ask_registry(&token).await) }).await
        };
        match timeout(VERIFY_TIMEOUT, ask).await {
            Ok(Ok(verdict)) => verdict,
            _ => self.record(hash, Verdict::Unverified),
        }
    }

    /// Remembers the registry's verdict on a token, and returns the one that applies.
    fn record(&self, hash: [u8; 32], verdict: Verdict) -> Verdict {
        let mut verified = self.verified();
        match verdict {
            Verdict::Invalid => {
                verified.remove(&hash);
                Verdict::Invalid
            }
            Verdict::Unverified if !verified.contains_key(&hash) => Verdict::Unverified,
            // Metrics matter most during an outage, so a known token stays valid.
            Verdict::Valid | Verdict::Unverified => {
                if verified.len() >= TOKENS_MAX {
                    verified.clear();
                }
                verified.insert(hash, Instant::now());
                Verdict::Valid
            }
        }
    }

    async fn ask_registry(&self, token: &str) -> Verdict {
        let builder = self.config.borrow().registry_client();
        let Ok(client) = builder.token(token).build() else { return Verdict::Unverified };
        match client.whoami().await {
            Ok(answer) if answer.value.grants.iter().any(|grant| grant == GRANT) => Verdict::Valid,
            Err(error) if error.code() != Code::Unauthenticated => Verdict::Unverified,
            _ => Verdict::Invalid,
        }
    }

    fn verified(&self) -> MutexGuard<'_, Verified> {
        self.verified.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
