//! Runs the health check that an instance's record defines.

use std::io::ErrorKind;
use std::time::Duration;

use flux_probe::{Defaults, Definition, Direct, Endpoint, Failure, Kind, Port, Probe, Unverified, key};
use http::Uri;

use super::health::Verdict;
use crate::Instance;
use crate::log::debug;
use crate::rotation::HEALTH_PATH;

/// The timeout of a check whose record sets none. It is the balancer's default.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Checks `instance` once.
pub(super) async fn run(instance: &Instance) -> Verdict {
    let result = match probe(instance) {
        Ok((probe, dialer)) => probe.run(&dialer).await,
        Err(why) => Err(Failure::Other(why)),
    };
    let Err(failure) = result else { return Verdict::Up };
    debug!(instance = instance.id, %failure, "health check failed");
    match failure {
        Failure::Connect(error) if error.kind() == ErrorKind::ConnectionRefused => Verdict::Refusing,
        Failure::Connect(_) | Failure::Timeout(_) => Verdict::Silent,
        _ => Verdict::Failing,
    }
}

fn probe(instance: &Instance) -> Result<(Probe, Direct), String> {
    let url: Uri = instance.url.parse().map_err(|error| format!("invalid URL: {error}"))?;
    let host = url.host().ok_or("the URL has no host")?.trim_matches(['[', ']']);
    let is_tls = url.scheme_str() == Some("https");
    let is_web = is_tls || url.scheme_str() == Some("http");
    let protocol = instance.metadata.get(key::PROTOCOL).map_or("", String::as_str);
    let default_port = is_web.then_some(if is_tls { 443 } else { 80 });
    let port = Port {
        number: url.port_u16().or(default_port).ok_or("the URL has no port")?,
        is_tls,
        is_http2: ["h2c", "grpc"].iter().any(|name| protocol.eq_ignore_ascii_case(name)),
    };
    let path = if instance.health_path.is_empty() { HEALTH_PATH } else { &instance.health_path };
    let path = format!("{}/{}", url.path().trim_end_matches('/'), path.trim_start_matches('/'));
    let defaults = Defaults {
        kind: if is_web { Kind::Http } else { Kind::Tcp },
        timeout: TIMEOUT,
        statuses: (200..=299).into(),
        agent: "flux-health-check",
    };
    let endpoint = Endpoint { host, port, health_path: &path };
    let probe = Definition::from_metadata(&instance.metadata).probe(endpoint, &defaults)?;
    Ok((probe, Direct { host: host.to_owned(), tls: Unverified::default() }))
}
