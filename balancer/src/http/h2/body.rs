//! Copies bodies between a client's HTTP/2 stream and an upstream connection.
//!
//! Request data that has not been read still occupies the stream's flow-control window, which makes the client wait.

use std::borrow::Cow;
use std::pin::pin;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use balancer_http1::{Framing, Malformed, Request};
use bytes::Bytes;
use h2::RecvStream;
use http::HeaderMap;

use super::heads;
use super::writer::Writer;
use crate::http::relay::{ClientError, Download, DownloadError, Upload, UploadError};
use crate::message::{BodyPart, Trailers};
use crate::net::window::WindowMeter;
use crate::upstream::connection::{RequestPart, UpstreamConnection};

/// Reads a request body from the client's stream.
pub struct RequestReader {
    stream: RecvStream,
    /// The value of `Content-Length`.
    expected_bytes: Option<u64>,
    received_bytes: u64,
    /// Data that has been received but not written to the endpoint.
    unsent: Option<Bytes>,
    trailers: Option<Box<HeaderMap>>,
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
            trailers: None,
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
            upload.check_length(data.len())?;
            let (shared, end) = (self.unsent.as_ref(), self.ended.then(|| self.trailers()));
            let part = RequestPart { head, data: &[data], shared, is_chunked: self.is_chunked, end };
            upstream.send(cx, &part).map_err(|_| upload.write_error())?;
            drop(part);
            upload.replay.append(upstream.may_repeat(&request.method), &[data]);
            upload.record_write(data.len(), self.ended);
            self.unsent = None;
        }
    }

    /// Appends the next part of the body to `data`. Ready with whether the body has ended.
    pub fn poll_read(&mut self, cx: &mut Context<'_>, data: &mut Vec<u8>) -> Poll<Result<bool, ClientError>> {
        if let Some(frame) = ready!(self.poll_data(cx))? {
            data.extend_from_slice(&frame);
        }
        Poll::Ready(Ok(self.ended))
    }

    /// Returns the trailers, once the body has ended.
    pub fn trailers(&self) -> Trailers<'_> {
        self.trailers.as_deref().map_or(Trailers::NONE, |map| Trailers::Map(Cow::Borrowed(map)))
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
                    heads::check_trailers(&trailers).map_err(ClientError::Malformed)?;
                    self.trailers = Some(Box::new(trailers));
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
    loop {
        download.awaiting_upstream = false;
        ready!(writer.poll_taken(cx)).map_err(|_| DownloadError::Client)?;
        if download.complete {
            return Poll::Ready(Ok(()));
        }
        ready!(download.poll_next(cx, upstream, |_, part| {
            match part {
                BodyPart::Data { data, is_last } if is_last || data.len() > 0 => {
                    writer.send(data.into_bytes(), is_last);
                }
                BodyPart::Data { .. } => {}
                BodyPart::Trailers(trailers) => {
                    writer.trailers(trailers.into_map().ok_or(DownloadError::Upstream)?);
                }
            }
            Ok(())
        }))?;
    }
}
