//! The rules for failed requests: server errors, broken connections and timeouts.

use super::{
    likelihood::{PROOF, SUSPICION, above, excess, is_above, penalty},
    measured::{Measured, OTHER, SAFE, old_gets, which},
};
use crate::{engine::record::Deploy, traffic::Tally};

/// The log-likelihood ratio from which two failure shares clearly differ.
const CONTRAST: f64 = 5.0;
/// If two versions fail a request with the same chance, only the first fails it with at most this chance.
const LOST_SHARE_MAX: f64 = 0.25;
/// The failure share that is too high even without an old version to compare with.
const ALONE_SHARE_MAX: f64 = 0.5;
/// The log-likelihood ratio from which failures that the old version does not have raise doubt. One failure reaches
/// it among 3 requests, two among 24 and three among 57.
const SURPRISE: f64 = 2.5;
/// The least margin of that rule. With none, a single failure would never be outweighed.
const SURPRISE_MARGIN_MIN: f64 = 0.01;
/// A baseline with this many failures is that of a service that fails at random.
const NOISY_FROM: u64 = 3;

/// Returns the evidence if the new version fails more requests of `kind`, with `needed` as ln(1/α).
pub fn proof(measured: &Measured, deploy: &Deploy, kind: usize, needed: f64) -> Option<String> {
    let (old, new) = (old_sample(measured, deploy, kind), measured.new[kind]);
    if new.failure_share() <= margin(deploy) {
        return None;
    }
    let exceeds = excess(new, old, margin(deploy)) - penalty(new) - penalty(old) >= needed;
    let is_alone = deploy.plan.stop_first && old.failures == 0;
    if (exceeds && !may_be_outage(measured, deploy, kind))
        || (is_alone && is_above(new, ALONE_SHARE_MAX.max(margin(deploy)), needed))
    {
        return Some(comparison(measured, deploy, kind, old));
    }
    (kind == SAFE && is_above(lost(measured), LOST_SHARE_MAX + margin(deploy), needed))
        .then(|| comparison(measured, deploy, kind, measured.old[SAFE] + measured.repeated))
}

/// Returns the evidence if the new version seems to fail more requests of `kind`.
pub fn doubt(measured: &Measured, deploy: &Deploy, kind: usize) -> Option<String> {
    let (old, new, all) = (old_sample(measured, deploy, kind), measured.new[kind], measured.totals().1);
    if new.failures == 0 {
        return None;
    }
    let usual = old.failure_share() + margin(deploy).max(SURPRISE_MARGIN_MIN);
    // A baseline does not grow, so waiting cannot correct one that was low by chance.
    let limit = if !old_gets(deploy, kind) && old.failures >= NOISY_FROM { CONTRAST } else { SUSPICION };
    let exceeds =
        excess(new, old, margin(deploy)) >= limit || (old.failures == 0 && above(new, usual) >= SURPRISE);
    // A scanner's 404s must not make up for the lack of any success.
    let (at_old, at_new) = measured.so_far(deploy, kind);
    let never_succeeded = !old_gets(deploy, kind) && at_old.succeeded > 0 && at_new.succeeded == 0;
    let lost = if kind == SAFE { lost(measured) } else { Tally::default() };
    let has_lost = above(lost, usual) >= SURPRISE || (lost.failures > 0 && never_succeeded);
    let is_doubted =
        all.failures >= all.attempts || has_lost || (exceeds && !is_shared(measured, deploy, kind));
    is_doubted.then(|| comparison(measured, deploy, kind, old))
}

/// Returns the new version's safe requests, of which only those that then succeeded on the old one count as failed.
fn lost(measured: &Measured) -> Tally {
    let Measured { new, repeated, cold, .. } = measured;
    let repaired = repeated.attempts.saturating_sub(repeated.failures).saturating_sub(cold[SAFE].timed_out);
    Tally { attempts: new[SAFE].attempts, failures: new[SAFE].failures.min(repaired) }
}

/// Returns the old version's requests that the new one is compared with. They are of the same period if there are any, so
/// that an outage shows in both.
fn old_sample(measured: &Measured, deploy: &Deploy, kind: usize) -> Tally {
    match kind {
        _ if old_gets(deploy, kind) => measured.old[kind],
        SAFE => deploy.baseline[SAFE] + measured.old[SAFE] + measured.repeated,
        _ => deploy.baseline[OTHER] + measured.old[OTHER],
    }
}

/// At 100 %, only the repeated requests show how the old version does now. If safe requests have begun to fail, the new
/// version must therefore also be worse than those.
fn may_be_outage(measured: &Measured, deploy: &Deploy, kind: usize) -> bool {
    let Measured { new, repeated, .. } = *measured;
    let needed = if repeated.failures > 0 { PROOF + penalty(repeated) } else { CONTRAST };
    !old_gets(deploy, kind)
        && !deploy.plan.stop_first
        && (kind == SAFE || excess(new[SAFE], deploy.baseline[SAFE], margin(deploy)) >= SUSPICION)
        && excess(new[kind], repeated, margin(deploy)) < needed
        && !breaks_late(measured, deploy)
}

/// Returns whether the new version begins its responses, and has never completed one. Those are not repeated.
fn breaks_late(measured: &Measured, deploy: &Deploy) -> bool {
    measured.observed.served > 0
        && measured.repeated.attempts == 0
        && measured.so_far(deploy, SAFE).1.succeeded == 0
}

/// Returns whether the repeated requests show that the old version has the same failures.
fn is_shared(measured: &Measured, deploy: &Deploy, kind: usize) -> bool {
    let Measured { new, repeated, .. } = *measured;
    let was_repeated = repeated.attempts >= new[SAFE].failures / 2;
    let is_like_safe = || {
        !old_gets(deploy, OTHER)
            && new[OTHER].failures < new[OTHER].attempts
            && excess(new[OTHER], new[SAFE], margin(deploy)) < CONTRAST
    };
    repeated.failures > 0
        && was_repeated
        && excess(new[kind], repeated, margin(deploy)) < SUSPICION
        && (kind == SAFE || is_like_safe())
}

fn comparison(measured: &Measured, deploy: &Deploy, kind: usize, old: Tally) -> String {
    let ((from, to), new, which) = (deploy.names(), measured.new[kind], which(kind));
    let timeouts = match measured.observed.responses[kind].timed_out {
        0 => String::new(),
        count => format!("; {to} did not respond in time to {count}"),
    };
    format!(
        "{to} failed {} of {} requests, {from} {} of {}{which}{timeouts}",
        new.failures, new.attempts, old.failures, old.attempts
    )
}

fn margin(deploy: &Deploy) -> f64 {
    f64::from(deploy.plan.max_errors_ppm) / 1e6
}
