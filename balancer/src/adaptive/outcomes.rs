//! The last outcomes of an endpoint's attempts, and the test of whether they are worse than another's.

/// Fewer failures are never evidence.
const FAILURES_MIN: u32 = 3;

/// The number of outcomes that are kept. The remaining bits of the word hold their count.
const KEPT: u32 = 58;

/// One bit for each attempt, set if it failed. The lowest is the newest.
#[derive(Clone, Copy, Debug, Default)]
pub struct Outcomes(pub u64);

/// How far an endpoint's failures exceed a peer's.
#[derive(Clone, Copy, Debug, Default)]
pub struct Excess {
    /// Equal endpoints differ this much with a probability below `exp(-evidence)`.
    pub evidence: f32,
    pub failures: u32,
    pub attempts: u32,
}

impl Outcomes {
    pub fn attempts(self) -> u32 {
        (self.0 >> KEPT) as u32
    }

    pub fn failures(self) -> u32 {
        self.last(KEPT).count_ones()
    }

    pub fn recent_failures(self) -> u32 {
        self.last(8).count_ones()
    }

    pub fn last_failed(self) -> bool {
        self.last(1) == 1
    }

    pub fn with(self, failed: bool) -> Outcomes {
        let attempts = u64::from((self.attempts() + 1).min(KEPT));
        Outcomes((attempts << KEPT) | (self.last(KEPT - 1) << 1) | u64::from(failed))
    }

    /// Turns the newest success into a failure.
    pub fn with_late_failure(self) -> Outcomes {
        if self.failures() < self.attempts() { Outcomes(self.0 | (self.0 + 1)) } else { self }
    }

    /// Compares with `peer` by a likelihood-ratio test (G-test). Short windows find an endpoint that has just broken,
    /// and long ones find one that fails a part of its requests.
    pub fn excess_over(self, peer: Outcomes) -> Excess {
        let mut strongest = Excess::default();
        if self.failures() < FAILURES_MIN {
            return strongest;
        }
        let (peer_failures, peer_attempts) = (peer.failures(), peer.attempts());
        for window in [self.0.trailing_ones(), 8, 24, KEPT] {
            let attempts = window.min(self.attempts());
            let failures = self.last(attempts).count_ones();
            // When an outage of all begins, only the peer's newest outcomes show it.
            if failures < FAILURES_MIN
                || failures <= 3 * peer.last(attempts).count_ones()
                || failures * peer_attempts <= 2 * peer_failures * attempts
            {
                continue;
            }
            let evidence = log_likelihood(failures, attempts) + log_likelihood(peer_failures, peer_attempts)
                - log_likelihood(failures + peer_failures, attempts + peer_attempts);
            if evidence > strongest.evidence {
                strongest = Excess { evidence, failures, attempts };
            }
        }
        strongest
    }

    fn last(self, count: u32) -> u64 {
        self.0 & ((1 << count) - 1)
    }
}

fn log_likelihood(failures: u32, attempts: u32) -> f32 {
    let term =
        |count: u32| if count == 0 { 0.0 } else { count as f32 * (count as f32 / attempts as f32).ln() };
    term(failures) + term(attempts - failures)
}
