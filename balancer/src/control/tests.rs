use super::*;

/// One that has no registry to follow.
fn control(store: Option<Store>) -> Control {
    let metrics = Arc::new(Metrics::new());
    let (_, reports) = crate::report::channel(metrics.reports_dropped.clone());
    let (_, routes) = watch::channel(Table::default().routes);
    Control::new(Parts {
        policy: Policy::default(),
        watch: flux::Client::connect(["http://127.0.0.1:1"]).unwrap().watch(None),
        reports,
        prober: Prober { timeout: Duration::from_secs(60), method: record::Probe::Tcp, statuses: Vec::new() },
        store,
        table: Arc::new(ArcSwap::from_pointee(Table::default())),
        routes,
        pending_queue: Arc::default(),
        metrics,
    })
}

/// The registry has these instances and no others.
fn reset(revision: u64, ids: &[&str]) -> flux::Update {
    let instance = |id: &&str| Arc::new(flux::Instance::new("web", "127.0.0.1", 1).id(*id));
    flux::Update::Reset { revision, instances: ids.iter().map(instance).collect() }
}

/// Whoever starts next may have no registry to ask.
#[tokio::test]
async fn what_changed_last_is_saved_at_the_end() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), "lb").unwrap();
    let mut control = control(Some(store.clone()));
    control.learn(reset(7, &["a"]), Instant::now());
    // As if the last time had taken long.
    control.save_floor += Duration::from_secs(3600);
    let stop = CancellationToken::new();
    stop.cancel();
    control.run(stop).await;
    let saved = store.load().unwrap().expect("it is there");
    assert_eq!((saved.revision, saved.records.len()), (7, 1));
}

/// A disk that was full has room again, and the catalog may stay as it is for weeks.
#[tokio::test]
async fn what_could_not_be_saved_is_saved_later() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), "lb").unwrap();
    let mut control = control(Some(store.clone()));
    control.learn(reset(7, &["a"]), Instant::now());
    let mut save = async || {
        control.save_floor = Instant::now();
        control.save();
        let took = control.saving.join_next().await.expect("it is tried").unwrap();
        control.take(Input::Saved(took));
    };
    // Where a directory is nobody can write a file.
    let obstacle = dir.path().join("endpoints-lb.json.new");
    std::fs::create_dir(&obstacle).unwrap();
    save().await;
    assert_eq!(store.load().unwrap(), None);
    std::fs::remove_dir(&obstacle).unwrap();
    save().await;
    assert_eq!(store.load().unwrap().expect("it is there").revision, 7);
}

/// Requests would else all go to the one that passes its probe first.
#[tokio::test]
async fn everybody_is_probed_before_requests_may_come() {
    let mut control = control(None);
    control.act();
    assert!(!control.catalog.probed.initialized(), "nobody is known yet");
    control.learn(reset(7, &["a", "b"]), Instant::now());
    for order in control.state.due(Instant::now(), 2) {
        control.act();
        assert!(!control.catalog.probed.initialized());
        control.take(Input::Probed(order.ticket, ProbeResult::Healthy));
        control.table_floor = Instant::now();
    }
    control.act();
    assert!(control.catalog.probed.initialized());
}

/// Its endpoint would never be probed again.
#[tokio::test]
async fn a_probe_that_panics_has_an_end() {
    let panics = std::future::poll_fn(|_| -> std::task::Poll<ProbeResult> { panic!("a mistake of ours") });
    assert_eq!(survived(panics).await, ProbeResult::Unhealthy("the probe panicked".into()));
}
