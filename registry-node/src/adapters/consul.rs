//! Consul's HTTP API, on a listener of its own. `docs/reference/consul-api.md` lists the endpoints.
//!
//! `call` authenticates each request and reads its query. `reads` serves the catalog and health endpoints from a cache,
//! `agent` and `external` serve registrations, and `servers` describes the registry itself. `kv`, `txn` and
//! `sessions` serve the key-value store. `empty` and `unsupported` answer the rest. Errors are plain text, as in Consul.

mod agent;
mod blocking;
mod call;
mod empty;
mod external;
mod kv;
mod reads;
mod reply;
mod servers;
mod sessions;
mod txn;
mod unsupported;

use std::{ops::Deref, sync::Arc};

use axum::{Router, middleware};

use super::{Context, cache::Cache};

/// State shared by the handlers. It is a single pointer, because every blocking query holds a clone.
#[derive(Clone)]
struct Consul(Arc<Shared>);

struct Shared {
    context: Context,
    cache: Cache<reads::Key, Arc<reads::Bodies>>,
}

impl Deref for Consul {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.0.context
    }
}

/// Builds the router of the Consul port.
pub fn router(context: Context) -> Router {
    let consul = Consul(Arc::new(Shared { context, cache: reads::cache() }));
    Router::new()
        .merge(reads::routes())
        .merge(servers::routes())
        .merge(agent::routes())
        .merge(external::routes())
        .merge(empty::routes())
        .merge(kv::routes())
        .merge(txn::routes())
        .merge(sessions::routes())
        .fallback(unsupported::path)
        .method_not_allowed_fallback(unsupported::method)
        .layer(middleware::from_fn_with_state(consul.clone(), call::admit))
        .with_state(consul)
}
