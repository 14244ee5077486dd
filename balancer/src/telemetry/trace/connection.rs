//! The exporter's HTTP/1 connection to the collector, with or without TLS.

use std::error::Error;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::HOST;
use http::{HeaderMap, HeaderValue, Request, Response, Uri};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// The time for one of the collector's addresses, which leaves some of an export's time for the next.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// A connection is not reused after this idle time, because a firewall may have forgotten it.
const IDLE_MAX: Duration = Duration::from_secs(90);

type BoxError = Box<dyn Error + Send + Sync>;

/// Connects on demand, and again after any failure.
pub struct Connection {
    url: Uri,
    tls: Option<flux_tls::Client>,
    open: Option<Open>,
}

struct Open {
    sender: SendRequest<Full<Bytes>>,
    used_at: Instant,
    _task: AbortOnDropHandle<hyper::Result<()>>,
}

impl Connection {
    pub fn new(url: Uri, tls: Option<flux_tls::Client>) -> Connection {
        Connection { url, tls, open: None }
    }

    /// Posts `body` to the URL. The caller limits the time.
    pub async fn post(
        &mut self,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response<Incoming>, BoxError> {
        let authority = self.url.authority().and_then(|it| it.as_str().rsplit('@').next());
        headers.entry(HOST).or_insert(HeaderValue::from_str(authority.unwrap_or_default())?);
        let target = self.url.path_and_query().map_or("/", |target| target.as_str());
        let mut request = Request::post(target).body(Full::new(body))?;
        *request.headers_mut() = headers;
        let is_usable = |open: &Open| !open.sender.is_closed() && open.used_at.elapsed() < IDLE_MAX;
        let mut open = match self.open.take().filter(is_usable) {
            Some(open) => open,
            None => Box::pin(self.connect()).await?,
        };
        open.sender.ready().await?;
        let response = open.sender.send_request(request).await?;
        open.used_at = Instant::now();
        self.open = Some(open);
        Ok(response)
    }

    async fn connect(&self) -> Result<Open, BoxError> {
        let host = self.url.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = self.url.port_u16().unwrap_or(if self.tls.is_some() { 443 } else { 80 });
        let mut why = format!("{host} has no address");
        for address in lookup_host((host, port)).await? {
            match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
                Ok(Ok(tcp)) => {
                    tcp.set_nodelay(true)?;
                    let Some(tls) = &self.tls else { return handshake(tcp).await };
                    let stream = Box::new(tls.connect(host, tcp).await.map_err(|error| error.to_string())?);
                    return handshake(stream).await;
                }
                Ok(Err(error)) => why = format!("{address}: {error}"),
                Err(_) => why = format!("{address}: the connection timed out"),
            }
        }
        Err(why.into())
    }
}

async fn handshake(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Result<Open, BoxError> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    Ok(Open { sender, used_at: Instant::now(), _task: AbortOnDropHandle::new(tokio::spawn(connection)) })
}
