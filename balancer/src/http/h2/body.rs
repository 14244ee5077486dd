//! Copies bodies between a client's HTTP/2 stream and an upstream connection.
//!
//! Request data that has not been read still occupies the stream's flow-control window, which makes the client wait.

use std::pin::pin;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use balancer_http1::{BodyRanges, Framing, Malformed, Request};
use bytes::{Bytes, BytesMut};
use h2::RecvStream;

use super::heads;
use super::writer::Writer;
use crate::http::relay::{ClientError, Download, DownloadError, Upload, UploadError};
use crate::net::window::WindowMeter;
use crate::upstream::connection::{RequestPart, UpstreamConnection};
use crate::{clock, header_map};

/// Reads a request body from the client's stream.
pub struct RequestReader {
    stream: RecvStream,
    /// The value of `Content-Length`.
    expected_bytes: Option<u64>,
    received_bytes: u64,
    /// Data that has been received but not written to the endpoint.
    unsent: Option<Bytes>,
    /// The trailers as HTTP/1 header lines.
    trailer: Vec<u8>,
    is_chunked: bool,
    ended: bool,
    meter: WindowMeter,
    needs_wide_window: bool,
}

impl RequestReader {
    /// Creates a reader for the body of `request`.
    pub fn new(stream: RecvStream, request: &Request) -> RequestReader {
        let expected_bytes = match request.framing {
            Framing::Length(length) => Some(length),
            _ => None,
        };
        RequestReader {
            stream,
            expected_bytes,
            received_bytes: 0,
            unsent: None,
            trailer: Vec::new(),
            is_chunked: request.framing == Framing::Chunked,
            ended: !request.has_body(),
            meter: WindowMeter::default(),
            needs_wide_window: false,
        }
    }

    /// Moves the contents of the replay buffer back in front of the unsent data.
    pub fn rewind(&mut self, upload: &mut Upload) {
        let mut replay = upload.replay.take();
        if !replay.is_empty() {
            replay.extend_from_slice(self.unsent.as_deref().unwrap_or_default());
            self.unsent = Some(replay.into());
        }
        upload.body_bytes = 0;
    }

    /// Writes `head`, unless it has been sent, and then the available body to `upstream`. Ready when the whole request has
    /// been written.
    pub fn poll_upload(
        &mut self,
        cx: &mut Context<'_>,
        upload: &mut Upload,
        request: &Request,
        upstream: &mut UpstreamConnection,
        head: &[u8],
    ) -> Poll<Result<(), UploadError>> {
        loop {
            upload.awaiting_client = false;
            // Skip the flush. Waiting for the write batch would cost a wake-up, and the batch is sent anyway.
            if upload.complete && upstream.output.is_empty() {
                return Poll::Ready(Ok(()));
            }
            ready!(upload.poll_flush(cx, upstream))?;
            if upload.complete {
                return Poll::Ready(Ok(()));
            }
            if self.unsent.is_none() {
                match self.poll_data(cx) {
                    Poll::Ready(data) => self.unsent = data.map_err(UploadError::Client)?,
                    Poll::Pending if upload.head_sent => {
                        upload.awaiting_client = true;
                        return Poll::Pending;
                    }
                    // Send the head without waiting for the body.
                    Poll::Pending => {}
                }
            }
            let head = if upload.head_sent { &[] } else { head };
            let data = self.unsent.as_deref().unwrap_or_default();
            let end = self.ended.then_some(&self.trailer[..]);
            let part = RequestPart { head, data: &[data], is_chunked: self.is_chunked, end };
            upstream.send(cx, &part).map_err(|_| upload.write_error())?;
            upload.replay.append(upstream.may_repeat(&request.method), &[data]);
            upload.record_write(data.len(), self.ended);
            self.unsent = None;
        }
    }

    /// Returns the trailers as header lines, once the body has ended.
    pub fn trailer(&self) -> &[u8] {
        &self.trailer
    }

    /// Whether the stream's window holds the body back.
    pub fn needs_wide_window(&self) -> bool {
        self.needs_wide_window
    }

