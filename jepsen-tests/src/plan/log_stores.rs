//! Chooses the nodes' log stores from a seed.

/// Returns the `--log-store` value of the zero-based `node`. Consecutive seeds cycle through a mixed cluster, sled and
/// the journal. The period is odd, so the choice is independent of settings that follow the seed's parity.
pub fn log_store(seed: u64, node: usize) -> &'static str {
    match seed % 3 {
        0 => ["sled", "journal"][node % 2],
        1 => "sled",
        _ => "journal",
    }
}
