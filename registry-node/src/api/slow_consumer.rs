//! Lets go of clients that stop reading a stream. Such a stream is not asked for more, so it cannot end itself;
//! whoever carries it ends it: the carrier drops the stream, the client sees it broken off and resumes elsewhere
//! or later. What it has not read costs no more than its window.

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

/// How long a client may leave a stream unread that holds what others wait for. A part of a snapshot is a quarter of
/// a MiB: whoever reads 50 KiB a second is never let go for it.
const SHORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Of a long answer at once: what has been handed over whole nobody carries any more, read or not.
const PIECE_BYTES_MAX: usize = 64 << 10;

tokio::task_local! {
    /// Of whoever carries the stream that this task makes.
    static READER: Reader;
}

/// When a stream was last asked for more.
#[derive(Clone, Debug)]
struct Reader(Arc<Read>);

#[derive(Debug)]
struct Read {
    begun: Instant,
    /// Milliseconds since `begun` and one; 0 while no stream is watched over.
    asked: AtomicU64,
    /// Whether others wait for what the stream holds.
    hurried: AtomicBool,
}

impl Reader {
    fn new() -> Reader {
        let (asked, hurried) = (AtomicU64::new(0), AtomicBool::new(false));
        Reader(Arc::new(Read { begun: Instant::now(), asked, hurried }))
    }

    fn note(&self) {
        let now = self.0.begun.elapsed().as_millis() as u64;
        self.0.asked.store(now + 1, Ordering::Relaxed);
    }

    fn clear(&self) {
        self.0.asked.store(0, Ordering::Relaxed);
    }

    fn patience_ends(&self, stall_max: Duration) -> Option<Instant> {
        let asked = self.0.asked.load(Ordering::Relaxed).checked_sub(1)?;
        let hurried = self.0.hurried.load(Ordering::Relaxed);
        let patience = if hurried { stall_max.min(SHORT_TIMEOUT) } else { stall_max };
        Some(self.0.begun + Duration::from_millis(asked) + patience)
    }
}

/// While it lives, others wait for what the stream of this task holds: its client has less time to read on.
#[derive(Debug)]
pub struct ShortTimeoutGuard(Option<Reader>);

/// Begins to hurry the client of the stream that this task carries.
pub fn shorten_timeout() -> ShortTimeoutGuard {
    let reader = READER.try_with(Reader::clone).ok();
    if let Some(reader) = &reader {
        reader.0.hurried.store(true, Ordering::Relaxed);
    }
    ShortTimeoutGuard(reader)
}

impl Drop for ShortTimeoutGuard {
    fn drop(&mut self) {
        if let Some(reader) = &self.0 {
            reader.0.hurried.store(false, Ordering::Relaxed);
        }
    }
}

/// A stream whose carrier ends it when nobody reads it for too long. It must have something to say every now and
/// then.
pub fn track_reads<S: Stream>(stream: S) -> impl Stream<Item = S::Item> {
    TrackedStream { reading: Reading::begin(), stream: Box::pin(stream) }
}

/// The same for the body of a long answer, all of which is there.
pub fn in_chunks(body: Body) -> Body {
    Body::new(ChunkedBody { reading: Reading::begin(), body, rest: Bytes::new() })
}

/// Tells the carrier of this task when its client is given more, until it is dropped.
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
    /// Of the last frame.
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

/// Carries `future`, which may make a stream; none if its client stopped reading that. In one allocation: what a
/// stream costs while it is idle is mostly this.
pub fn run_until_stalled<F: Future>(
    stall_max: Duration,
    future: F,
) -> impl Future<Output = Option<F::Output>> + use<F> {
    let reader = Reader::new();
    let mut carried = Box::pin(READER.scope(reader.clone(), future));
    let mut patience: Option<Pin<Box<Sleep>>> = None;
    future::poll_fn(move |cx| {
        if let Poll::Ready(output) = carried.as_mut().poll(cx) {
            return Poll::Ready(Some(output));
        }
        let Some(ends) = reader.patience_ends(stall_max) else { return Poll::Pending };
        let sleep = patience.get_or_insert_with(|| Box::pin(sleep_until(ends)));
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

/// Runs the streams of HTTP/2 connections, each until its client stops reading.
#[derive(Clone, Copy, Debug)]
pub struct StreamExecutor(pub Duration);

impl<F> Executor<F> for StreamExecutor
where
    F: Future + Send + 'static,
    F::Output: Send,
{
    fn execute(&self, future: F) {
        let carried = run_until_stalled(self.0, future);
        tokio::spawn(async move {
            if carried.await.is_none() {
                tracing::info!("a stream was let go: its client reads no more");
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

    /// A stream that always has something to say, asked so many times a second for so many seconds, and then no
    /// more.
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
    async fn a_stream_that_is_read_now_and_then_goes_on() {
        assert_eq!(carry(Duration::from_secs(4), 6, true).await, Some(()));
    }

    #[tokio::test]
    async fn a_stream_that_is_read_no_more_is_let_go() {
        assert_eq!(carry(Duration::from_millis(200), 1, false).await, None);
    }

    /// A stream that holds what others wait for is let go soon, and only while it does.
    #[tokio::test(start_paused = true)]
    async fn a_stream_that_others_wait_for_is_let_go_sooner() {
        let carry = async |hurried: Duration, unread: Duration| {
            let begun = Instant::now();
            let carried = run_until_stalled(12 * SHORT_TIMEOUT, async move {
                let mut stream = pin!(track_reads(futures_util::stream::repeat(())));
                stream.next().await;
                // The stall is noticed anew at every poll: the timer of the long patience runs already.
                sleep(Duration::from_millis(1)).await;
                let shorten_timeout = shorten_timeout();
                stream.next().await;
                sleep(hurried).await;
                drop(shorten_timeout);
                stream.next().await;
                sleep(unread).await;
            });
            (carried.await, begun.elapsed())
        };
        let (carried, took) = carry(2 * SHORT_TIMEOUT, Duration::ZERO).await;
        assert!(carried.is_none() && took < 2 * SHORT_TIMEOUT, "{took:?}");
        let (carried, took) = carry(SHORT_TIMEOUT / 2, 2 * SHORT_TIMEOUT).await;
        assert!(carried.is_some() && took > 2 * SHORT_TIMEOUT, "{took:?}");
    }

    #[tokio::test]
    async fn what_makes_no_stream_takes_as_long_as_it_likes() {
        let stall_max = Duration::from_millis(50);
        assert_eq!(run_until_stalled(stall_max, sleep(10 * stall_max)).await, Some(()));
        // Nor does one that made a stream and has finished it.
        let after = async {
            pin!(track_reads(futures_util::stream::iter([()]))).next().await;
            sleep(10 * stall_max).await;
        };
        assert_eq!(run_until_stalled(stall_max, after).await, Some(()));
    }
}
