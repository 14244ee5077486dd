//! Forwards a large response body of known length between two plaintext sockets without copying it.

use std::rc::Rc;
use std::task::{Context, Poll, ready};

use crate::clock;
use crate::http::relay::{Download, DownloadError};
use crate::net::buffer::WriteBuffer;
use crate::net::socket::Socket;
use crate::net::splice::{PipePool, PooledPipe};
use crate::upstream::connection::UpstreamConnection;

/// A shorter rest of a body is copied, which takes one read and one write if it has arrived.
pub const SPLICE_BYTES_MIN: u64 = 64 * 1024;

/// Splices the body of one response.
pub struct Splicer {
    pool: Rc<PipePool>,
    /// Body bytes that the client has not accepted yet. Never empty.
    pipe: Option<PooledPipe>,
}

impl Splicer {
    /// Creates a splicer that takes its pipes from `pool`.
    pub fn new(pool: Rc<PipePool>) -> Splicer {
        Splicer { pool, pipe: None }
    }

    /// Forwards the next part of the body to `client`, which must have accepted everything in `output`. Ready with `false`
    /// if the caller must copy that part instead. No bytes are left in a pipe then.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        download: &mut Download,
        (output, client): (&mut WriteBuffer, &mut Socket),
        upstream: &UpstreamConnection,
    ) -> Poll<Result<bool, DownloadError>> {
        if self.pipe.is_none() {
            self.pipe = ready!(self.poll_fill(cx, download, upstream));
        }
        let Some(pipe) = &mut self.pipe else { return Poll::Ready(Ok(false)) };
        let sent = match ready!(pipe.poll_drain(cx, client)) {
            Some(sent) => sent,
            None => {
                let bytes = pipe.read_all().map_err(|_| DownloadError::Client)?;
                output.send(cx, client, &[&bytes]).map_err(|_| DownloadError::Client)?;
                bytes.len()
            }
        };
        self.pipe.take_if(|pipe| pipe.len() == 0);
        download.body_bytes += sent as u64;
        download.complete = self.pipe.is_none() && download.decoder.is_done();
        download.last_progress = clock::now();
        Poll::Ready(Ok(true))
    }

    /// Moves the next part of the body into a pipe. Bytes after the body stay in the socket, where the connection pool
    /// detects them.
    fn poll_fill(
        &self,
        cx: &mut Context<'_>,
        download: &mut Download,
        upstream: &UpstreamConnection,
    ) -> Poll<Option<PooledPipe>> {
        // Buffered input comes first, and only an ordinary read sends the rest of a batched request.
        let source =
            upstream.plain_socket().filter(|socket| upstream.input.is_empty() && socket.is_flushed());
        let (Some(source), Some(remaining @ SPLICE_BYTES_MIN..)) = (source, download.decoder.remaining())
        else {
            return Poll::Ready(None);
        };
        download.awaiting_upstream = true;
        // After an error, the next read finds that the body is too short.
        let pipe = ready!(self.pool.poll_fill(cx, source, remaining)).unwrap_or_default();
        download.awaiting_upstream = false;
        if let Some(pipe) = &pipe {
            download.decoder.skip(pipe.len());
            download.last_progress = clock::now();
        }
        Poll::Ready(pipe)
    }
}
