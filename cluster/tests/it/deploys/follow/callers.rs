//! Programs that call a service directly, with the SDK's `discover`.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use cluster::{Cluster, Options};
use flux::{Client, Code, Discovery, Instance, Target};
use futures_util::{TryStreamExt, future::try_join_all};
use hyper::Method;
use nix::sys::signal::{Signal, kill};
use proto::registry::v1::{MembersRequest, admin_client::AdminClient};
use tokio::{
    net::TcpListener,
    time::{sleep, timeout},
};
use tower::{Service, ServiceExt, balance::p2c::Balance, discover::Change, load::Constant, service_fn};

use super::{Site, one_node};
use crate::{
    deploys::{client, expect, shows},
    support::{TIMEOUT, eventually, own_address, request, rest_urls, run, with_cluster},
};

/// Sends a POST, and returns the version that has served it.
async fn call(web: &Discovery) -> String {
    let instance = web.pick().await.expect("an instance is callable");
    // The program does not finish its requests at SIGTERM, so only the drain protects this one.
    sleep(Duration::from_millis(50)).await;
    let (status, version) = request(Method::POST, &instance.url, None).await.expect("it responds");
    assert_eq!(status, 200);
    String::from_utf8_lossy(&version).into_owned()
}

/// Calls `web` until `work` is done, and returns the versions that have served.
async fn calls_during(web: &Discovery, work: impl Future) -> Vec<String> {
    let mut versions = BTreeSet::from([call(web).await]);
    tokio::select! {
        _ = work => {}
        () = async { loop { versions.insert(call(web).await); } } => {}
    }
    versions.insert(call(web).await);
    versions.into_iter().collect()
}

async fn has_callable(discovery: &Discovery, count: usize) {
    let check = async || (discovery.instances().len() == count).then_some(());
    eventually(&format!("{count} instances are callable"), TIMEOUT, check).await;
}

#[test]
fn caller_fails_no_request_through_deploys_a_frozen_copy_and_an_outage() {
    with_cluster(one_node("caller_deploys"), async |cluster| {
        let site = Site::start(cluster, 2, "--version good1").await;
        let web = site.registry.discover("web");
        assert_eq!(calls_during(&web, site.deploy(7, "errors")).await, ["good1"]);
        assert_eq!(calls_during(&web, site.deploy(0, "good2")).await, ["good1", "good2"]);

        has_callable(&web, 2).await;
        let frozen = site.programs(0).pop().expect("a program runs");
        kill(frozen, Signal::SIGSTOP).expect("the process exists");
        cluster.kill("node-1").await.expect("it is running");
        // Each instance has a routine check within 5 s, and three that time out take 7 s more.
        sleep(Duration::from_secs(13)).await;
        assert_eq!(web.instances().len(), 1);
        assert_eq!(calls_during(&web, sleep(Duration::from_secs(1))).await, ["good2"]);
        kill(frozen, Signal::SIGCONT).expect("the process exists");
        has_callable(&web, 2).await;
    });
}

#[test]
fn deploy_judges_the_calls_whose_results_are_reported() {
    with_cluster(Options { balancers: 0, ..one_node("caller_judged") }, async |cluster| {
        let site = Site::start(cluster, 1, "--version good1").await;
        let web = site.registry.discover("web");
        let calls = async {
            loop {
                let instance = web.pick().await.expect("an instance is callable");
                instance.responded(request(Method::POST, &instance.url, None).await.expect("it responds").0);
                sleep(Duration::from_millis(10)).await;
            }
        };
        let deploys = async {
            [site.expect(7, "deploy web posts --steps 50,100 --hold 5s").await, site.deploy(0, "good2").await]
        };
        let [broken, good] = tokio::select! { results = deploys => results, never = calls => never };
        assert!(broken.contains("posts failed"), "{broken}");
        assert!(!good.contains("not judged") && !good.contains("good2 failed 0 of 0"), "{good}");
    });
}

#[test]
fn caller_obeys_a_pause_and_waits_for_a_copy_that_is_coming() {
    with_cluster(one_node("caller_paused"), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1").await;
        let registry = Client::builder(rest_urls(cluster).into_values()).call_timeout(Duration::from_secs(1));
        let web = registry.build().expect("valid").discover("web");
        has_callable(&web, 1).await;
        let open = web.pick().await.expect("an instance");
        site.expect(4, "service pause web --wait --deadline 1s").await;
        drop(open);
        site.expect(0, "service pause web --wait").await;
        let mut held = try_join_all((0..300).map(|_| web.pick()));
        assert!(timeout(Duration::from_secs(2), &mut held).await.is_err());
        site.expect(0, "service resume web --wait").await;
        let resumed = Instant::now();
        drop(held.await.expect("they have waited"));
        assert!(resumed.elapsed() >= Duration::from_millis(299), "the picks must not return together");

        site.expect(0, "service stop web --wait").await;
        assert!(web.pick().await.expect_err("it is stopped").to_string().contains("stopped"));
        site.expect(0, "service resume web --wait").await;
        let deploy = site.expect(0, "deploy web slow2 --stop-first --hold 1s");
        assert_eq!(calls_during(&web, deploy).await, ["good1", "slow2"]);
    });
}

