//! Checks `deploy/` against a live cluster: every Prometheus target responds, and every metric of the dashboard and the
//! alert rules exists.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{Cluster, Kind, Options};
use hyper::Method;
use serde::Deserialize;
use serde_json::Value;

use crate::{
    promql,
    support::{TIMEOUT, balancers, eventually, get_json, options, request, rest_urls, with_cluster},
};

const PROMETHEUS: &str = include_str!("../../deploy/prometheus/prometheus.yml");
const ALERTS: &str = include_str!("../../deploy/prometheus/alerts.yml");
const DASHBOARD: &str = include_str!("../../deploy/grafana/dashboards/flux.json");

/// The default addresses that serve metrics, with their process and listener.
const DOCUMENTED: [(&str, &str, &str); 7] = [
    ("127.0.0.1:8081", "node-1", "rest"),
    ("127.0.0.1:8181", "node-2", "rest"),
    ("127.0.0.1:8281", "node-3", "rest"),
    ("127.0.0.1:8080", "lb-1", "http"),
    ("127.0.0.1:8070", "lb-2", "http"),
    ("127.0.0.1:8060", "lb-1", "admin"),
    ("127.0.0.1:8061", "lb-2", "admin"),
];

/// The part of a Prometheus configuration that is used here.
#[derive(Deserialize)]
struct Prometheus {
    scrape_configs: Vec<Job>,
}

#[derive(Deserialize)]
struct Job {
    job_name: String,
    #[serde(default)]
    static_configs: Vec<Static>,
    #[serde(default)]
    http_sd_configs: Vec<Discovery>,
}

#[derive(Deserialize)]
struct Discovery {
    url: String,
}

#[derive(Deserialize)]
struct Static {
    targets: Vec<String>,
}

fn targets() -> Vec<(String, String)> {
    let config: Prometheus = serde_saphyr::from_str(PROMETHEUS).expect("valid YAML");
    let of_job = |job: Job| {
        let targets = job.static_configs.into_iter().flat_map(|config| config.targets);
        targets.map(move |target| (job.job_name.clone(), target)).collect::<Vec<_>>()
    };
    config.scrape_configs.into_iter().flat_map(of_job).collect()
}

fn expressions(json: &Value, found: &mut Vec<String>) {
    match json {
        Value::Array(all) => all.iter().for_each(|one| expressions(one, found)),
        Value::Object(fields) => {
            found.extend(fields.get("expr").and_then(Value::as_str).map(String::from));
            fields.values().for_each(|one| expressions(one, found));
        }
        _ => (),
    }
}

/// Returns whether only a secure cluster must have this metric. The `secure` tests check those.
pub fn needs_security(metric: &str) -> bool {
    ["certificate_expiry", "denied_requests"].iter().any(|part| metric.contains(part))
}

/// Returns whether only a cluster from `init` must have this metric. The `hosts` tests check those.
pub fn needs_hosts(metric: &str) -> bool {
    metric.starts_with("registry_host_")
}

/// Returns the metrics that the dashboard and the alert rules read.
pub fn monitored_metrics() -> BTreeSet<String> {
    let mut found = Vec::new();
    expressions(&serde_json::from_str(DASHBOARD).expect("valid JSON"), &mut found);
    expressions(&serde_saphyr::from_str(ALERTS).expect("valid YAML"), &mut found);
    // Prometheus itself creates `up` and the recorded series.
    let is_exported = |name: &String| name != "up" && !name.contains(':');
    found.iter().flat_map(|expression| promql::metrics(expression)).filter(is_exported).collect()
}

/// Returns the actual URL of the listener whose default address is `target`.
fn actual(cluster: &Cluster, target: &str) -> String {
    let (_, name, what) =
        DOCUMENTED.into_iter().find(|(address, ..)| *address == target).expect("a documented port");
    match (cluster.spec(name).expect("the process is in the cluster").kind, what) {
        (Kind::Node { rest, .. }, "rest") => rest,
        (Kind::Balancer { http, .. }, "http") => http,
        (Kind::Balancer { admin, .. }, "admin") => admin,
        other => panic!("{target}: {other:?}"),
    }
}

