//! Builds the weighted round-robin schedule, in which each endpoint's turns are spread out.

/// Maximum turns per round, unless there are more endpoints. Weights are scaled down to fit. With 1,000 endpoints, each
/// share is still accurate to a few percent, and a pool stays cheap enough to rebuild on every change.
pub const TURNS_MAX: u64 = 4096;

/// Maximum steps for the smooth algorithm. More would cost several milliseconds per pool change.
const STEPS_MAX: u64 = 1 << 20;

/// Returns one round of turns as indexes into `weights`. Only the first 65,535 weights are used.
pub fn turns(weights: &[u32]) -> Vec<u16> {
    let weights = scaled(&weights[..weights.len().min(usize::from(u16::MAX))]);
    let total: u64 = weights.iter().sum();
    match weights.iter().all(|&w| w == 1) {
        true => (0..weights.len() as u16).collect(),
        false if total * weights.len() as u64 <= STEPS_MAX => smooth(&weights, total),
        false => strides(&weights),
    }
}

/// Smooth weighted round robin, as in nginx. On each turn, every endpoint's credit grows by its weight. The endpoint
/// with the most credit is chosen, and its credit drops by the total weight.
fn smooth(weights: &[u64], total: u64) -> Vec<u16> {
    let mut credit = vec![0i64; weights.len()];
    (0..total)
        .map(|_| {
            let mut best_tier = 0;
            for i in 0..credit.len() {
                credit[i] += weights[i] as i64;
                if credit[i] > credit[best_tier] {
                    best_tier = i;
                }
            }
            credit[best_tier] -= total as i64;
            best_tier as u16
        })
        .collect()
}

/// Stride scheduling (Waldspurger and Weihl 1995). Each endpoint's turns are evenly spaced, starting at half a stride.
fn strides(weights: &[u64]) -> Vec<u16> {
    let turn = |i: usize, k: u64, w: u64| ((2 * k + 1) as f64 / (2 * w) as f64, i as u16);
    let each = weights.iter().enumerate();
    let mut turns: Vec<(f64, u16)> = each.flat_map(|(i, &w)| (0..w).map(move |k| turn(i, k, w))).collect();
    turns.sort_by(|a, b| a.0.total_cmp(&b.0).then(a.1.cmp(&b.1)));
    turns.into_iter().map(|(_, i)| i).collect()
}

/// Divides `weights` by their greatest common divisor, and scales their sum down to about [`TURNS_MAX`]. Every weight
/// stays at least 1.
fn scaled(weights: &[u32]) -> Vec<u64> {
    let divisor = weights.iter().copied().fold(0, gcd).max(1);
    let mut out: Vec<u64> = weights.iter().map(|&w| u64::from(w / divisor)).collect();
    let total: u64 = out.iter().sum();
    if total > TURNS_MAX {
        out.iter_mut().for_each(|w| *w = (*w * TURNS_MAX / total).max(1));
        let divisor = out.iter().fold(0, |a, &b| gcd(a, b as u32)).max(1);
        out.iter_mut().for_each(|w| *w /= u64::from(divisor));
    }
    out
}

fn gcd(a: u32, b: u32) -> u32 {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests;
