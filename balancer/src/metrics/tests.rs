use std::time::Instant;

use super::*;
use crate::control::discovery;
use crate::control::state::{Policy, State};
use crate::picker::Strategy;
use crate::route::Limits;

/// The table after the instance `a` has registered at `port`, alone.
fn registered_at(port: u16, state: &mut State) -> Table {
    registered("a", port, state)
}

fn registered(id: &str, port: u16, state: &mut State) -> Table {
    let instances = vec![Arc::new(flux::Instance::new("web", "10.0.0.1", port).id(id))];
    let reset = flux::Update::Reset { revision: port.into(), instances };
    state.apply(discovery::change(reset), Instant::now());
    state.take_table().expect("it changed")
}

/// A scrape takes a while, and goes on with the table that it began with.
#[test]
fn a_scrape_brings_back_no_series_of_where_a_backend_was() {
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

/// What nobody took counts for a backend of this name, which always stays.
#[test]
fn an_instance_may_be_called_as_those_are_that_nobody_took() {
    let (metrics, mut state) = (Metrics::new(), State::new(Policy::default()));
    let here = registered(NO_BACKEND, 1, &mut state);
    metrics.follow(&here);
    assert!(metrics.render(&here, None).contains("10.0.0.1:1"));
    metrics.request(here.routes.get(0), 0, 503, NO_BACKEND).expect("its series").observe(Duration::ZERO);
    let gone = registered("b", 2, &mut state);
    metrics.follow(&gone);
    for table in [&here, &gone] {
        let text = metrics.render(table, None);
        assert!(!text.contains("10.0.0.1:1") && text.contains("status=\"503\""), "{text}");
    }
}

#[test]
fn whoever_looks_sees_what_every_worker_has_counted_once() {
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
        [(); 2].map(|()| metrics.request(table.routes.get(0), 0, 200, "a").expect("it is there"));
    let upstream = metrics.upstream("web").expect("it is there");
    for local in [&one, &other, &upstream] {
        local.observe(Duration::from_secs(3));
    }
    assert_eq!([scraped(), scraped()], [[2, 6, 3]; 2]);

    other.observe(Duration::from_secs(1));
    drop(other);
    assert_eq!(scraped(), [3, 7, 3], "of one that its worker has let go of");

    one.observe(Duration::ZERO);
    assert_eq!(metrics.traffic().requests, 4);

    one.observe(Duration::ZERO);
    metrics.follow(&registered("b", 2, &mut state));
    assert_eq!(metrics.traffic().requests, 5, "of a backend that has gone since");

    let last = metrics.request(table.routes.get(0), 0, 200, "b").expect("it is there");
    last.observe(Duration::ZERO);
    state.set_routes(Arc::new(Routes::catch_all(Strategy::Random, Limits::default())), Instant::now());
    metrics.follow(&state.take_table().expect("it changed"));
    assert_eq!(metrics.traffic().requests, 6, "of a route that has gone since");
}
