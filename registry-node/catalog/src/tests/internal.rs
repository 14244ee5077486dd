//! Tests of internal services and request limits.

use super::{foreign::restarted, *};

#[test]
fn stored_bytes_of_level_6_are_read() {
    let (mut catalog, mut frozen) = (Catalog::default(), Vec::new());
    catalog.apply(7, &parse("level 6"));
    let pay = ServiceName::new("pay").expect("valid");
    for change in [
        SettingsChange { internal: Some(true), ..SettingsChange::default() },
        SettingsChange { max_requests: Some(8), min_drain_ms: Some(900), ..SettingsChange::default() },
        SettingsChange { min_ready: Some(1), ..SettingsChange::default() },
    ] {
        let proposal = Proposal::new(Command::SetSettings { service: pay.clone(), change }, Arc::default());
        let outcome = catalog.apply(7, &proposal).outcome;
        let (command, result) = (encode_proposal(&proposal), encode_outcome(&outcome));
        assert_eq!((decode_proposal(&command), decode_outcome(&result)), (Ok(proposal), Ok(outcome)));
        frozen.extend([hex(&command), hex(&result)]);
    }
    let catalog = restarted(&catalog);
    assert_eq!(catalog.settings().get(&pay).map(|it| (it.internal, it.max_requests)), Some((true, 8)));
    frozen.extend(catalog.to_chunks().iter().map(|chunk| hex(chunk)));
    assert_same_as_stored(include_str!("../golden_level_6.txt"), &frozen);
}

#[test]
fn alerts_stay_off_through_the_log_and_a_restart() {
    let (mut catalog, pay) = (Catalog::default(), ServiceName::new("pay").expect("valid"));
    catalog.apply(7, &parse("level 11"));
    for (alerts_off, min_ready, expected) in
        [(Some(true), None, true), (None, Some(1), true), (Some(false), None, false)]
    {
        let change = SettingsChange { alerts_off, min_ready, ..SettingsChange::default() };
        let proposal = Proposal::new(Command::SetSettings { service: pay.clone(), change }, Arc::default());
        let outcome = catalog.apply(7, &proposal).outcome;
        let (command, result) = (encode_proposal(&proposal), encode_outcome(&outcome));
        assert_eq!((decode_proposal(&command), decode_outcome(&result)), (Ok(proposal), Ok(outcome)));
        catalog = restarted(&catalog);
        assert_eq!(catalog.settings().get(&pay).map(|settings| settings.alerts_off), Some(expected));
    }
}
