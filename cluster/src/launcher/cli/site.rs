//! Finds out how a request reaches the sample service. Once that has a stored route, the balancers' default pool omits it.

use std::{io, time::Duration};

use flux::Client;
use hyper::{Method, Uri};

use crate::launcher::http;

/// Timeout of one request or write.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The host name and the path prefix of the sample service.
#[derive(Clone, Debug, Default)]
pub(super) struct Site {
    /// `None` if the service has no route on a host name.
    host: Option<String>,
    prefix: String,
}

impl Site {
    /// Reads the first stored route of `service`. Returns `None` while the registry is unavailable.
    pub async fn of(registry: &Client, service: &str) -> Option<Site> {
        let routes = Box::pin(registry.routes(Some(service))).await.ok()?.value.routes;
        let url = routes.iter().flat_map(|route| &route.urls).find_map(|url| url.parse::<Uri>().ok());
        let site = |url: Uri| Site {
            host: url.host().map(str::to_owned),
            prefix: url.path().trim_end_matches('/').to_owned(),
        };
        Some(url.map(site).unwrap_or_default())
    }

    /// Returns the URL of the service's `path` at the balancer with the URL `balancer`.
    pub fn url(&self, balancer: &str, path: &str) -> String {
        format!("{balancer}{}{path}", self.prefix)
    }

    /// Sends a request without a body to a result of [`Site::url`].
    pub async fn send(&self, method: Method, url: &str) -> io::Result<http::Response> {
        http::send_for_host(method, url, self.host.as_deref(), CALL_TIMEOUT).await
    }
}
