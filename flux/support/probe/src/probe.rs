//! Runs one health check once.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use http::response::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri, header};
use http_body_util::Full;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::exchange::{self, Stream};
use crate::{Failure, Form, Handshake, Http, KeepAlive, Unverified, grpc, key, redirect};

/// How long a probe that sends no request waits for the instance to refuse the client certificate.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(200);

/// The most redirects that one probe follows, as in Consul.
const REDIRECTS_MAX: usize = 10;

/// Opens connections to the host of one instance. The probe applies the timeout.
pub trait Dial: Sync {
    /// A connection with TLS.
    type Tls: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// Connects to `port` with [`Handshake::connect`].
    fn connect(
        &self,
        port: u16,
        handshake: Handshake,
    ) -> impl Future<Output = Result<TcpStream, Failure>> + Send;

    /// Performs the TLS handshake. The error has the cause and the remedy.
    fn secure(
        &self,
        tcp: TcpStream,
        is_http2: bool,
    ) -> impl Future<Output = Result<Self::Tls, String>> + Send;

    /// Whether a request over plain HTTP/1.1 may use an idle connection, and leave its connection open.
    fn keep_alive(&self) -> Option<KeepAlive<'_>> {
        None
    }
}

/// A port and its protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Port {
    /// The TCP port.
    pub number: u16,
    /// Whether it has TLS.
    pub is_tls: bool,
    /// Whether it speaks HTTP/2, with prior knowledge or by ALPN.
    pub is_http2: bool,
}

/// What a probe does with its connection.
#[derive(Clone, Debug)]
pub enum Action {
    /// It closes the connection.
    Connect,
    /// It sends a request, and judges the status of the response.
    Http(Http),
    /// It calls `grpc.health.v1.Health/Check`.
    Grpc {
        /// The service to ask about, or empty for the whole server.
        service: String,
    },
}

/// One health check.
#[derive(Clone, Debug)]
pub struct Probe {
    /// The port to check.
    pub port: Port,
    /// The port that serves requests, if it is another one. It must accept a connection too, because a process may open
    /// its health port first.
    pub main_port: Option<Port>,
    /// The value of `Host` or `:authority`.
    pub authority: String,
    /// What to send.
    pub action: Action,
    /// The time limit of the whole probe, including redirects.
    pub timeout: Duration,
    /// The `User-Agent` of requests.
    pub agent: &'static str,
}

/// The response with which a probe passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Passed {
    /// The port accepted the connection.
    Connected,
    /// The HTTP response had this status.
    Status(StatusCode),
    /// The gRPC health service reported `SERVING`.
    Serving,
}

impl Probe {
    /// Runs the probe in the direct form. Dropping the future closes its connection.
    pub async fn run(&self, dialer: &impl Dial) -> Result<Passed, Failure> {
        self.run_as(&Form::default(), dialer).await
    }

    /// Like [`Probe::run`], in `form`. That applies only to the port that serves requests.
    pub async fn run_as(&self, form: &Form, dialer: &impl Dial) -> Result<Passed, Failure> {
        // Boxed, so that a caller that waits between probes does not hold the memory of a connection.
        let result = timeout(self.timeout, Box::pin(self.attempt(form, dialer))).await;
        result.unwrap_or(Err(Failure::Timeout(self.timeout)))
    }

    /// Sends one GET to the port that serves requests, without a timeout. Returns the head of the response, and the path to
    /// which it redirects if that is on the same host, with either scheme.
    pub async fn get(
        &self,
        form: &Form,
        dialer: &impl Dial,
        path: &str,
        headers: HeaderMap,
    ) -> Result<(Parts, Option<String>), Failure> {
        let probe = Probe { port: self.main_port.unwrap_or(self.port), ..self.clone() };
        let head = probe.send(&Method::GET, &headers, path, form, dialer).await?;
        let forwarded = form.headers.iter().filter(|it| it.0 == "x-forwarded-host").map(|it| it.1.as_str());
        let names: Vec<_> = forwarded.chain(form.host.as_deref()).chain([self.authority.as_str()]).collect();
        let resolve = |is_tls| redirect::resolve(redirect::location(&head)?, path, is_tls, &names);
        let next = resolve(true).or_else(|| resolve(false));
        Ok((head, next))
    }

