//! The statistics of the judge.
//!
//! The leader looks after every report, so an ordinary significance test would sooner or later blame an equal version.
//! These are e-processes (Ramdas, Grünwald, Vovk and Shafer, 2023). Each divides the likelihood of the counts under a
//! Jeffreys mixture for each version by their highest likelihood if the new version is acceptable. By Ville's
//! inequality, the chance that this ratio ever reaches 1/α for such a version is at most α. For n attempts, the mixture
//! is at least the maximum likelihood divided by 2√n (Willems, Shtarkov and Tjalkens, 1995), and the code uses that bound.

use crate::traffic::Tally;

/// ln(1/α) for α = 1/2000, which is the risk of each test in each stage.
pub const PROOF: f64 = 7.6;
/// From this log-likelihood ratio on, the new version looks worse.
pub const SUSPICION: f64 = 1.5;

/// Returns the log-likelihood ratio against the hypothesis that the failure share is at most `limit`.
pub fn above(tally: Tally, limit: f64) -> f64 {
    if tally.failure_share() <= limit { 0.0 } else { best_likelihood(tally) - likelihood(tally, limit) }
}

/// Returns whether the failure share is above `limit`, with `needed` as ln(1/α).
pub fn is_above(tally: Tally, limit: f64, needed: f64) -> bool {
    tally.failure_share() > limit && above(tally, limit) - penalty(tally) >= needed
}

/// Returns the ratio against the hypothesis that the failure share of `new` exceeds that of `old` by at most `margin`.
pub fn excess(new: Tally, old: Tally, margin: f64) -> f64 {
    beyond(new, old, (margin, 1.0))
}

/// Returns the ratio against the hypothesis that `new` succeeds at least half as often as `old`.
pub fn halving(new: Tally, old: Tally) -> f64 {
    beyond(new, old, (0.5, 0.5))
}

/// The hypothesis is that the failure share of `new` is at most `offset` plus `factor` times that of `old`. A ratio
/// that cannot reach [`SUSPICION`] is returned as 0.
fn beyond(new: Tally, old: Tally, (offset, factor): (f64, f64)) -> f64 {
    let limit = |share: f64| offset + factor * share;
    if old.attempts == 0 || above(new, limit(old.failure_share())) < SUSPICION {
        return 0.0;
    }
    // The hypothesis fits best at its boundary. The likelihood is concave there, so bisect on its slope.
    let (mut low, mut high) = (old.failure_share(), (new.failure_share() - offset) / factor);
    for _ in 0..32 {
        let middle = f64::midpoint(low, high);
        if slope(old, middle) + factor * slope(new, limit(middle)) > 0.0 {
            low = middle;
        } else {
            high = middle;
        }
    }
    let share = f64::midpoint(low, high);
    best_likelihood(new) + best_likelihood(old) - likelihood(old, share) - likelihood(new, limit(share))
}

/// Returns the numbers of failures and of successes.
fn outcomes(tally: Tally) -> (f64, f64) {
    (tally.failures as f64, tally.attempts.saturating_sub(tally.failures) as f64)
}

/// Returns the log-likelihood of `tally` if each attempt fails with probability `share`.
fn likelihood(tally: Tally, share: f64) -> f64 {
    let term = |count: f64, chance: f64| if count > 0.0 { count * chance.ln() } else { 0.0 };
    let (failures, successes) = outcomes(tally);
    term(failures, share) + term(successes, 1.0 - share)
}

fn best_likelihood(tally: Tally) -> f64 {
    likelihood(tally, tally.failure_share())
}

fn slope(tally: Tally, share: f64) -> f64 {
    let (failures, successes) = outcomes(tally);
    failures / share - successes / (1.0 - share)
}

/// Returns what the mixture loses against the maximum likelihood, at most.
pub fn penalty(tally: Tally) -> f64 {
    (2.0 * (tally.attempts.max(1) as f64).sqrt()).ln()
}
