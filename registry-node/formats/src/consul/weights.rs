//! Derives the weights that balancers and DNS use from Consul's `Weights`.
//!
//! Consul's default weight is 1 and the catalog's is 100. Some clients send Consul's default, and others omit it, so both
//! mean the catalog's default. Beside an instance with another weight they mean 1, which keeps Consul's ratios.

use registry_catalog::{Health, Spec, WEIGHT_DEFAULT, WEIGHT_MAX};

use super::Weights;

/// Returns the weight to register for `Weights`.
pub(super) fn initial(passing: u16, warning: u16) -> u32 {
    if (passing, warning) == (1, 1) { WEIGHT_DEFAULT } else { u32::from(passing).min(WEIGHT_MAX) }
}

/// Returns `spec` with the weight 1 if it has Consul's default weight.
pub fn lowered(spec: &Spec) -> Spec {
    let weight = if Weights::of(spec).passing == 1 { 1 } else { spec.weight };
    Spec { weight, ..spec.clone() }
}

/// Returns the weight of any instance in its current health. While a check warns, it is scaled from `Weights.Passing`
/// to `Weights.Warning`, but stays at least 1.
pub fn current(spec: &Spec) -> u32 {
    if spec.health() != Health::Warning {
        return spec.weight;
    }
    let Weights { passing, warning } = Weights::of(spec);
    (u64::from(spec.weight) * warning / passing.max(1)).clamp(1, WEIGHT_MAX.into()) as u32
}
