//! Copies bodies between an HTTP/1 client and an upstream connection. A head is written together with the part of its body
//! that has already arrived.

use std::task::{Context, Poll, ready};

use balancer_http1::{BodyDecoder, BodyRanges, Framing, PIECES_MAX, Request, RequestDecoder, chunk_header};
use tokio::io::AsyncWrite;

use super::client::{Client, Input};
use super::splice::Splicer;
use crate::clock;
use crate::http::relay::{self, ClientError, Download, DownloadError, Upload, UploadError};
use crate::message::{BodyPart, Data, Trailers};
use crate::net::buffer::WriteBuffer;
use crate::net::stream::MaybePlain;
use crate::upstream::connection::{RequestPart, UpstreamConnection};

#[cfg(test)]
mod tests;

/// Writes `head`, unless it has been sent, and then the available request body to `upstream`. Ready when the whole request
/// has been written.
pub fn poll_upload(
    cx: &mut Context<'_>,
    upload: &mut Upload,
    client: &mut Client,
    request: &mut Request,
    upstream: &mut UpstreamConnection,
    head: &[u8],
) -> Poll<Result<(), UploadError>> {
    if !request.has_body() && !upload.head_sent {
        let part =
            RequestPart { head, data: &[], shared: None, is_chunked: false, end: Some(Trailers::NONE) };
        upstream.send(cx, &part).map_err(|_| UploadError::NothingSent)?;
        (upload.head_sent, upload.complete) = (true, true);
        if upstream.output.is_empty() {
            return Poll::Ready(Ok(()));
        }
    }
    let (mut ranges, is_chunked) = (BodyRanges::default(), request.framing == Framing::Chunked);
    loop {
        upload.awaiting_client = false;
        ready!(upload.poll_flush(cx, upstream))?;
        if upload.complete {
            return Poll::Ready(Ok(()));
        }
        // A retry starts with the part of the body that the previous attempt sent, which may be only its end.
        if let Some(replay) = upload.replay.bytes().filter(|_| !upload.head_sent)
            && let end = body_end(&client.decoder)
            && (!replay.is_empty() || end.is_some())
        {
            let part = RequestPart { head, data: &[replay], shared: None, is_chunked, end };
            let is_end = part.end.is_some();
            upstream.send(cx, &part).map_err(|_| UploadError::NothingSent)?;
            upload.record_write(0, is_end);
            continue;
        }
        ranges.clear();
        let (mut consumed, mut checkpoint) = (0, None);
        if !client.input.is_empty() {
            checkpoint = Some(client.decoder.clone());
            let decoded = client.decoder.advance(client.input.bytes(), request, &mut ranges);
            (consumed, _) = decoded.map_err(|why| UploadError::Client(ClientError::Malformed(why)))?;
        } else if upload.head_sent {
            upload.awaiting_client = true;
            ready!(poll_more_input(cx, client)).map_err(UploadError::Client)?;
            upload.last_progress = clock::now();
            continue;
        }
        upload.check_length(ranges.len())?;
        let (mut slices, mut count) = ([&[][..]; PIECES_MAX], 0);
        for range in ranges.iter() {
            slices[count] = &client.input.bytes()[range];
            count += 1;
        }
        let head = if upload.head_sent { &[] } else { head };
        let end = body_end(&client.decoder);
        let part = RequestPart { head, data: &slices[..count], shared: None, is_chunked, end };
        let is_end = part.end.is_some();
        let is_sent = upstream.send(cx, &part).is_ok();
        drop(part);
        if !is_sent {
            // The unsent data is still in the read buffer, and a retry decodes it again.
            if let Some(checkpoint) = checkpoint {
                client.decoder = checkpoint;
            }
            return Poll::Ready(Err(upload.write_error()));
        }
        upload.replay.append(upstream.may_repeat(&request.method), &slices[..count]);
        client.input.consume(consumed);
        upload.record_write(ranges.len(), is_end);
    }
}

/// Appends the next part of the request body to `data`. Ready with whether the body has ended.
pub fn poll_read(
    cx: &mut Context<'_>,
    client: &mut Client,
    request: &mut Request,
    data: &mut Vec<u8>,
) -> Poll<Result<bool, ClientError>> {
    if client.input.is_empty() {
        ready!(poll_more_input(cx, client))?;
    }
    let mut ranges = BodyRanges::default();
    let input = client.input.bytes();
    let (consumed, _) =
        client.decoder.advance(input, request, &mut ranges).map_err(ClientError::Malformed)?;
    data.reserve(ranges.len());
    ranges.iter().for_each(|range| data.extend_from_slice(&input[range]));
    client.input.consume(consumed);
    Poll::Ready(Ok(body_end(&client.decoder).is_some()))
}

