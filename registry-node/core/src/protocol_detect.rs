//! Detects whether a connection uses HTTP/2. The acceptor runs the detection under a timeout, because the HTTP
//! libraries would wait indefinitely for the first bytes.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    net::TcpStream,
    sync::OwnedSemaphorePermit,
};

/// The HTTP/2 connection preface (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A TCP stream that replays the bytes consumed by protocol detection.
pub struct DetectedConnection {
    read: Vec<u8>,
    /// The number of bytes of `read` that have been replayed.
    taken: usize,
    stream: TcpStream,
    _permit: Option<OwnedSemaphorePermit>,
}

impl DetectedConnection {
    /// Reads until the whole HTTP/2 preface has arrived or a byte differs from it.
    pub async fn new(mut stream: TcpStream) -> io::Result<DetectedConnection> {
        let mut read = Vec::with_capacity(PREFACE.len());
        while PREFACE.starts_with(&read) && read.len() < PREFACE.len() {
            let remaining = PREFACE.len() - read.len();
            if (&mut stream).take(remaining as u64).read_buf(&mut read).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(DetectedConnection { read, taken: 0, stream, _permit: None })
    }

    /// Returns whether the connection started with the HTTP/2 preface.
    pub fn is_http2(&self) -> bool {
        self.read.starts_with(PREFACE)
    }

    /// Holds `permit` until the connection is dropped.
    pub fn with_permit(self, permit: OwnedSemaphorePermit) -> DetectedConnection {
        DetectedConnection { _permit: Some(permit), ..self }
    }

    /// Returns the underlying TCP stream.
    pub fn tcp(&self) -> &TcpStream {
        &self.stream
    }
}

impl AsyncRead for DetectedConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let left = &self.read[self.taken..];
        if left.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, into);
        }
        let count = left.len().min(into.remaining());
        into.put_slice(&left[..count]);
        self.taken += count;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for DetectedConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
