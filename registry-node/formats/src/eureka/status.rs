//! The status of an instance: its own, an override, and the one that clients see.
//!
//! The own status and the override are attributes. The instance's only check holds their outcome, so that all other APIs
//! see it.

use std::sync::Arc;

use registry_catalog::{Check, CheckKind, Health, Spec, Status};

use super::{
    InstanceStatus::{self, Down, OutOfService, Starting, Unknown, Up},
    attribute, key,
};

/// Returns the status that the instance has reported, or `None` for an instance of another API.
pub fn own(spec: &Spec) -> Option<InstanceStatus> {
    InstanceStatus::parse(key::STATUS, attribute(spec, key::STATUS)?).ok()
}

/// Returns the status that clients see. As in Eureka, an instance that is down or starting is shown so in maintenance.
pub(super) fn shown(spec: &Spec) -> InstanceStatus {
    let status = if spec.health() == Health::Critical { own(spec).unwrap_or(Down) } else { Up };
    match (status, spec.status) {
        (Up | OutOfService, Status::Maintenance) => overridden(spec),
        (Up, Status::Draining) => OutOfService,
        _ => status,
    }
}

/// Returns the override, or `UNKNOWN` if there is none. Other APIs begin and end maintenance without the attribute.
pub(super) fn overridden(spec: &Spec) -> InstanceStatus {
    let stored =
        attribute(spec, key::OVERRIDE).and_then(|text| InstanceStatus::parse(key::OVERRIDE, text).ok());
    match (stored, spec.status == Status::Maintenance) {
        (Some(value @ (Down | Starting)), true) | (Some(value @ Up), false) => value,
        (_, true) => OutOfService,
        (_, false) => Unknown,
    }
}

/// Returns `spec` after the instance has reported `status` in a heartbeat.
pub fn reported(spec: &Spec, status: InstanceStatus) -> Spec {
    with(spec, status, surviving_override(spec, status))
}

/// Returns the registration `spec` with the override of the `stored` one.
pub fn keep_override(spec: &Spec, stored: &Spec) -> Spec {
    match own(spec).filter(|_| spec.status != Status::Maintenance) {
        Some(status) => with(spec, status, surviving_override(stored, status)),
        None => spec.clone(),
    }
}

/// Returns `spec` with the override `value`, where `UNKNOWN` means none. It does not begin or end maintenance.
///
/// With `up`, the instance is up until it next reports a status, unless it is down.
pub fn with_override(spec: &Spec, value: InstanceStatus, up: bool) -> Spec {
    let Some(status) = own(spec) else { return spec.clone() };
    let mut spec = with(spec, status, Some(value));
    if up && status != Down {
        set_check(&mut spec, Up);
    }
    spec
}

/// An instance that takes itself out of service after an override to `UP` ends that override.
fn surviving_override(stored: &Spec, status: InstanceStatus) -> Option<InstanceStatus> {
    Some(overridden(stored)).filter(|&value| (value, own(stored), status) != (Up, Some(Up), OutOfService))
}

/// Returns `spec` with its own `status` and the override `value`. An override to `UP` wins only over `OUT_OF_SERVICE`.
pub(super) fn with(spec: &Spec, status: InstanceStatus, value: Option<InstanceStatus>) -> Spec {
    let mut spec = spec.clone();
    if let Some(foreign) = spec.foreign.as_mut().map(Arc::make_mut) {
        let stored = value.filter(|value| matches!(value, Down | Starting | Up));
        let others = foreign.attributes.iter().filter(|(name, _)| *name != key::OVERRIDE);
        let own = [(key::STATUS, status.as_str())].into_iter();
        foreign.attributes =
            others.chain(own).chain(stored.map(|value| (key::OVERRIDE, value.as_str()))).collect();
    }
    set_check(&mut spec, if (status, value) == (OutOfService, Some(Up)) { Up } else { status });
    spec
}

fn set_check(spec: &mut Spec, status: InstanceStatus) {
    let Some(foreign) = spec.foreign.as_mut().map(Arc::make_mut) else { return };
    foreign.checks = vec![Check {
        id: format!("eureka:{}", foreign.client_id).into(),
        name: "Eureka status".into(),
        notes: "".into(),
        kind: CheckKind::Reported,
        health: if status == Up { Health::Passing } else { Health::Critical },
        output: status.as_str().into(),
        remove_after_ms: None,
    }];
}
