//! The service on which the generated gRPC clients send their requests.

use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use tonic::body::Body;
use tonic::transport;
use tower::Service;

use crate::nodes::credentials::Bearer;

/// The connection to one node, and the token that its requests carry.
#[derive(Clone, Debug)]
pub(crate) struct Channel {
    pub(super) connection: transport::Channel,
    pub(super) bearer: Bearer,
}

impl Service<http::Request<Body>> for Channel {
    type Response = http::Response<Body>;
    type Error = transport::Error;
    type Future = BoxFuture<'static, Result<Self::Response, transport::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), transport::Error>> {
        self.connection.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        self.bearer.add_to(request.headers_mut());
        let bearer = self.bearer.clone();
        self.connection.call(request).inspect_ok(move |response| bearer.observe(response.headers())).boxed()
    }
}
