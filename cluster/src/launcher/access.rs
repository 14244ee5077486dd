//! The CA and token with which a client calls one kind of server, and connections that use them.

use std::{
    fs, io,
    path::{Path, PathBuf},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use hyper::{
    Uri,
    header::{AUTHORIZATION, HeaderValue},
    http::request,
};
use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use tokio_util::either::Either;
use tower::Service;

pub use self::stream::Stream;

mod stream;

const SCHEME: &str = "Bearer ";

/// A CA for `https` URLs and a bearer token. The default has neither, and calls an open cluster.
#[derive(Clone, Debug, Default)]
pub struct Access {
    tls: Option<(PathBuf, Arc<flux_tls::Client>)>,
    /// Marked as sensitive, so that `Debug` hides it.
    authorization: Option<HeaderValue>,
}

impl Access {
    /// Verifies servers with the CA certificates in `file`.
    pub(crate) fn trust(&mut self, file: &Path) -> io::Result<()> {
        let settings = flux_tls::ClientSettings { ca: Some(file.to_owned()), ..Default::default() };
        let client = flux_tls::Client::load(settings).map_err(io::Error::other)?;
        self.tls = Some((file.to_owned(), Arc::new(client)));
        Ok(())
    }

    /// Sends the first token in `file`.
    pub(crate) fn present(&mut self, file: &Path) -> io::Result<()> {
        let text = flux_input::file::text(&fs::read(file)?)?;
        let token = text.split_whitespace().next();
        let header = token.and_then(|token| HeaderValue::try_from(format!("{SCHEME}{token}")).ok());
        let mut header = header.ok_or_else(|| io::Error::other("the file does not start with a token"))?;
        header.set_sensitive(true);
        self.authorization = Some(header);
        Ok(())
    }

    /// Returns the same CA without a token.
    pub fn anonymous(&self) -> Access {
        Access { tls: self.tls.clone(), authorization: None }
    }

    /// Returns the value of the `Authorization` header, if there is a token.
    pub fn authorization(&self) -> Option<&str> {
        self.authorization.as_ref()?.to_str().ok()
    }

    /// Starts a request that carries the token.
    pub fn request(&self) -> request::Builder {
        match &self.authorization {
            Some(value) => request::Builder::new().header(AUTHORIZATION, value),
            None => request::Builder::new(),
        }
    }

    /// Starts an SDK client of the nodes at `urls`.
    pub fn client(&self, urls: impl IntoIterator<Item = impl Into<String>>) -> flux::Builder {
        let mut builder = flux::Client::builder(urls);
        if let Some((file, _)) = &self.tls {
            builder = builder.ca_file(file);
        }
        match self.authorization().and_then(|value| value.strip_prefix(SCHEME)) {
            Some(token) => builder.token(token),
            None => builder,
        }
    }

    /// Returns a connector for hyper and tonic clients, which opens its TCP connections with `tcp`.
    pub fn connector(&self, mut tcp: HttpConnector) -> Connector {
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        Connector { tcp, tls: self.tls.as_ref().map(|(_, client)| client.clone()) }
    }
}

/// Connects to `http` and `https` URLs. The caller bounds the time of the TLS handshake.
#[derive(Clone, Debug)]
pub struct Connector {
    tcp: HttpConnector,
    tls: Option<Arc<flux_tls::Client>>,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TokioIo<Stream>>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (connecting, tls) = (self.tcp.call(uri.clone()), self.tls.clone());
        Box::pin(async move {
            let tcp = connecting.await.map_err(|error| with_cause(&error))?.into_inner();
            if uri.scheme_str() != Some("https") {
                return Ok(TokioIo::new(Stream(Either::Left(tcp))));
            }
            let tls = tls.ok_or_else(|| io::Error::other("there is no CA file to verify the server with"))?;
            let secured = tls.connect(uri.host().unwrap_or_default(), tcp).await?;
            Ok(TokioIo::new(Stream(Either::Right(Box::new(secured)))))
        })
    }
}

/// Returns the system's error behind a failure to connect, which hyper's own message omits.
fn with_cause(error: &dyn std::error::Error) -> io::Error {
    match error.source().and_then(|cause| cause.downcast_ref::<io::Error>()) {
        Some(cause) => io::Error::new(cause.kind(), cause.to_string()),
        None => io::Error::other(error.to_string()),
    }
}
