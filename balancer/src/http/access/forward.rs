//! Forward authentication: asks another service whether a request may pass.

use std::net::IpAddr;
use std::time::Instant;

use balancer_http1::{Field, Fields, Name, Request, Response};
use flux_client::attempts::RequestKind;
use http::Method;

use super::{Refusal, unavailable};
use crate::attempts::Role;
use crate::http::context::RequestContext;
use crate::http::deploy::{DeployState, classify, has_old_version};
use crate::http::downstream::Downstream;
use crate::http::forwarded::{is_forwarding_header, is_spelling_of, public_port};
use crate::http::headers;
use crate::http::local_reply::{LocalReply, ReplyKind};
use crate::http::location;
use crate::http::pause::{self, Verdict};
use crate::http::subrequest::{Subrequest, SubrequestError};
use crate::http::worker::Worker;
use crate::message::{FieldSink, Http2Fields, Trailers};
use crate::picker::{self, PickRequest, Strategy};
use crate::policy::ForwardAuth;
use crate::pool::{Endpoint, InFlight};
use crate::report::{Failure, Report};
use crate::route::Retry;
use crate::route::path;
use crate::telemetry::access::reason::Reason;
use crate::telemetry::request_info::ClientInfo;
use crate::upstream::error::ConnectError;
use crate::upstream::reuse::SentRequest;

/// The maximum size of a refusal's body, which is held in memory. It fits a login page.
const BODY_BYTES_MAX: usize = 256 * 1024;

/// The maximum number of attempts for one request.
const ATTEMPTS_MAX: usize = 3;

/// Why a call has no response.
enum Unanswered {
    /// The call has met a pause.
    Paused,
    /// Every attempt has failed. The text ends a sentence that starts with the service's name.
    Failed(String),
}

/// Asks the service of `auth` about the request, and records what it adds to an admitted one. Returns `None` if the
/// client leaves while that service is paused.
pub async fn ask(
    context: &mut RequestContext,
    auth: &ForwardAuth,
    downstream: &mut impl Downstream,
) -> Option<Result<(), Refusal>> {
    let (request, client) = (downstream.request(), downstream.client());
    let fields = question(auth, request, &client, context.request_id(request));
    let address: Option<IpAddr> = client.address.parse().ok();
    let answer = loop {
        let answer = send(context, auth, downstream.request(), &fields, address).await;
        let latest = context.worker.table.latest();
        let is_held = match latest.table.pauses.get(&auth.service) {
            Some(pause) => !pause.exempts(address),
            None => {
                pause::may_await_copy(context, &auth.service)
                    && !latest.table.has_healthy_endpoint(&auth.service)
            }
        };
        match answer {
            Ok(answer) => break Ok(answer),
            Err(Unanswered::Failed(why)) if !is_held => break Err(why),
            Err(Unanswered::Failed(_) | Unanswered::Paused) => {}
        }
        drop(latest);
        match pause::wait(context, &auth.service, (address, None), |cx| downstream.poll_left(cx)).await {
            Verdict::Reply(reason, reply) => return Some(Err((reason.unwrap_or(Reason::Paused), reply))),
            Verdict::ClientLeft => return None,
            Verdict::Resumed(_) | Verdict::ForCheck(_) | Verdict::Exempt(_) => {}
        }
    };
    let why = match answer {
        Ok((response, _)) if response.status.is_success() => {
            context.identity.get_or_insert_default().record(&auth.copy_headers, &response);
            return Some(Ok(()));
        }
        Ok((response, Some(body))) => {
            let mut reply = pass_on(&response, body);
            location::keep_https(context, downstream.request(), &mut reply.headers);
            return Some(Err((Reason::Unauthenticated, reply)));
        }
        Ok((_, None)) => format!("sent a body of more than {BODY_BYTES_MAX} bytes"),
        Err(why) => why,
    };
    context.log_field("why", &format!("{} {why}", auth.service));
    Some(Err(unavailable()))
}

