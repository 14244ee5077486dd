//! The I/O layer between a downstream socket and h2. It replays the bytes read during protocol detection, checks
//! incoming frames, and records activity for the timeouts.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::frames::{ConnectionError, Frames};
use super::streams::Streams;
use crate::clock;

/// A client's socket, with the checks and accounting of its HTTP/2 connection.
pub struct Monitored<S> {
    stream: S,
    early: Vec<u8>,
    given: usize,
    frames: Frames,
    streams: Rc<Streams>,
}

impl<S> Monitored<S> {
    /// Wraps `stream`. `early` holds the bytes already read from it.
    pub fn new(stream: S, early: Vec<u8>, streams: Rc<Streams>, streams_max: u32) -> Monitored<S> {
        let frames = Frames::new(clock::refresh()).allow_streams(streams_max);
        Monitored { stream, early, given: 0, frames, streams }
    }

    fn record_write(&mut self, sent: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.streams.blocked(sent.is_pending());
        if let Poll::Ready(Ok(bytes)) = sent {
            self.streams.record_write();
            self.frames.sent(bytes, self.streams.take_delivered());
        }
        sent
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Monitored<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let me = self.get_mut();
        if me.streams.connection_error().is_some() {
            // The connection task closes the connection.
            return Poll::Pending;
        }
        let before = buf.filled().len();
        if me.given < me.early.len() {
            let given = buf.remaining().min(me.early.len() - me.given);
            buf.put_slice(&me.early[me.given..me.given + given]);
            me.given += given;
            if me.given == me.early.len() {
                (me.early, me.given) = (Vec::new(), 0);
            }
        } else {
            ready!(Pin::new(&mut me.stream).poll_read(cx, buf))?;
        }
        me.streams.record_read();
        if let Err(connection_error) = me.frames.received(&buf.filled()[before..], clock::now()) {
            me.streams.set_connection_error(connection_error);
            if let ConnectionError::Broken(_) = connection_error {
                // Hide the frame from h2, which would close the connection with a different error code.
                buf.set_filled(before);
                return Poll::Pending;
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Monitored<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let sent = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.record_write(sent)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let sent = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.record_write(sent)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.streams.blocked(flushed.is_pending());
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
