//! Asks the old version of a deploy what it makes of a safe request that the new one has refused or redirected.
//!
//! The result is only evidence for the judge. The client gets the new version's response, and does not wait.

use std::sync::Arc;
use std::time::Duration;

use balancer_http1::{Request, Response};
use http::StatusCode;

use super::context::RequestContext;
use super::deploy::{self, classify};
use super::pick;
use super::subrequest::Subrequest;
use crate::attempts::Observed;
use crate::clock;
use crate::message::{FieldSink, Trailers};
use crate::pool::Endpoint;
use crate::telemetry::request_info::ClientInfo;
use crate::upstream::reuse::SentRequest;

/// How long the old version may take. It also bounds the number of comparisons in flight.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Adds a safe request to the sample, if `endpoint` has the new version and the sample has room. Successes use up that
/// room too, so that the sample has their true share. The old version does not get the `omitted` headers.
pub fn sample(
    context: &RequestContext,
    request: &Request,
    client: &ClientInfo<'_>,
    endpoint: &Arc<Endpoint>,
    response: &Response,
    omitted: &[&str],
) {
    let (worker, latest) = (context.worker.clone(), context.worker.table.latest());
    let Some((deploy, _)) = deploy::running(&latest.table, &endpoint.service) else { return };
    // Each copy may count a client's requests by itself, so another's response says nothing about a 429.
    if deploy.allows_status_change
        || !deploy.is_new(endpoint)
        || response.status == StatusCode::TOO_MANY_REQUESTS
        || !endpoint.try_sample(clock::now())
    {
        return;
    }
    let new = classify(response);
    if new == Some(Observed::Succeeded) {
        return worker.local_metrics.attempts.observe(endpoint, |it| it.served += 1);
    }
    // Clients keep half of a request limit.
    let requests_max = endpoint.limit(context.route().load_balancing.requests_max).div_ceil(2);
    let Some(slot) = pick::of_version(context, &endpoint.service, &deploy.old, requests_max) else { return };
    let (mut head, mut http2_head) = (Vec::new(), None);
    match slot.endpoint().protocol.is_http2() {
        true => http2_head = context.http2_request_head(request, client, slot.endpoint()),
        false => context.write_request_head(request, client, slot.endpoint(), &mut head),
    }
    for name in omitted {
        head.remove_if(|own| own.eq_ignore_ascii_case(name.as_bytes()));
        if let Some(head) = &mut http2_head {
            head.headers_mut().remove(*name);
        }
    }
    let copy = Subrequest {
        method: request.method.clone(),
        head,
        http2_head,
        data: Vec::new(),
        trailers: Trailers::of_lines(b""),
        is_chunked: false,
        summary: SentRequest::of(request),
        authenticates_connection: false,
    };
    let (endpoint, target) = (endpoint.clone(), context.target(request).to_owned());
    let leads_on = new == Some(Observed::Redirected) && !redirects_to(response, &target);
    tokio::task::spawn_local(async move {
        let old = tokio::time::timeout(TIMEOUT, copy.send_for_head(&worker, slot.endpoint())).await;
        let is_lost = old.ok().flatten().is_some_and(|old| match classify(&old) {
            Some(Observed::Succeeded) => true,
            Some(Observed::Redirected) => !leads_on && !redirects_to(&old, &target),
            _ => false,
        });
        worker.local_metrics.attempts.observe(&endpoint, |it| match is_lost {
            true => it.lost += 1,
            false => it.unserved += 1,
        });
    });
}

/// Whether the `Location` of `response` has the path and query `target`.
fn redirects_to(response: &Response, target: &str) -> bool {
    let location = response.fields.get_all(b"location").next().and_then(|it| http::Uri::try_from(it).ok());
    location.is_some_and(|uri| uri.path_and_query().is_some_and(|own| own.as_str() == target))
}
