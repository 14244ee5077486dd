//! Instances as Consul's clients register them.

use registry_catalog::{
    Check, CheckKind, Foreign, Health, InstanceId, Metadata, Protocol, ServiceName, Spec,
};

/// Returns a persistent instance on the node `host`.
pub fn persistent(id: &str, service: &str, checks: Vec<Check>) -> Spec {
    let foreign = Foreign {
        protocol: Protocol::Consul,
        node: "host".into(),
        client_id: id.into(),
        persistent: true,
        checks,
        attributes: Metadata::default(),
    };
    let (id, service) =
        (InstanceId::new(id).expect("a valid id"), ServiceName::new(service).expect("a valid name"));
    Spec { foreign: Some(foreign.into()), ..Spec::new(id, service, "http://u") }
}

/// Returns a check without a name, notes or output.
pub fn check(id: &str, kind: CheckKind, health: Health, remove_after_ms: Option<u64>) -> Check {
    Check {
        id: id.into(),
        name: "".into(),
        notes: "".into(),
        kind,
        health,
        output: "".into(),
        remove_after_ms,
    }
}