    async fn send(
        &self,
        method: &Method,
        headers: &HeaderMap,
        path: &str,
        form: &Form,
        dialer: &impl Dial,
    ) -> Result<Parts, Failure> {
        let request = |client| {
            let mut request = Request::new(Full::default());
            request.method_mut().clone_from(method);
            request.headers_mut().clone_from(headers);
            self.address(request, path, form, client)
        };
        let is_plain = !self.port.is_tls && !self.port.is_http2 && form.connects_like(&Form::default());
        if let Some(keep_alive) = dialer.keep_alive().filter(|_| is_plain) {
            return self.send_and_keep(request, keep_alive, dialer).await;
        }
        let (stream, client) = open(dialer, self.port, form).await?;
        let mut request = request(client)?;
        if !self.port.is_http2 {
            request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        let needs_body = matches!(self.action, Action::Http(Http { find_flaw: Some(_), .. }));
        let read = async |response| match needs_body {
            true => exchange::keep_start(response).await,
            false => exchange::discard_body(response).await,
        };
        Ok(exchange::send(stream, request, self.port.is_http2, read).await?)
    }

    /// A server may close an idle connection at any time, with or without a 408. The request is then repeated on a new one.
    async fn send_and_keep(
        &self,
        request: impl Fn(IpAddr) -> Result<Request<Full<Bytes>>, Failure>,
        keep_alive: KeepAlive<'_>,
        dialer: &impl Dial,
    ) -> Result<Parts, Failure> {
        let mut idle = keep_alive.take();
        loop {
            let was_idle = idle.is_some();
            let mut tcp = match idle.take() {
                Some(tcp) => tcp,
                None => dialer.connect(self.port.number, Handshake::Full).await?,
            };
            let client = tcp.local_addr().map_err(Failure::Connect)?.ip();
            match exchange::send_on(&mut tcp, request(client)?).await {
                Ok((head, _)) if was_idle && head.status == StatusCode::REQUEST_TIMEOUT => {}
                Ok((head, is_reusable)) => {
                    if is_reusable {
                        keep_alive.keep(tcp);
                    }
                    return Ok(head);
                }
                Err(_) if was_idle => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn attempt(&self, form: &Form, dialer: &impl Dial) -> Result<Passed, Failure> {
        let Some(main) = self.main_port else { return self.act(form, dialer).await };
        check_accepts(dialer, main, form).await?;
        self.act(&Form::default(), dialer).await.map_err(|failure| {
            let why = match failure {
                Failure::Connect(error) => error.to_string(),
                Failure::Tls(why) => {
                    format!("{why}; if that port has no TLS, set the metadata {} to http", key::SCHEME)
                }
                other => return other,
            };
            Failure::Other(format!("cannot connect to the health check port {}: {why}", self.port.number))
        })
    }

    async fn act(&self, form: &Form, dialer: &impl Dial) -> Result<Passed, Failure> {
        match &self.action {
            Action::Connect => check_accepts(dialer, self.port, form).await.map(|()| Passed::Connected),
            Action::Http(http) => self.fetch(dialer, http, form).await.map(Passed::Status),
            Action::Grpc { service } => {
                let (stream, client) = open(dialer, self.port, form).await?;
                let request = self.address(grpc::request(service), grpc::PATH, form, client)?;
                let judge = |response| grpc::judge(response, service);
                exchange::send(stream, request, true, judge).await?.map(|()| Passed::Serving)
            }
        }
    }

    async fn fetch(&self, dialer: &impl Dial, http: &Http, form: &Form) -> Result<StatusCode, Failure> {
        let (mut method, mut path) = (http.method.clone(), http.path.clone());
        let host = http.headers.get(header::HOST).and_then(|host| host.to_str().ok());
        let names = [self.authority.as_str(), host.or(form.host.as_deref()).unwrap_or(&self.authority)];
        for _ in 0..=REDIRECTS_MAX {
            let head = self.send(&method, &http.headers, &path, form, dialer).await?;
            let status = head.status;
            let Some(location) = redirect::location(&head).filter(|_| http.follows_redirects) else {
                if !http.passing.contains(status.as_u16()) {
                    return Err(Failure::Status(status));
                }
                let flaw = http.find_flaw.and_then(|find| find(head.extensions.get::<Bytes>()?));
                return flaw.map_or(Ok(status), |flaw| Err(Failure::Other(flaw.to_owned())));
            };
            path = redirect::resolve(location, &path, self.port.is_tls, &names).ok_or_else(|| {
                Failure::Other(format!(
                    "HTTP {status}; a redirect to another scheme, host or port is not followed"
                ))
            })?;
            if status.as_u16() <= 303 && method != Method::HEAD {
                method = Method::GET;
            }
        }
        Err(Failure::Other(format!("stopped after {REDIRECTS_MAX} redirects")))
    }

    /// Sets the target of `request`, and the headers of `form` and of every probe.
    fn address(
        &self,
        mut request: Request<Full<Bytes>>,
        path: &str,
        form: &Form,
        client: IpAddr,
    ) -> Result<Request<Full<Bytes>>, Failure> {
        let invalid = |error: &dyn std::error::Error| {
            Failure::Other(format!("invalid probe path or host: {error}; percent-encode special characters"))
        };
        let (headers, authority) = (request.headers_mut(), form.host.as_ref().unwrap_or(&self.authority));
        form.add_headers(client, headers).map_err(|error| invalid(&error))?;
        headers.entry(header::USER_AGENT).or_insert(HeaderValue::from_static(self.agent));
        let target = if self.port.is_http2 {
            let is_tls = self.port.is_tls || form.server_name.is_some();
            format!("{}://{authority}{path}", if is_tls { "https" } else { "http" })
        } else {
            let host = HeaderValue::try_from(authority).map_err(|error| invalid(&error))?;
            headers.entry(header::HOST).or_insert(host);
            path.to_owned()
        };
        *request.uri_mut() = target.parse::<Uri>().map_err(|error| invalid(&error))?;
        Ok(request)
    }
}

/// Returns a connection and its local address.
async fn open(dialer: &impl Dial, port: Port, form: &Form) -> Result<(Stream, IpAddr), Failure> {
    let mut tcp = dialer.connect(port.number, Handshake::Full).await?;
    // Without this, the request would wait for the acknowledgement of the last handshake message.
    let _ = tcp.set_nodelay(true);
    let client = tcp.local_addr().map_err(Failure::Connect)?.ip();
    form.introduce(&mut tcp).await.map_err(Failure::Connect)?;
    // The handshakes are boxed, so that a probe without TLS does not allocate and copy their state.
    let stream: Stream = match &form.server_name {
        Some(name) => {
            let tls = Unverified::default();
            let stream = Box::pin(tls.connect(name, tcp, port.is_http2)).await;
            Box::new(stream.map_err(|error| Failure::Tls(error.to_string()))?)
        }
        None if port.is_tls => {
            Box::new(Box::pin(dialer.secure(tcp, port.is_http2)).await.map_err(Failure::Tls)?)
        }
        None => Box::new(tcp),
    };
    Ok((stream, client))
}

/// Connects without sending a request. Also fails if the instance refuses the client certificate.
async fn check_accepts(dialer: &impl Dial, port: Port, form: &Form) -> Result<(), Failure> {
    if !port.is_tls {
        return dialer.connect(port.number, Handshake::HalfOpen).await.map(drop);
    }
    let (mut stream, _) = open(dialer, port, form).await?;
    // The read reports any failure that matters.
    let _ = stream.shutdown().await;
    match timeout(REFUSAL_TIMEOUT, stream.read_u8()).await {
        Ok(Err(error)) => flux_tls::explain(&error).map(Failure::Tls).map_or(Ok(()), Err),
        _ => Ok(()),
    }
}
