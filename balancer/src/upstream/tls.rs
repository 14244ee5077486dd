//! An HTTP/1 connection to an endpoint over TLS. It behaves like a plain socket, so the forwarding code treats both alike.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// A TLS connection that flushes itself. Dropping it sends `close_notify` if the kernel has room.
pub struct TlsSocket(pub Box<TlsStream<TcpStream>>);

impl TlsSocket {
    /// Returns the underlying stream. Do not write to it.
    pub fn tcp(&self) -> &TcpStream {
        self.0.get_ref().0
    }

    /// Whether TLS is open and holds no data in either direction. The next request would take such data for its response.
    pub fn is_drained(&mut self) -> bool {
        self.0.get_mut().1.process_new_packets().is_ok_and(|state| {
            state.plaintext_bytes_to_read() == 0
                && state.tls_bytes_to_write() == 0
                && !state.peer_has_closed()
        })
    }
}

impl AsyncRead for TlsSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.0.get_ref().1.wants_write() {
            // TLS accepts more than the kernel does, and a task waits for the response without flushing its request. If
            // the write fails, the read reports the close.
            let _ = Pin::new(&mut self.0).poll_flush(cx);
        }
        match Pin::new(&mut self.0).poll_read(cx, buf) {
            // Many servers close without `close_notify`. A length or chunked encoding still reveals a truncated body.
            Poll::Ready(Err(error)) if error.kind() == ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            read => read,
        }
    }
}

impl AsyncWrite for TlsSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

impl Drop for TlsSocket {
    fn drop(&mut self) {
        // Many servers log an error if a connection ends without `close_notify`.
        let _ = Pin::new(&mut self.0).poll_shutdown(&mut Context::from_waker(Waker::noop()));
    }
}
