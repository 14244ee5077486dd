use std::sync::Arc;
use std::time::{Duration, Instant};

use super::*;
use crate::control::discovery;
use crate::control::state::{Policy, State};
use crate::picker::Strategy;
use crate::route::{Limits, Routes};
use crate::table::Table;

/// Returns the table in which `a`, at `port`, is the only instance.
fn registered_at(port: u16, state: &mut State) -> Table {
    registered("a", port, state)
}

fn registered(id: &str, port: u16, state: &mut State) -> Table {
    let instances = vec![Arc::new(flux_client::Instance::new("web", "10.0.0.1", port).id(id))];
    let reset = flux_client::Update::Reset { revision: port.into(), instances };
    state.apply(discovery::change(reset), Instant::now());
    state.take_table().expect("the table has changed")
}

/// A slow scrape keeps using the table that it started with.
#[test]
fn scrape_with_old_table_does_not_restore_removed_series() {
    let (metrics, mut state) = (Metrics::new(), State::new(Policy::default()));
    let before = registered_at(1, &mut state);
    metrics.follow(&before);
    assert!(metrics.render(&before, None).contains("10.0.0.1:1"));
    let now = registered_at(2, &mut state);
    metrics.follow(&now);
    for table in [&before, &now] {
        let text = metrics.render(table, None);
        assert!(!text.contains("10.0.0.1:1"), "{text}");
    }
    assert!(metrics.render(&now, None).contains("10.0.0.1:2"));
}

#[test]
fn backend_id_is_escaped() {
    let (metrics, mut state) = (Metrics::new(), State::new(Policy::default()));
    let table = registered("a\\\"\né", 1, &mut state);
    metrics.follow(&table);
    let text = metrics.render(&table, None);
    let line = r#"loadbalancer_backend_status{backend_host="10.0.0.1:1",backend_id="a\\\"\né"} 0"#;
    assert!(text.lines().any(|other| other == line), "{text}");
}

/// Requests without a backend are counted under the id `none`, whose series must never be removed.
#[test]
fn instance_named_none_keeps_the_no_backend_series() {
    let (metrics, mut state) = (Metrics::new(), State::new(Policy::default()));
    let current = registered(NO_BACKEND, 1, &mut state);
    metrics.follow(&current);
    assert!(metrics.render(&current, None).contains("10.0.0.1:1"));
    metrics
        .request(current.routes.get(0), 0, 503, NO_BACKEND)
        .expect("the no-backend series exists")
        .observe(Duration::ZERO);
    let gone = registered("b", 2, &mut state);
    metrics.follow(&gone);
    for table in [&current, &gone] {
        let text = metrics.render(table, None);
        assert!(!text.contains("10.0.0.1:1") && text.contains("status=\"503\""), "{text}");
    }
}

#[test]
fn scrape_counts_each_worker_sample_once() {
    let (metrics, mut state) = (Metrics::new(), State::new(Policy::default()));
    let table = registered_at(1, &mut state);
    metrics.follow(&table);
    let scraped = || {
        let text = metrics.render(&table, None);
        let value = |name| text.lines().find(|line| line.starts_with(name))?.rsplit(' ').next()?.parse().ok();
        [
            "loadbalancer_total_requests",
            "loadbalancer_request_duration_seconds_sum",
            "balancer_upstream_seconds_sum",
        ]
        .map(|name| value(name).unwrap_or(0))
    };
    let [one, other] =
        [(); 2].map(|()| metrics.request(table.routes.get(0), 0, 200, "a").expect("the backend is tracked"));
    let upstream = metrics.upstream("web").expect("the service is tracked");
    for local in [&one, &other, &upstream] {
        local.observe(Duration::from_secs(3));
    }
    assert_eq!([scraped(), scraped()], [[2, 6, 3]; 2]);

    other.observe(Duration::from_secs(1));
    drop(other);
    assert_eq!(scraped(), [3, 7, 3], "samples of a dropped local series are kept");

    one.observe(Duration::ZERO);
    assert_eq!(metrics.traffic().requests, 4);

    one.observe(Duration::ZERO);
    metrics.follow(&registered("b", 2, &mut state));
    assert_eq!(metrics.traffic().requests, 5, "requests of a removed backend are kept");

    let last = metrics.request(table.routes.get(0), 0, 200, "b").expect("the backend is tracked");
    last.observe(Duration::ZERO);
    state.set_routes(Arc::new(Routes::catch_all(Strategy::Random, Limits::default())), Instant::now());
    metrics.follow(&state.take_table().expect("the table has changed"));
    assert_eq!(metrics.traffic().requests, 6, "requests of a removed route are kept");
}

#[test]
fn version_is_removed_once_it_has_neither_instances_nor_requests() {
    let (metrics, mut state) = (Metrics::new(), State::new(Policy::default()));
    let table = registered_at(1, &mut state);
    table.entries().for_each(|entry| entry.endpoint.set_version("v1"));
    let versions = ["v1", "v2", "v3"];
    let [_, _, busy] = versions.map(|version| metrics.versions.requests("web", version, 200, None).unwrap());
    let start = Instant::now();
    for (minutes, expected) in
        [(0, [true; 3]), (4, [true; 3]), (5, [true, false, true]), (10, [true, false, true])]
    {
        busy.observe(Duration::ZERO);
        metrics.versions.expire(&table.services, start + Duration::from_secs(60 * minutes));
        let text = metrics.render(&table, None);
        assert_eq!(
            versions.map(|version| text.contains(&format!("version=\"{version}\""))),
            expected,
            "{text}"
        );
    }
    assert_eq!(metrics.versions.removals(), 1);
}