#[test]
fn caller_that_exits_without_leaving_fails_no_command() {
    let mut options = one_node("caller_exits");
    options.node_args.extend(["--participant-lost-ms".to_owned(), "3000".to_owned()]);
    with_cluster(options, async |cluster| {
        let site = Site::start(cluster, 1, "--version good1").await;
        let registry = client(cluster);
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let called = runtime.spawn(async move { registry.discover("web").pick().await }).await;
        let _open = called.expect("no panic").expect("an instance");
        runtime.shutdown_background();
        shows(cluster, 0, "balancers", &["lost"]).await;
        expect(cluster, 0, &["doctor"]).await;
        site.deploy(0, "good2").await;
        site.settle("good2", 1).await;
    });
}

#[test]
fn tower_and_tonic_call_the_discovered_instances() {
    with_cluster(Options { balancers: 0, ..one_node("caller_tower") }, async |cluster| {
        let registry = client(cluster);
        let silent = TcpListener::bind((own_address(), 0)).await.expect("a free port");
        let address = silent.local_addr().expect("it is bound");
        let mut instance = Instance::new("pay", address.ip().to_string(), address.port()).id("pay-1");
        instance.metadata.insert("health-check".to_owned(), "tcp".to_owned());
        let _registration = registry.register(instance).await.expect("valid");
        let pay = registry.discover("pay");

        let channel = pay.channel(|endpoint| Ok(endpoint.timeout(Duration::from_millis(100))));
        let called = timeout(TIMEOUT, AdminClient::new(channel).members(MembersRequest {})).await;
        assert_eq!(
            called.expect("its own timeout applies").expect_err("no response").message(),
            "Timeout expired"
        );

        let service =
            |target: Target| service_fn(move |()| std::future::ready(Ok::<_, flux::Error>(target.open())));
        let mut balance = Balance::new(pay.changes().map_ok(|change| match change {
            Change::Insert(id, target) => Change::Insert(id, Constant::new(service(target), 0)),
            Change::Remove(id) => Change::Remove(id),
        }));
        let open = balance.ready().await.expect("an instance").call(()).await.expect("it is open");
        eventually("the drain waits for the request", TIMEOUT, async || {
            let report = registry.drain("pay-1").deadline(Duration::ZERO).wait().await.ok()?;
            (report.to_string() == "waiting for flux (1 request in flight)").then_some(())
        })
        .await;
        assert!(timeout(Duration::from_millis(100), balance.ready()).await.is_err());
        drop(open);
        assert!(registry.drain("pay-1").wait().await.expect("a report").is_confirmed());
    });
}

#[test]
fn error_names_a_missing_grant_or_an_unknown_service() {
    run(async {
        let options = Options { balancers: 0, ..one_node("caller_errors") };
        let cluster = &Box::pin(Cluster::launch_secure(options)).await.expect("it starts");
        let nodes = Vec::from_iter(rest_urls(cluster).into_values());
        let security = cluster.security();
        security.create_token(&nodes, "shop", &["balance:pay", "read:mail"]).await.expect("a token");
        let registry = security.access("shop").expect("its files").client(&nodes).build().expect("valid");
        // No drain would wait for a caller that may only read.
        let mail = Instance::new("mail", "127.0.0.1", 1).url(&nodes[0]);
        let root = security.root().expect("its files").client(&nodes).build().expect("valid");
        let _registration = root.register(mail).await.expect("valid");
        let error = async |service| registry.discover(service).pick().await.expect_err("no instance");
        let (read_only, denied, unknown) = tokio::join!(error("mail"), error("stock"), error("pay"));
        assert!(read_only.to_string().contains("balance:mail"), "{read_only}");
        assert!(denied.to_string().contains("balance:stock"), "{denied}");
        assert!(unknown.code() == Code::NotFound && unknown.to_string().contains("\"pay\""), "{unknown}");

        let watched = timeout(TIMEOUT, registry.watch(Some("stock")).try_next()).await.expect("an item");
        assert_eq!(watched.expect_err("no grant").code(), Code::PermissionDenied);
        assert!(matches!(registry.watch(Some("pay")).try_next().await, Ok(Some(flux::Update::Reset { .. }))));
    });
}