/// Returns the job and URL of each target that the configuration finds through the registry.
async fn discovered(cluster: &Cluster) -> BTreeSet<(String, String)> {
    let config: Prometheus = serde_saphyr::from_str(PROMETHEUS).expect("valid YAML");
    let mut found = BTreeSet::new();
    for job in &config.scrape_configs {
        for Discovery { url } in &job.http_sd_configs {
            let url: hyper::Uri = url.parse().expect("a URL");
            let url = actual(cluster, url.authority().expect("a host").as_str()) + url.path();
            let groups =
                eventually("the node lists targets", TIMEOUT, async || get_json(&url).await.ok()).await;
            let targets =
                groups.as_array().expect("a list").iter().filter_map(|group| group["targets"][0].as_str());
            found.extend(targets.map(|target| (job.job_name.clone(), format!("http://{target}"))));
        }
    }
    found
}

/// Returns the metric names in a text exposition.
fn names(exposition: &str) -> BTreeSet<String> {
    let samples = exposition.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
    samples.filter_map(|line| line.split(['{', ' ']).next().map(String::from)).collect()
}

#[test]
fn prometheus_config_lists_each_default_target_once() {
    let targets: Vec<String> = targets().into_iter().map(|(_, target)| target).collect();
    let distinct: BTreeSet<&str> = targets.iter().map(String::as_str).collect();
    assert_eq!(distinct.len(), targets.len(), "duplicate targets: {targets:?}");
    assert_eq!(distinct, DOCUMENTED.iter().map(|(address, ..)| *address).collect());
}

#[test]
fn dashboard_metrics_and_targets_exist_in_a_live_cluster() {
    // Use a short lease: the heartbeat series appear with the first heartbeat, after a third of the TTL.
    let backend_args = ["--ttl-ms", "3000"].map(String::from).to_vec();
    let balancer_args = crate::support::floating_address_args("scrape");
    with_cluster(Options { backend_args, balancer_args, ..options("scrape") }, async |cluster| {
        let mut wanted = monitored_metrics();
        wanted.retain(|name| !needs_security(name) && !needs_hosts(name));
        assert!(wanted.len() > 10, "too few metrics found in the dashboard: {wanted:?}");
        let mut targets: Vec<_> =
            targets().into_iter().map(|(job, at)| (job, actual(cluster, &at))).collect();
        let backends = discovered(cluster).await;
        assert_eq!(backends.len(), 3, "{backends:?}");
        targets.extend(backends);
        // Placements and routes have series only while there are some.
        let client = flux::Client::builder(rest_urls(cluster).into_values()).build().expect("a client");
        let _follower = client.supervise("web", "host", Default::default());
        let route = async || client.set_routes("web", flux::RoutesChange::replace(["web.test"])).await;
        eventually("the route is stored", TIMEOUT, route).await;
        let mut seen: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        // Some series appear only after their first event, so send requests between scrapes.
        let missing = async |seen: &mut BTreeMap<String, BTreeSet<String>>| {
            for url in balancers(cluster) {
                drop(request(Method::GET, &url, None).await);
            }
            for (job, target) in &targets {
                let url = format!("{target}/metrics");
                let (status, body) =
                    request(Method::GET, &url, None).await.unwrap_or_else(|e| panic!("{url}: {e}"));
                assert_eq!(status, 200, "{job} {target} at {url}");
                let text = String::from_utf8(body.to_vec()).expect("the exposition is text");
                seen.entry(format!("{job} {target}")).or_default().extend(names(&text));
            }
            let all: BTreeSet<&String> = seen.values().flatten().collect();
            wanted.iter().filter(|name| !all.contains(name)).cloned().collect::<Vec<_>>()
        };
        let deadline = std::time::Instant::now() + TIMEOUT;
        eventually("every metric has been scraped", 2 * TIMEOUT, async || {
            let missing = missing(&mut seen).await;
            assert!(
                missing.is_empty() || std::time::Instant::now() < deadline,
                "not in any scrape: {missing:?}"
            );
            missing.is_empty().then_some(())
        })
        .await;
        for (target, names) in &seen {
            assert!(names.len() > 3, "{target} exports too few metrics: {names:?}");
        }
    });
}
