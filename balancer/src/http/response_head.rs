//! The optional changes to a forwarded response head. They follow the route's own edits, so a route cannot make a
//! response with a session cookie cacheable.

use balancer_http1::{Name, Request, Response, list_items};
use http::StatusCode;

use super::compression::{self, Coding};
use super::context::RequestContext;
use super::{cache_control, cookie_path, debug_headers, location, prefix};
use crate::message::FieldSink;
use crate::picker::Strategy;
use crate::pool::Protocol;
use crate::telemetry::request_info::ClientInfo;

/// Completes `head`, the fields of `response` for `client`.
pub fn finish(
    context: &RequestContext,
    request: &Request,
    client: &ClientInfo<'_>,
    response: &Response,
    head: &mut impl FieldSink,
) {
    let route = context.route();
    if route.load_balancing.strategy == Strategy::StickySessions
        && !context.asks_other_version()
        && let Some(endpoint) = context.metrics.endpoint()
        && let Some(cookie) = context.affinity.set_cookie(route, endpoint, client.scheme == "https", head)
    {
        head.add(b"set-cookie", &cookie);
        cache_control::make_private(head);
    }
    if let (Some(deploy), Some(endpoint)) = (&context.deploy, context.metrics.endpoint())
        && !context.asks_other_version()
        && let Some(cookie) =
            deploy.set_cookie(&context.worker.table.latest().table, endpoint, client.scheme == "https")
    {
        head.add(b"set-cookie", cookie.as_bytes());
        cache_control::make_private(head);
    }
    if let Some(identity) = context.identity.as_ref().filter(|identity| !identity.cookies().is_empty()) {
        head.add_lines(identity.cookies());
        cache_control::make_private(head);
    }
    if context.is_internal && context.local.table.routes.adds_prefix(context.route_index) {
        cookie_path::add_prefix(&prefix::matched(route, request), request.path(), head);
    }
    if context.coding != Coding::Unaffected {
        compression::edit(context.coding, response.status, head);
    }
    match response.status.as_u16() {
        201 | 202 | 300..=303 | 307 | 308 => location::rewrite(context, request, head),
        _ if response.status == StatusCode::UPGRADE_REQUIRED && client.protocol == "HTTP/1.1" => {
            offer_upgrades(context, response, head);
        }
        _ => {}
    }
    if let Some(name) = &context.local.table.routes.forwarding().via {
        let version = match context.metrics.endpoint().map(|endpoint| endpoint.protocol) {
            Some(Protocol::Http1) | None if response.is_http11 => "1.1",
            Some(Protocol::Http1) | None => "1.0",
            Some(_) => "2",
        };
        head.add(b"via", format!("{version} {name}").as_bytes());
    }
    head.add_lines(&debug_headers::render(context, request));
}

/// Restores the hop-by-hop `Upgrade` header that a 426 must have (RFC 9110 §15.5.22), with the protocols that the route
/// allows.
fn offer_upgrades(context: &RequestContext, response: &Response, head: &mut impl FieldSink) {
    let offered = response.fields.all(Name::Upgrade).flat_map(list_items);
    let allowed: Vec<&[u8]> = offered.filter(|protocol| context.route().allows_upgrade(protocol)).collect();
    if !allowed.is_empty() {
        head.add_hop_by_hop(b"connection", b"upgrade");
        head.add_hop_by_hop(b"upgrade", &allowed.join(&b", "[..]));
    }
}
