use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::ValueEnum;
use expect_test::{Expect, expect};

use super::*;
use crate::picker::{HashOn, Signer};
use crate::pool::{Address, Endpoint, RotationRules, Zones};
use crate::route::{Limits, Routes};

/// Builds a table with one route for a balancer in zone `a`. Endpoints are `(id, zone, health)`, sorted by ID.
fn table(load_balancing: impl Into<Settings>, endpoints: &[(&str, &str, HealthStatus)]) -> Table {
    let entries = endpoints.iter().zip(0..).map(|(&(id, zone, health), key)| {
        let address = Address { host: "127.0.0.1".into(), port: 80, base_path: String::new(), is_tls: false };
        let endpoint = Arc::new(Endpoint::new(key, id, "web", address));
        Entry { zone: zone.into(), ..Entry::new(endpoint, 100, health, "its reason".into()) }
    });
    let rules = RotationRules {
        zones: Some(Zones { own: "a".into(), healthy_min_percent: 70 }),
        ..RotationRules::default()
    };
    let pool = Arc::new(Pool::with_rules(&rules, 1, entries.collect(), None));
    let routes = Arc::new(Routes::catch_all(load_balancing, Limits::default()));
    let services = [("web".into(), pool.clone())].into_iter().collect();
    Table { revision: 1, pools: [pool].into_iter().collect(), services, ..Table::without_pools(routes) }
}

/// Explains a GET with this cookie, at the first round-robin position.
fn explained(table: &Table, cookie: &str) -> Explanation {
    let question = ExplainRequest {
        method: "GET".into(),
        path: "/".into(),
        host: "shop.example".into(),
        fields: vec![("cookie".into(), cookie.into())],
        client: "10.0.0.1".into(),
        tried: Vec::new(),
    };
    explain(table, &question)
}

fn check(table: &Table, want: Expect) {
    let line = |e: &Candidate| format!("{}: {:?}, {}\n", e.id, e.verdict, e.why);
    want.assert_eq(&explained(table, "a=b").endpoints.iter().map(line).collect::<String>());
}

#[test]
fn every_endpoint_has_a_verdict_and_reason() {
    use HealthStatus::*;
    let settings = Settings { requests_max: 2, ..Strategy::RoundRobin.into() };
    let some_up = table(
        settings,
        &[
            ("busy", "a", Up),
            ("down", "", Down),
            ("drained", "", Draining),
            ("ejected", "", Ejected),
            ("failing", "", Failing),
            ("far", "b", Up),
            ("idle", "a", Up),
            ("maintained", "", Maintenance),
            ("next", "a", Up),
            ("unproven", "", Unproven),
            ("unusable", "", Unusable),
        ],
    );
    let busy = &some_up.pools[0].entries()[0].endpoint;
    let _held = [busy.begin(), busy.begin()];
    check(
        &some_up,
        expect![[r#"
            busy: LeftOut, at its limit with 2 requests in flight
            down: Spare, state is down: its reason; healthier endpoints are preferred
            drained: LeftOut, state is draining: its reason
            ejected: Spare, state is ejected: its reason; healthier endpoints are preferred
            failing: Spare, state is failing: its reason; healthier endpoints are preferred
            far: Spare, in zone "b"; the local zone has enough endpoints
            idle: Picked, next in weighted round-robin order
            maintained: LeftOut, state is maintenance: its reason
            next: Candidate, in rotation
            unproven: Spare, state is unproven: its reason; healthier endpoints are preferred
            unusable: LeftOut, state is unusable: its reason
        "#]],
    );
    let none_up = [("failing", "", Failing), ("new", "", Unproven), ("newer", "", Unproven)];
    check(
        &table(Strategy::RoundRobin, &none_up),
        expect![[r#"
            failing: Spare, state is failing: its reason; healthier endpoints are preferred
            new: Picked, next in weighted round-robin order
            newer: Candidate, state is unproven: its reason; in rotation because no endpoint is healthier
        "#]],
    );
}

#[test]
fn every_strategy_explains_its_pick() {
    let both = [("here", "", HealthStatus::Up), ("there", "", HealthStatus::Up)];
    let line = |strategy: &Strategy| {
        format!("{}: {}\n", strategy.name(), explained(&table(*strategy, &both), "SESSIONID=7").why)
    };
    expect![[r#"
        round_robin: next in weighted round-robin order
        least_connections: fewest requests in flight relative to weight
        least_request: fewer requests in flight relative to weight (best of two weighted random choices); the pick is random and may differ
        peak_ewma: lower expected latency (best of two weighted random choices); the pick is random and may differ
        consistent_hash: the request's key maps to this endpoint
        random: weighted random choice; the pick is random and may differ
        sticky_sessions: the request's key maps to this endpoint
        adaptive: next in turn among the endpoints that are not busier, slower or failing
    "#]]
    .assert_eq(&Strategy::value_variants().iter().map(line).collect::<String>());
}

#[test]
fn missing_or_unavailable_affinity_is_explained() {
    let by_header = Settings { hash_on: HashOn::Header("x-cart".into()), ..Strategy::ConsistentHash.into() };
    let signer = Arc::new(Signer::new(&["a secret of thirty-two bytes ...".to_owned()]).unwrap());
    let signed = Settings { signer: Some(signer.clone()), ..Strategy::StickySessions.into() };
    let one_up = [("away", "", HealthStatus::Down), ("here", "", HealthStatus::Up)];
    let (by_header, signed) = (table(by_header, &one_up), table(signed, &one_up));
    let unsigned = table(Strategy::StickySessions, &one_up);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let session = |endpoint: u64| format!("LBSESSION={}", signer.issue(endpoint, now));
    let away = signed.pools[0].entries()[0].endpoint.id_hash;
    let explanations = [
        explained(&by_header, "a=b"),
        explained(&unsigned, "a=b"),
        explained(&signed, &session(away)),
        explained(&signed, &session(!away)),
    ];
    expect![[r#"
        the request has no hash key; fewer requests in flight (best of two weighted random choices); the pick is random and may differ
        the request has no session and gets a new one for this endpoint; the pick is random and may differ
        the request's key maps to away, which is skipped (down, 0 in flight); this endpoint is next
        the request's key maps to a removed endpoint; this endpoint is next
    "#]]
    .assert_eq(&explanations.map(|explanation| explanation.why + "\n").concat());
}
