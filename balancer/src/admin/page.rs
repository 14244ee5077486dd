//! Serves the status page and its static files. They contain no data, so they need no token.

use axum::Router;
use axum::response::IntoResponse;
use axum::routing::get;
use http::StatusCode;
use http::header::{CONTENT_SECURITY_POLICY, REFERRER_POLICY};

use super::response::typed;

const HTML: &str = include_str!("page/index.html");

/// The rules that follow the stylesheet that is shared with the registry's interface.
const CSS: &str = include_str!("page/page.css");

const SCRIPTS: [(&str, &str); 7] = [
    ("/assets/api.js", include_str!("page/api.js")),
    ("/assets/dom.js", include_str!("page/dom.js")),
    ("/assets/endpoints.js", include_str!("page/endpoints.js")),
    ("/assets/explain.js", include_str!("page/explain.js")),
    ("/assets/main.js", include_str!("page/main.js")),
    ("/assets/routes.js", include_str!("page/routes.js")),
    ("/assets/traffic.js", include_str!("page/traffic.js")),
];

/// Serves the page. Its content security policy allows only its own stylesheet and modules, and no markup from scripts.
pub async fn html() -> impl IntoResponse {
    // A nonce must be unpredictable. UUID v4 uses the system's random number generator.
    let nonce = uuid::Uuid::new_v4().simple().to_string();
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; img-src data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
         trusted-types 'none'"
    );
    let page = typed(StatusCode::OK, HTML.replace("NONCE", &nonce), "text/html; charset=utf-8");
    ([(CONTENT_SECURITY_POLICY, policy), (REFERRER_POLICY, "no-referrer".to_owned())], page)
}

/// Returns the routes of the static files.
pub fn assets<S: Clone + Send + Sync + 'static>() -> Router<S> {
    let style =
        async || typed(StatusCode::OK, [flux_runtime::STYLESHEET, CSS].concat(), "text/css; charset=utf-8");
    let mut router = Router::new().route("/assets/style.css", get(style));
    for (path, text) in SCRIPTS {
        router = router
            .route(path, get(async move || typed(StatusCode::OK, text, "text/javascript; charset=utf-8")));
    }
    router
}
