//! The rules for a version that fails nothing, but succeeds less than half as often as the old one.
//!
//! Scanners cause most 4xx on a small site, and come in bursts. Safe requests are therefore judged by the sample that the
//! balancers send to both versions. The shares of successes decide only where there is no such sample.

use flux_records::observations::{Observations, Responses};

use super::{
    likelihood::{SUSPICION, above, halving, is_above, penalty},
    measured::{KINDS, Measured, OTHER, SAFE, old_gets, which},
};
use crate::{engine::record::Deploy, traffic::Tally};

const HALF: f64 = 0.5;
/// After this many successes beside the old version, a fall at 100 % is put down to other requests.
const TRUSTED_FROM: u64 = 3;
/// This many requests without one success raise doubt, however few the old version has had.
const PATTERN_FROM: u64 = 2;
const REMEDY: &str = "if that is intended, deploy with --allow-status-change";

/// The requests of both versions, of which those without a success count as failed.
struct Shares {
    old: Tally,
    new: Tally,
    /// The log-likelihood ratio for a fall by more than half.
    ratio: f64,
}

/// Returns the evidence if the successes of `kind` have fallen, with `needed` as ln(1/α).
pub fn proof(
    measured: &Measured,
    deploy: &Deploy,
    kind: usize,
    needed: f64,
    is_whole: bool,
) -> Option<String> {
    if kind == SAFE && is_above(sample(measured), HALF, needed) {
        return Some(describe_sample(measured, deploy));
    }
    let shares = shares(measured, deploy, kind)?;
    // An earlier period may have had other requests, so it proves nothing against a version that serves some.
    let never_succeeded = KINDS.iter().all(|kind| measured.so_far(deploy, *kind).1.succeeded == 0);
    let is_comparable = old_gets(deploy, kind) || (is_whole && never_succeeded);
    (is_comparable && shares.ratio - penalty(shares.new) - penalty(shares.old) >= needed)
        .then(|| shares.describe(measured, deploy, kind))
}

/// Returns the evidence if the successes of `kind` seem to have fallen.
pub fn doubt(measured: &Measured, deploy: &Deploy, kind: usize) -> Option<String> {
    if kind == SAFE && sample(measured).failure_share() > HALF {
        return Some(describe_sample(measured, deploy));
    }
    if let Some(shares) = shares(measured, deploy, kind).filter(|shares| shares.ratio >= SUSPICION) {
        return Some(shares.describe(measured, deploy, kind));
    }
    let ((from, to), (old, new)) = (deploy.names(), measured.so_far(deploy, kind));
    let images = measured.observed.missing_images;
    if new.succeeded + new.redirected > 0 {
        None
    } else if new.silent > 0 && old.silent == 0 && (old.succeeded > 0 || new.silent >= PATTERN_FROM) {
        Some(format!("{to} left {} requests waiting, and completed none{}", new.silent, which(kind)))
    } else if kind == SAFE && images > 0 && !old_gets(deploy, SAFE) && deploy.plan.standby_ms == 0 {
        Some(format!("{to} served no request, and lacks {images} images that {from} has; {REMEDY}"))
    } else {
        None
    }
}

/// Returns the sampled requests that either version serves, of which those that only the old one serves count as failed.
fn sample(measured: &Measured) -> Tally {
    let Observations { served, lost, .. } = measured.observed;
    Tally { attempts: served + lost, failures: lost }
}

fn describe_sample(measured: &Measured, deploy: &Deploy) -> String {
    let ((from, to), Tally { attempts, failures }) = (deploy.names(), sample(measured));
    format!(
        "{to} refused or redirected {failures} of {attempts} sampled requests that {from} serves; {REMEDY}"
    )
}

/// Compares the shares of successes, unless they would mislead.
fn shares(measured: &Measured, deploy: &Deploy, kind: usize) -> Option<Shares> {
    let Observations { responses, lost, unserved, .. } = measured.observed;
    let (new, earlier, is_beside) = (responses[kind], deploy.findings.new[kind], old_gets(deploy, kind));
    let has_scanner =
        kind == OTHER && unserved > 0 && responses[SAFE].refused >= new.refused + new.redirected;
    if new.redirected + new.refused + new.silent == 0
        || (kind == SAFE && lost + unserved > 0)
        || (!is_beside && (has_scanner || earlier.succeeded >= TRUSTED_FROM))
    {
        return None;
    }
    let old = if is_beside { measured.old_responses[kind] } else { measured.so_far(deploy, kind).0 };
    let compare = |accepts_redirects: bool| {
        let [old, new] = [old, new].map(|Responses { succeeded, redirected, refused, silent, .. }| Tally {
            attempts: succeeded + redirected + refused + silent,
            failures: refused + silent + if accepts_redirects { 0 } else { redirected },
        });
        let mut ratio = halving(new, old);
        if is_beside {
            // Cookies can keep all visitors on the old version, and leave the new one only its share of a scanner.
            let spread = Tally { attempts: old.failures + new.failures, failures: new.failures };
            ratio = ratio.min(above(spread, f64::from(deploy.stage().share) / 100.0));
        }
        let before =
            earlier.refused + earlier.silent + if accepts_redirects { 0 } else { earlier.redirected };
        let is_reversed = old.attempts > 0 && old.failures == 0 && new.failures == new.attempts;
        if is_reversed && earlier.succeeded == 0 && before + new.failures >= PATTERN_FROM {
            ratio = ratio.max(SUSPICION);
        }
        Shares { old, new, ratio }
    };
    // A form that is accepted usually gets a redirect.
    [false, true].into_iter().map(compare).max_by(|a, b| a.ratio.total_cmp(&b.ratio))
}

impl Shares {
    fn describe(&self, measured: &Measured, deploy: &Deploy, kind: usize) -> String {
        let ((from, to), Shares { old, new, .. }, which) = (deploy.names(), self, which(kind));
        let counts = format!(
            "{} of {} requests, {from} {} of {}{which}",
            new.failures, new.attempts, old.failures, old.attempts
        );
        match measured.observed.responses[kind].silent > new.failures / 2 {
            true => format!("{to} did not complete {counts}"),
            false => format!("{to} refused or redirected {counts}; {REMEDY}"),
        }
    }
}
