//! Tests of the settings of internal calls.

use flux_records::calls::{CallsChange, TCP_PORTS_MAX};

use super::{foreign::restarted, *};

fn set(service: &str, internal: Option<bool>, calls: CallsChange) -> Proposal {
    let change = SettingsChange { internal, calls, ..SettingsChange::default() };
    let service = ServiceName::new(service).expect("valid");
    Proposal::new(Command::SetSettings { service, change }, Arc::default())
}

fn port(port: u16) -> CallsChange {
    CallsChange { tcp_port: Some(port), ..CallsChange::default() }
}

#[test]
fn bytes_are_frozen() {
    let (mut catalog, mut frozen) = (Catalog::default(), Vec::new());
    catalog.apply(7, &parse("level 8"));
    let all = CallsChange {
        response_timeout_ms: Some(120_000),
        retry: "connect,broke".parse().ok(),
        add_prefix: Some(true),
        tcp_port: Some(6432),
        tcp_tag: Some("primary".to_owned()),
    };
    for proposal in [set("pg", Some(true), all), set("cache", Some(true), port(6432))] {
        let outcome = catalog.apply(7, &proposal).outcome;
        let (command, result) = (encode_proposal(&proposal), encode_outcome(&outcome));
        assert_eq!((decode_proposal(&command), decode_outcome(&result)), (Ok(proposal), Ok(outcome)));
        frozen.extend([hex(&command), hex(&result)]);
    }
    let restored = restarted(&catalog);
    assert_eq!(restored.settings(), catalog.settings());
    frozen.extend(restored.to_chunks().iter().map(|chunk| hex(chunk)));
    assert_same_as_stored(include_str!("../golden_calls.txt"), &frozen);
}

#[test]
fn port_belongs_to_one_internal_service() {
    let mut catalog = Catalog::default();
    catalog.apply(7, &parse("level 8"));
    let mut is_accepted =
        |proposal| catalog.apply(7, &proposal).outcome != Outcome::Refused(Refusal::PortUnavailable);
    let tag = || CallsChange { tcp_tag: Some("primary".to_owned()), ..CallsChange::default() };
    assert!(!is_accepted(set("a", None, port(2000))), "the service is public");
    assert!(!is_accepted(set("a", Some(true), tag())), "a tag needs a port");
    assert!(is_accepted(set("a", Some(true), port(2000))) && is_accepted(set("a", None, tag())));
    assert!(!is_accepted(set("b", Some(true), port(2000))));
    assert!(is_accepted(set("a", Some(false), CallsChange::default())));
    for number in 0..=TCP_PORTS_MAX {
        let proposal = set(&format!("s{number}"), Some(true), port(2000 + number as u16));
        assert_eq!(is_accepted(proposal), number < TCP_PORTS_MAX);
    }
    assert!(is_accepted(set("s0", None, port(3000))), "a change of the port does not add one");
    assert_eq!(catalog.settings().get(&ServiceName::new("a").expect("valid")), None);
}