    /// Returns the next data, or `None` at the end of the body.
    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, ClientError>> {
        while !self.ended {
            let Poll::Ready(next) = self.stream.poll_data(cx) else {
                self.meter.record_wait(Instant::now);
                return Poll::Pending;
            };
            let Some(data) = next else {
                let trailers = ready!(pin!(self.stream.trailers()).poll(cx));
                if let Some(trailers) = trailers.map_err(|_| ClientError::Closed)? {
                    self.trailer = heads::trailer(&trailers).map_err(ClientError::Malformed)?;
                }
                self.end()?;
                break;
            };
            let data = data.map_err(|_| ClientError::Closed)?;
            // This fails only when releasing more than was received.
            let _ = self.stream.flow_control().release_capacity(data.len());
            self.needs_wide_window |= self.meter.record_frame(data.len(), Instant::now);
            self.received_bytes += data.len() as u64;
            if self.expected_bytes.is_some_and(|expected| self.received_bytes > expected) {
                return Poll::Ready(Err(ClientError::Malformed(Malformed::Length)));
            }
            if self.stream.is_end_stream() {
                self.end()?;
            }
            if !data.is_empty() {
                return Poll::Ready(Ok(Some(data)));
            }
        }
        Poll::Ready(Ok(None))
    }

    /// Marks the end of the body and checks its length.
    fn end(&mut self) -> Result<(), ClientError> {
        self.ended = true;
        match self.expected_bytes {
            Some(expected) if expected != self.received_bytes => {
                Err(ClientError::Malformed(Malformed::Length))
            }
            _ => Ok(()),
        }
    }
}

/// Passes the available response body to `writer`, which has sent the head. Ready when `h2` has accepted the whole response.
pub fn poll_download(
    cx: &mut Context<'_>,
    download: &mut Download,
    writer: &Writer,
    upstream: &mut UpstreamConnection,
) -> Poll<Result<(), DownloadError>> {
    let mut ranges = BodyRanges::default();
    loop {
        download.awaiting_upstream = false;
        ready!(writer.poll_taken(cx)).map_err(|_| DownloadError::Client)?;
        if download.complete {
            return Poll::Ready(Ok(()));
        }
        ranges.clear();
        let mut is_end = download.decoder.is_done() || download.is_cut();
        if !is_end && upstream.input.is_empty() {
            is_end = !ready!(download.poll_read(cx, upstream))?;
        }
        download.last_progress = clock::now();
        let mut data = Bytes::new();
        if !is_end {
            let decoded = download.decoder.decode(upstream.input.bytes(), &mut ranges);
            let consumed = decoded.map_err(|_| DownloadError::Upstream)?;
            data = concat(&ranges, upstream.input.bytes());
            upstream.input.consume(consumed);
            is_end = download.decoder.is_done();
            if let Some(closer) = &mut download.closer {
                let stop = closer.is_closing && !is_end;
                data.truncate(closer.boundary.advance(&data, stop));
            }
        }
        send_data(download, writer, data, is_end)?;
    }
}

/// Sends `data`. The last data ends the stream unless there are trailers, which a later call sends once `h2` has accepted
/// the data.
fn send_data(
    download: &mut Download,
    writer: &Writer,
    data: Bytes,
    is_end: bool,
) -> Result<(), DownloadError> {
    download.body_bytes += data.len() as u64;
    let trailer: &[u8] = if is_end { download.trailer() } else { b"" };
    if trailer.is_empty() {
        download.complete = is_end;
        if is_end || !data.is_empty() {
            writer.send(data, is_end);
        }
    } else if data.is_empty() {
        writer.trailers(header_map::parse(trailer).ok_or(DownloadError::Upstream)?);
        download.complete = true;
    } else {
        writer.send(data, false);
    }
    Ok(())
}

/// Copies the `ranges` of `input` into one buffer.
fn concat(ranges: &BodyRanges, input: &[u8]) -> Bytes {
    let mut data = BytesMut::with_capacity(ranges.len());
    ranges.iter().for_each(|range| data.extend_from_slice(&input[range]));
    data.freeze()
}
