//! The faults that `cluster degrade` gives a sample backend. Its health check keeps passing.

use std::time::Duration;

use axum::{
    extract::{Path, Request, State},
    http::StatusCode,
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use clap::ValueEnum;
use tokio::sync::watch;

/// What [`Fault::Slow`] adds to each request.
const DELAY: Duration = Duration::from_millis(500);

/// How a backend misbehaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Fault {
    /// Respond 500 ms late.
    Slow,
    /// Respond with status 500.
    Errors,
    /// Accept requests and do not respond.
    Hang,
    /// Respond normally again.
    #[default]
    None,
}

impl Fault {
    /// Returns the name, and the effect as the end of a sentence about the backend.
    pub(crate) fn describe(self) -> (&'static str, &'static str) {
        match self {
            Fault::Slow => ("slow", "responds 500 ms late, but passes its health check"),
            Fault::Errors => ("errors", "responds with 500, but passes its health check"),
            Fault::Hang => ("hang", "does not respond, but passes its health check"),
            Fault::None => ("none", "responds normally"),
        }
    }
}

/// Holds the current fault.
pub(super) type Switch = watch::Sender<Fault>;

/// Handles `POST /degrade/{fault}`.
pub(super) async fn set(State(switch): State<Switch>, Path(name): Path<String>) -> StatusCode {
    let Ok(fault) = Fault::from_str(&name, false) else { return StatusCode::NOT_FOUND };
    switch.send_replace(fault);
    tracing::info!(fault = name, "changed the fault");
    StatusCode::OK
}

/// Applies the current fault to `request`. A request that hangs continues when the fault changes.
pub(super) async fn apply(State(switch): State<Switch>, request: Request, next: Next) -> Response {
    if request.uri().path() != "/health" {
        let fault = switch.subscribe().wait_for(|fault| *fault != Fault::Hang).await.map(|fault| *fault);
        match fault {
            Ok(Fault::Slow) => tokio::time::sleep(DELAY).await,
            Ok(Fault::Errors) => {
                return (StatusCode::INTERNAL_SERVER_ERROR, "this backend is degraded\n").into_response();
            }
            _ => {}
        }
    }
    next.run(request).await
}
