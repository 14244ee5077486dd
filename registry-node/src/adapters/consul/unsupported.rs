//! Answers the parts of Consul's API that the registry does not have.

use axum::{extract::Request, http::StatusCode};
use registry_formats::consul::quote;

use super::reply::Failure;

/// The feature behind each prefix of an unsupported path under `/v1/`.
const FEATURES: &[(&str, &str)] = &[
    ("event", "firing user events"),
    ("query", "prepared queries"),
    ("acl", "ACL management (use `registryctl token`)"),
    ("snapshot", "Consul snapshots (use `registryctl snapshot`)"),
    ("operator", "the operator API (use `registryctl`)"),
    ("coordinate", "network coordinates"),
    ("config", "configuration entries"),
    ("connect", "the service mesh"),
    ("discovery-chain", "the service mesh"),
    ("agent/connect", "the service mesh"),
    ("catalog/gateway-services", "the service mesh"),
    ("health/ingress", "the service mesh"),
    ("peering", "cluster peering"),
    ("namespace", "namespaces"),
    ("partition", "admin partitions"),
    ("internal", "the API of Consul's web interface"),
    ("agent", "this agent endpoint"),
];

/// The paths under `/v1/` that must be followed by a name.
const NAMED: &[&str] = &[
    "catalog/service",
    "catalog/connect",
    "catalog/node",
    "catalog/node-services",
    "health/service",
    "health/connect",
    "health/checks",
    "health/node",
    "health/state",
    "session/info",
    "session/node",
    "session/renew",
    "session/destroy",
];

/// Responds to a path without a handler.
pub(super) async fn path(request: Request) -> Failure {
    let path = request.uri().path();
    let endpoint = path.strip_prefix("/v1/").unwrap_or_default();
    if NAMED.contains(&endpoint.trim_end_matches('/')) {
        Failure::bad_request(format!("the name is missing: use /v1/{}/NAME", endpoint.trim_end_matches('/')))
    } else if let Some((_, feature)) = FEATURES.iter().find(|(prefix, _)| endpoint.starts_with(prefix)) {
        let message = format!(
            "{}: this registry does not support {feature}; see docs/reference/consul-api.md",
            quote(path)
        );
        Failure::new(StatusCode::NOT_IMPLEMENTED, message)
    } else {
        let hint = "this port serves the part of Consul's API that docs/reference/consul-api.md lists";
        Failure::not_found(format!("no route for {}: {hint}", quote(path)))
    }
}

/// Responds to a method that the path does not have. The router adds the `Allow` header.
pub(super) async fn method(request: Request) -> Failure {
    let message = format!("method {} is not allowed for {}", request.method(), quote(request.uri().path()));
    Failure::new(StatusCode::METHOD_NOT_ALLOWED, message)
}
