//! Serves the web interface, whose files in `registry-node/ui` are compiled into the binary.
//!
//! The files hold no data and need no token. The page reads everything through the public API.

#[cfg(test)]
mod tests;

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::LazyLock,
};

use axum::{
    Router,
    http::{HeaderMap, StatusCode, Uri, header},
    response::{IntoResponse, Redirect, Response},
    routing::get,
};

use super::Api;
use crate::http::reply::Problem;

/// Allows only the node's own scripts, styles, images and API. Trusted Types make the browser refuse any string as
/// markup, so a mistake in the page cannot turn a user's text into a script.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

macro_rules! files {
    ($($name:literal,)*) => {
        &[("style.css", flux_runtime::STYLESHEET), $(($name, include_str!(concat!("../../ui/", $name))),)*]
    };
}

/// The name and content of each file.
const FILES: &[(&str, &str)] = files![
    "actions/deploy.js",
    "actions/dialog.js",
    "actions/instance.js",
    "actions/leader.js",
    "actions/locks.js",
    "actions/notices.js",
    "actions/traffic.js",
    "app.css",
    "data/api.js",
    "data/availability.js",
    "data/backups.js",
    "data/catalog.js",
    "data/deploys.js",
    "data/certificates.js",
    "data/floating.js",
    "data/grants.js",
    "data/health.js",
    "data/hosts.js",
    "data/output.js",
    "data/pauses.js",
    "data/polls.js",
    "data/rotation.js",
    "data/session.js",
    "data/settings.js",
    "data/states.js",
    "data/tables.js",
    "data/traffic.js",
    "data/watch.js",
    "dom.js",
    "format.js",
    "icon.svg",
    "index.html",
    "main.js",
    "redraw.js",
    "router.js",
    "views/backups.js",
    "views/balancers.js",
    "views/barrier.js",
    "views/barriers.js",
    "views/certificates.js",
    "views/changes.js",
    "views/charts.js",
    "views/cluster.js",
    "views/deploy.js",
    "views/deploys.js",
    "views/drains.js",
    "views/floating.js",
    "views/hosts.js",
    "views/instance.js",
    "views/instances.js",
    "views/keys.js",
    "views/list.js",
    "views/nodes.js",
    "views/outages.js",
    "views/output.js",
    "views/parts.js",
    "views/placements.js",
    "views/problems.js",
    "views/routes.js",
    "views/service.js",
    "views/services.js",
    "views/shell.js",
    "views/sign-in.js",
    "views/summary.js",
];

/// One tag for all files. Browsers revalidate it on each load, so an upgraded node serves its own page.
static ETAG: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    FILES.hash(&mut hasher);
    format!("W/\"{:016x}\"", hasher.finish())
});

/// The redirects are relative, so they also work behind a proxy that adds a path prefix.
pub fn routes() -> Router<Api> {
    Router::new()
        .route("/", get(async || Redirect::temporary("ui/")))
        .route("/ui", get(async || Redirect::temporary("ui/")))
        .route("/ui/", get(file))
        .route("/ui/{*file}", get(file))
}

async fn file(uri: Uri, request: HeaderMap) -> Response {
    let name = uri.path().strip_prefix("/ui/").filter(|name| !name.is_empty()).unwrap_or("index.html");
    let Some(&(_, content)) = FILES.iter().find(|(known, _)| *known == name) else {
        let detail = format!("no file {}; the web interface is at /ui/", uri.path());
        return Problem::no_such_path(detail).into_response();
    };
    let headers = [
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-cache"),
        (header::ETAG, ETAG.as_str()),
    ];
    if request.get(header::IF_NONE_MATCH).is_some_and(|tag| tag == ETAG.as_str()) {
        return (StatusCode::NOT_MODIFIED, headers).into_response();
    }
    (headers, [(header::CONTENT_TYPE, content_type(name))], content).into_response()
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    }
}
