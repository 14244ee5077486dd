//! What the balancer answers by itself: refusals, redirects, a route's own texts, its metrics.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode};

use super::Course;
use crate::access::reason::Reason;
use crate::proxy::account::Sender;
use crate::proxy::headers::PLAIN;
use crate::proxy::http1::Request;
use crate::route::limit::RateLimitKey;
use crate::route::{Action, MatchError, Routes};

/// The balancer's own metrics, on the data port because that is where old scrape configurations look.
const METRICS: &str = "/metrics";

/// Whether `request` is for the balancer's metrics. None is once a route names their path, whichever requests that is for: a
/// more specific route must not bring back what was to be hidden.
pub fn is_scrape(request: &Request, routes: &Routes) -> bool {
    request.path() == METRICS
        && matches!(request.method, Method::GET | Method::HEAD)
        && !routes.has_path(METRICS)
}

/// An answer of the balancer's own.
pub struct Answer {
    /// Its status.
    pub status: StatusCode,
    /// The type of its text.
    pub kind: Cow<'static, str>,
    /// Its text.
    pub text: Bytes,
    /// Whether its text is what `/metrics` answers, and yet to be put together: see [`crate::proxy::Exposition`].
    pub is_scrape: bool,
    /// Further fields, each a line with its end.
    pub fields: Vec<u8>,
}

impl Answer {
    /// A text for people.
    pub fn plain(status: StatusCode, text: impl Into<Bytes>) -> Answer {
        Answer { status, kind: PLAIN.into(), text: text.into(), is_scrape: false, fields: Vec::new() }
    }

    fn too_many(wait: Duration) -> Answer {
        let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
        let fields = format!("retry-after: {}\r\n", seconds.max(1)).into_bytes();
        Answer { fields, ..Answer::plain(StatusCode::TOO_MANY_REQUESTS, "Too many requests") }
    }
}

impl Course {
    /// What the balancer answers without asking anybody.
    pub(super) fn by_itself(
        &mut self,
        request: &Request,
        unmatched: Option<MatchError>,
        from: &Sender<'_>,
    ) -> Option<Answer> {
        match request.method {
            Method::CONNECT => {
                self.refuse(Reason::Method);
                Some(Answer::plain(StatusCode::METHOD_NOT_ALLOWED, "CONNECT is not supported"))
            }
            _ if is_scrape(request, &self.here.table.routes) => {
                self.meter.uncounted();
                let kind = prometheus::TEXT_FORMAT.into();
                Some(Answer { kind, is_scrape: true, ..Answer::plain(StatusCode::OK, "") })
            }
            _ => unmatched.map(|why| self.lost(why)).or_else(|| self.of_route(request, from)),
        }
    }

    /// There is no route.
    fn lost(&mut self, why: MatchError) -> Answer {
        let (reason, status) = match why {
            MatchError::None => (Reason::NoRoute, StatusCode::NOT_FOUND),
            MatchError::AmbiguousPath(_) | MatchError::Ambiguous => (Reason::Path, StatusCode::BAD_REQUEST),
        };
        self.refuse(reason);
        match status {
            StatusCode::NOT_FOUND => Answer::plain(status, "No route for this request"),
            _ => Answer::plain(status, format!("Bad request: {why}")),
        }
    }

    /// How long the client has to wait if there have been too many requests.
    fn too_soon(&self, request: &Request, from: &Sender<'_>) -> Option<Duration> {
        let rate = self.route().rate.as_ref()?;
        let value = match &rate.limit.by {
            RateLimitKey::Field(name) => request.fields.called(name.as_bytes()).next(),
            RateLimitKey::Route | RateLimitKey::Client => None,
        };
        rate.take(from.address, value).err()
    }

    /// What the route says, if that needs no endpoint.
    fn of_route(&mut self, request: &Request, from: &Sender<'_>) -> Option<Answer> {
        if let Some(wait) = self.too_soon(request, from) {
            self.refuse(Reason::RateLimit);
            return Some(Answer::too_many(wait));
        }
        let route = self.route();
        match &route.action {
            Action::Forward(_) | Action::NoRoute => None,
            Action::Respond(own) => {
                let fields = route.response.added_lines().to_vec();
                let (kind, text) = (own.kind.clone().into(), own.text.clone());
                Some(Answer { kind, fields, ..Answer::plain(own.status, text) })
            }
            Action::Redirect(redirect) => {
                let host = request.host().and_then(|host| std::str::from_utf8(host).ok()).unwrap_or_default();
                let location = redirect.location(from.scheme, host, request.target());
                let mut fields = route.response.added_lines().to_vec();
                fields.extend_from_slice(format!("location: {location}\r\n").as_bytes());
                let text = format!("See {location}");
                Some(Answer { fields, ..Answer::plain(redirect.status, text) })
            }
        }
    }
}
