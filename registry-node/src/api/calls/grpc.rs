//! Serves calls over gRPC, with the limits and the compression that all methods share.

use std::sync::Arc;

use axum::{body::Body, extract::Request, http::Extensions, response::Response};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use prost::Message;
use proto::codec::BytesCodec;
use registry_core::registry::Error;
use tonic::{
    Status,
    codec::{Codec, CompressionEncoding},
    server::Grpc,
};
use tower::service_fn;

use super::client::Client;
use crate::api::{Api, request::within};

/// A call that has started. It yields the encoded response.
type Started = BoxFuture<'static, Result<Vec<u8>, Status>>;

type Start = dyn Fn(Api, &[u8], Extensions) -> Result<Started, Status> + Send + Sync;

/// A unary method without its types. Cheap to clone.
#[derive(Clone)]
pub struct Unary(Arc<Start>);

impl Unary {
    /// Creates a method from a function of the encoded request.
    pub fn new(
        start: impl Fn(Api, &[u8], Extensions) -> Result<Started, Status> + Send + Sync + 'static,
    ) -> Unary {
        Unary(Arc::new(start))
    }

    /// Creates the method of a call.
    pub fn of<I, O, F>(function: fn(I, Client) -> F) -> Unary
    where
        I: Message + Default + 'static,
        O: Message + 'static,
        F: Future<Output = Result<O, Error>> + Send + 'static,
    {
        Unary::new(move |api, message, mut extensions| {
            let (request, client) = (decode(message)?, Client::over_grpc(api.clone(), &mut extensions)?);
            Ok(Box::pin(async move {
                function(request, client)
                    .await
                    .map(|response| response.encode_to_vec())
                    .map_err(|error| api.status(error))
            }))
        })
    }

    /// Reads the request within the body timeout, and runs the call.
    pub async fn serve(self, api: Api, request: Request) -> Response {
        let (mut server, request) = (server(&api, BytesCodec), timed(&api, request));
        let call = service_fn(move |request: tonic::Request<Bytes>| {
            let (_, extensions, message) = request.into_parts();
            let started = self.0(api.clone(), &message, extensions);
            async move { started?.await.map(tonic::Response::new) }
        });
        server.unary(call, request).await.map(Body::new)
    }
}

/// Returns the server for one request of any method.
pub fn server<C: Codec>(api: &Api, codec: C) -> Grpc<C> {
    Grpc::new(codec)
        .max_decoding_message_size(api.limits.message_bytes_max)
        .accept_compressed(CompressionEncoding::Gzip)
}

/// Applies the body timeout and the budget to a request that is not a stream.
pub fn timed(api: &Api, request: Request) -> Request {
    request.map(|body| within(&api.limits, body))
}

/// Reads a request. gRPC specifies the status `INTERNAL` for one that cannot be parsed.
pub fn decode<I: Message + Default>(message: &[u8]) -> Result<I, Status> {
    I::decode(message).map_err(|error| Status::internal(error.to_string()))
}
