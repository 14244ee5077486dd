//! HTTP requests with a timeout. Each request opens a new connection, because the server may just have been killed.

use std::{io, time::Duration};

use http_body_util::{BodyExt as _, Empty};
use hyper::{Method, Uri, body::Bytes, header::HOST};
use hyper_util::client::legacy::connect::HttpConnector;
use tower::Service as _;

use crate::launcher::access::Access;

/// Maximum size of a response body. Status pages and metrics are smaller.
const BODY_BYTES_MAX: usize = 8 << 20;

/// An HTTP response with a buffered body.
#[derive(Clone, Debug)]
pub struct Response {
    /// The HTTP status code.
    pub status: u16,
    /// The response body.
    pub body: Bytes,
}

impl Response {
    /// Returns whether the status is 200.
    pub fn is_ok(&self) -> bool {
        self.status == 200
    }

    /// Parses the body as JSON.
    pub fn json(&self) -> Option<serde_json::Value> {
        serde_json::from_slice(&self.body).ok()
    }
}

/// Fetches `url`, which has the form `http://host:port/path`. Fails with `TimedOut` after `within`.
pub async fn get(url: &str, within: Duration) -> io::Result<Response> {
    get_prefix(url, usize::MAX, within).await
}

/// Like [`get`], but sends the token of `access`, and accepts an `https` URL if it has a CA.
pub async fn get_with(access: &Access, url: &str, within: Duration) -> io::Result<Response> {
    send(access, Method::GET, url, None, usize::MAX, within).await
}

/// Like [`get`], but stops reading once it has `enough` bytes of the body.
pub async fn get_prefix(url: &str, enough: usize, within: Duration) -> io::Result<Response> {
    send(&Access::default(), Method::GET, url, None, enough, within).await
}

/// Like [`get`], but sends a POST without a body.
pub(crate) async fn post(url: &str, within: Duration) -> io::Result<Response> {
    send_for_host(Method::POST, url, None, within).await
}

/// Sends a request without a body. It names `host`, or else the authority of `url`.
pub(crate) async fn send_for_host(
    method: Method,
    url: &str,
    host: Option<&str>,
    within: Duration,
) -> io::Result<Response> {
    send(&Access::default(), method, url, host, usize::MAX, within).await
}

async fn send(
    access: &Access,
    method: Method,
    url: &str,
    host: Option<&str>,
    enough: usize,
    within: Duration,
) -> io::Result<Response> {
    let response = tokio::time::timeout(within, exchange(access, method, url, host, enough)).await;
    response.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

async fn exchange(
    access: &Access,
    method: Method,
    url: &str,
    host: Option<&str>,
    enough: usize,
) -> io::Result<Response> {
    let uri: Uri = url.parse().map_err(invalid)?;
    let authority = uri.authority().ok_or(io::ErrorKind::InvalidInput)?.clone();
    let stream = access.connector(HttpConnector::new()).call(uri.clone()).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.map_err(broken)?;
    let path = uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
    let request = access
        .request()
        .method(method)
        .uri(path)
        .header(HOST, host.unwrap_or(authority.as_str()))
        .body(Empty::<Bytes>::new())
        .map_err(invalid)?;
    let request_future = async {
        let mut response = sender.send_request(request).await.map_err(broken)?;
        let mut body = Vec::new();
        while body.len() < enough
            && let Some(frame) = response.body_mut().frame().await
        {
            body.extend_from_slice(&frame.map_err(broken)?.into_data().unwrap_or_default());
            if body.len() > BODY_BYTES_MAX {
                return Err(io::Error::other(format!("the response body exceeds {BODY_BYTES_MAX} bytes")));
            }
        }
        Ok(Response { status: response.status().as_u16(), body: body.into() })
    };
    // The connection closes once the response is complete and the sender is dropped. A clean close is no result, so the
    // response is still awaited.
    let mut connection = std::pin::pin!(connection);
    let mut request_future = std::pin::pin!(request_future);
    tokio::select! {
        response = &mut request_future => response,
        ended = &mut connection => {
            ended.map_err(broken)?;
            request_future.await
        }
    }
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, error)
}

fn broken(error: hyper::Error) -> io::Error {
    io::Error::other(error)
}
