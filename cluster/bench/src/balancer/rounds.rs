//! Rounds in which proxies take turns under the same load.
//!
//! A shared machine's speed wanders by a third within seconds. So no window is measured in one piece: it is cut into turns, which
//! are taken in random order with those of the others, and all meet the same machine.

use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::time::Instant;

use super::{
    baselines::Proxy,
    churn::Many,
    load::{Callers, Work},
};
use crate::machine;

/// Thousands of requests, so that the first and the last ones do not count.
const TURN_MAX: Duration = Duration::from_millis(200);

/// Of a turn, not measured, where services change: what a balancer puts off has begun by then, and that of the turn before is over.
const RUN_UP: Duration = Duration::from_millis(100);

/// Who takes part.
#[derive(Clone, Copy)]
pub(super) struct Side<'a> {
    pub proxy: &'a Proxy,
    /// Services that change during its turns.
    pub changing: Option<&'a Many>,
}

impl<'a> From<&'a Proxy> for Side<'a> {
    fn from(proxy: &'a Proxy) -> Side<'a> {
        Side { proxy, changing: None }
    }
}

/// One window of one side.
#[derive(Clone, Copy, Default)]
pub(super) struct Sample {
    answered: u64,
    took: Duration,
    /// Of the whole round: what a proxy puts off until after its turn counts, too.
    cpu: Duration,
    changes: u64,
    changes_took: Duration,
}

impl Sample {
    /// Microseconds of processor time for a request, in a round in which nothing changes.
    pub fn micros(&self) -> f64 {
        self.cpu.as_secs_f64() * 1e6 / self.answered as f64
    }

    /// Requests a second.
    pub fn rate(&self) -> f64 {
        self.answered as f64 / self.took.as_secs_f64()
    }

    /// Changes of services a second.
    pub fn change_rate(&self) -> f64 {
        self.changes as f64 / self.changes_took.as_secs_f64()
    }
}

/// A `window` of `work` for each of `sides`; fails if any request does.
pub(super) async fn round(sides: &[Side<'_>], work: &Work, window: Duration) -> Result<Vec<Sample>> {
    let cpu = |side: &Side<'_>| machine::tree_cpu_time(side.proxy.pid);
    let before: Vec<Duration> = sides.iter().map(cpu).collect();
    let mut callers: Vec<Callers> = sides.iter().map(|side| side.proxy.callers(work)).collect();
    let mut samples = vec![Sample::default(); sides.len()];
    for (nth, turn) in order(sides.len(), window) {
        let (Side { proxy, changing }, sample) = (sides[nth], &mut samples[nth]);
        let (changing, changing_since) = (changing.map(Many::change), Instant::now());
        if sides.iter().any(|side| side.changing.is_some()) {
            callers[nth].closed_loop(RUN_UP).await?;
        }
        let begun = Instant::now();
        let answered = callers[nth].closed_loop(turn).await;
        sample.answered += answered.with_context(|| format!("by way of {}", proxy.name))?;
        sample.took += begun.elapsed();
        if let Some(changing) = changing {
            sample.changes += changing.end().await?;
            sample.changes_took += changing_since.elapsed();
        }
    }
    for (nth, side) in sides.iter().enumerate() {
        samples[nth].cpu = cpu(side).saturating_sub(before[nth]);
    }
    Ok(samples)
}

/// A `window` of `work` at `rate` requests a second for each of `proxies`: how many milliseconds each request took.
/// `begins` is told whose turn does.
pub(super) async fn round_at_rate(
    proxies: &[&Proxy],
    work: &Work,
    rate: u32,
    window: Duration,
    begins: impl Fn(usize),
) -> Result<Vec<Vec<f64>>> {
    let mut callers: Vec<Callers> = proxies.iter().map(|proxy| proxy.callers(work)).collect();
    let mut millis = vec![Vec::new(); proxies.len()];
    for (nth, turn) in order(proxies.len(), window) {
        begins(nth);
        millis[nth].extend(callers[nth].fixed_rate(rate, turn).await?);
    }
    Ok(millis)
}

/// Whose turn it is and for how long, until each of so many `sides` has had its `window`.
fn order(sides: usize, window: Duration) -> impl Iterator<Item = (usize, Duration)> {
    let turns = window.as_millis().div_ceil(TURN_MAX.as_millis()) as u32;
    (0..turns).flat_map(move |_| {
        let mut each: Vec<_> = (0..sides).map(|nth| (nth, window / turns)).collect();
        fastrand::shuffle(&mut each);
        each
    })
}