/// Returns the fields that describe `request` to the service, apart from the host. Only the balancer names the client and
/// the target, whether or not `trustedProxies` is set.
fn question(auth: &ForwardAuth, request: &Request, client: &ClientInfo<'_>, id: &str) -> Fields {
    let starts_with = |text: &[u8], prefix: &str| {
        text.get(..prefix.len()).is_some_and(|start| is_spelling_of(start, prefix))
    };
    let is_sent = |field: &Field<'_>| match field.name {
        Name::Authorization | Name::Cookie | Name::ContentType => true,
        // Conditions and ranges concern the client's resource. Some services take the target from `X-Original-*`.
        Name::Other => {
            !is_forwarding_header(field.text)
                && !["if-", "range", "x-original-"].iter().any(|prefix| starts_with(field.text, prefix))
                && !auth.copy_headers.iter().any(|name| is_spelling_of(field.text, name))
        }
        _ => false,
    };
    let mut fields = Fields::default();
    request.fields.iter().filter(is_sent).for_each(|field| fields.push(field.text, field.value));
    let normal = path::read(request.path()).map(|path| path.normal).unwrap_or_default();
    let uri = format!("{normal}{}", &request.target()[request.path().len()..]);
    fields.push(b"x-forwarded-method", request.method.as_str().as_bytes());
    fields.push(b"x-forwarded-proto", client.scheme.as_bytes());
    fields.push(b"x-forwarded-host", request.host().unwrap_or_default());
    fields.push(b"x-forwarded-port", public_port(request, client.scheme));
    fields.push(b"x-forwarded-uri", uri.as_bytes());
    fields.push(b"x-forwarded-for", client.address.as_bytes());
    fields.push(b"x-real-ip", client.address.as_bytes());
    fields.push(b"x-request-id", id.as_bytes());
    fields
}

/// Returns the service's response. The attempts are counted, and take part in a deploy of the service, like
/// those of a client's GET.
async fn send(
    context: &RequestContext,
    auth: &ForwardAuth,
    request: &Request,
    fields: &Fields,
    client: Option<IpAddr>,
) -> Result<(Response, Option<Vec<u8>>), Unanswered> {
    let (worker, mut deploy) = (&*context.worker, DeployState::of_subrequest());
    let (mut tried, mut why) = (Vec::new(), "has no usable instance".to_owned());
    let mut until = context.clamp_to_deadline(Instant::now() + auth.timeout);
    let mut deliveries = 0;
    for attempt in 0..ATTEMPTS_MAX {
        if deliveries == Retry::DELIVERIES_DEFAULT {
            break;
        }
        let Some(slot) = pick(worker, &auth.service, &deploy, &mut tried) else { break };
        let (endpoint, began) = (slot.endpoint(), Instant::now());
        let kind = if deploy.repeats_at.is_some() { RequestKind::Repeated } else { RequestKind::Safe };
        if !pause::admits(worker, endpoint, client) {
            return Err(Unanswered::Paused);
        }
        let counters = &worker.local_metrics.attempts;
        let is_judged = deploy.role(&worker.table.latest().table, endpoint) == Role::Judged;
        let count = |latency, failed| counters.attempt(endpoint, kind, latency, failed);
        let sent =
            subrequest(auth, request, fields, endpoint).send(worker, endpoint, attempt == 0, BODY_BYTES_MAX);
        let sent = tokio::time::timeout_at(until.into(), sent).await;
        let took = began.elapsed();
        deliveries += u8::from(!matches!(sent, Ok(Err(SubrequestError::Connect(_)))));
        let may_repeat = deploy.may_repeat(&worker.table.latest().table, endpoint);
        match sent {
            Ok(Ok(answer)) => {
                let failed = answer.0.status.is_server_error();
                endpoint.record_response();
                endpoint.record_response_time(took);
                count(Some(took), failed);
                if is_judged && let Some(observed) = classify(&answer.0) {
                    counters.response(endpoint, kind, observed);
                }
                if !(failed && may_repeat) {
                    return Ok(answer);
                }
            }
            Ok(Err(error)) => {
                why = format!("instance {} {error}", endpoint.id);
                let failure = match error {
                    SubrequestError::Stale => {
                        // The last delivery must not go to a version on trial.
                        if has_old_version(&worker.table.latest().table, &endpoint.service) {
                            deploy.repeats_at = Some(endpoint.service.clone());
                        }
                        continue;
                    }
                    SubrequestError::Connect(ConnectError::Local(_)) => continue,
                    SubrequestError::Connect(ConnectError::Refused) => Failure::Refused,
                    SubrequestError::Connect(_) => Failure::Unreachable,
                    SubrequestError::Broke => Failure::Aborted,
                };
                count(None, true);
                endpoint.record_error();
                worker.local_metrics.reporter.report(Report::new(endpoint, failure, began));
            }
            Err(_) => {
                match is_judged {
                    true => counters.timeout(endpoint, kind, Some(took)),
                    false => count(Some(took), true),
                }
                why = "did not respond in time".to_owned();
                if !may_repeat || context.is_past_deadline() {
                    break;
                }
            }
        }
        tried.push(endpoint.key);
        if may_repeat {
            deploy.repeats_at = Some(endpoint.service.clone());
            until = context.clamp_to_deadline(Instant::now() + auth.timeout);
            worker.metrics.repeats.inc();
        }
    }
    Err(Unanswered::Failed(why))
}

