//! The tables of metrics, from what the processes of a secure cluster export.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    time::Instant,
};

use cluster::{Cluster, Kind, Options, internal::http};
use regex::Regex;
use testkit::docs::{assert_current, table};

use super::{code, sentence};
use crate::{
    docs::markdown::root,
    support::{TIMEOUT, balancers, options, rest_urls, run},
};

/// Each table with the prefixes of its metrics, and the file that defines them.
const TABLES: [(&str, &[&str], &str); 3] = [
    ("balancer", &["balancer_", "loadbalancer_"], "balancer/src/telemetry/metrics.rs"),
    ("registry", &["registry_", "service_registry_"], "registry-node/core/src/metrics.rs"),
    ("SDK", &["flux_"], "flux/client/src/metrics.rs"),
];

#[derive(Default)]
struct Metric {
    kind: String,
    labels: BTreeSet<String>,
    help: String,
}

#[test]
fn metrics_are_current() {
    // Use a short lease: the heartbeat series appear with the first heartbeat, after a third of the TTL.
    let backend_args = ["--ttl-ms", "3000"].map(String::from).to_vec();
    let balancer_args = crate::support::floating_address_args("docs_metrics");
    let options = Options {
        nodes: 1,
        balancers: 1,
        backends: 1,
        backend_args,
        balancer_args,
        ..options("docs_metrics")
    };
    let mut metrics = run(async {
        let cluster = Cluster::launch_secure(options).await.expect("the cluster starts");
        // Placements and routes have series only while there are some.
        let client = flux::Client::builder(rest_urls(&cluster).into_values())
            .ca_file(cluster.security().ca_file())
            .token_file(cluster.security().token_file("root"))
            .build()
            .expect("the files are readable");
        let _follower = client.supervise("web", "host", Default::default());
        client.set_routes("web", flux::RoutesChange::replace(["web.test"])).await.expect("a change");
        let (defined, deadline) = (defined(), Instant::now() + TIMEOUT);
        loop {
            http::get(&balancers(&cluster)[0], TIMEOUT).await.expect("the balancer responds");
            let metrics = parse(&scrape(&cluster).await);
            let absent = Vec::from_iter(defined.iter().filter(|name| !metrics.contains_key(*name)));
            if absent.is_empty() {
                return metrics;
            }
            assert!(Instant::now() < deadline, "{absent:?} are not exported: create their series at startup");
            tokio::time::sleep(TIMEOUT / 300).await;
        }
    });
    // These have a series for each host that has joined, and this cluster has none.
    for (name, metric) in metrics.iter_mut().filter(|(name, _)| name.starts_with("registry_host_")) {
        metric.labels.insert("host".into());
        metric.labels.extend((name == "registry_host_may_be_absent").then(|| "address".into()));
    }
    let blocks = TABLES.map(|(title, prefixes, _)| {
        let own = metrics.iter().filter(|(name, _)| prefixes.iter().any(|prefix| name.starts_with(prefix)));
        let rows = own.map(|(name, metric)| {
            let labels = Vec::from_iter(metric.labels.iter().map(|label| code(label)));
            [code(name), metric.kind.clone(), labels.join(", "), sentence(&metric.help)]
        });
        (title.to_owned(), table(["Metric", "Type", "Labels", "Description"], rows))
    });
    assert_current("metrics", &blocks);
}

/// Returns the names in the source files. A metric with labels is exported only once it has a series.
fn defined() -> Vec<String> {
    let mut names = Vec::new();
    let of_leader =
        ["registry-node/core/src/metrics/traffic.rs", "registry-node/core/src/metrics/availability.rs"];
    for (_, prefixes, file) in TABLES.into_iter().chain(of_leader.map(|file| ("registry", TABLES[1].1, file)))
    {
        let source = fs::read_to_string(root().join(file)).expect("the file is readable");
        let name = Regex::new(&format!(r#""((?:{})\w+)""#, prefixes.join("|"))).expect("a valid pattern");
        assert!(name.is_match(&source), "{file} defines no metric");
        names.extend(name.captures_iter(&source).map(|found| found[1].to_owned()));
    }
    names
}

/// Returns the metrics of all processes, in the text format.
async fn scrape(cluster: &Cluster) -> String {
    let mut text = String::new();
    for spec in cluster.specs().expect("the cluster state is readable") {
        let token = if matches!(spec.kind, Kind::Balancer { .. }) { "balancer-admin" } else { "monitoring" };
        let access = cluster.security().access(token).expect("the token is readable");
        let response = http::get_with(&access, &spec.kind.metrics_url(), TIMEOUT).await.expect("a response");
        assert!(response.is_ok(), "{}: {response:?}", spec.name);
        text += &String::from_utf8_lossy(&response.body);
    }
    text
}

fn parse(exposition: &str) -> BTreeMap<String, Metric> {
    let label = Regex::new(r#"[{,](\w+)=""#).expect("the pattern is valid");
    let mut metrics = BTreeMap::<String, Metric>::new();
    for family in exposition.split("# HELP ").skip(1) {
        let (name, rest) = family.split_once(' ').expect("a name");
        let (help, rest) = rest.split_once(&format!("\n# TYPE {name} ")).expect("a type follows the help");
        let (kind, samples) = rest.split_once('\n').expect("samples follow the type");
        let metric = metrics.entry(name.to_owned()).or_default();
        (metric.help, metric.kind) = (help.to_owned(), kind.to_owned());
        let labels = label.captures_iter(samples).map(|found| found[1].to_owned());
        metric.labels.extend(labels.filter(|label| label != "le"));
    }
    metrics
}
