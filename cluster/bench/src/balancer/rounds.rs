//! Measurement rounds, in which the proxies alternate under the same load.
//!
//! The speed of a shared machine can vary by a third within seconds. Each window is therefore split into short slices,
//! which are interleaved in random order with those of the other proxies, so that all see the same conditions.

use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::time::Instant;

use super::{
    baselines::Proxy,
    churn::Services,
    load::{Callers, Workload},
};
use crate::machine;

/// Maximum length of a slice. It spans thousands of requests, so the first and last ones have little effect.
const SLICE_MAX: Duration = Duration::from_millis(200);

/// Maximum length of a slice of wrk or h2load, which open new connections for each one.
pub(super) const TOOL_SLICE_MAX: Duration = Duration::from_secs(1);

/// Unmeasured time before each slice when services change. By its end, the balancer's deferred work has started and
/// that of the previous slice has finished.
const WARM_UP: Duration = Duration::from_millis(100);

/// One side of a comparison.
#[derive(Clone, Copy)]
pub(super) struct Side<'a> {
    pub proxy: &'a Proxy,
    /// Services that change during this side's slices.
    pub changing: Option<&'a Services>,
}

impl<'a> From<&'a Proxy> for Side<'a> {
    fn from(proxy: &'a Proxy) -> Side<'a> {
        Side { proxy, changing: None }
    }
}

/// The measurements of one side in one round.
#[derive(Clone, Copy, Default)]
pub(super) struct Sample {
    completed: u64,
    took: Duration,
    /// CPU time over the whole round, which includes work that a proxy defers until after its slice.
    cpu: Duration,
    changes: u64,
    changes_took: Duration,
}

impl Sample {
    /// Returns the CPU time per request in microseconds. Valid only for rounds without service changes.
    pub fn micros(&self) -> f64 {
        self.cpu.as_secs_f64() * 1e6 / self.completed as f64
    }

    /// Returns the number of requests per second.
    pub fn rate(&self) -> f64 {
        self.completed as f64 / self.took.as_secs_f64()
    }

    /// Returns the number of service changes per second.
    pub fn change_rate(&self) -> f64 {
        self.changes as f64 / self.changes_took.as_secs_f64()
    }
}

/// Runs `work` for one `window` on each of `sides`. Fails if any request fails.
pub(super) async fn round(sides: &[Side<'_>], work: &Workload, window: Duration) -> Result<Vec<Sample>> {
    let cpu = |side: &Side<'_>| machine::tree_cpu_time(side.proxy.pid);
    let before: Vec<Duration> = sides.iter().map(cpu).collect();
    let mut callers: Vec<Callers> = sides.iter().map(|side| side.proxy.callers(work)).collect();
    let mut samples = vec![Sample::default(); sides.len()];
    let slice_max = if work.tool.is_some() { TOOL_SLICE_MAX } else { SLICE_MAX };
    for (nth, slice) in order(sides.len(), window, slice_max) {
        let (Side { proxy, changing }, sample) = (sides[nth], &mut samples[nth]);
        let (changing, changing_since) = (changing.map(Services::change), Instant::now());
        if sides.iter().any(|side| side.changing.is_some()) {
            callers[nth].closed_loop(WARM_UP).await?;
        }
        let begun = Instant::now();
        let completed = match work.tool {
            Some(tool) => Box::pin(tool.closed_loop(proxy, work, slice)).await,
            None => callers[nth].closed_loop(slice).await,
        };
        sample.completed += completed.with_context(|| format!("through {}", proxy.name))?;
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

/// Runs `work` at `rate` requests per second for one `window` on each of `proxies`, and returns the latencies in
/// milliseconds. Calls `begins` with the proxy's index at the start of each slice.
pub(super) async fn round_at_rate(
    proxies: &[&Proxy],
    work: &Workload,
    rate: u32,
    window: Duration,
    begins: impl Fn(usize),
) -> Result<Vec<Vec<f64>>> {
    let mut callers: Vec<Callers> = proxies.iter().map(|proxy| proxy.callers(work)).collect();
    let mut millis = vec![Vec::new(); proxies.len()];
    for (nth, slice) in order(proxies.len(), window, SLICE_MAX) {
        begins(nth);
        millis[nth].extend(callers[nth].fixed_rate(rate, slice).await?);
    }
    Ok(millis)
}

/// Returns the side and duration of each slice, so that each of `sides` gets one `window` in total.
fn order(sides: usize, window: Duration, slice_max: Duration) -> impl Iterator<Item = (usize, Duration)> {
    let slices = window.as_millis().div_ceil(slice_max.as_millis()) as u32;
    (0..slices).flat_map(move |_| {
        let mut each: Vec<_> = (0..sides).map(|nth| (nth, window / slices)).collect();
        fastrand::shuffle(&mut each);
        each
    })
}
