//! Fits the size and the timeout of appends to the speed of a follower's link.

use std::time::Duration;

/// The limit never falls below the size of one full entry.
const BYTES_MIN: usize = 64 << 10;
const BYTES_INITIAL: usize = 256 << 10;
/// openraft reads at most about this much for one append.
const BYTES_MAX: usize = 1 << 20;
/// A slower append reduces the limit, because heartbeats and probes queue behind it on the link.
const SLOW: Duration = Duration::from_millis(500);
/// The slowest link, in bytes per second, that a full entry must be able to cross.
const BYTES_PER_SECOND_MIN: usize = 16 << 10;

/// Returns the time that an append of `bytes` is given to cross the link, in addition to its ordinary timeout.
pub fn transfer_time(bytes: usize) -> Duration {
    Duration::from_millis((1_000 * bytes.min(BYTES_MIN) / BYTES_PER_SECOND_MIN) as u64)
}

/// The limit on the bytes of entries in flight, and so also in one append.
pub struct BatchSize(usize);

impl Default for BatchSize {
    fn default() -> Self {
        Self(BYTES_INITIAL)
    }
}

impl BatchSize {
    /// Returns how many entries of these sizes to send. That is at least one, if there is any.
    pub fn count(&self, sizes: impl Iterator<Item = usize>) -> usize {
        let mut total = 0;
        let fits = |&(position, size): &(usize, usize)| {
            total += size;
            position == 0 || total <= self.0
        };
        sizes.enumerate().take_while(fits).count()
    }

    /// Returns whether `bytes` may be in flight at once.
    pub fn allows(&self, bytes: usize) -> bool {
        bytes <= self.0
    }

    /// Records that `bytes` in flight were answered or timed out after `took`. Returns whether that reduced the limit.
    pub fn record(&mut self, bytes: usize, took: Duration) -> bool {
        let before = self.0;
        if took > SLOW && bytes > BYTES_MIN {
            let fitting = bytes as f64 * SLOW.div_duration_f64(took) / 2.0;
            self.0 = (fitting as usize).max(BYTES_MIN);
        } else if took < SLOW / 2 && 2 * bytes > self.0 {
            self.0 = (2 * self.0).min(BYTES_MAX);
        }
        self.0 < before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_follows_the_speed_of_the_link() {
        let (mut size, entry) = (BatchSize::default(), 60 << 10);
        // Each case is the speed in KiB per second, and the entries in five consecutive appends.
        for (speed, expected) in [
            (100_000, [4, 8, 16, 16, 16]),
            (200, [16, 1, 1, 1, 1]),
            (20, [1; 5]),
            (100_000, [1, 2, 4, 8, 16]),
        ] {
            let counts = [(); 5].map(|()| {
                let count = size.count(std::iter::repeat_n(entry, 16));
                size.record(count * entry, Duration::from_secs_f64((count * 60) as f64 / f64::from(speed)));
                count
            });
            assert_eq!(counts, expected, "{speed} KiB/s");
        }
        assert_eq!(size.count([2 * BYTES_MAX, 1].into_iter()), 1);
    }
}
