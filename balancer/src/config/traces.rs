//! Validates the keys of `tracing`. No message quotes the value of a header.

use std::collections::BTreeMap;
use std::path::PathBuf;

use flux_tls::ClientSettings;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};

use super::error::{Error, within};
use super::file::Tracing;
use super::secret::{self, Secret};
use super::{paths, security};
use crate::telemetry::trace::Settings;

/// The headers that describe the body or the connection of an export.
const RESERVED: [&str; 5] =
    ["connection", "content-encoding", "content-length", "content-type", "transfer-encoding"];

/// Relative paths may be beside the configuration file `origin`.
pub fn settings(keys: Tracing, origin: &str, warnings: &mut Vec<String>) -> Result<Settings, Error> {
    let sample_ratio = within("tracing.sampleRatio", keys.sample_ratio, 0.0, 1.0)?;
    let (key, endpoint) = match (&keys.endpoint, &keys.traces_url) {
        (Some(base), None) => {
            ("tracing.endpoint", collector("tracing.endpoint", base, &with_traces_path(base))?)
        }
        (None, Some(url)) => ("tracing.tracesUrl", collector("tracing.tracesUrl", url, url)?),
        (None, None) => {
            return Err(Error::Value("tracing needs endpoint or tracesUrl; add the collector's URL".into()));
        }
        _ => return Err(Error::Value("tracing has both endpoint and tracesUrl; remove one".into())),
    };
    let is_tls = endpoint.scheme_str() == Some("https");
    if endpoint.authority().is_some_and(|authority| authority.as_str().contains('@')) {
        let problem =
            format!("the credentials in {key} are not sent; set Authorization in tracing.headers instead");
        // Released configurations with an `http` URL must keep loading.
        match is_tls {
            true => return Err(Error::Value(problem)),
            false => warnings.push(problem),
        }
    }
    let path = |path: Option<PathBuf>| path.map(|path| paths::existing(path, origin));
    let identity = security::identity(
        ("tracing.certFile", path(keys.cert_file)),
        ("tracing.keyFile", path(keys.key_file)),
    )?;
    let tls = ClientSettings { ca: path(keys.ca_file), identity, alpn: vec![flux_tls::HTTP1] };
    if !is_tls && (tls.ca.is_some() || tls.identity.is_some()) {
        return Err(Error::Value(format!(
            "tracing.caFile and tracing.certFile need TLS; start {key} with https://"
        )));
    }
    if keys.service_name.as_ref().is_some_and(|name| name.trim().is_empty()) {
        return Err(Error::Value("tracing.serviceName is empty; write a name, or remove the key".into()));
    }
    let headers = headers(keys.headers.unwrap_or_default(), warnings)?;
    Ok(Settings {
        endpoint,
        sample_ratio,
        service_name: keys.service_name,
        headers,
        tls: is_tls.then_some(tls),
    })
}

/// Accepts the URL with or without `/v1/traces`, because OpenTelemetry settings use both forms.
fn with_traces_path(text: &str) -> String {
    let (base, query) = text.split_at(text.find(['?', '#']).unwrap_or(text.len()));
    let base = base.trim_end_matches('/');
    format!("{}/v1/traces{query}", base.strip_suffix("/v1/traces").unwrap_or(base))
}

/// Parses `url`, which stands for the value `text` of `key`.
fn collector(key: &str, text: &str, url: &str) -> Result<Uri, Error> {
    let is_valid = |uri: &Uri| {
        // `Uri` ignores a port that is not a number or is too large.
        let has_address = uri.authority().is_some_and(|it| {
            !it.host().is_empty() && (it.port().is_some() || it.as_str().ends_with(it.host()))
        });
        matches!(uri.scheme_str(), Some("http" | "https")) && has_address
    };
    url.parse().ok().filter(is_valid).ok_or_else(|| {
        Error::Value(format!(
            "{key} {text:?} is not a valid collector address; write http://host:4318 or https://host"
        ))
    })
}

fn headers(keys: BTreeMap<String, Secret>, warnings: &mut Vec<String>) -> Result<HeaderMap, Error> {
    let mut headers = HeaderMap::new();
    for (name, Secret(text)) in keys {
        // An invalid name may be a whole `name=secret`.
        let name = HeaderName::try_from(name).map_err(|_| {
            Error::Value("tracing.headers has an invalid name; write each header as Name: value".into())
        })?;
        let invalid = |why: &str| Error::Value(format!("tracing.headers.{name}: {why}"));
        if RESERVED.contains(&name.as_str()) {
            return Err(invalid("the balancer controls this header; remove it"));
        }
        if secret::is_placeholder(&text) || text.split(' ').any(secret::is_placeholder) {
            warnings.push(format!("tracing.headers.{name} looks like a placeholder, but is sent as it is; write a variable as ${{NAME}}"));
        }
        let text = secret::expand(&text, |name| std::env::var(name).ok()).map_err(|why| invalid(&why))?;
        let value = HeaderValue::from_str(text.trim()).ok().filter(|value| !value.is_empty());
        let mut value = value.ok_or_else(|| invalid("the value must be one line of text"))?;
        value.set_sensitive(true);
        if headers.try_insert(&name, value).map_err(|_| invalid("there are too many headers"))?.is_some() {
            return Err(invalid("the header is set twice; remove one"));
        }
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::super::{args::Flags, file::parse, resolve::resolve};

    #[test]
    fn only_the_endpoint_gets_a_path() {
        for (key, expected) in [("endpoint", "/v2/otlp/v1/traces"), ("tracesUrl", "/v2/otlp")] {
            let file =
                parse("c.yaml", &format!("tracing: {{{key}: 'http://c/v2/otlp'}}")).expect("it is valid");
            let settings = super::settings(file.tracing.expect("it is set"), "c.yaml", &mut Vec::new());
            assert_eq!(settings.expect("it is valid").endpoint.path(), expected);
        }
    }

    #[test]
    fn mistakes_are_refused_without_quoting_a_secret() {
        for (keys, expected) in [
            ("endpoint: 'https://c:99999'", "not a valid collector address"),
            ("endpoint: 'https://c', tracesUrl: 'https://c/a'", "remove one"),
            ("sampleRatio: 1", "needs endpoint or tracesUrl"),
            ("endpoint: 'https://me:s3cret@c'", "set Authorization"),
            ("endpoint: 'http://c', caFile: ca.pem", "need TLS"),
            ("endpoint: 'https://c', certFile: c.pem", "needs tracing.keyFile"),
            ("endpoint: 'https://c', headers: {'key=s3cret': a}", "invalid name"),
            ("endpoint: 'https://c', headers: {Key: s3cret, key: s3cret}", "set twice"),
            ("endpoint: 'https://c', headers: {key: 's3cret ${FLUX_UNSET}'}", "FLUX_UNSET is unset"),
            ("endpoint: 'https://c', headers: {Content-Type: a}", "controls this header"),
        ] {
            let config = parse("c.yaml", &format!("tracing: {{{keys}}}"))
                .and_then(|file| resolve(Flags::default(), file));
            let error = config.expect_err(keys).to_string();
            assert!(error.contains(expected) && !error.contains("s3cret"), "{error}");
        }
    }
}
