//! The generators, which derive everything that happens in a run from one seed. They do no I/O.
//!
//! - [`workload`]: client operations
//! - [`faults`], [`nemesis`], [`targets`]: fault definitions, their schedule and the choice of nodes
//! - [`links`], [`machines`]: the effects of faults on the network, clocks and fsync
//! - [`power_loss`]: the cuts of the power-loss test
//! - `site`: the hosts, commands and faults of the site test

pub mod faults;
pub mod links;
pub mod log_stores;
pub mod machines;
pub mod nemesis;
pub mod power_loss;
pub mod script;
pub(crate) mod site;
pub mod targets;
#[cfg(test)]
mod tests;
pub mod workload;

/// Returns a random number generator for one purpose. The same seed and name always give the same sequence.
pub fn rng(seed: u64, name: &str) -> fastrand::Rng {
    // FNV-1a, so that similar names give different sequences.
    let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    fastrand::Rng::with_seed(seed ^ hash)
}
