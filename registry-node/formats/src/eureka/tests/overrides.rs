//! Tests of how overrides, heartbeats and registrations change the status.

use registry_catalog::{Spec, Status};
use serde_json::json;

use super::{read, shown};
use crate::eureka::{InstanceStatus, status};

/// Registers with the first word as the status, and applies each further step as the node does.
fn after(steps: &str) -> Spec {
    let mut steps = steps.split(", ");
    let mut spec = read(json!({ "status": steps.next() })).unwrap();
    for step in steps {
        let (call, name) = step.split_once(' ').unwrap();
        let value = InstanceStatus::parse("value", name).unwrap();
        let up = value == InstanceStatus::Up;
        spec = match call {
            "register" => {
                let new = read(json!({ "status": name })).unwrap();
                Spec { status: spec.status, ..status::keep_override(&new, &spec) }
            }
            "beat" => status::reported(&spec, value),
            "put" if value.is_override() => {
                Spec { status: Status::Maintenance, ..status::with_override(&spec, value, false) }
            }
            "put" => Spec { status: Status::Up, ..status::with_override(&spec, value, up) },
            _ => Spec { status: Status::Up, ..status::with_override(&spec, InstanceStatus::Unknown, up) },
        };
    }
    spec
}

#[test]
fn each_change_of_status_takes_effect() {
    for (steps, expected) in [
        ("OUT_OF_SERVICE, put UP", ["UP", "UP"]),
        ("OUT_OF_SERVICE, put UP, register OUT_OF_SERVICE", ["UP", "UP"]),
        ("OUT_OF_SERVICE, put UP, register DOWN", ["DOWN", "UP"]),
        ("OUT_OF_SERVICE, put UP, beat DOWN, beat OUT_OF_SERVICE", ["UP", "UP"]),
        ("OUT_OF_SERVICE, put UP, delete UNKNOWN", ["OUT_OF_SERVICE", "UNKNOWN"]),
        ("OUT_OF_SERVICE, delete UP", ["UP", "UNKNOWN"]),
        ("STARTING, put UP", ["UP", "UP"]),
        ("STARTING, put UP, register STARTING", ["STARTING", "UP"]),
        ("DOWN, put UP", ["DOWN", "UP"]),
        ("UP, put UP, register OUT_OF_SERVICE", ["OUT_OF_SERVICE", "UNKNOWN"]),
        ("STARTING, beat UP", ["UP", "UNKNOWN"]),
        ("UP, put DOWN, register UP", ["DOWN", "DOWN"]),
        ("UP, put DOWN, put OUT_OF_SERVICE", ["OUT_OF_SERVICE", "OUT_OF_SERVICE"]),
        ("UP, put STARTING, delete UNKNOWN", ["UP", "UNKNOWN"]),
    ] {
        let spec = after(steps);
        assert_eq!(spec.effective_status() == Status::Up, expected[0] == "UP", "{steps}");
        let instance = shown(spec);
        assert_eq!([&instance["status"], &instance["overriddenStatus"]], expected, "{steps}");
    }
}
