use std::collections::BTreeMap;

use flux_client::tables::{Position, Row};
use flux_routes::Host;
use flux_routes::tags::Format;
use proptest::prelude::*;

use super::super::{
    store::Store,
    tests::{apply, control},
};
use super::*;
use crate::picker::Strategy::RoundRobin;
use crate::route::rules::Rules;
use crate::route::{Action, Defaults, Limits, MatchInput, Route, Sources};

/// Returns the routes of a file that takes all routes from the registry, and has one for each of `hosts`.
fn file(hosts: &[&str]) -> Arc<Routes> {
    let route = |host: &&str| {
        let rules = Rules { hosts: vec![Host::configured(host).unwrap()], ..Rules::default() };
        (rules, Route::new(host, RoundRobin, Action::Forward(Vec::new()), Limits::default()))
    };
    let defaults = Defaults {
        load_balancing: RoundRobin.into(),
        limits: Limits::default(),
        features: Default::default(),
    };
    let sources =
        Sources { stored: true, formats: vec![Format::Fabio], hosts: None, entry_points: None, defaults };
    Arc::new(
        Routes::new(hosts.iter().map(route).collect(), Vec::new(), Limits::default()).with_sources(sources),
    )
}

fn start(hosts: &[&str], store: Option<Store>) -> Control {
    let mut control = control(store);
    control.set_routes(file(hosts), Instant::now());
    control
}

fn rows(
    control: &mut Control,
    revision: u64,
    reset: bool,
    rows: impl IntoIterator<Item = (String, Option<String>)>,
) {
    let position = Position { table: Table::Routes, cluster_id: "c".into(), revision };
    let rows =
        rows.into_iter().map(|(key, json)| (key, json.map(|json| Row { value: json.into(), mod_rev: 1 })));
    control.apply_routes(TableUpdate { position, reset, rows: rows.collect() }, false, Instant::now());
}

