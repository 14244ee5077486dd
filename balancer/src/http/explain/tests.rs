use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::ValueEnum;
use expect_test::{Expect, expect};

use super::*;
use crate::picker::{HashOn, Signer};
use crate::pool::{Address, Endpoint, RotationRules, Zones};
use crate::route::{Limits, Routes};

/// One route to endpoints given as `ID ZONE STANDING`, by id, of a balancer in zone `a`.
fn table(load_balancing: impl Into<Settings>, endpoints: &[(&str, &str, HealthStatus)]) -> Table {
    let entries = endpoints.iter().zip(0..).map(|(&(id, zone, health), key)| {
        let address = Address { host: "127.0.0.1".into(), port: 80, base_path: String::new() };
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
    Table { revision: 1, pools: vec![pool], services, ..Table::without_pools(routes) }
}

/// What `table` makes of a GET with this cookie, whose turn is the first.
fn explained(table: &Table, cookie: &str) -> Explanation {
    let question = Question {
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
fn every_endpoint_is_told_of_with_its_reason() {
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
            busy: LeftOut, it has 2 requests in flight, as many as it may have
            down: Spare, it is down: its reason; others are better
            drained: LeftOut, it is draining: its reason
            ejected: Spare, it is ejected: its reason; others are better
            failing: Spare, it is failing: its reason; others are better
            far: Spare, it is in zone "b", and there are enough nearer
            idle: Picked, it has the next turn, by weight
            maintained: LeftOut, it is maintenance: its reason
            next: Candidate, it takes requests
            unproven: Spare, it is unproven: its reason; others are better
            unusable: LeftOut, it is unusable: its reason
        "#]],
    );
    let none_up = [("failing", "", Failing), ("new", "", Unproven), ("newer", "", Unproven)];
    check(
        &table(Strategy::RoundRobin, &none_up),
        expect![[r#"
            failing: Spare, it is failing: its reason; others are better
            new: Picked, it has the next turn, by weight
            newer: Candidate, it is unproven: its reason; it takes requests, as nobody is better
        "#]],
    );
}

#[test]
fn every_strategy_says_why_it_picked() {
    let both = [("here", "", HealthStatus::Up), ("there", "", HealthStatus::Up)];
    let line = |strategy: &Strategy| {
        format!("{}: {}\n", strategy.name(), explained(&table(*strategy, &both), "SESSIONID=7").why)
    };
    expect![[r#"
        round_robin: it has the next turn, by weight
        least_connections: it has the fewest requests in flight for its weight
        least_request: of two endpoints drawn by weight it has the fewer requests in flight for its weight; another draw may lead elsewhere
        peak_ewma: of two endpoints drawn by weight it is likely to answer sooner; another draw may lead elsewhere
        consistent_hash: what the request brings belongs to it
        random: by chance, by weight; another draw may lead elsewhere
        sticky_sessions: what the request brings belongs to it
    "#]]
    .assert_eq(&Strategy::value_variants().iter().map(line).collect::<String>());
}

#[test]
fn a_request_that_belongs_elsewhere_or_to_nobody_says_so() {
    let by_header = Settings { hash_on: HashOn::Header("x-cart".into()), ..Strategy::ConsistentHash.into() };
    let signer = Arc::new(Signer::new(&["a secret of thirty-two bytes ...".to_owned()]).unwrap());
    let signed = Settings { signer: Some(signer.clone()), ..Strategy::StickySessions.into() };
    let one_up = [("away", "", HealthStatus::Down), ("here", "", HealthStatus::Up)];
    let (by_header, signed) = (table(by_header, &one_up), table(signed, &one_up));
    let unsigned = table(Strategy::StickySessions, &one_up);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let session = |endpoint: u64| format!("LBSESSION={}", signer.issue(endpoint, now));
    let away = signed.pools[0].entries()[0].endpoint.id_hash;
    let told = [
        explained(&by_header, "a=b"),
        explained(&unsigned, "a=b"),
        explained(&signed, &session(away)),
        explained(&signed, &session(!away)),
    ];
    expect![[r#"
        the request brings nothing to hash; of two endpoints drawn by weight it has the fewer requests in flight; another draw may lead elsewhere
        the request brings no session, and is given one that leads to it; another draw may lead elsewhere
        what the request brings belongs to away, which is passed over (down, 0 in flight); this one is next
        what the request brings belongs to an endpoint that has gone; this one is next
    "#]]
    .assert_eq(&told.map(|explanation| explanation.why + "\n").concat());
}
