//! A watch of etcd keys whose values are instance records.

use anyhow::{Context as _, Result, ensure};
use http::uri::PathAndQuery;
use tokio_util::sync::DropGuard;
use tonic::Streaming;
use tonic_prost::ProstCodec;

use super::{Client, Header, RangeRequest};
use crate::net::open_stream;

/// A watch with a stream of its own.
#[derive(Debug)]
pub(crate) struct Watch {
    messages: Streaming<WatchResponse>,
    _requests: DropGuard,
}

impl Client {
    /// Watches all keys from the current revision.
    pub async fn watch_all(&mut self) -> Result<Watch> {
        // The range from a zero byte to a zero byte has all keys.
        let create = Some(RangeRequest { key: vec![0], range_end: vec![0] });
        let (requests, guard) = open_stream(WatchRequest { create });
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        self.0.ready().await?;
        let response = self.0.streaming(requests, path, ProstCodec::default()).await?;
        let mut watch = Watch { messages: response.into_inner(), _requests: guard };
        ensure!(watch.message().await?.created, "etcd did not create the watch");
        Ok(watch)
    }
}

impl Watch {
    /// Returns the `version` of each record in the next message.
    pub async fn next_versions(&mut self) -> Result<impl Iterator<Item = String>> {
        let events = self.message().await?.events;
        Ok(events.into_iter().filter_map(|event| Some(event.kv?.value?.version)))
    }

    async fn message(&mut self) -> Result<WatchResponse> {
        let message = self.messages.message().await?.context("the watch has ended")?;
        ensure!(!message.canceled, "etcd has cancelled the watch");
        Ok(message)
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct WatchRequest {
    /// A `WatchCreateRequest`, whose first two fields are those of a range.
    #[prost(message, optional, tag = "1")]
    create: Option<RangeRequest>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WatchResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(bool, tag = "4")]
    canceled: bool,
    #[prost(message, repeated, tag = "11")]
    events: Vec<Event>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Event {
    #[prost(message, optional, tag = "2")]
    kv: Option<KeyValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct KeyValue {
    /// Bytes and a nested message have the same encoding, so the value is decoded without a copy.
    #[prost(message, optional, tag = "5")]
    value: Option<Instance>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Instance {
    #[prost(string, tag = "10")]
    version: String,
}
