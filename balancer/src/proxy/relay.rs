//! Bodies on their way through, piece by piece: [`Upload`] carries a request to an endpoint,
//! [`Download`] a response to a client.
//!
//! Each reads from one side only when the other has taken everything before, so that a slow reader slows the sender
//! down and nothing piles up here. A head leaves together with what there is of its body. A short body is kept until its
//! request is answered, if the request may have to be sent again or is to be copied.

use std::io;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use tokio::io::AsyncWrite;

use super::buffer::Output;
use super::connection::Client;
use super::deadline;
use super::http1::{Body, Framing, Malformed, Pieces, Request, chunk_head};
use super::retry;
use super::upstream::Link;

/// What is kept of a body, at most: a form, a call of gRPC. What is longer is lost with the endpoint that it was sent to.
const KEPT_BYTES_MAX: usize = 16 * 1024;

#[cfg(test)]
mod tests;

/// What is written at once: a head, a chunk's head, pieces and end, the end of a body.
struct Slices<'a> {
    list: [&'a [u8]; 24],
    count: usize,
    /// Where the head ends.
    body: usize,
}

impl<'a> Slices<'a> {
    fn new(head: &'a [u8]) -> Slices<'a> {
        let mut slices = Slices { list: [&[]; 24], count: 0, body: 0 };
        slices.push(head);
        slices.body = slices.count;
        slices
    }

    fn push(&mut self, slice: &'a [u8]) {
        if !slice.is_empty() {
            self.list[self.count] = slice;
            self.count += 1;
        }
    }

    fn push_data(&mut self, pieces: &Pieces, input: &'a [u8], chunk: Option<&'a [u8]>) {
        if !pieces.is_empty() {
            self.push(chunk.unwrap_or_default());
            pieces.iter().for_each(|place| self.push(&input[place]));
            self.push(if chunk.is_some() { b"\r\n" } else { b"" });
        }
    }

    fn push_end(&mut self, trailer: &'a [u8]) {
        self.push(b"0\r\n");
        self.push(trailer);
        self.push(b"\r\n");
    }

    fn list(&self) -> &[&'a [u8]] {
        &self.list[..self.count]
    }

    /// What stands behind the head.
    fn body(&self) -> &[&'a [u8]] {
        &self.list[self.body..self.count]
    }
}

/// Ready once the socket has taken everything that waits; any byte it takes is progress.
pub fn flush(
    cx: &mut Context<'_>,
    output: &mut Output,
    stream: &mut (impl AsyncWrite + Unpin),
    progress: &mut Instant,
) -> Poll<io::Result<()>> {
    let before = output.len();
    let flushed = output.poll_flush(cx, stream);
    if output.len() != before {
        *progress = deadline::now();
    }
    flushed
}

/// How a client failed to send its request's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadFailure {
    /// It left.
    Left,
    /// It sent what is not HTTP.
    Malformed(Malformed),
    /// It stayed silent.
    Silent,
}

/// Why an upload does not go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// The client failed.
    Client,
    /// The endpoint takes no more of it. It may still answer.
    Endpoint,
    /// The endpoint took nothing at all.
    Unsent,
}

/// What was sent of a request's body, in case it has to be sent again: all of it, or nothing.
#[derive(Debug, Default)]
pub struct Kept {
    bytes: Vec<u8>,
    is_lost: bool,
    is_mirrored: bool,
}

impl Kept {
    /// Nothing was sent yet, of a request that `is_mirrored` or not.
    pub fn new(is_mirrored: bool) -> Kept {
        Kept { is_mirrored, ..Kept::default() }
    }

    /// `slices` were sent. They are kept for a copy, or if the request `may_repeat`, unless it becomes too much.
    pub fn add(&mut self, may_repeat: bool, slices: &[&[u8]]) {
        let len: usize = slices.iter().map(|slice| slice.len()).sum();
        if len == 0 || self.is_lost {
            return;
        }
        if !(may_repeat || self.is_mirrored) || self.bytes.len() + len > KEPT_BYTES_MAX {
            return self.lose();
        }
        self.bytes.reserve(len);
        slices.iter().for_each(|slice| self.bytes.extend_from_slice(slice));
    }

    /// Nothing will be sent again.
    pub fn lose(&mut self) {
        (self.bytes, self.is_lost) = (Vec::new(), true);
    }

    /// All that was sent, to be sent again.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.bytes)
    }

    /// All that was sent, unless it is lost.
    pub fn all(&self) -> Option<&[u8]> {
        (!self.is_lost).then_some(&self.bytes)
    }

    /// What is left to send of `request`.
    pub fn left(&self, request: &Request) -> retry::Upload {
        match (request.has_body(), self.is_lost) {
            (false, _) => retry::Upload::None,
            (_, false) => retry::Upload::Whole,
            (_, true) => retry::Upload::Consumed,
        }
    }
}

