//! Decides which requests an overloaded node holds back.

use std::{collections::HashSet, sync::LazyLock};

use axum::{extract::Request, http::Method};
use proto::calls::{self, Call};

use crate::http::overload::is_probe_path;

/// The reads that keep their priority. Clients find a node with the first, operators diagnose it with the second, and
/// balancers follow the catalog with the third.
static URGENT: [&Call; 3] = [&calls::ADMIN_MEMBERS, &calls::ADMIN_STATUS, &calls::REGISTRY_WATCH];

/// The reads that have no REST route of their own.
static GRPC_READS: [&Call; 4] = [
    &calls::REGISTRY_LIST,
    &calls::REGISTRY_HISTORY,
    &calls::DEPLOYS_GET_SERVICE_SETTINGS,
    &calls::DEPLOYS_LIST_SERVICE_SETTINGS,
];

/// Returns whether `request` is a read that can wait. It serves the adapters' ports too, whose reads are all GET.
pub fn is_sheddable_read(request: &Request) -> bool {
    static GRPC_PATHS: LazyLock<HashSet<&str>> = LazyLock::new(|| {
        let is_get = |call: &&Call| call.rest.first().is_some_and(|route| route.method == "GET");
        calls::ALL.iter().copied().filter(is_get).chain(GRPC_READS).filter_map(|call| call.grpc).collect()
    });
    let path = request.uri().path();
    let has_path = |call: &&Call| call.grpc == Some(path) || call.rest.iter().any(|route| route.path == path);
    (request.method() == Method::GET || GRPC_PATHS.contains(path))
        && !is_probe_path(path)
        && !URGENT.iter().any(has_path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reads_that_can_wait_are_shed() {
        for (method, path, expected) in [
            ("GET", "/v1/instances", true),
            ("GET", "/v1/health/service/web", true),
            ("POST", "/registry.v1.Registry/Get", true),
            ("POST", "/registry.v1.Registry/List", true),
            ("POST", "/registry.v1.Registry/Heartbeat", false),
            ("POST", "/registry.v1.Registry/Watch", false),
            ("POST", "/registry.v1.Admin/Members", false),
            ("POST", "/v1/instances/a/heartbeat", false),
            ("PUT", "/v1/session/renew/a", false),
            ("GET", "/v1/watch", false),
            ("GET", "/readyz", false),
        ] {
            let request = Request::builder().method(method).uri(path).body(Default::default());
            assert_eq!(is_sheddable_read(&request.expect("a request")), expected, "{method} {path}");
        }
    }
}