/// Takes an in-flight slot at an instance of `service`, so that a drain of that instance waits for the response.
fn pick(worker: &Worker, service: &str, deploy: &DeployState, tried: &mut Vec<u64>) -> Option<InFlight> {
    let settings = Strategy::LeastRequest.into();
    loop {
        let (latest, draw) = (worker.table.latest(), fastrand::u64(..));
        let request = PickRequest {
            turn: draw as usize,
            draw,
            now: Instant::now(),
            key: None,
            tried,
            opens_stream: false,
            is_safe: false,
        };
        let pool = latest.table.services.get(service)?;
        let picked = picker::pick_with_splits(&settings, pool, &request, &|_| 0);
        let entry = deploy.steer(&settings, pool, &request, &|_| 0, picked).ok()?;
        match entry.endpoint.try_begin(u32::MAX) {
            None => tried.push(entry.endpoint.key),
            slot => return slot,
        }
    }
}

fn subrequest(auth: &ForwardAuth, request: &Request, fields: &Fields, endpoint: &Endpoint) -> Subrequest {
    let host = request.host().unwrap_or(endpoint.authority.as_bytes());
    let target = [endpoint.address.base_path.as_str(), auth.path.as_str()];
    let (mut head, mut http2_head) = (Vec::new(), None);
    if endpoint.protocol.is_http2() {
        let mut sink = Http2Fields::for_forwarding(fields, 0);
        fields.iter().for_each(|field| sink.add(field.text, field.value));
        http2_head = sink.into_request(&Method::GET, endpoint.address.is_tls, host, target);
    } else {
        headers::start_request(&Method::GET, target, host, &mut head);
        fields.iter().for_each(|field| head.add(field.text, field.value));
        head.extend_from_slice(b"\r\n");
    }
    Subrequest {
        method: Method::GET,
        head,
        http2_head,
        data: Vec::new(),
        trailers: Trailers::NONE,
        is_chunked: false,
        summary: SentRequest::of(&Request::default()),
        authenticates_connection: request.authenticates_connection,
    }
}

/// Converts the service's refusal, such as a redirect to a login page, into the reply to the client.
fn pass_on(response: &Response, body: Vec<u8>) -> LocalReply {
    let mut reply = LocalReply { kind: ReplyKind::Verbatim, ..LocalReply::plain(response.status, body) };
    for field in response.fields.iter().filter(|field| !field.name.is_hop_by_hop()) {
        match field.name {
            Name::ContentType => {
                reply.content_type = String::from_utf8_lossy(field.value).into_owned().into()
            }
            Name::ContentLength | Name::Date | Name::Trailer | Name::XRequestId => {}
            _ => reply.headers.add(field.text, field.value),
        }
    }
    reply
}
