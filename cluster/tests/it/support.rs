//! Test helpers: launching clusters, waiting for conditions and sending HTTP requests.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use cluster::{Cluster, Kind, Options, Ports, ProcessSpec};
use hyper::{Method, body::Bytes};
use serde_json::{Value, json};
use testkit::http::{self, Client};
pub use testkit::{
    ports::own_address,
    wait::{TIMEOUT, eventually},
};

/// The binary under test.
pub const EXE: &str = env!("CARGO_BIN_EXE_cluster");

/// Runs `test` in a runtime.
pub fn run<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.expect("a runtime can be built").block_on(test)
}

/// Returns an empty directory for the test `name`. The directory is kept after the test. No two tests may use one name.
pub fn fresh_dir(name: &str) -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    match std::fs::remove_dir_all(&dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            panic!("cannot clear {}: {error}", dir.display())
        }
        _ => std::fs::create_dir_all(&dir).expect("the target directory is writable"),
    }
    dir
}

/// Returns options for the default cluster, on free ports of a loopback address of its own.
pub fn options(name: &str) -> Options {
    Options {
        dir: Some(fresh_dir(name)),
        host: own_address(),
        ports: Ports::Free,
        exe: Some(EXE.into()),
        progress: |line| println!("{line}"),
        ..Options::default()
    }
}

/// Returns the arguments of a balancer that has a floating address, and so exports its metric.
pub fn floating_address_args(test: &str) -> Vec<String> {
    let config = fresh_dir(&format!("{test}_config")).join("balancer.yaml");
    std::fs::write(&config, "floatingAddress: 192.0.2.1\n").expect("the directory is writable");
    vec!["--config".to_owned(), config.display().to_string()]
}

/// Returns options for a cluster without balancers or backends.
pub fn only_nodes(name: &str) -> Options {
    Options { balancers: 0, backends: 0, ..options(name) }
}

/// Raises the election timeouts, so that a busy machine causes no election. A new leader forgets the counts of requests.
pub fn steady(mut options: Options) -> Options {
    options.node_args.extend(["--election-min-ms=1500", "--election-max-ms=3000"].map(String::from));
    options
}

/// Launches a cluster, runs `test` and kills all processes. The `lifecycle` tests cover graceful shutdown.
pub fn with_cluster(options: Options, test: impl AsyncFnOnce(&Cluster)) {
    run(async {
        let cluster = Cluster::launch(options).await.unwrap_or_else(|error| panic!("{error}"));
        test(&cluster).await;
    });
}

/// Returns the REST URLs of the nodes, by name.
pub fn rest_urls(cluster: &Cluster) -> BTreeMap<String, String> {
    let rest = |spec: ProcessSpec| match spec.kind {
        Kind::Node { rest, .. } => Some((spec.name, rest)),
        _ => None,
    };
    cluster.specs().expect("the cluster state is readable").into_iter().filter_map(rest).collect()
}

/// Returns the URLs of the balancers.
pub fn balancers(cluster: &Cluster) -> Vec<String> {
    let url = |spec: ProcessSpec| match spec.kind {
        Kind::Balancer { http, .. } => Some(http),
        _ => None,
    };
    cluster.specs().expect("the cluster state is readable").into_iter().filter_map(url).collect()
}

/// Returns the instance id of the sample backend `name`.
pub fn instance_of(cluster: &Cluster, name: &str) -> String {
    match cluster.spec(name).expect("the process is in the cluster").kind {
        Kind::Backend { id, .. } => id,
        other => panic!("{name} is {other:?}"),
    }
}

/// Waits for a leader and returns its name.
pub async fn leader(cluster: &Cluster) -> String {
    eventually("a node leads", TIMEOUT, async || cluster.leader().await.expect("the directory is readable"))
        .await
}

/// Returns the name of a follower.
pub async fn follower(cluster: &Cluster) -> String {
    let leader = leader(cluster).await;
    rest_urls(cluster).into_keys().find(|name| *name != leader).expect("the cluster has three nodes")
}

/// Sends one request. Fails if the response is not complete within 10 s.
pub async fn request(method: Method, url: &str, body: Option<Value>) -> Result<(u16, Bytes), String> {
    let json = Vec::from_iter(body.is_some().then_some(("content-type", "application/json")));
    let request =
        http::request(method.as_str(), url, &json, body.map_or(String::new(), |body| body.to_string()));
    let reply = Client::new(false).try_send(request, Duration::from_secs(10)).await;
    reply.map(|reply| (reply.status, reply.body)).map_err(|error| format!("{error:#}"))
}

/// Sends a GET request. Fails unless the response is a 200 with a JSON body.
pub async fn get_json(url: &str) -> Result<Value, String> {
    let (status, body) = request(Method::GET, url, None).await?;
    if status != 200 {
        return Err(format!("{status} {}", String::from_utf8_lossy(&body)));
    }
    serde_json::from_slice(&body).map_err(|error| error.to_string())
}

/// Registers through any node, retrying until it is acknowledged.
pub async fn put(rest: &str, id: &str, url: &str, ttl_ms: u64) {
    let body = json!({"service": "hello", "url": url, "healthPath": "/health", "ttlMs": ttl_ms});
    eventually("the registration is acknowledged", TIMEOUT, async || {
        let answer = request(Method::PUT, &format!("{rest}/v1/instances/{id}"), Some(body.clone())).await;
        matches!(answer, Ok((200 | 201, _))).then_some(())
    })
    .await;
}

/// Returns the sum of all series of the metric `name` at `url`.
pub async fn metric(url: &str, name: &str) -> f64 {
    let (_, body) = request(Method::GET, &format!("{url}/metrics"), None).await.expect("a scrape");
    let text = String::from_utf8_lossy(&body);
    let of_name = |line: &&str| line.split(['{', ' ']).next() == Some(name);
    let value = |line: &str| line.rsplit_once(' ')?.1.parse::<f64>().ok();
    text.lines().filter(of_name).filter_map(value).sum()
}

/// Returns the value of the series of `name` that has the label value `label`, if there is one.
pub async fn metric_with(url: &str, name: &str, label: &str) -> Option<f64> {
    let (_, body) = request(Method::GET, &format!("{url}/metrics"), None).await.ok()?;
    let text = String::from_utf8_lossy(&body).into_owned();
    let quoted = format!("\"{label}\"");
    let line = text.lines().find(|line| line.starts_with(name) && line.contains(&quoted))?;
    line.rsplit_once(' ')?.1.parse().ok()
}
