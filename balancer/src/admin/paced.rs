//! Sends a large response in slices. One write of megabytes would keep a CPU in the kernel for milliseconds, during which
//! a worker may wait for that CPU.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::time::{Interval, interval};

const SLICE_BYTES_MIN: usize = 32 * 1024;
const SLICE_INTERVAL: Duration = Duration::from_millis(1);

/// Larger responses have larger slices, so that pacing adds at most half a second.
const SLICES_MAX: usize = 500;

/// Returns a body with the contents `rest`.
pub fn body(rest: Bytes) -> axum::body::Body {
    if rest.len() <= SLICE_BYTES_MIN {
        return rest.into();
    }
    let slice_bytes = rest.len().div_ceil(SLICES_MAX).max(SLICE_BYTES_MIN);
    axum::body::Body::new(Paced { rest, slice_bytes, ticks: interval(SLICE_INTERVAL) })
}

struct Paced {
    rest: Bytes,
    slice_bytes: usize,
    /// Makes up for missed ticks, so a busy thread does not multiply the delay.
    ticks: Interval,
}

impl Body for Paced {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, !>>> {
        let len = self.rest.len().min(self.slice_bytes);
        if len == 0 {
            return Poll::Ready(None);
        }
        ready!(self.ticks.poll_tick(cx));
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(len)))))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn body_arrives_whole_with_its_length_and_a_bounded_delay() {
        for (repeats, millis) in [(0, 0), (4_681, 0), (4_682, 1), (100_000, 21), (5_000_000, 499)] {
            let text = Bytes::from(b"metric\n".repeat(repeats));
            let (paced, begun) = (body(text.clone()), Instant::now());
            assert_eq!(paced.size_hint().exact(), Some(text.len() as u64));
            assert!(axum::body::to_bytes(paced, usize::MAX).await.unwrap() == text);
            assert_eq!(begun.elapsed().as_millis(), millis);
        }
    }
}
