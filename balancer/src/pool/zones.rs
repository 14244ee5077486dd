//! Zone-aware weights: prefers the balancer's own zone while enough of it is healthy.
//!
//! This follows Envoy's locality-weighted load balancing and its overprovisioning factor. While at least a threshold
//! share of the local zone is healthy (in Envoy 1/1.4, or 71%), the zone gets all traffic. Below that, its share falls
//! in proportion, and the other zones split the rest by weight. Traffic therefore shifts gradually as a zone fails, and
//! its last endpoints are not overloaded.

use super::Entry;

/// The sum to which weights are scaled when traffic spills over. It gives a resolution of one millionth.
const SUM: f64 = 1_000_000.0;

/// A preference for the zone that the balancer is in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Zones {
    /// The balancer's own zone.
    pub own: String,
    /// The percentage of the zone's weight that must be healthy for it to get all traffic.
    pub healthy_min_percent: u32,
}

impl Zones {
    /// Returns the fraction of traffic that stays in the zone, given its healthy and total weight.
    fn local_share(&self, healthy: u64, all: u64) -> f64 {
        let least = all as f64 * f64::from(self.healthy_min_percent) / 100.0;
        if healthy as f64 >= least { 1.0 } else { healthy as f64 / least }
    }
}

/// Returns the effective weight of each of `members`, the indexes of the eligible `entries`. Endpoints in other zones
/// get 0 while the local zone takes all traffic.
pub fn weights(zones: Option<&Zones>, entries: &[Entry], members: &[u32]) -> Vec<u32> {
    let ramped = |&i: &u32| entries[i as usize].ramped();
    let Some(zones) = zones else { return members.iter().map(ramped).collect() };
    let is_own = |e: &Entry| *e.zone == *zones.own;
    let usable = entries.iter().filter(|e| is_own(e) && e.health.tier().is_some());
    let all: u64 = usable.map(|e| u64::from(e.weight.max(1))).sum();
    let (own, others): (Vec<u32>, Vec<u32>) = members.iter().partition(|&&i| is_own(&entries[i as usize]));
    let healthy: u64 = own.iter().map(|&i| u64::from(entries[i as usize].weight.max(1))).sum();
    if own.is_empty() || others.is_empty() {
        return members.iter().map(ramped).collect();
    }
    let local_share = zones.local_share(healthy, all);
    let sum = |of: &[u32]| of.iter().map(|i| f64::from(ramped(i))).sum::<f64>();
    let (own_sum, others_sum) = (sum(&own), sum(&others));
    let weight = |i: &u32| match is_own(&entries[*i as usize]) {
        true if local_share == 1.0 => ramped(i),
        true => (f64::from(ramped(i)) / own_sum * local_share * SUM).max(1.0) as u32,
        false if local_share == 1.0 => 0,
        false => (f64::from(ramped(i)) / others_sum * (1.0 - local_share) * SUM).max(1.0) as u32,
    };
    members.iter().map(weight).collect()
}

#[cfg(test)]
mod tests;