/// A request on its way to an endpoint, and perhaps to another after that.
pub struct Upload {
    /// The client has sent all of it.
    pub over: bool,
    /// How the client failed, if it did.
    pub failed: Option<UploadFailure>,
    /// Whether it is the client that is being waited for.
    pub waiting: bool,
    /// When something last moved.
    pub progress: Instant,
    /// Bytes of the body that have been sent on.
    pub carried: u64,
    head_sent: bool,
    /// What was sent behind the head, with the heads and ends of chunks.
    kept: Kept,
    /// The client was told to send the body, if it held that back.
    pub invited: bool,
}

impl Upload {
    /// Nothing has been sent, of a request that `is_mirrored` or not.
    pub fn new(is_mirrored: bool) -> Upload {
        Upload {
            over: false,
            failed: None,
            waiting: false,
            progress: deadline::now(),
            carried: 0,
            head_sent: false,
            kept: Kept::new(is_mirrored),
            invited: false,
        }
    }

    /// It begins anew, at another endpoint or on another connection.
    pub fn restart(&mut self) {
        self.head_sent = false;
        self.over = false;
        self.progress = deadline::now();
    }

    /// Whether something is still to be done for it over `link`.
    pub fn goes_on(&self, link: &Link) -> bool {
        !self.over || !link.output.is_empty()
    }

    /// The body as it was sent, if that was all of it and it is still at hand.
    pub fn copy(&self) -> Option<Vec<u8>> {
        self.kept.all().filter(|_| self.over).map(<[u8]>::to_vec)
    }

    /// The response has begun: an invitation to send the body would stand in the middle of it, and nothing is sent again.
    pub fn answered(&mut self) {
        self.invited = true;
        self.kept.lose();
    }

    /// Whether the client waits to be told that its body is wanted (RFC 9110 §10.1.1).
    pub fn is_held_back(&self, request: &Request) -> bool {
        request.expects_continue && self.carried == 0 && !self.invited
    }

    /// What is left to send.
    pub fn left(&self, request: &Request) -> retry::Upload {
        self.kept.left(request)
    }

    /// Sends on what there is: `head` first, which is looked at by the first call only, then the body. Ready once all of
    /// it is handed over.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut Client,
        request: &mut Request,
        link: &mut Link,
        head: &[u8],
    ) -> Poll<Result<(), Stopped>> {
        if !request.has_body() && !self.head_sent {
            link.output.send(cx, &mut link.stream, &[head]).map_err(|_| Stopped::Unsent)?;
            (self.head_sent, self.over) = (true, true);
            if link.output.is_empty() {
                return Poll::Ready(Ok(()));
            }
        }
        let mut pieces = Pieces::default();
        loop {
            self.waiting = false;
            if ready!(flush(cx, &mut link.output, &mut link.stream, &mut self.progress)).is_err() {
                return Poll::Ready(Err(Stopped::Endpoint));
            }
            if self.over {
                return Poll::Ready(Ok(()));
            }
            // Another endpoint had it before, to no avail.
            if !self.head_sent && !self.kept.bytes.is_empty() {
                if link.output.send(cx, &mut link.stream, &[head, &self.kept.bytes]).is_err() {
                    return Poll::Ready(Err(Stopped::Unsent));
                }
                self.head_sent = true;
                self.over = client.requests.body().is_none_or(Body::is_done);
                self.progress = deadline::now();
                continue;
            }
            pieces.clear();
            let (mut consumed, mut before) = (0, None);
            if !client.input.is_empty() {
                before = Some(client.requests.clone());
                match client.requests.advance(client.input.bytes(), request, &mut pieces) {
                    Ok((n, _)) => consumed = n,
                    Err(why) => return self.stop(UploadFailure::Malformed(why)),
                }
            } else if self.head_sent {
                self.waiting = true;
                if ready!(self.poll_client(cx, client)).is_err() {
                    return self.stop(UploadFailure::Left);
                }
                self.progress = deadline::now();
                continue;
            }
            let body = client.requests.body();
            let is_done = body.is_none_or(Body::is_done);
            let mut room = [0; 18];
            let is_chunked = request.framing == Framing::Chunked;
            let chunk = is_chunked.then(|| chunk_head(pieces.len(), &mut room));
            let mut slices = Slices::new(if self.head_sent { &[] } else { head });
            slices.push_data(&pieces, client.input.bytes(), chunk);
            if is_chunked && is_done {
                slices.push_end(body.map(Body::trailer).unwrap_or_default());
            }
            if link.output.send(cx, &mut link.stream, slices.list()).is_err() {
                // What was not sent is still in the input.
                if let Some(before) = before {
                    client.requests = before;
                }
                let stopped = if self.head_sent { Stopped::Endpoint } else { Stopped::Unsent };
                return Poll::Ready(Err(stopped));
            }
            self.kept.add(link.may_repeat(&request.method), slices.body());
            client.input.consume(consumed);
            self.head_sent = true;
            self.carried += pieces.len() as u64;
            self.over = is_done;
            self.progress = deadline::now();
        }
    }

    /// Waits for more of the body.
    fn poll_client(&mut self, cx: &mut Context<'_>, client: &mut Client) -> Poll<Result<(), ()>> {
        // A client that does not read may still be sending.
        if let Poll::Ready(Err(_)) = client.output.poll_flush(cx, &mut client.stream) {
            return Poll::Ready(Err(()));
        }
        match ready!(client.input.poll_fill(cx, &mut client.stream)) {
            Ok(1..) => Poll::Ready(Ok(())),
            Ok(0) | Err(_) => Poll::Ready(Err(())),
        }
    }

    fn stop(&mut self, failure: UploadFailure) -> Poll<Result<(), Stopped>> {
        self.failed = Some(failure);
        Poll::Ready(Err(Stopped::Client))
    }
}

