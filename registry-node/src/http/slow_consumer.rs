//! Disconnects clients that stop reading a stream.
//!
//! A stalled stream is no longer polled, so it cannot time out by itself. The task that runs it drops it instead. The
//! client sees an aborted stream and resumes later or on another node. Unread data costs at most one flow-control
//! window.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use futures_util::{Stream, future};
use hyper::{
    body::{Frame, SizeHint},
    rt::Executor,
};
use tokio::time::{Instant, Sleep, sleep_until};

/// Stall timeout for a stream that holds a resource that other clients wait for. A snapshot part is 256 KiB, so a
/// client that reads about 50 KiB/s stays within it.
const SHORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Chunk size of a large response. A stall could not be detected if the body were passed on in one piece.
const PIECE_BYTES_MAX: usize = 64 << 10;

tokio::task_local! {
    /// Read tracking for the stream that the current task runs.
    static READER: Reader;
}

/// Records when a stream was last polled.
#[derive(Clone, Debug)]
struct Reader(Arc<Read>);

#[derive(Debug)]
struct Read {
    begun: Instant,
    /// Time of the last poll in milliseconds since `begun`, plus one. 0 while no stream is tracked.
    last_poll: AtomicU64,
    /// Whether the short timeout applies.
    shortened: AtomicBool,
}

impl Reader {
    fn new() -> Reader {
        let (last_poll, shortened) = (AtomicU64::new(0), AtomicBool::new(false));
        Reader(Arc::new(Read { begun: Instant::now(), last_poll, shortened }))
    }

    fn note(&self) {
        let now = self.0.begun.elapsed().as_millis() as u64;
        self.0.last_poll.store(now + 1, Ordering::Relaxed);
    }

    fn clear(&self) {
        self.0.last_poll.store(0, Ordering::Relaxed);
    }

    fn stall_deadline(&self, stall_max: Duration) -> Option<Instant> {
        let last_poll = self.0.last_poll.load(Ordering::Relaxed).checked_sub(1)?;
        let shortened = self.0.shortened.load(Ordering::Relaxed);
        let timeout = if shortened { stall_max.min(SHORT_TIMEOUT) } else { stall_max };
        Some(self.0.begun + Duration::from_millis(last_poll) + timeout)
    }
}

/// Applies the short stall timeout to the current task's stream until it is dropped.
#[derive(Debug)]
pub struct ShortTimeoutGuard(Option<Reader>);

/// Shortens the stall timeout of the current task's stream.
pub fn shorten_timeout() -> ShortTimeoutGuard {
    let reader = READER.try_with(Reader::clone).ok();
    if let Some(reader) = &reader {
        reader.0.shortened.store(true, Ordering::Relaxed);
    }
    ShortTimeoutGuard(reader)
}

impl Drop for ShortTimeoutGuard {
    fn drop(&mut self) {
        if let Some(reader) = &self.0 {
            reader.0.shortened.store(false, Ordering::Relaxed);
        }
    }
}

/// Wraps a stream so that its task ends it when the client stops reading. The stream must yield items periodically, or
/// it is treated as stalled.
pub fn track_reads<S: Stream>(stream: S) -> impl Stream<Item = S::Item> {
    TrackedStream { reading: Reading::begin(), stream: Box::pin(stream) }
}

/// Splits a large response body into chunks and applies the stall timeout to it.
pub fn in_chunks(body: Body) -> Body {
    Body::new(ChunkedBody { reading: Reading::begin(), body, rest: Bytes::new() })
}

/// Reports each poll of a stream to the current task. Tracking ends when it is dropped.
struct Reading(Option<Reader>);

impl Reading {
    fn begin() -> Reading {
        Reading(READER.try_with(Reader::clone).ok())
    }

    fn note(&self) {
        self.0.iter().for_each(Reader::note);
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        self.0.iter().for_each(Reader::clear);
    }
}

struct TrackedStream<S> {
    reading: Reading,
    stream: Pin<Box<S>>,
}

impl<S: Stream> Stream for TrackedStream<S> {
    type Item = S::Item;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<S::Item>> {
        self.reading.note();
        self.stream.as_mut().poll_next(cx)
    }
}

struct ChunkedBody {
    reading: Reading,
    body: Body,
    /// The unsent part of the last frame.
    rest: Bytes,
}

impl HttpBody for ChunkedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.reading.note();
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(cx)).transpose()?.map(Frame::into_data) {
                Some(Ok(data)) => self.rest = data,
                Some(Err(other)) => return Poll::Ready(Some(Ok(other))),
                None => return Poll::Ready(None),
            }
        }
        let length = self.rest.len().min(PIECE_BYTES_MAX);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let (rest, body) = (self.rest.len() as u64, self.body.size_hint());
        let mut hint = SizeHint::new();
        hint.set_lower(rest + body.lower());
        if let Some(upper) = body.upper() {
            hint.set_upper(rest + upper);
        }
        hint
    }
}

