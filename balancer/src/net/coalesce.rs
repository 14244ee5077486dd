//! Combines the writes of an HTTP/2 connection.
//!
//! h2 writes and flushes after each DATA frame of 256 bytes or more. This layer ignores those flushes and buffers the
//! writes until the connection has no more work, so the frames of many streams take one system call and wake the peer once.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

#[cfg(test)]
mod tests;

/// Maximum buffered output. Larger writes bypass the buffer.
const BUFFERED_BYTES_MAX: usize = 16 * 1024;

/// A shared handle to a connection's I/O. h2 holds one clone. The connection's task holds another, and must call
/// [`Coalescing::poll_send`] or [`Coalescing::poll_send_batch`] after each poll of h2.
pub struct Coalescing<S>(Rc<RefCell<Inner<S>>>);

impl<S> Clone for Coalescing<S> {
    fn clone(&self) -> Coalescing<S> {
        Coalescing(self.0.clone())
    }
}

struct Inner<S> {
    stream: S,
    buffer: Vec<u8>,
    /// Bytes of `buffer` already written to `stream`.
    sent: usize,
    delay: Delay,
}

/// How far the buffered output has been delayed.
#[derive(Clone, Copy)]
enum Delay {
    NotStarted,
    /// The runtime is checking for input.
    PollingSockets,
    /// The tasks that this input has woken are running.
    RunningTasks,
}

impl<S: AsyncWrite + Unpin> Coalescing<S> {
    /// Wraps `stream`.
    pub fn new(stream: S) -> Coalescing<S> {
        Coalescing(Rc::new(RefCell::new(Inner {
            stream,
            buffer: Vec::new(),
            sent: 0,
            delay: Delay::NotStarted,
        })))
    }

    /// Writes and flushes the buffered output.
    pub fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.borrow_mut().poll_send(cx)
    }

    /// Like [`Coalescing::poll_send`], for a connection with `streams` active streams. If there are several, input that has
    /// already arrived on other sockets is processed first, because it may add to the output. This never waits for input.
    pub fn poll_send_batch(&self, cx: &mut Context<'_>, streams: usize) -> Poll<io::Result<()>> {
        let mut inner = self.0.borrow_mut();
        if streams < 2 || inner.buffer.is_empty() {
            return inner.poll_send(cx);
        }
        match inner.delay {
            Delay::NotStarted => {
                inner.delay = Delay::PollingSockets;
                // The first poll makes the runtime wake this task after it has checked for input.
                let _ = pin!(tokio::task::yield_now()).poll(cx);
            }
            Delay::PollingSockets => {
                inner.delay = Delay::RunningTasks;
                cx.waker().wake_by_ref();
            }
            Delay::RunningTasks => return inner.poll_send(cx),
        }
        Poll::Pending
    }
}

impl<S: AsyncWrite + Unpin> Inner<S> {
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.buffer.len() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.buffer[self.sent..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                n => self.sent += n,
            }
        }
        self.buffer.clear();
        (self.sent, self.delay) = (0, Delay::NotStarted);
        Pin::new(&mut self.stream).poll_flush(cx)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Coalescing<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.borrow_mut().stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Coalescing<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut inner = self.0.borrow_mut();
        let len = slices.iter().map(|slice| slice.len()).sum();
        if inner.buffer.len() + len > BUFFERED_BYTES_MAX {
            ready!(inner.poll_send(cx))?;
        }
        if len > BUFFERED_BYTES_MAX {
            return Pin::new(&mut inner.stream).poll_write_vectored(cx, slices);
        }
        slices.iter().for_each(|slice| inner.buffer.extend_from_slice(slice));
        Poll::Ready(Ok(len))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Does nothing. [`Coalescing::poll_send`] flushes the output.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.borrow_mut();
        ready!(inner.poll_send(cx))?;
        Pin::new(&mut inner.stream).poll_shutdown(cx)
    }
}