/// Why a response does not get to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Broken {
    /// The client has left or does not read.
    Client,
    /// The endpoint broke off, or sent what is not HTTP.
    Endpoint,
}

/// A response on its way to the client.
pub struct Download {
    /// Whether it is the endpoint that is being waited for.
    pub waiting: bool,
    /// When something last moved.
    pub progress: Instant,
    /// Bytes of the body that have been sent on.
    pub carried: u64,
    /// Whether all of it has been written.
    pub ended: bool,
    body: Body,
    is_chunked: bool,
    head_sent: bool,
}

impl Download {
    /// A body that comes framed as `from`, and goes on in chunks or not.
    pub fn new(from: Framing, is_chunked: bool) -> Download {
        Download {
            waiting: false,
            progress: deadline::now(),
            carried: 0,
            body: Body::new(from),
            is_chunked,
            head_sent: false,
            ended: false,
        }
    }

    /// Whether the endpoint's connection is in step: the body had an end of its own.
    pub fn is_in_step(&self) -> bool {
        self.body.is_done()
    }

    /// Sends on what there is: `head` first, which is looked at by the first call only, then the body. Ready once the
    /// client has been sent all of it.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        (output, stream): (&mut Output, &mut (impl AsyncWrite + Unpin)),
        link: &mut Link,
        head: &[u8],
    ) -> Poll<Result<(), Broken>> {
        let mut pieces = Pieces::default();
        // `head` is whoever's writes one next: it has to leave now, or to be copied behind what still waits.
        if !self.head_sent && !output.is_empty() {
            if output.send(cx, stream, &[head]).is_err() {
                return Poll::Ready(Err(Broken::Client));
            }
            self.head_sent = true;
        }
        loop {
            self.waiting = false;
            // Not before the head: what TLS has taken may be stuck there, though nothing waits here.
            if self.head_sent && ready!(flush(cx, output, stream, &mut self.progress)).is_err() {
                return Poll::Ready(Err(Broken::Client));
            }
            if self.ended {
                return Poll::Ready(Ok(()));
            }
            pieces.clear();
            let (mut consumed, mut is_end) = (0, false);
            if !self.body.is_done() && !link.input.is_empty() {
                match self.body.decode(link.input.bytes(), &mut pieces) {
                    Ok(n) => consumed = n,
                    Err(_) => return Poll::Ready(Err(Broken::Endpoint)),
                }
            } else if !self.body.is_done() && self.head_sent {
                self.waiting = true;
                match ready!(link.input.poll_fill(cx, &mut link.stream)) {
                    Ok(1..) => {
                        self.progress = deadline::now();
                        continue;
                    }
                    Ok(0) if self.body.ends_with_connection() => is_end = true,
                    Ok(0) | Err(_) => return Poll::Ready(Err(Broken::Endpoint)),
                }
            }
            is_end |= self.body.is_done();
            let mut room = [0; 18];
            let chunk = self.is_chunked.then(|| chunk_head(pieces.len(), &mut room));
            let mut slices = Slices::new(if self.head_sent { &[] } else { head });
            slices.push_data(&pieces, link.input.bytes(), chunk);
            if self.is_chunked && is_end {
                slices.push_end(self.body.trailer());
            }
            if output.send(cx, stream, slices.list()).is_err() {
                return Poll::Ready(Err(Broken::Client));
            }
            link.input.consume(consumed);
            self.head_sent = true;
            self.carried += pieces.len() as u64;
            self.ended = is_end;
            self.progress = deadline::now();
        }
    }
}
