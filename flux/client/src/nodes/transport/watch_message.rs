//! What a watch of instances sends and receives besides its protobuf messages, over either protocol.

use flux_records::history::{HISTORY_HEADER, NO_HISTORY};
use flux_records::internal::WATCHER_HEADER;
use http::{HeaderMap, HeaderValue};
use proto::registry::v1 as wire;

/// A `WatchResponse` with the fields that a node adds for a watch which sends history positions.
#[derive(Debug)]
pub(crate) struct WatchMessage {
    pub(crate) response: wire::WatchResponse,
    pub(crate) history: wire::WatchHistory,
}

impl WatchMessage {
    pub(super) fn decode(bytes: bytes::Bytes) -> Result<WatchMessage, prost::DecodeError> {
        let history = prost::Message::decode(&*bytes)?;
        Ok(WatchMessage { response: prost::Message::decode(bytes)?, history })
    }
}

impl From<wire::WatchResponse> for WatchMessage {
    fn from(response: wire::WatchResponse) -> WatchMessage {
        WatchMessage { response, history: wire::WatchHistory::default() }
    }
}

/// The kind of client that opens a watch, and its history position.
#[derive(Clone, Debug)]
pub(crate) struct Watcher {
    /// Tells the node how to send the instances of internal services.
    pub(crate) kind: &'static str,
    /// The position of the watch's revision, or an empty text.
    pub(crate) history: String,
}

impl Watcher {
    pub(super) fn add_to(&self, headers: &mut HeaderMap) {
        let history = HeaderValue::from_str(&self.history).ok().filter(|history| !history.is_empty());
        headers.insert(WATCHER_HEADER, HeaderValue::from_static(self.kind));
        headers.insert(HISTORY_HEADER, history.unwrap_or(HeaderValue::from_static(NO_HISTORY)));
    }
}
