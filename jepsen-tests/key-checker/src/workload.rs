//! Generates the calls of the register workload, and encodes their values.

use crate::event::{Call, Outcome, Request};

/// The prefix of all registers.
pub const PREFIX: &str = "registers/";
/// The registers that are in use at a time.
const KEYS: u64 = 3;
/// The clients move on to new registers at this interval. That bounds each search, and leaves old writes for the final
/// list to find.
const ROTATION_NS: u64 = 2_000_000_000;
/// One in this many values is large enough to pass through the log in parts.
const LARGE_EVERY: u64 = 23;
const LARGE_BYTES: usize = 40 << 10;

/// The calls of one client.
#[derive(Debug)]
pub struct Generator {
    rng: fastrand::Rng,
    last_value: u64,
    /// The key, value and revision that the previous call read.
    read: Option<(String, Option<u64>, u64)>,
}

impl Generator {
    /// `client` must be unique within the run.
    pub fn new(client: u64, rng: fastrand::Rng) -> Self {
        Self { rng, last_value: client * 1_000_000_000, read: None }
    }

    /// Returns one of the registers that are in use at the time `now`.
    pub fn key(&mut self, now: u64) -> String {
        format!("{PREFIX}{}-{}", now / ROTATION_NS, self.rng.u64(..KEYS))
    }

    /// Returns the next call.
    pub fn call(&mut self, now: u64) -> (String, Request) {
        self.last_value += 1;
        match (self.read.take(), self.rng.u8(..6)) {
            (Some((key, from @ Some(_), expected)), 0 | 1) => {
                (key, Request::Swap { expected, from, to: None })
            }
            (Some((key, from, expected)), 0..=3) => {
                (key, Request::Swap { expected, from, to: Some(self.last_value) })
            }
            (None, 0 | 1) => (self.key(now), Request::Put(self.last_value)),
            _ => (self.key(now), Request::Get),
        }
    }

    /// Notes the result of the previous call.
    pub fn observe(&mut self, call: &Call) {
        self.read = match call.outcome {
            Outcome::Found { value, revision } => Some((call.key.clone(), Some(value), revision)),
            Outcome::Missing => Some((call.key.clone(), None, 0)),
            _ => None,
        };
    }
}

/// Returns the bytes that stand for `value`: consecutive numbers, so that misplaced parts are detected.
pub fn encode(value: u64) -> Vec<u8> {
    let words = if value.is_multiple_of(LARGE_EVERY) { LARGE_BYTES / 8 } else { 1 };
    let mut bytes = Vec::with_capacity(8 * words);
    (0..words as u64).for_each(|nth| bytes.extend_from_slice(&value.wrapping_add(nth).to_le_bytes()));
    bytes
}

/// Reverses [`encode`]. Damaged bytes give a value that no client writes.
pub fn decode(bytes: &[u8]) -> u64 {
    let value = bytes.first_chunk().map(|first| u64::from_le_bytes(*first));
    value.filter(|value| encode(*value) == bytes).unwrap_or(u64::MAX)
}
