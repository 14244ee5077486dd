//! The health check that a copy must pass before it is registered, and that continues afterwards: the one that its
//! record defines.
//!
//! What the record leaves open is a setting of each balancer, which `run` does not know. There this check is lenient,
//! and the ready barrier reports the verdict of the balancers.

mod forms;
mod monitor;
mod prober;

use std::time::Duration;

use flux_client::{Client, Instance};
use flux_probe::{Defaults, Definition, Endpoint, Failure, Form, FormSearch, Kind, Passed, Port, Probe, key};
use flux_routes::StoredRoute;
use flux_session::CliError;
use http::response::Parts;
use http::{HeaderMap, Uri};
use tokio::time::Instant;

use self::forms::Forms;
pub(crate) use self::forms::Route;
pub(crate) use self::prober::over_tcp;
pub use self::prober::{Page, Prober};

/// The timeout of the first check, unless the record has one. It doubles each time that it ends.
const FIRST_TIMEOUT: Duration = Duration::from_secs(5);

/// The least timeout of the last check before the start timeout ends.
const LAST_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Check {
    probe: Probe,
    /// Verifying the certificate is left to the balancers, which have the CA.
    prober: Box<dyn Prober>,
    forms: Forms,
    search: FormSearch,
    /// What is checked, for messages.
    subject: String,
    kind: Kind,
    /// The path of the instance's URL, without a trailing slash.
    base: String,
    has_own_timeout: bool,
    /// Whether the record leaves the protocol to the balancers' routes.
    may_be_http2: bool,
    /// Whether the last check has got 404.
    pub is_not_found: bool,
}

/// How a copy passed its check.
pub(crate) enum Healthy {
    Passed(Passed),
    /// The program wants a client certificate, which only the balancers have.
    NeedsCertificate,
}

/// Returns whether the instance is checked with an HTTP request.
pub(crate) fn is_http(instance: &Instance) -> bool {
    Definition::from_metadata(&instance.metadata).kind.is_none_or(|kind| kind == Kind::Http)
}

impl Check {
    /// Fails if the instance could never pass. `routes` are those of the command line.
    pub fn new(
        client: &Client,
        instance: &Instance,
        routes: Vec<StoredRoute>,
        prober: impl FnOnce(&str) -> Box<dyn Prober>,
    ) -> Result<Check, CliError> {
        let usage = |what| CliError::Usage { what, hint: "correct --url or --meta".to_owned() };
        let url: Uri =
            instance.url.parse().map_err(|_| usage(format!("{:?} is not a valid URL", instance.url)))?;
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let protocol = instance.metadata.get(key::PROTOCOL).map(|name| name.to_ascii_lowercase());
        let is_tls = url.scheme_str() == Some("https");
        let is_http2 = matches!(protocol.as_deref(), Some("h2c" | "grpc"));
        let port = Port { number: url.port_u16().unwrap_or(if is_tls { 443 } else { 80 }), is_tls, is_http2 };
        let health_path =
            &format!("{}/{}", url.path().trim_end_matches('/'), instance.health_path.trim_start_matches('/'));
        // Another scheme, such as postgres://, names a service that no balancer checks.
        let is_web = matches!(url.scheme_str(), Some("http" | "https"));
        let defaults = Defaults {
            kind: if is_web { Kind::Http } else { Kind::Tcp },
            timeout: FIRST_TIMEOUT,
            statuses: (200..=399).into(),
            agent: "registryctl",
        };
        let definition = Definition::from_metadata(&instance.metadata);
        let probe = definition.probe(Endpoint { host, port, health_path }, &defaults).map_err(usage)?;
        let place = url.host().unwrap_or_default();
        let place = format!("{place}:{}", probe.port.number);
        let kind = definition.kind.unwrap_or(defaults.kind);
        let subject = match kind {
            Kind::Http => {
                format!("GET {}://{place}{health_path}", if probe.port.is_tls { "https" } else { "http" })
            }
            Kind::Tcp => format!("the TCP check of {place}"),
            Kind::Grpc => format!("the gRPC check of {place}"),
        };
        Ok(Check {
            prober: prober(host),
            forms: Forms::follow(client, instance, routes),
            search: FormSearch::default(),
            subject,
            kind,
            base: url.path().trim_end_matches('/').to_owned(),
            has_own_timeout: !definition.timeout.is_empty(),
            may_be_http2: kind == Kind::Http && protocol.is_none() && probe.main_port.is_none(),
            is_not_found: false,
            probe,
        })
    }

