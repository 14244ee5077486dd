use super::inputs::Input;
use super::probing::catch_panic;
use super::*;

/// Returns a control task whose registry is unreachable.
pub(super) fn control(store: Option<Store>) -> Control {
    let metrics = Arc::new(Metrics::new());
    let (_, reports) = crate::report::channel(metrics.reports_dropped.clone());
    let (_, routes) = watch::channel(Table::default().routes);
    let client = flux_client::Client::connect(["http://127.0.0.1:1"]).unwrap();
    Control::new(Parts {
        name: "test".to_owned(),
        readiness: Arc::default(),
        policy: Policy::default(),
        participant: client.participate("lb", None),
        settings: client.watch_settings(),
        client,
        reports,
        resolver: Resolver::new(resolver::ResolverSettings::system(Vec::new())),
        networks: AllowedNetworks::default(),
        tls: UpstreamTls::default(),
        prober: Arc::new(probe::Prober {
            timeout: Duration::from_secs(60),
            method: record::Probe::Tcp,
            statuses: Vec::new(),
            idle: Arc::new(flux_probe::IdleConnections::new(0)),
        }),
        store,
        table: Arc::new(ArcSwap::from_pointee(Table::default())),
        routes,
        pending_queue: Arc::default(),
        open_ports: Box::new(|_, _| None),
        metrics,
    })
}

/// Returns an update that replaces the catalog with these instances.
fn reset(revision: u64, ids: &[&str]) -> flux_client::Update {
    let instance =
        |(id, port): (&&str, u16)| Arc::new(flux_client::Instance::new("web", "127.0.0.1", port).id(*id));
    flux_client::Update::Reset { revision, instances: ids.iter().zip(1..).map(instance).collect() }
}

/// The settings of a registry that was rolled back can arrive after its catalog.
#[tokio::test]
async fn hold_after_a_rollback_reaches_the_endpoints_that_exist() {
    let mut control = control(None);
    control.apply_update(reset(7, &["a"]), Instant::now());
    control.pauses.hold_after_rollback(vec!["web".to_owned()], &mut control.state, Instant::now());
    control.publish();
    let paused = Vec::from_iter(control.table.load().entries().map(|entry| entry.endpoint.is_paused()));
    assert_eq!(paused, [true]);
}

/// The catalog may show that the current version is gone, while the settings still have the other one on standby.
#[tokio::test]
async fn service_with_a_standby_has_a_gap_after_a_new_catalog() {
    use crate::pool::{Deploy, DeployPhase};
    let (mut control, now) = (control(None), Instant::now());
    let (old, new, phase) = ("v2".to_owned(), "v1".to_owned(), DeployPhase::Trial(0));
    let standby =
        Deploy { id: 1, old, new, phase, pins: false, allows_status_change: false, is_standby: true };
    control.state.set_deploys([("web".to_owned(), standby)].into());
    control.apply_update(reset(7, &["a"]), now);
    for (seconds, has_gap) in [(1, true), (11, false)] {
        control.pauses.review(&mut control.state, now + Duration::from_secs(seconds));
        control.publish();
        assert_eq!(control.table.load().gaps.contains("web"), has_gap, "after {seconds} s");
    }
}

