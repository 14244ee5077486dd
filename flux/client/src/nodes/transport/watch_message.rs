//! What a watch of instances or a feed sends and receives besides its protobuf messages, over either protocol.

use flux_records::history::{HISTORY_HEADER, NO_HISTORY};
use http::{HeaderMap, HeaderValue};
use proto::registry::v1 as wire;

/// A `WatchResponse` with the fields that a node adds for a watch which sends history positions.
#[derive(Debug)]
pub(crate) struct WatchMessage {
    pub(crate) response: wire::WatchResponse,
    pub(crate) history: wire::WatchHistory,
    pub(crate) step: StepPart,
}

/// The fields that only the messages of a feed have. `SyncResponse` describes them.
#[derive(Debug, Default)]
pub(crate) struct StepPart {
    pub(crate) continues: bool,
    pub(crate) settings: Option<wire::SyncSettings>,
    pub(crate) rows: Option<wire::SyncRows>,
    pub(crate) cursor: String,
}

impl WatchMessage {
    pub(super) fn decode(bytes: bytes::Bytes) -> Result<WatchMessage, prost::DecodeError> {
        let history = prost::Message::decode(&*bytes)?;
        Ok(WatchMessage { response: prost::Message::decode(bytes)?, history, step: StepPart::default() })
    }
}

impl From<wire::WatchResponse> for WatchMessage {
    fn from(response: wire::WatchResponse) -> WatchMessage {
        WatchMessage { response, history: wire::WatchHistory::default(), step: StepPart::default() }
    }
}

impl From<wire::SyncResponse> for WatchMessage {
    fn from(message: wire::SyncResponse) -> WatchMessage {
        use wire::{sync_response::Kind, watch_response};
        let wire::SyncResponse { header, kind, continues, settings, rows, cursor, history, history_lost } =
            message;
        let kind = kind.map(|kind| match kind {
            Kind::Reset(reset) => watch_response::Kind::Reset(reset),
            Kind::Events(events) => watch_response::Kind::Events(events),
            Kind::Progress(progress) => watch_response::Kind::Progress(progress),
        });
        WatchMessage {
            response: wire::WatchResponse { header, kind },
            history: wire::WatchHistory { history, history_lost },
            step: StepPart { continues, settings, rows, cursor },
        }
    }
}

/// What a watch of instances sends in its headers.
#[derive(Clone, Debug)]
pub(crate) struct Watcher {
    /// The position of the watch's revision, or an empty text.
    pub(crate) history: String,
}

impl Watcher {
    pub(super) fn add_to(&self, headers: &mut HeaderMap) {
        let history = HeaderValue::from_str(&self.history).ok().filter(|history| !history.is_empty());
        headers.insert(HISTORY_HEADER, history.unwrap_or(HeaderValue::from_static(NO_HISTORY)));
    }
}
