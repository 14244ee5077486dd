//! Requests the URL of a heartbeat.

use std::time::Duration;

use flux_probe::{
    Action, Dial, Direct, Failure, Handshake, Http, Port, Probe, Unverified, basic_authorization,
};
use flux_session::CliError;
use flux_tls::ClientSettings;
use http::Uri;
use http::header::AUTHORIZATION;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::remote::URL_BYTES_MAX;

/// The limit of the whole request, including its redirects.
const TIMEOUT: Duration = Duration::from_secs(10);

/// It does not implement `Debug`, because it is a secret.
pub(super) struct Url {
    probe: Probe,
    dialer: Direct,
}

impl Url {
    pub fn parse(text: &str) -> Result<Url, CliError> {
        Url::try_parse(text.trim()).ok_or_else(|| CliError::Usage {
            what: "the heartbeat URL is not valid".to_owned(),
            hint: format!("give one that starts with https:// or http://, is percent-encoded, and has up to {URL_BYTES_MAX} bytes"),
        })
    }

    fn try_parse(text: &str) -> Option<Url> {
        let uri: Uri = text.parse().ok().filter(|_| text.len() <= URL_BYTES_MAX)?;
        let (is_tls, default_port) = match uri.scheme_str()? {
            "https" => (true, 443),
            "http" => (false, 80),
            _ => return None,
        };
        let path =
            uri.query().map_or_else(|| uri.path().to_owned(), |query| format!("{}?{query}", uri.path()));
        let mut request = Http {
            follows_redirects: true,
            find_flaw: Some(find_flaw),
            ..Http::get(&path, (200..=299).into())
        };
        let mut authority = uri.authority()?.as_str();
        if let Some((credentials, rest)) = authority.rsplit_once('@') {
            request.headers.insert(AUTHORIZATION, basic_authorization(credentials));
            authority = rest;
        }
        let host = uri.host().filter(|host| !host.is_empty())?;
        let number = if authority == host { default_port } else { uri.port_u16()? };
        let probe = Probe {
            port: Port { number, is_tls, is_http2: false },
            main_port: None,
            authority: authority.to_owned(),
            action: Action::Http(request),
            timeout: TIMEOUT,
            agent: "flux-heartbeat",
        };
        Some(Url {
            probe,
            dialer: Direct { host: host.trim_matches(['[', ']']).to_owned(), tls: Unverified::default() },
        })
    }

    /// Sends a GET, and describes a failure without any part of the URL.
    pub async fn request(&self) -> Result<(), String> {
        self.probe.run(self).await.map(drop).map_err(|failure| failure.to_string())
    }
}

/// Recognises the responses with the status 200 that record no heartbeat.
fn find_flaw(body: &[u8]) -> Option<&'static str> {
    let start = body.trim_ascii().to_ascii_lowercase();
    if start == b"ok (not found)" {
        // That is how healthchecks.io responds to an unknown UUID.
        return Some("the monitor has no check with this URL");
    }
    let is_page = start.starts_with(b"<!doctype html") || start.starts_with(b"<html");
    is_page.then_some("the URL leads to a web page, such as a login form, and not to the check's ping URL")
}

impl Dial for Url {
    type Tls = TlsStream<TcpStream>;

    async fn connect(&self, port: u16, handshake: Handshake) -> Result<TcpStream, Failure> {
        self.dialer.connect(port, handshake).await
    }

    /// Unlike the dialer, it verifies the certificate. The message of that failure would name the host.
    async fn secure(&self, tcp: TcpStream, _is_http2: bool) -> Result<Self::Tls, String> {
        let client = flux_tls::Client::load(ClientSettings { ca: None, identity: None, alpn: Vec::new() });
        let client =
            client.map_err(|_| "this host has no CA certificates; install the package ca-certificates")?;
        client.connect(&self.dialer.host, tcp).await.map_err(|_| {
            "the handshake has failed; the monitor needs a valid certificate from a CA that this host trusts".to_owned()
        })
    }
}