/// Runs `future`, and returns `None` if the client stops reading a tracked stream within it. The future is stored in
/// one allocation, which is most of the memory of an idle stream.
pub fn run_until_stalled<F: Future>(
    stall_max: Duration,
    future: F,
) -> impl Future<Output = Option<F::Output>> + use<F> {
    let reader = Reader::new();
    let mut task = Box::pin(READER.scope(reader.clone(), future));
    let mut timeout: Option<Pin<Box<Sleep>>> = None;
    future::poll_fn(move |cx| {
        if let Poll::Ready(output) = task.as_mut().poll(cx) {
            return Poll::Ready(Some(output));
        }
        let Some(ends) = reader.stall_deadline(stall_max) else { return Poll::Pending };
        let sleep = timeout.get_or_insert_with(|| Box::pin(sleep_until(ends)));
        if ends < sleep.deadline() {
            sleep.as_mut().reset(ends);
        }
        loop {
            ready!(sleep.as_mut().poll(cx));
            if ends <= Instant::now() {
                return Poll::Ready(None);
            }
            sleep.as_mut().reset(ends);
        }
    })
}

/// Runs each HTTP/2 stream as a task with the given stall timeout.
#[derive(Clone, Copy, Debug)]
pub struct StreamExecutor(pub Duration);

impl<F> Executor<F> for StreamExecutor
where
    F: Future + Send + 'static,
    F::Output: Send,
{
    fn execute(&self, future: F) {
        let task = run_until_stalled(self.0, future);
        tokio::spawn(async move {
            if task.await.is_none() {
                tracing::info!("closed a stream: the client stopped reading");
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::StreamExt;
    use tokio::time::sleep;

    use super::*;

    /// Reads an endless stream every 20 ms for `seconds`, then finishes if `goes_on` is set and stalls otherwise.
    async fn carry(stall_max: Duration, seconds: u64, goes_on: bool) -> Option<()> {
        run_until_stalled(stall_max, async {
            let mut stream = pin!(track_reads(futures_util::stream::repeat(())));
            let begun = Instant::now();
            while begun.elapsed() < Duration::from_secs(seconds) {
                stream.next().await;
                sleep(Duration::from_millis(20)).await;
            }
            if !goes_on {
                future::pending::<()>().await;
            }
        })
        .await
    }

    #[tokio::test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
    async fn stream_that_is_read_stays_open() {
        assert_eq!(carry(Duration::from_secs(4), 6, true).await, Some(()));
    }

    #[tokio::test]
    async fn unread_stream_is_closed() {
        assert_eq!(carry(Duration::from_millis(200), 1, false).await, None);
    }

    /// The short timeout applies only while its guard exists.
    #[tokio::test(start_paused = true)]
    async fn guard_shortens_the_timeout() {
        let carry = async |shortened: Duration, unread: Duration| {
            let begun = Instant::now();
            let task = run_until_stalled(12 * SHORT_TIMEOUT, async move {
                let mut stream = pin!(track_reads(futures_util::stream::repeat(())));
                stream.next().await;
                // Start the timer with the long timeout, so that a later poll has to shorten it.
                sleep(Duration::from_millis(1)).await;
                let shorten_timeout = shorten_timeout();
                stream.next().await;
                sleep(shortened).await;
                drop(shorten_timeout);
                stream.next().await;
                sleep(unread).await;
            });
            (task.await, begun.elapsed())
        };
        let (task, took) = carry(2 * SHORT_TIMEOUT, Duration::ZERO).await;
        assert!(task.is_none() && took < 2 * SHORT_TIMEOUT, "{took:?}");
        let (task, took) = carry(SHORT_TIMEOUT / 2, 2 * SHORT_TIMEOUT).await;
        assert!(task.is_some() && took > 2 * SHORT_TIMEOUT, "{took:?}");
    }

    #[tokio::test]
    async fn future_without_a_stream_has_no_timeout() {
        let stall_max = Duration::from_millis(50);
        assert_eq!(run_until_stalled(stall_max, sleep(10 * stall_max)).await, Some(()));
        // The timeout also ends when the stream is dropped.
        let after = async {
            pin!(track_reads(futures_util::stream::iter([()]))).next().await;
            sleep(10 * stall_max).await;
        };
        assert_eq!(run_until_stalled(stall_max, after).await, Some(()));
    }
}
