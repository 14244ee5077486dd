//! Relays an upgraded connection in both directions until both sides close or it times out.

use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf, copy_bidirectional};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tracing::debug;

#[cfg(test)]
mod tests;

/// One side of a tunnel: its stream and the bytes already read from it.
type Side<'a, S> = (&'a mut S, &'a mut Vec<u8>);

/// Relays bytes until both sides close or the tunnel is inactive for `idle`. Returns the bytes sent upstream and
/// downstream.
///
/// Once the endpoint has closed and all its data is sent, the shorter `close_timeout` applies. Otherwise a vanished
/// client would count as in flight until the kernel gives up, about 15 minutes later. It does not apply when the client
/// closes first, because the endpoint's output may continue long after the input ends.
pub async fn run(
    downstream: Side<'_, impl AsyncRead + AsyncWrite + Unpin>,
    upstream: Side<'_, impl AsyncRead + AsyncWrite + Unpin>,
    idle: Duration,
    close_timeout: Duration,
) -> (u64, u64) {
    let last = Rc::new(Cell::new(Instant::now()));
    let (went_up, went_down, sent_all) = (Cell::new(0), Cell::new(0), Notify::new());
    let ended = Some(&sent_all);
    let mut down = Watched { stream: downstream.0, last: last.clone(), taken: &went_down, ended };
    let mut up = Watched { stream: upstream.0, last: last.clone(), taken: &went_up, ended: None };
    let joined = async {
        up.write_all(downstream.1).await?;
        down.write_all(upstream.1).await?;
        // TLS would buffer these bytes until the next write.
        up.flush().await?;
        down.flush().await?;
        copy_bidirectional(&mut down, &mut up).await
    };
    let half_closed = async {
        sent_all.notified().await;
        silence(&last, close_timeout).await;
    };
    tokio::select! {
        // An error means that one side disconnected abruptly, which also ends the tunnel.
        _ = joined => {}
        () = silence(&last, idle) => debug!("tunnel was idle for too long"),
        () = half_closed => debug!("a client did not close a tunnel that its endpoint had closed"),
    }
    (went_up.get(), went_down.get())
}

async fn silence(last: &Cell<Instant>, idle: Duration) {
    while last.get().elapsed() < idle {
        sleep_until(last.get() + idle).await;
    }
}

/// A stream that records the time of its last activity and the number of bytes written.
struct Watched<'a, S> {
    stream: &'a mut S,
    last: Rc<Cell<Instant>>,
    taken: &'a Cell<u64>,
    /// Notified when the write side has been flushed and shut down.
    ended: Option<&'a Notify>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut *self.stream).poll_read(cx, buf);
        if result.is_ready() {
            self.last.set(Instant::now());
        }
        result
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<'_, S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut *self.stream).poll_write(cx, buf);
        if let Poll::Ready(written) = &result {
            self.last.set(Instant::now());
            self.taken.set(self.taken.get() + written.as_ref().map_or(0, |&n| n as u64));
        }
        result
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut *self.stream).poll_shutdown(cx);
        if let Some(ended) = self.ended.filter(|_| result.is_ready()) {
            ended.notify_one();
        }
        result
    }
}
