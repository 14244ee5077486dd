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

/// Applies a step of the feed that has only this update.
pub(super) fn apply(control: &mut Control, update: flux_client::Update) {
    let position =
        Position { cluster_id: "c".to_owned(), revision: update.revision(), ..Position::default() };
    let step = flux_client::internal::Step { position, instances: vec![update], ..Default::default() };
    control.apply_step(step, Instant::now());
}

/// Returns an update that replaces the catalog with these instances.
fn reset(revision: u64, ids: &[&str]) -> flux_client::Update {
    let instance =
        |(id, port): (&&str, u16)| Arc::new(flux_client::Instance::new("web", "127.0.0.1", port).id(*id));
    flux_client::Update::Reset { revision, instances: ids.iter().zip(1..).map(instance).collect() }
}

/// The next process may start while the registry is down.
#[tokio::test]
async fn latest_catalog_is_saved_at_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), "lb");
    let mut control = control(Some(store.clone()));
    apply(&mut control, reset(7, &["a"]));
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
    apply(&mut control, reset(7, &["a"]));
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
    apply(&mut control, reset(7, &["a", "b"]));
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
    apply(&mut received, reset(0, &[]));
    assert!(received.discovery.probed.initialized());

    apply(&mut received, reset(7, &["a"]));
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
