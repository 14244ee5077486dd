//! The I/O layer between a downstream socket and h2. It replays the bytes read during protocol detection and checks
//! incoming frames.
//!
//! h2 writes each piece of a response separately. This layer buffers the writes until the connection has no more work
//! and sends them with one system call, so a client with many streams is woken only once.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::frames::{ConnectionError, Frames};
use super::streams::Streams;
use crate::clock;

/// Maximum buffered output. Larger writes bypass the buffer.
const COLLECTED_MAX: usize = 16 * 1024;

/// A shared handle to the connection's I/O. h2 holds one clone and the connection task holds another.
pub struct Wire<S>(Rc<RefCell<Inner<S>>>);

impl<S> Clone for Wire<S> {
    fn clone(&self) -> Wire<S> {
        Wire(self.0.clone())
    }
}

struct Inner<S> {
    stream: S,
    early: Vec<u8>,
    given: usize,
    frames: Frames,
    streams: Rc<Streams>,
    collected: Vec<u8>,
    /// Bytes of `collected` already written to the socket.
    sent: usize,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Wire<S> {
    /// Wraps `stream`. `early` holds the bytes already read from it.
    pub fn new(stream: S, early: Vec<u8>, streams: Rc<Streams>) -> Wire<S> {
        let frames = Frames::new(clock::refresh());
        let (collected, sent) = (Vec::new(), 0);
        Wire(Rc::new(RefCell::new(Inner { stream, early, given: 0, frames, streams, collected, sent })))
    }

    /// Writes and flushes the buffered output.
    pub fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.borrow_mut().poll_send(cx)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Inner<S> {
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.collected.len() {
            let sent = Pin::new(&mut self.stream).poll_write(cx, &self.collected[self.sent..]);
            match ready!(self.wrote(sent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                n => self.sent += n,
            }
        }
        self.collected.clear();
        self.sent = 0;
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.streams.blocked(flushed.is_pending());
        flushed
    }

    fn wrote(&mut self, sent: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.streams.blocked(sent.is_pending());
        if let Poll::Ready(Ok(bytes)) = sent {
            self.streams.record_write();
            self.frames.sent(bytes, self.streams.take_delivered());
        }
        sent
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let len = slices.iter().map(|slice| slice.len()).sum();
        if self.collected.len() + len > COLLECTED_MAX {
            ready!(self.poll_send(cx))?;
        }
        if len > COLLECTED_MAX {
            let sent = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
            return self.wrote(sent);
        }
        slices.iter().for_each(|slice| self.collected.extend_from_slice(slice));
        Poll::Ready(Ok(len))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Wire<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let me = &mut *self.0.borrow_mut();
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

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Wire<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.0.borrow_mut().poll_write(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.borrow_mut().poll_write(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Does nothing. [`Wire::poll_send`] flushes the output.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut me = self.0.borrow_mut();
        ready!(me.poll_send(cx))?;
        Pin::new(&mut me.stream).poll_shutdown(cx)
    }
}
