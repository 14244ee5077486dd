//! Limits the memory of the request messages that the node is reading, on all client ports together.
//!
//! A message takes its share when its size is announced, because that is when its buffer is allocated. A small message
//! takes none, so heartbeats and registrations pass while large uploads are refused.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use axum::{BoxError, body::HttpBody};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use registry_core::{consensus, registry::Error};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::error;

const BUDGET_BYTES: usize = 128 << 20;

/// The size up to which a message takes no share. Its connection or stream costs about as much.
const FREE_BYTES: usize = 16 << 10;

/// A gRPC message begins with a flag and its length.
const PREFIX_BYTES: usize = 5;

/// The bytes that are left. Like the memory that they stand for, they belong to the process.
static BUDGET: Semaphore = Semaphore::const_new(BUDGET_BYTES);

/// The part of the budget that one buffer has. Dropping it returns that part.
#[derive(Default)]
pub struct Share(Option<SemaphorePermit<'static>>);

impl Share {
    /// Grows the share to cover a buffer of `bytes`, or fails at once.
    pub fn cover(&mut self, bytes: usize) -> Result<(), Error> {
        let held = self.0.as_ref().map_or(0, SemaphorePermit::num_permits);
        // `--message-bytes-max` may allow a message that is larger than the budget.
        let wanted = bytes.saturating_sub(FREE_BYTES).min(BUDGET_BYTES);
        if wanted <= held {
            return Ok(());
        }
        let more = BUDGET.try_acquire_many((wanted - held) as u32).map_err(|_| overloaded())?;
        match &mut self.0 {
            Some(permit) => permit.merge(more),
            None => self.0 = Some(more),
        }
        Ok(())
    }
}

fn overloaded() -> Error {
    let mib = BUDGET_BYTES >> 20;
    let what =
        format!("large requests: a node reads at most {mib} MiB at a time; retry later, or use another node");
    Error::Consensus(consensus::Error::Overloaded { what })
}

/// The body of a gRPC request. Its share covers its largest message, because tonic keeps the buffer until the stream ends.
pub struct GrpcBody<B> {
    body: B,
    /// tonic refuses a larger message without reading it.
    message_bytes_max: usize,
    lengths: Lengths,
    share: Share,
}

impl<B> GrpcBody<B> {
    pub fn new(body: B, message_bytes_max: usize) -> GrpcBody<B> {
        GrpcBody { body, message_bytes_max, lengths: Lengths::default(), share: Share::default() }
    }
}

impl<B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Unpin> HttpBody for GrpcBody<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx)).transpose().map_err(Into::into)?;
        let mut data = frame.as_ref().and_then(Frame::data_ref).map_or(&[][..], |data| data);
        while let Some(length) = self.lengths.next(&mut data) {
            if length <= self.message_bytes_max {
                self.share.cover(length).map_err(|refusal| error::status(&refusal, None))?;
            }
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Finds the lengths of the messages in a gRPC stream, wherever its frames are divided.
#[derive(Default)]
struct Lengths {
    /// The bytes of the current message that have not arrived.
    left: usize,
    prefix: [u8; PREFIX_BYTES],
    /// How much of `prefix` has arrived.
    filled: usize,
}

impl Lengths {
    /// Consumes `data` up to the end of the next prefix, and returns the length in it.
    fn next(&mut self, data: &mut &[u8]) -> Option<usize> {
        let skipped = self.left.min(data.len());
        self.left -= skipped;
        *data = &data[skipped..];
        while self.filled < PREFIX_BYTES {
            self.prefix[self.filled] = *data.split_off_first()?;
            self.filled += 1;
        }
        let [_flag, length @ ..] = self.prefix;
        self.left = u32::from_be_bytes(length) as usize;
        self.filled = 0;
        Some(self.left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_do_not_depend_on_the_frames() {
        let lengths = [3, 0, 0, 300, 1];
        let message = |length: usize| [&[0][..], &(length as u32).to_be_bytes(), &vec![7; length]].concat();
        let stream = lengths.map(message).concat();
        for frame_bytes in 1..=stream.len() {
            let (mut reader, mut found) = (Lengths::default(), Vec::new());
            for mut frame in stream.chunks(frame_bytes) {
                found.extend(std::iter::from_fn(|| reader.next(&mut frame)));
            }
            assert_eq!(found, lengths, "frames of {frame_bytes} bytes");
        }
    }
}
