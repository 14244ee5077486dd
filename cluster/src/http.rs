//! One GET with a deadline. Each call has a connection of its own: what is asked about may just have died.

use std::{io, time::Duration};

use http_body_util::{BodyExt as _, Empty};
use hyper::{Request, Uri, body::Bytes, header::HOST};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

/// Answers beyond this are refused: status pages and metrics are smaller.
const BODY_BYTES_MAX: usize = 8 << 20;

/// A whole answer.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The HTTP status code.
    pub status: u16,
    /// The response body.
    pub body: Bytes,
}

impl Answer {
    /// Returns whether the status is 200.
    pub fn is_ok(&self) -> bool {
        self.status == 200
    }

    /// Parses the body as JSON.
    pub fn json(&self) -> Option<serde_json::Value> {
        serde_json::from_slice(&self.body).ok()
    }
}

/// Gets `url`, an `http://host:port/path`, or fails when `within` has passed.
pub async fn get(url: &str, within: Duration) -> io::Result<Answer> {
    get_start(url, usize::MAX, within).await
}

/// The same, but reads no further once it has `enough` bytes of the body.
pub async fn get_start(url: &str, enough: usize, within: Duration) -> io::Result<Answer> {
    let answer = tokio::time::timeout(within, exchange(url, enough)).await;
    answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

async fn exchange(url: &str, enough: usize) -> io::Result<Answer> {
    let uri: Uri = url.parse().map_err(invalid)?;
    let authority = uri.authority().ok_or(io::ErrorKind::InvalidInput)?.clone();
    let stream = TcpStream::connect(authority.as_str()).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(broken)?;
    let path = uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
    let request =
        Request::get(path).header(HOST, authority.as_str()).body(Empty::<Bytes>::new()).map_err(invalid)?;
    let ask = async {
        let mut answer = sender.send_request(request).await.map_err(broken)?;
        let mut body = Vec::new();
        while body.len() < enough
            && let Some(frame) = answer.body_mut().frame().await
        {
            body.extend_from_slice(&frame.map_err(broken)?.into_data().unwrap_or_default());
            if body.len() > BODY_BYTES_MAX {
                return Err(io::Error::other(format!("it answers with more than {BODY_BYTES_MAX} bytes")));
            }
        }
        Ok(Answer { status: answer.status().as_u16(), body: body.into() })
    };
    // The connection ends by itself once the answer is whole and the sender dropped, so the answer decides.
    let mut connection = std::pin::pin!(connection);
    let mut ask = std::pin::pin!(ask);
    tokio::select! {
        answer = &mut ask => answer,
        ended = &mut connection => {
            ended.map_err(broken)?;
            ask.await
        }
    }
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, error)
}

fn broken(error: hyper::Error) -> io::Error {
    io::Error::other(error)
}
