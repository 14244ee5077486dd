//! Registrations that would affect another service.

use super::*;

/// Returns a Consul instance. With an `address`, it is one of `catalog/register`.
fn on_node(service: &str, client_id: &str, node: &str, address: &str, checks: &[(&str, CheckKind)]) -> Spec {
    let checks = checks.iter().map(|(id, kind)| new_check(id, kind.clone(), Health::Passing)).collect();
    let attributes = [(EXTERNAL_ATTRIBUTE, "true"), ("node_address", address)];
    let foreign = Foreign {
        protocol: Protocol::Consul,
        node: node.into(),
        client_id: client_id.into(),
        persistent: true,
        checks,
        attributes: attributes.into_iter().filter(|_| !address.is_empty()).collect(),
    };
    Spec { foreign: Some(foreign.into()), ..spec(service, &format!("{client_id}@{node}")) }
}

fn guard(grants: &str) -> Guard {
    let grants = Grants::parse(grants.split(' ').map(|scope| format!("register:{scope}"))).expect("valid");
    grants.guard(&[Role::Register]).unwrap_or_else(Guard::any_service)
}

fn populated(level: u32) -> Catalog {
    let mut catalog = at_level(level);
    for spec in [
        on_node("pay", "p1", "db-1", "10.0.0.1", &[("node", CheckKind::Reported)]),
        on_node("web", "old", "db-1", "10.0.0.1", &[]),
        on_node("pay", "p2", "10.0.0.2", "", &[("ttl", TTL)]),
        on_node("web", "twin", "10.0.0.2", "", &[("ttl", TTL)]),
        spec("web", "legacy@10.0.0.3"),
        Spec { url: "http://App-1:8080/pay".into(), ..spec("pay", "native") },
    ] {
        catalog.apply(7, &register(spec));
    }
    catalog
}

#[test]
fn registration_cannot_take_the_names_of_another_service() {
    let agent = |client_id, checks: &[_]| on_node("web", client_id, "10.0.0.2", "", checks);
    let cases = [
        ("web", on_node("web", "w", "db-1", "10.0.0.9", &[]), "Forbidden"),
        ("web", on_node("web", "old", "db-1", "10.0.0.9", &[]), "Forbidden"),
        ("web", on_node("web", "w", "10.0.0.2", "10.0.0.9", &[]), "Forbidden"),
        ("web", on_node("web", "old", "db-1", "10.0.0.1", &[("node", CheckKind::Reported)]), ""),
        ("web pay", on_node("web", "w", "db-1", "10.0.0.9", &[]), ""),
        ("web", on_node("web", "w", "db-2", "10.0.0.9", &[]), ""),
        ("web", agent("w", &[("service:w", TTL)]), ""),
        // Derived ids.
        ("web", spec("web", "pay@127.0.0.1"), "Forbidden"),
        ("web", spec("web", "pay@::1"), "Forbidden"),
        ("web", spec("web", "worker-1@10.0.0.5"), ""),
        ("web", spec("web", "pay-8080@db-2"), "Forbidden"),
        ("web", spec("web", "eureka:unknown:host"), "Forbidden"),
        ("web", agent("pay", &[]), "Forbidden"),
        ("web", agent("w", &[("service:pay:2", TTL)]), "Forbidden"),
        ("web", agent("pay-1", &[]), ""),
        ("web", spec("web", "web-1@127.0.0.1"), ""),
        ("web", spec("web", "4711@app-1"), ""),
        ("web", spec("web", "legacy@10.0.0.3"), ""),
        ("Web", spec("Web", "eureka:web:host"), ""),
        ("*", spec("web", "pay@127.0.0.1"), ""),
        // Names that other APIs read as `pay`.
        ("P*", spec("Pay", "a"), "Forbidden"),
        ("web*", spec("web, pay", "a"), "Forbidden"),
        ("Pay", spec("Pay", "a"), ""),
        ("web*", spec("web-2", "a"), ""),
        // Check ids.
        ("*", agent("w", &[("ttl", TTL)]), "CheckTaken"),
        ("web", agent("w", &[("ttl", CheckKind::Reported)]), "CheckTaken"),
        ("*", on_node("web", "old", "db-1", "10.0.0.1", &[("node", TTL)]), "CheckTaken"),
        ("web", on_node("web", "w", "10.0.0.3", "", &[("ttl", TTL)]), ""),
        ("web", agent("twin", &[("ttl", TTL), ("more", TTL)]), ""),
    ];
    for (grants, spec, expected) in cases {
        let refusal = |level, guard| match populated(level)
            .apply(7, &Proposal { guard, ..register(spec.clone()) })
            .outcome
        {
            Outcome::Refused(refusal) => format!("{refusal:?}"),
            _ => String::new(),
        };
        assert_eq!(refusal(4, Some(guard(grants))), expected, "{grants}: {spec:?}");
        assert_eq!(refusal(3, Some(guard(grants))), "", "an older log replays unchanged: {spec:?}");
        assert_eq!(refusal(4, None), "", "a backup is restored whole: {spec:?}");
    }
}

#[test]
fn host_of_a_native_instance_is_its_node() {
    let catalog = populated(4);
    let pay = ServiceName::new("pay").expect("valid");
    assert_eq!(catalog.host_conflict("app-1", &guard("web")), Some(Conflict::Node(pay)));
    assert_eq!(catalog.host_conflict("app-1", &guard("web pay")), None);
    assert_eq!(catalog.host_conflict("app-2", &guard("web")), None);
}
