//! Decides which requests an overloaded node holds back.

use std::{collections::HashSet, sync::LazyLock};

use axum::{extract::Request, http::Method};
use proto::calls::{self, Call};

use crate::http::overload::is_probe_path;

/// The reads that keep their priority: those that find and diagnose a node, and the feeds of the balancers.
static URGENT: [&Call; 7] = [
    &calls::ADMIN_MEMBERS,
    &calls::ADMIN_STATUS,
    &calls::OVERVIEW_LIST_NODES,
    &calls::REGISTRY_WATCH,
    &calls::TABLES_SYNC,
    &calls::SETTINGS_LIST_SETTINGS,
    &calls::TABLES_READ_ROWS,
];

/// The reads that have no REST route of their own.
static GRPC_READS: [&Call; 2] = [&calls::REGISTRY_LIST, &calls::REGISTRY_HISTORY];

/// Returns whether `request` is a read that can wait. It serves the adapters' ports too, whose reads are all GET.
pub fn is_sheddable_read(request: &Request) -> bool {
    static GRPC_PATHS: LazyLock<HashSet<&str>> = LazyLock::new(|| {
        let is_get = |call: &&Call| call.rest.first().is_some_and(|route| route.method == "GET");
        calls::ALL.iter().copied().filter(is_get).chain(GRPC_READS).filter_map(|call| call.grpc).collect()
    });
    let path = request.uri().path();
    let has_path =
        |call: &&Call| call.grpc == Some(path) || call.rest.iter().any(|route| is_route_of(route.path, path));
    (request.method() == Method::GET || GRPC_PATHS.contains(path))
        && !is_probe_path(path)
        && !URGENT.iter().any(has_path)
}

/// Returns whether `path` matches `route`, in which `{name}` stands for any segment.
fn is_route_of(route: &str, path: &str) -> bool {
    let mut segments = path.split('/');
    let matches =
        |part: &str| segments.next().is_some_and(|segment| part == segment || part.starts_with('{'));
    route.split('/').all(matches) && segments.next().is_none()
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
            ("GET", "/v1/tables/routes/rows", false),
            ("POST", "/registry.v1.Settings/ListSettings", false),
            ("GET", "/readyz", false),
        ] {
            let request = Request::builder().method(method).uri(path).body(Default::default());
            assert_eq!(is_sheddable_read(&request.expect("a request")), expected, "{method} {path}");
        }
    }
}
