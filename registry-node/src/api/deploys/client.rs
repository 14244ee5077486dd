//! The sender of a deploy call, and the macros that serve one call function over both REST and gRPC.

use std::net::IpAddr;

use registry_core::{
    consensus,
    registry::{Caller, Error, Registry},
};
use tokio_util::sync::CancellationToken;

use crate::api::{
    convert::caller,
    request::{Connection, default_by},
};

/// The sender of a call.
pub struct Client {
    /// The registry, as this client may use it.
    pub registry: Registry,
    /// The actor for a request without a `by` field.
    by: String,
    /// The source address of the connection.
    pub peer: Option<IpAddr>,
    /// Cancelled at shutdown.
    pub stop: CancellationToken,
}

impl Client {
    pub fn new(registry: Registry, protocol: &str, connection: Option<&Connection>) -> Client {
        let peer = connection.map(|connection| connection.peer.ip());
        Client {
            registry,
            by: default_by(protocol, peer),
            peer,
            stop: connection.map(|connection| connection.stop.clone()).unwrap_or_default(),
        }
    }

    /// Validates a request's `by` and `why`.
    pub fn caller(&self, by: String, why: String) -> Result<Caller, Error> {
        self.numbered_caller(by, why, String::new(), 0)
    }

    /// Like [`Client::caller`], for a request whose `client` and `seq` make it take effect at most once.
    pub fn numbered_caller(
        &self,
        by: String,
        why: String,
        client: String,
        seq: u64,
    ) -> Result<Caller, Error> {
        caller(by, why, client, seq, self.by.clone())
    }

    /// Runs a read that waits. At shutdown it fails at once, so that the client continues on another node.
    pub async fn until_shutdown<T>(&self, wait: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let stopped = || Err(consensus::Error::NotReady { why: "shutdown is in progress".into() }.into());
        self.stop.run_until_cancelled(wait).await.unwrap_or_else(stopped)
    }
}

/// Turns a call into a REST handler.
macro_rules! rest {
    ($call:ident) => {{
        use axum::{Json, extract::State};
        use $crate::api::{
            auth::Authenticated,
            request::{Input, RestConnection},
        };
        async |State(api): State<Api>,
               Authenticated(registry): Authenticated,
               via: RestConnection,
               Input(request)| {
            let response = Box::pin($call(request, Client::new(registry, "rest", via.0.as_ref()))).await;
            response.map(Json).map_err(|error| api.problem(error))
        }
    }};
}

/// Implements each method of a gRPC service with a call.
macro_rules! grpc {
    ($service:ident: $($method:ident: $call:ident($request:ident) -> $response:ident,)+) => {
        #[tonic::async_trait]
        impl $service for Api {
            $(async fn $method(
                &self,
                request: tonic::Request<pb::$request>,
            ) -> Result<tonic::Response<pb::$response>, tonic::Status> {
                let registry = $crate::api::auth::registry(request.extensions())?;
                let client = Client::new(registry, "grpc", $crate::api::request::Connection::of(request.extensions()));
                let response = $call(request.into_inner(), client).await;
                response.map(tonic::Response::new).map_err(|error| self.status(error))
            })+
        }
    };
}

pub(super) use {grpc, rest};
