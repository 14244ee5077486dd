//! Keeps a browser's `EventSource` reconnecting while a node cannot serve its watch.
//!
//! An `EventSource` stops for good at any status other than 200, but reconnects when a stream ends (HTML standard,
//! section 9.2.3). A temporary error is therefore sent as a stream without events.

use axum::{
    extract::Request,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};

use super::{
    error::RETRY_AFTER,
    input,
    reply::{self, TemporaryError},
};

/// Request headers that an `EventSource` sends and curl does not.
const EVENT_SOURCE_HEADERS: [&str; 3] = ["cache-control", "last-event-id", "sec-fetch-mode"];

/// The errors that a request receives as a stream without events.
#[derive(Clone, Copy)]
pub enum Reconnect {
    Never,
    /// Only 503. The client may be a script, which can handle a 429.
    IfUnavailable,
    Always,
}

impl Reconnect {
    pub fn of(request: &Request) -> Reconnect {
        let headers = request.headers();
        if request.uri().path() != "/v1/watch" || !accepts_events(headers) {
            Reconnect::Never
        } else if EVENT_SOURCE_HEADERS.into_iter().any(|name| headers.contains_key(name)) {
            Reconnect::Always
        } else if input::has_parameter(request.uri().query().unwrap_or_default(), "min_revision") {
            Reconnect::Never // `min_revision` is documented to fail with 503
        } else {
            Reconnect::IfUnavailable
        }
    }

    /// Replaces a temporary error with a stream that sets the reconnection time, gives the reason in a comment and ends.
    pub fn apply(self, response: Response) -> Response {
        let applies = match self {
            Reconnect::Never => false,
            Reconnect::IfUnavailable => response.status() == StatusCode::SERVICE_UNAVAILABLE,
            Reconnect::Always => true,
        };
        let extensions = applies.then(|| response.extensions());
        let error = extensions.and_then(|extensions| extensions.get().zip(extensions.get()));
        let Some((TemporaryError(why), code @ reply::Code(name))) = error else { return response };
        let why = why.replace(['\r', '\n'], " ");
        let body = format!("retry: {}\n: {name}: {why}\n\n", RETRY_AFTER.as_millis());
        let headers = [(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-store")];
        let mut stream = (headers, body).into_response();
        stream.extensions_mut().insert(*code);
        stream
    }
}

/// Returns whether the client asks for server-sent events.
pub fn accepts_events(headers: &HeaderMap) -> bool {
    let mut lines = headers.get_all(header::ACCEPT).into_iter().filter_map(|line| line.to_str().ok());
    lines.any(|line| line.to_ascii_lowercase().contains("text/event-stream"))
}