fn row(service: &str, host: &str, more: &str) -> (String, Option<String>) {
    (format!("{service}\t{host}"), Some(format!(r#"{{"match": {{"host": "{host}"}}{more}}}"#)))
}

fn instances(control: &mut Control, all: impl IntoIterator<Item = flux_client::Instance>) {
    let instances = all.into_iter().map(Arc::new).collect();
    apply(control, flux_client::Update::Reset { revision: 1, instances });
}

/// Publishes the changes. Returns the owners, the problems and the endpoints of the routes for `host`.
fn served(control: &mut Control, host: &str) -> Vec<String> {
    control.publish();
    let table = control.table.load();
    let any_field = |_: &str, _: &dyn Fn(&[u8]) -> bool| false;
    let input = MatchInput {
        host: Some(host.as_bytes()),
        method: &http::Method::GET,
        query: None,
        any_field: &any_field,
    };
    let Ok(index) = table.routes.find("/", &input) else { return Vec::new() };
    let describe = |&index: &usize| {
        let Some(origin) = table.routes.origin(index) else { return "file".to_owned() };
        let pools = table.routes.get(index).targets(0).map(|target| table.pool(target.selector, &table));
        let ids: Vec<&str> = pools.flat_map(|pool| pool.entries()).map(|entry| &*entry.endpoint.id).collect();
        format!(
            "{} {} {ids:?}{}",
            origin.source.name(),
            origin.service,
            origin.problem.as_ref().map_or("", |_| " 503")
        )
    };
    table.routes.choices(index).unwrap_or(&[index]).iter().map(describe).collect()
}

#[tokio::test]
async fn changing_a_route_leaves_other_pools_and_series_alone() {
    let mut control = start(&[], None);
    let names = ["a", "b", "c"];
    rows(&mut control, 1, true, names.map(|name| row(name, name, r#", "version": "v1""#)));
    instances(
        &mut control,
        names.map(|name| flux_client::Instance::new(name, "127.0.0.1", 1).id(name).version("v1")),
    );
    let before = control.table.load_full();
    for (_, route) in before.routes.iter().filter(|(_, route)| route.action != Action::NoRoute) {
        control.metrics.request(route, 0, 200, "a").unwrap().observe(Duration::ZERO);
    }

    rows(&mut control, 2, false, [("a\ta".to_owned(), None), row("b", "b", r#", "version": "v2""#)]);
    assert_eq!(served(&mut control, "b"), ["registry b []"]);
    let after = control.table.load_full();
    assert_eq!((after.changed.len(), after.subsets.size()), (0, 2));
    assert!(after.services.ptr_eq(&before.services) && after.routes.has_same_file(&before.routes));
    let pool_of_c = |table: &crate::table::Table| table.subsets.last().unwrap().1.pool.clone();
    assert!(Arc::ptr_eq(&pool_of_c(&before), &pool_of_c(&after)));
    assert_eq!(Vec::from_iter(control.metrics.traffic().by_route.into_keys()), ["b/", "c/"]);
}

#[tokio::test]
async fn file_that_turns_on_stored_routes_takes_effect_with_them() {
    let mut control = control(None);
    instances(&mut control, []);
    rows(&mut control, 1, true, [row("web", "a", "")]);
    assert_eq!(served(&mut control, "a"), ["file"]);
    control.set_routes(file(&[]), Instant::now());
    assert_eq!(served(&mut control, "a"), ["registry web []"]);
}

#[tokio::test]
async fn routes_are_held_for_a_while_if_the_registry_loses_its_data() {
    let mut control = start(&[], None);
    rows(&mut control, 1, true, [row("web", "a", "")]);
    rows(&mut control, 0, true, []);
    control.end_route_hold(Instant::now());
    assert_eq!(served(&mut control, "a"), ["registry web []"]);
    control.end_route_hold(Instant::now() + control.sources.hold);
    assert!(served(&mut control, "a").is_empty());
}

#[tokio::test]
async fn latest_routes_are_saved_at_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), "lb");
    let mut control = start(&[], Some(store.clone()));
    instances(&mut control, []);
    rows(&mut control, 2, false, [row("web", "a", ""), row("web", "b", "")]);
    let stop = tokio_util::sync::CancellationToken::new();
    stop.cancel();
    control.run(stop).await;
    assert_eq!(served(&mut start(&[], Some(store)), "b"), ["registry web []"]);
}

const HOSTS: [&str; 4] = ["a.x", "b.x", "*.x", "c"];

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

    #[test]
    fn changes_give_the_same_routes_as_a_fresh_start(
        steps in prop::collection::vec((0..7u8, 0..2usize, 0..HOSTS.len(), 0..3usize), 1..25),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let _entered = runtime.enter();
        let (mut hosts, mut stored, mut registered) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
        // An empty catalog would be taken for lost data.
        registered.insert("z".to_owned(), flux_client::Instance::new("z", "127.0.0.1", 1).id("z"));
        let mut changed = start(&[], None);
        rows(&mut changed, 1, true, []);
        for (kind, service, host, variant) in steps {
            let (service, host, id) = (["web", "api"][service], HOSTS[host], format!("i{}", (host + service) % 3));
            match kind {
                0 => {
                    hosts = vec![host; variant.min(1)];
                    changed.set_routes(file(&hosts), Instant::now());
                }
                1 | 2 => {
                    let (key, json) = row(service, host, ["", r#", "version": "v1""#, r#", "policy": "x""#][variant]);
                    stored.insert(key.clone(), json.filter(|_| kind == 1));
                    rows(&mut changed, 1, false, [(key.clone(), stored[&key].clone())]);
                }
                3 => _ = registered.remove(&id),
                _ => {
                    let tag = format!("urlprefix-{host}/ {}", ["", "prepend=/p", "unknown"][variant]);
                    registered.insert(id.clone(), flux_client::Instance::new(service, &id, 1).id(&id).version("v1").tag(tag));
                }
            }
            instances(&mut changed, registered.values().cloned());
            let mut fresh = start(&hosts, None);
            rows(&mut fresh, 1, true, stored.clone());
            instances(&mut fresh, registered.values().cloned());
            for host in ["a.x", "b.x", "d.x", "c"] {
                prop_assert_eq!(served(&mut changed, host), served(&mut fresh, host), "{}", host);
            }
            let [got, want] = [&changed, &fresh].map(|control| {
                let (routes, tagged) = (&control.sources.merged.routes, &control.sources.tagged);
                let subsets = control.table.load().subsets.size();
                (routes.iter().count(), routes.subsets().len(), subsets, tagged.rejections("web"))
            });
            prop_assert_eq!(got, want);
        }
    }
}