    /// Returns whether the program may have refused the check because that has no client certificate.
    fn lacks_certificate(&self, failure: &Failure) -> bool {
        let may_be_refusal = match failure {
            Failure::Tls(_) | Failure::Response(_) => true,
            Failure::Status(status) => matches!(status.as_u16(), 400 | 401 | 403),
            _ => false,
        };
        may_be_refusal && self.prober.was_asked_for_certificate()
    }

    /// Keeps the forms of a copy that has passed.
    pub fn finish(&self) {
        self.forms.stop_following();
    }

    pub fn version(&self) -> &str {
        &self.forms.instance.version
    }

    /// Returns the form in which the copy has passed.
    pub fn form(&self) -> Form {
        self.search.passed(self.forms.current.as_deref().unwrap_or_default()).unwrap_or_default()
    }

    /// Returns the HTTP routes that lead to the copy now.
    pub async fn routes(&self, client: &Client) -> Vec<Route> {
        self.forms.routes(client).await
    }

    /// Returns whether the copy's own port is known to serve pages.
    pub fn speaks_http(&self, has_route: bool) -> bool {
        let protocol = self.forms.instance.metadata.get(key::PROTOCOL);
        let is_grpc = self.kind == Kind::Grpc || protocol.is_some_and(|it| it.eq_ignore_ascii_case("grpc"));
        !is_grpc && (has_route || self.kind == Kind::Http && self.probe.main_port.is_none())
    }

    /// Requests a page, as [`Probe::get`] does. Both paths are below that of the instance's URL.
    pub async fn get(
        &self,
        form: &Form,
        path: &str,
        headers: HeaderMap,
    ) -> Result<(Parts, Option<String>), Failure> {
        let path = format!("{}{path}", self.base);
        let (head, next) = self.prober.get(&self.probe, form, &path, headers).await?;
        Ok((head, next.and_then(|next| Some(next.strip_prefix(&self.base)?.to_owned()))))
    }

    /// Checks once, and describes a failure. A request may take the time until `end`, and at least two seconds.
    pub async fn run(&mut self, end: Instant) -> Result<Healthy, String> {
        let left = end.saturating_duration_since(Instant::now());
        let left = Duration::from_secs(left.as_secs()).max(LAST_TIMEOUT);
        let mut probe = Probe { timeout: self.probe.timeout.min(left), ..self.probe.clone() };
        let (forms, mut http2_search) = (self.forms.get().await, self.search);
        let mut result = self.prober.check(&probe, &forms, &mut self.search).await;
        if self.may_be_http2 && matches!(result, Err(Failure::Response(_))) {
            probe.port.is_http2 = true;
            if let answered @ (Ok(_) | Err(Failure::Status(_))) =
                self.prober.check(&probe, &forms, &mut http2_search).await
            {
                (self.search, self.probe.port.is_http2) = (http2_search, answered.is_ok());
                result = answered;
            }
        }
        let failure = match result {
            Ok(passed) => return Ok(Healthy::Passed(passed)),
            Err(failure) => failure,
        };
        self.is_not_found = matches!(failure, Failure::Status(http::StatusCode::NOT_FOUND));
        if self.lacks_certificate(&failure) {
            return Ok(Healthy::NeedsCertificate);
        }
        if matches!(failure, Failure::Timeout(_)) && !self.has_own_timeout {
            self.probe.timeout = probe.timeout * 2;
        }
        Err(match failure {
            Failure::Status(status) => format!("{} got {}", self.subject, status.as_u16()),
            failure => format!("{} failed: {failure}", self.subject),
        })
    }
}

impl Healthy {
    /// Adds to the record what the balancers need to agree. Returns a message if there is something to say.
    pub fn record_in(self, instance: &mut Instance) -> Option<String> {
        match self {
            Healthy::NeedsCertificate => Some(
                "the program asks for a client certificate, so only the balancers check its health"
                    .to_owned(),
            ),
            // By default, a balancer accepts only 200.
            Healthy::Passed(Passed::Status(status))
                if status.is_success() && status != 200 && !instance.metadata.contains_key(key::STATUSES) =>
            {
                instance.metadata.insert(key::STATUSES.to_owned(), "200-299".to_owned());
                Some(format!("the health check got {}, so --health-statuses is 200-299", status.as_u16()))
            }
            Healthy::Passed(_) => None,
        }
    }
}
