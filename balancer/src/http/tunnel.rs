//! Upgraded connections: bytes both ways until both sides are done, or nothing moves for too long.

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

/// One side of a tunnel: its socket, and what it sent ahead of the switch.
type Side<'a, S> = (&'a mut S, &'a mut Vec<u8>);

/// Joins both sides, which have switched, until nothing has moved for `idle`. Returns how many bytes went up and down.
///
/// A client that was sent all that its endpoint had to say has `farewell` to say more or to close, too. One that has vanished
/// does neither, and would count as in flight until the kernel gives it up, a quarter of an hour later. An endpoint may go on
/// for as long as it likes: a client's input may end long before the output.
pub async fn run(
    downstream: Side<'_, impl AsyncRead + AsyncWrite + Unpin>,
    upstream: Side<'_, impl AsyncRead + AsyncWrite + Unpin>,
    idle: Duration,
    farewell: Duration,
) -> (u64, u64) {
    let last = Rc::new(Cell::new(Instant::now()));
    let (went_up, went_down, sent_all) = (Cell::new(0), Cell::new(0), Notify::new());
    let ended = Some(&sent_all);
    let mut down = Watched { stream: downstream.0, last: last.clone(), taken: &went_down, ended };
    let mut up = Watched { stream: upstream.0, last: last.clone(), taken: &went_up, ended: None };
    let joined = async {
        up.write_all(downstream.1).await?;
        down.write_all(upstream.1).await?;
        // Within TLS it would wait for whatever comes next.
        up.flush().await?;
        down.flush().await?;
        copy_bidirectional(&mut down, &mut up).await
    };
    let left_alone = async {
        sent_all.notified().await;
        silence(&last, farewell).await;
    };
    tokio::select! {
        // An error is one of the sides leaving without a word, which ends the tunnel all the same.
        _ = joined => {}
        () = silence(&last, idle) => debug!("tunnel was idle for too long"),
        () = left_alone => debug!("a client did not close a tunnel that its endpoint had closed"),
    }
    (went_up.get(), went_down.get())
}

async fn silence(last: &Cell<Instant>, idle: Duration) {
    while last.get().elapsed() < idle {
        sleep_until(last.get() + idle).await;
    }
}

/// Notes when bytes last moved, and how many were taken.
struct Watched<'a, S> {
    stream: &'a mut S,
    last: Rc<Cell<Instant>>,
    taken: &'a Cell<u64>,
    /// Told once all was taken and nothing more comes.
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
