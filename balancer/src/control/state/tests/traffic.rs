//! Traffic shares by version, from the settings to the pick.

use super::*;
use crate::picker::{self, Key, PickError, PickRequest, Session, Settings};

const PICKS: usize = 2000;

/// Returns healthy instances whose ids are `SERVICE-VERSION-N`, with pools for `web`, all services and `web` `v2`.
fn system(ids: &[&str], shares: &[(&str, u32)]) -> Script {
    let mut s = Script::new(Policy::default());
    let web = |version: Option<&str>| Selector { version: version.map(Into::into), ..Selector::of("web") };
    s.state
        .set_routes(Arc::new(Routes::over(vec![web(None), Selector::default(), web(Some("v2"))])), s.start);
    let versioned = |id: &&str| {
        let parts: Vec<&str> = id.split('-').collect();
        Record { service: parts[0].into(), version: parts[1].into(), ..record(id, None) }
    };
    s.state.apply(Change::Reset { revision: 1, records: ids.iter().map(versioned).collect() }, s.start);
    s.line("0 tick");
    for id in ids {
        s.line(&format!("1 ok {id}"));
    }
    set_shares(&mut s, shares);
    s
}

fn set_shares(s: &mut Script, shares: &[(&str, u32)]) {
    let shares = shares.iter().map(|(version, percent)| ((*version).to_owned(), *percent)).collect();
    s.state.set_traffic(Traffic::from([("web".to_owned(), shares)]), 1);
}

fn pick(
    settings: &Settings,
    pool: &Pool,
    key: Option<Key>,
    tried: &[u64],
) -> Result<Arc<Endpoint>, PickError> {
    let turn = pool.take_turn();
    let request = PickRequest {
        turn,
        draw: picker::mix(!(turn as u64)),
        now: Instant::now(),
        key,
        tried,
        opens_stream: false,
        is_safe: true,
    };
    picker::pick_with_splits(settings, pool, &request, &Pool::take_turn).map(|entry| entry.endpoint.clone())
}

/// Returns the share of the picks by `SERVICE-VERSION`, rounded to 10 %.
fn spread(strategy: picker::Strategy, pool: &Pool) -> String {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for n in 0..PICKS {
        let key = (strategy == picker::Strategy::ConsistentHash).then(|| Key::of(&n.to_be_bytes()));
        let endpoint = pick(&strategy.into(), pool, key, &[]).unwrap();
        *counts.entry(endpoint.id.rsplit_once('-').unwrap().0.to_owned()).or_default() += 1;
    }
    let share =
        |(name, count): (&String, &usize)| format!("{name} {}", (count * 10 + PICKS / 2) / PICKS * 10);
    counts.iter().map(share).collect::<Vec<_>>().join(", ")
}

#[test]
fn shares_hold_for_every_strategy_and_instance_count() {
    let mut s =
        system(&["web-v1-a", "web-v2-a", "web-v2-b", "web-v2-c", "web-v3-a"], &[("v1", 90), ("v2", 10)]);
    let table = s.state.table();
    for strategy in <picker::Strategy as clap::ValueEnum>::value_variants() {
        assert_eq!(spread(*strategy, &table.pools[0]), "web-v1 90, web-v2 10", "{strategy:?}");
    }
    assert_eq!(spread(picker::Strategy::RoundRobin, &table.pools[2]), "web-v2 100");
}

#[test]
fn default_route_divides_only_the_part_of_that_service() {
    let mut s = system(&["api-v1-a", "api-v1-b", "web-v1-a", "web-v2-a"], &[("v1", 80), ("v2", 20)]);
    let pool = s.state.table().pools[1].clone();
    assert_eq!(spread(picker::Strategy::RoundRobin, &pool), "api-v1 50, web-v1 40, web-v2 10");
    assert_eq!(pool.shares().map(|(_, share)| share).collect::<Vec<_>>(), [0.25, 0.25, 0.4, 0.1]);
}

#[test]
fn unhealthy_version_gives_its_share_to_the_others() {
    let ids = ["web-v1-a", "web-v2-a", "web-v3-a", "web-v4-a"];
    let mut s = system(&ids, &[("v1", 50), ("v2", 40), ("v3", 10), ("v4", 0)]);
    let mut after = |line| {
        s.line(line);
        spread(picker::Strategy::RoundRobin, &s.state.table().pools[0])
    };
    assert_eq!(after("2 fail web-v1-a refused"), "web-v2 80, web-v3 20");
    assert_eq!(after("3 gone web-v2-a"), "web-v3 100");
    assert_eq!(after("4 fail web-v3-a refused"), "web-v4 100");
}

#[test]
fn full_version_overflows_only_to_versions_with_a_share() {
    let mut s = system(&["api-v1-a", "web-v1-a", "web-v2-a", "web-v3-a"], &[("v1", 99), ("v2", 1)]);
    let table = s.state.table();
    let limited = Settings { requests_max: 1, ..picker::Strategy::RoundRobin.into() };
    let held = [(); 2].map(|()| pick(&limited, &table.pools[0], None, &[]).unwrap().begin());
    assert_eq!(held.each_ref().map(|request| &*request.endpoint().id), ["web-v1-a", "web-v2-a"]);
    assert_eq!(pick(&limited, &table.pools[0], None, &[]).unwrap_err(), PickError::Full);
    for _ in 0..4 {
        assert_eq!(&*pick(&limited, &table.pools[1], None, &[]).unwrap().id, "api-v1-a");
    }
    // A request that has failed at both may use any version.
    let tried = held.each_ref().map(|request| request.endpoint().key);
    assert_eq!(&*pick(&limited, &table.pools[0], None, &tried).unwrap().id, "web-v3-a");
}

#[test]
fn signed_session_stays_until_its_version_has_no_share() {
    let mut s = system(&["web-v1-a", "web-v2-a"], &[]);
    let endpoint = s.state.endpoints.by_id()["web-v1-a"].endpoint.id_hash;
    for (v1, want) in [(1, "web-v1-a"), (0, "web-v2-a")] {
        set_shares(&mut s, &[("v1", v1), ("v2", 100 - v1)]);
        let pool = s.state.table().pools[0].clone();
        for issued in 0..20 {
            let key = Some(Key::Sticky(Session { endpoint, issued }));
            assert_eq!(&*pick(&picker::Strategy::StickySessions.into(), &pool, key, &[]).unwrap().id, want);
        }
    }
}

#[test]
fn previous_shares_decide_while_no_version_with_a_share_is_healthy() {
    let mut s = system(&["web-v1-a", "web-v2-a", "web-v3-a", "web-v4-a"], &[("v4", 100)]);
    let shares =
        |pairs: &[(&str, u32)]| pairs.iter().map(|(name, share)| ((*name).to_owned(), *share)).collect();
    let previous = vec![shares(&[("v9", 100)]), shares(&[("v1", 80), ("v2", 20)])];
    s.state.set_previous_traffic(PreviousTraffic::from([("web".to_owned(), previous)]));
    let mut after = |line| {
        s.line(line);
        spread(picker::Strategy::RoundRobin, &s.state.table().pools[0])
    };
    assert_eq!(after("2 tick"), "web-v4 100");
    assert_eq!(after("3 gone web-v4-a"), "web-v1 80, web-v2 20");
    assert_eq!(after("4 fail web-v1-a refused"), "web-v2 100");
    assert_eq!(after("5 gone web-v2-a"), "web-v3 100");
}
