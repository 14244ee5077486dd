//! The receive windows of HTTP/2 streams, for both downstream and upstream connections.
//!
//! A stream receives at most one window in a round trip, and the balancer may have to buffer all of it. A connection
//! therefore starts with narrow windows, and widens them once a body is held back by the distance to its sender. HTTP/2
//! changes the windows of all streams together. They never narrow again, because that can stall a stream in h2.

use std::time::{Duration, Instant};

/// The window of a stream on a new connection.
pub const NARROW_BYTES: u32 = 256 * 1024;

/// The window after widening. At least two thirds of it arrive in each round trip, which is 13 MiB/s at 100 ms.
pub const WIDE_BYTES: u32 = 2 * 1024 * 1024;

/// The time spent waiting for one narrow window of data that suggests distance. A shorter wait already allows 25 MiB/s, and
/// a longer one is not a round trip.
const WAIT_MIN: Duration = Duration::from_millis(10);
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A stream of smaller frames does not widen the windows, because each buffered frame has an overhead.
const FRAME_BYTES_MIN: usize = 1024;

/// How many consecutive windows must suggest distance.
const ROUNDS: u8 = 2;

/// Watches how one body arrives. It reads the clock only when the reader has to wait in the middle of the body.
#[derive(Debug, Default)]
pub struct WindowMeter {
    /// The data, frames and waiting time of the current window.
    bytes: usize,
    frames: usize,
    waited: Duration,
    waiting_since: Option<Instant>,
    rounds: u8,
}

impl WindowMeter {
    /// Records that the reader has consumed all data that has arrived.
    pub fn record_wait(&mut self, now: impl FnOnce() -> Instant) {
        if self.bytes > 0 {
            self.waiting_since.get_or_insert_with(now);
        }
    }

    /// Records a DATA frame. Returns whether the windows should widen.
    pub fn record_frame(&mut self, len: usize, now: impl FnOnce() -> Instant) -> bool {
        if let Some(since) = self.waiting_since.take() {
            self.waited += now().saturating_duration_since(since);
        }
        (self.bytes, self.frames) = (self.bytes + len, self.frames + 1);
        if self.bytes < NARROW_BYTES as usize {
            return false;
        }
        let is_distant =
            (WAIT_MIN..=WAIT_MAX).contains(&self.waited) && self.bytes >= self.frames * FRAME_BYTES_MIN;
        let rounds = if is_distant { self.rounds.saturating_add(1) } else { 0 };
        // The carried byte makes the wait before the next window count.
        *self = WindowMeter { rounds, bytes: 1, ..WindowMeter::default() };
        rounds >= ROUNDS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_distant_sender_widens_the_windows() {
        // Each case sends four windows, in bursts of `frames` frames of `len` bytes, and waits `wait_ms` after each.
        for (name, frames, len, wait_ms, widens) in [
            ("distant", 16, 16_384, 100, true),
            ("distant and paced", 1, 16_384, 6, true),
            ("near", 16, 16_384, 1, false),
            ("slow", 1, 16_384, 200, false),
            ("small messages", 4096, 64, 100, false),
        ] {
            let (mut meter, mut now, mut widened) = (WindowMeter::default(), Instant::now(), false);
            for _ in 0..4 * NARROW_BYTES as usize / (frames * len) {
                (0..frames).for_each(|_| widened |= meter.record_frame(len, || now));
                meter.record_wait(|| now);
                now += Duration::from_millis(wait_ms);
            }
            assert_eq!(widened, widens, "{name}");
        }
    }
}
