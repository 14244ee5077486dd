//! gRPC calls whose trailers are checked. h2load ignores trailers.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Bytes, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;

use super::load::MESSAGE;

/// Makes `count` calls, one at a time, on a new connection.
pub(super) async fn calls(address: SocketAddr, count: u32) -> Result<()> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.context("the HTTP/2 handshake failed")?;
    tokio::spawn(connection);
    for _ in 0..count {
        // Mapping hides the length of the body, which gRPC clients do not announce.
        let body = Full::new(Bytes::from_static(&MESSAGE)).map_frame(|frame| frame);
        let request = hyper::Request::post(format!("http://{address}/small"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        sender.ready().await?;
        let response = sender.send_request(request.body(body)?).await?.into_body().collect().await?;
        let status = response.trailers().and_then(|trailers| trailers.get("grpc-status"));
        ensure!(status.is_some_and(|status| status == "0"), "the call did not end with grpc-status 0");
    }
    Ok(())
}