/// The end of a pause may arrive long before the catalog with the new copies.
#[tokio::test]
async fn requests_stay_held_until_the_catalog_is_as_new_as_the_end_of_their_hold() {
    use flux_client::tables::{self, Position, Row, TableUpdate};
    for key in ["web".to_owned(), format!("web{}", flux_records::Pause::GAP_SUFFIX)] {
        let (mut control, now) = (control(None), Instant::now());
        let set_row = |control: &mut Control, row: Option<Row>, catalog_revision| {
            let position = Position { table: tables::Table::Pauses, cluster_id: String::new(), revision: 1 };
            let update = TableUpdate { position, reset: false, rows: [(key.clone(), row)].into() };
            control.pauses.apply(update, false, catalog_revision, &mut control.state, &mut control.tables);
        };
        let has_gap = |control: &mut Control, seconds| {
            control.pauses.review(&mut control.state, now + Duration::from_secs(seconds));
            control.publish();
            control.table.load().gaps.contains("web")
        };
        let row = Row { value: br#"{"state":"paused","maxHoldMs":60000}"#.to_vec(), mod_rev: 1 };
        control.apply_update(reset(7, &[]), now);
        for (catalog_revision, is_behind) in [(7, false), (9, true)] {
            set_row(&mut control, Some(row.clone()), 7);
            set_row(&mut control, None, catalog_revision);
            assert_eq!(has_gap(&mut control, 30), is_behind, "{key}");
        }
        control.apply_update(reset(9, &["a"]), now);
        assert_eq!([31, 34].map(|seconds| has_gap(&mut control, seconds)), [true, false], "{key}");
    }
}

/// The next process may start while the registry is down.
#[tokio::test]
async fn latest_catalog_is_saved_at_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), "lb");
    let mut control = control(Some(store.clone()));
    control.apply_update(reset(7, &["a"]), Instant::now());
    // Simulate the pause after a slow save.
    control.next_save += Duration::from_secs(3600);
    let stop = CancellationToken::new();
    stop.cancel();
    control.run(stop).await;
    let saved = store.load().unwrap().expect("the cache exists");
    assert_eq!((saved.revision, saved.records.len()), (7, 1));
}

/// The catalog may not change again for weeks after the disk has recovered.
#[tokio::test]
async fn failed_save_is_retried() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), "lb");
    let mut control = control(Some(store.clone()));
    control.apply_update(reset(7, &["a"]), Instant::now());
    let mut save = async || {
        control.next_save = Instant::now();
        control.save();
        let took = control.saving.join_next().await.expect("a save is running").unwrap();
        control.handle(Input::Saved(took));
    };
    // A directory at the file's path makes the write fail.
    let obstacle = dir.path().join("endpoints-lb.json.partial");
    std::fs::create_dir(&obstacle).unwrap();
    save().await;
    assert_eq!(store.load().unwrap(), None);
    std::fs::remove_dir(&obstacle).unwrap();
    save().await;
    assert_eq!(store.load().unwrap().expect("the cache exists").revision, 7);
}

/// Otherwise all requests would go to the first endpoint that passes its probe.
#[tokio::test]
async fn probed_flag_waits_for_all_endpoints() {
    let mut control = control(None);
    control.step();
    assert!(!control.discovery.probed.initialized(), "there is no catalog yet");
    control.apply_update(reset(7, &["a", "b"]), Instant::now());
    for order in control.state.due(Instant::now(), 2) {
        control.step();
        assert!(!control.discovery.probed.initialized());
        control.handle(Input::Probed(order.ticket, ProbeResult::Healthy));
        control.next_table = Instant::now();
    }
    control.step();
    assert!(control.discovery.probed.initialized());
}

/// No probe result, and so no further table, follows such a catalog.
#[tokio::test]
async fn probed_flag_is_set_by_a_received_catalog_without_endpoints_to_probe() {
    let mut received = control(None);
    received.apply_update(reset(0, &[]), Instant::now());
    assert!(received.discovery.probed.initialized());

    received.apply_update(reset(7, &["a"]), Instant::now());
    let drain =
        |record: &record::Record| record::Record { intent: record::InstanceStatus::Drain, ..record.clone() };
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), "lb");
    store.save(&store::Saved::new(7, received.state.records().map(|it| drain(it).into()).collect())).unwrap();
    assert!(!control(Some(store)).discovery.probed.initialized(), "a saved catalog may be outdated");
}

/// Without a result, the endpoint would never be probed again.
#[tokio::test]
async fn panicking_probe_counts_as_failed() {
    let panics = std::future::poll_fn(|_| -> std::task::Poll<ProbeResult> { panic!("simulated bug") });
    assert_eq!(catch_panic(panics).await, ProbeResult::Unhealthy("the probe panicked".into()));
}
