use serde_json::json;

use super::{deploy, mentions, remarks};

#[test]
fn longer_flag_or_address_is_not_a_mention() {
    assert!(mentions("  --check <PATH>", "--check"));
    assert!(!mentions("  --check-all", "--check"));
    assert!(mentions("missed 10.88.0.11, 10.88.0.1", "10.88.0.1"));
    assert!(!mentions("missed 10.88.0.11", "10.88.0.1"));
    assert!(mentions("host-1-97a0234c63ad is lost", "host-1"));
}

#[test]
fn only_exceptions_are_remarks() {
    let hosts = json!([{"name": "10.88.0.5", "state": "done"}, {"name": "10.88.0.8", "state": "vanished"}]);
    assert_eq!(remarks(&json!({"hosts": hosts, "notes": ["a note"]})), ["a note", "10.88.0.8 is vanished"]);
    let barrier = json!({"lost": [{"name": "host-2"}], "warnings": []});
    let routes = json!([{"balancers": [{"name": "host-1", "state": "served"}]}]);
    assert_eq!(remarks(&json!({"barrier": barrier, "routes": routes})), ["host-2 is lost"]);
    assert_eq!(remarks(&barrier), ["host-2 is lost"]);
}

#[test]
fn deploy_is_promoted_when_it_begins_to_finish() {
    let stages = [("starting", 1), ("finishing", 5), ("done", 9)]
        .map(|(phase, ms)| json!({"phase": phase, "began_at_ms": ms}));
    let times = |phase, outcome| {
        let result = json!({"phase": phase, "outcome": outcome, "stages": stages, "standby_ms": 0});
        deploy(&result, |ms| ms * 10).map(|it| (it.began, it.promoted))
    };
    assert_eq!(times("done", "promoted"), Some((10, Some(50))));
    assert_eq!(times("done", "rolled_back"), Some((10, None)));
    assert_eq!(times("finishing", "promoted"), None);
}