/// Ready when more of the request body is in the client's read buffer.
fn poll_more_input(cx: &mut Context<'_>, client: &mut Client) -> Poll<Result<(), ClientError>> {
    // Flush interim responses without waiting: a client that does not read may still be sending.
    if let Poll::Ready(Err(_)) = client.output.poll_flush(cx, &mut client.stream) {
        return Poll::Ready(Err(ClientError::Closed));
    }
    client.poll_input(cx).map(|input| match input {
        Input::Data => Ok(()),
        Input::End => Err(ClientError::HalfClosed),
        Input::Failed => Err(ClientError::Closed),
    })
}

/// Returns the trailers of the request body, if the body has ended.
fn body_end(decoder: &RequestDecoder) -> Option<Trailers<'_>> {
    let body = decoder.body();
    let trailers = || Trailers::of_lines(body.map(BodyDecoder::trailer).unwrap_or_default());
    body.is_none_or(BodyDecoder::is_done).then(trailers)
}

/// Writes one response to the client.
pub struct ResponseWriter {
    is_chunked: bool,
    head_sent: bool,
    /// Present if the body is long enough to be spliced.
    pub splicer: Option<Box<Splicer>>,
}

impl ResponseWriter {
    /// Creates a writer that uses chunked encoding if `is_chunked`.
    pub fn new(is_chunked: bool) -> ResponseWriter {
        ResponseWriter { is_chunked, head_sent: false, splicer: None }
    }

    /// Writes `head` on the first call, and then the available response body. Ready when `stream` has accepted the whole
    /// response.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        download: &mut Download,
        (output, stream): (&mut WriteBuffer, &mut (impl AsyncWrite + MaybePlain + Unpin)),
        upstream: &mut UpstreamConnection,
        head: &[u8],
    ) -> Poll<Result<(), DownloadError>> {
        // The head does not wait for the body. If an interim response is still buffered, only the head is queued behind it,
        // so that no body data is copied.
        let has_body_part = download.decoder.is_done() || !upstream.input.is_empty();
        if !self.head_sent && (!has_body_part || !output.is_empty()) {
            output.send(cx, stream, &[head]).map_err(|_| DownloadError::Client)?;
            self.head_sent = true;
        }
        loop {
            download.awaiting_upstream = false;
            // The head does not wait for a flush, which can be pending inside TLS even if `output` is empty.
            if self.head_sent {
                ready!(relay::poll_flush(cx, output, stream, &mut download.last_progress))
                    .map_err(|_| DownloadError::Client)?;
            }
            if download.complete {
                return Poll::Ready(Ok(()));
            }
            if let Some(splicer) = &mut self.splicer
                && self.head_sent
                && let Some(client) = stream.plain_socket()
                && ready!(splicer.poll(cx, download, (output, client), upstream))?
            {
                continue;
            }
            ready!(download.poll_next(cx, upstream, |cx, part| {
                let mut scratch = [0; 18];
                let lines;
                let mut slices = Slices::new(if self.head_sent { &[] } else { head });
                match &part {
                    BodyPart::Data { data, is_last } => {
                        slices
                            .push_data(data, self.is_chunked.then(|| chunk_header(data.len(), &mut scratch)));
                        if self.is_chunked && *is_last {
                            slices.push_last_chunk(&[]);
                        }
                    }
                    BodyPart::Trailers(trailers) if self.is_chunked => {
                        lines = trailers.lines();
                        slices.push_last_chunk(&lines);
                    }
                    BodyPart::Trailers(_) => {}
                }
                self.head_sent = true;
                output.send(cx, stream, slices.all()).map(drop).map_err(|_| DownloadError::Client)
            }))?;
        }
    }
}

/// The slices of one vectored write: a head, body data with its chunk framing, and the last chunk. Each is optional.
struct Slices<'a> {
    list: [&'a [u8]; 24],
    len: usize,
}

impl<'a> Slices<'a> {
    fn new(head: &'a [u8]) -> Slices<'a> {
        let mut slices = Slices { list: [&[]; 24], len: 0 };
        slices.push(head);
        slices
    }

    fn push(&mut self, slice: &'a [u8]) {
        if !slice.is_empty() {
            self.list[self.len] = slice;
            self.len += 1;
        }
    }

    /// Adds `data`, as one chunk if `chunk_header` is given.
    fn push_data(&mut self, data: &'a Data<'_>, chunk_header: Option<&'a [u8]>) {
        if data.len() > 0 {
            self.push(chunk_header.unwrap_or_default());
            data.for_each_slice(|slice| self.push(slice));
            self.push(if chunk_header.is_some() { b"\r\n" } else { b"" });
        }
    }

    fn push_last_chunk(&mut self, trailer: &'a [u8]) {
        self.push(b"0\r\n");
        self.push(trailer);
        self.push(b"\r\n");
    }

    fn all(&self) -> &[&'a [u8]] {
        &self.list[..self.len]
    }
}
