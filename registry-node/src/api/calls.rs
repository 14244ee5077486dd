//! The calls of `proto/calls.yaml`, with one module for each service.
//!
//! A call is a function from its request message and the [`Client`] to its response message. `generated` binds each one
//! by name, so a missing function does not compile. `grpc` and `rest` then serve it. A call that the table marks as
//! `custom` has an HTTP handler for that protocol instead.

mod client;
#[rustfmt::skip]
mod generated;
mod grpc;
mod rest;

mod admin;
mod admission;
mod alarms;
mod auth;
mod availability;
mod backups;
mod catalog;
mod deploy_commands;
mod deploys;
mod discovery;
mod hosts;
mod jobs;
mod keys;
mod locks;
mod logs;
mod node;
mod overview;
mod owners;
mod pauses;
mod placements;
mod registry;
mod rollouts;
mod routes;
mod service_registry;
mod settings;
mod tables;
mod traffic;

use std::{collections::HashMap, mem};

use axum::{
    Router,
    extract::{Request, State},
    handler::Handler,
    http::Method,
    routing::{MethodFilter, MethodRouter, any, on, post},
};
use prost::Message;
use proto::calls::Call;
use registry_core::registry::Error;
use serde::{Serialize, de::DeserializeOwned};

use self::client::Client;
use super::Api;

/// The routes of the calls.
#[derive(Default)]
pub struct Served {
    pub router: Router<Api>,
    /// The unary gRPC methods by path. They can be served without the router, which allocates for each request.
    pub unary: HashMap<&'static str, (&'static Call, grpc::Unary)>,
}

impl Served {
    /// Binds every call.
    pub fn all() -> Served {
        let mut served = Served::default();
        generated::bind(&mut served);
        served
    }

    fn grpc<I, O, F>(&mut self, call: &'static Call, function: fn(I, Client) -> F)
    where
        I: Message + Default + 'static,
        O: Message + 'static,
        F: Future<Output = Result<O, Error>> + Send + 'static,
    {
        self.add_grpc(call, grpc::Unary::of(function));
    }

    fn rest<I, O, F>(&mut self, call: &Call, function: fn(I, Client) -> F, reads: rest::Reads)
    where
        I: DeserializeOwned + 'static,
        O: Serialize + 'static,
        F: Future<Output = Result<O, Error>> + Send + 'static,
    {
        self.add_rest(call, rest::Unary::of(function, reads));
    }

    fn custom_grpc<T: 'static>(&mut self, call: &Call, handler: impl Handler<T, Api>) {
        self.route(grpc_path(call), post(handler));
    }

    fn custom_rest<T: 'static>(&mut self, call: &Call, handler: impl Handler<T, Api>) {
        for route in call.rest {
            let method =
                route.method.parse().ok().and_then(|method: Method| MethodFilter::try_from(method).ok());
            self.route(route.path, on(method.expect("the table has standard methods"), handler.clone()));
        }
    }

    // These two are not generic, so axum's handler is compiled once for all calls.

    fn add_grpc(&mut self, call: &'static Call, method: grpc::Unary) {
        self.unary.insert(grpc_path(call), (call, method.clone()));
        self.route(
            grpc_path(call),
            any(|State(api): State<Api>, request: Request| method.serve(api, request)),
        );
    }

    fn add_rest(&mut self, call: &Call, method: rest::Unary) {
        self.custom_rest(call, |client: Client, request: Request| method.serve(client, request));
    }

    fn route(&mut self, path: &str, methods: MethodRouter<Api>) {
        self.router = mem::take(&mut self.router).route(path, methods);
    }
}

fn grpc_path(call: &Call) -> &'static str {
    call.grpc.expect("only gRPC methods are bound to gRPC")
}
