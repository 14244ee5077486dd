//! A unary call without its types, so that retries and transport are compiled once. `generated` implements the traits for
//! the requests of `proto/calls.yaml`.

mod custom;
#[rustfmt::skip]
mod generated;
#[cfg(test)]
mod tests;

use std::any::Any;
use std::time::Duration;

use proto::registry::v1 as wire;
use serde::de::DeserializeOwned;
use serde_json::error::Category;

use super::rest_request::Request as RestRequest;

/// A request message, with the type of its response.
pub trait Call: Request + Clone + 'static {
    /// The response message.
    type Reply: Send + 'static;
}

/// A request message of any type.
pub trait Request: Send + Sync {
    fn policy(&self) -> Policy;
    fn protobuf(&self) -> Vec<u8>;
    fn rest(&self) -> RestRequest;
    /// Reads the response, or says why it is not one.
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String>;
}

/// How to send one request.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    pub(crate) call: &'static proto::calls::Call,
    /// The `operation` label of the metrics.
    pub(crate) label: &'static str,
    pub(crate) is_read_only: bool,
    /// Whether sending the request twice has the same effect as sending it once.
    pub(crate) is_idempotent: bool,
    /// Whether the call addresses a specific node, and so must go only to configured endpoints.
    pub(crate) configured_only: bool,
    /// How long the node may wait before it responds. This time is added to the call's timeouts.
    pub(crate) wait_ms: u32,
}

impl Policy {
    pub(crate) fn wait(self) -> Duration {
        Duration::from_millis(self.wait_ms.into())
    }
}

/// The body of a successful response.
#[derive(Clone, Copy, Debug)]
pub enum Encoded<'a> {
    Protobuf(&'a [u8]),
    Json(&'a [u8]),
}

/// A response message of any type.
#[derive(Debug)]
pub struct Reply {
    pub(crate) header: wire::ResponseHeader,
    pub(crate) message: Message,
}

/// The [`Call::Reply`] of some call.
#[derive(Debug)]
pub(crate) struct Message(Box<dyn Any + Send>);

impl Message {
    /// Returns the response to a request of the type `C`.
    pub(crate) fn of<C: Call>(self) -> C::Reply {
        *self.0.downcast().expect("a request decodes its own type of response")
    }
}

impl Encoded<'_> {
    fn decode<T: prost::Message + Default + DeserializeOwned + 'static>(
        self,
        header: fn(&T) -> &Option<wire::ResponseHeader>,
    ) -> Result<Reply, String> {
        let message = match self {
            Encoded::Protobuf(bytes) => T::decode(bytes).map_err(|error| error.to_string())?,
            Encoded::Json(bytes) => from_json(bytes)?,
        };
        Ok(Reply {
            header: header(&message).clone().unwrap_or_default(),
            message: Message(Box::new(message)),
        })
    }
}

/// Reads the body of a REST response, or says why it is not one.
pub(super) fn from_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, &'static str> {
    serde_json::from_slice(body).map_err(|error| match error.classify() {
        Category::Data => "the response has another format",
        _ => "the response is not JSON",
    })
}
