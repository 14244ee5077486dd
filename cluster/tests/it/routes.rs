//! Stored routes and routes from tags, with a real node, real balancers and `registryctl`.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::Stdio,
};

use cluster::{Cluster, Kind, Options};
use testkit::{
    http::{self, Client},
    wait::until,
};
use tokio::process::Command;

use crate::support::{EXE, TIMEOUT, balancers, get_json, options, rest_urls, with_cluster};

const CONFIG: &str = "\
# Only a proxy in front can make a request to these plain listeners secure.
trustedProxies: [192.0.2.1]
registryRoutes: true
tagRoutes: { formats: [traefik, fabio], hosts: ['*.test'] }
routes:
  - { match: { host: file.test }, respond: { status: 410 } }
  # The launch waits until the instance is in rotation.
  - { match: { host: hello.example }, service: hello }
";

/// Returns the options for a node, two balancers that take routes from it, and an instance of `hello`.
fn with_routes(name: &str) -> Options {
    let options = options(name);
    let file = options.dir.as_ref().expect("a directory").with_extension("yaml");
    fs::write(&file, CONFIG).expect("the directory is writable");
    let balancer_args = vec!["--config".into(), file.display().to_string()];
    Options { nodes: 1, balancers: 2, backends: 1, balancer_args, ..options }
}

/// Prepares `registryctl` with the words of `line`.
fn registryctl(cluster: &Cluster, line: &str) -> Command {
    let mut command = Command::new(EXE);
    command.env("REGISTRY_ENDPOINTS", &rest_urls(cluster)["node-1"]).current_dir(cluster.dir());
    command.arg("registryctl").args(line.split(' ')).stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Runs `registryctl`, checks its exit code and that it prints `text`, and returns all of its output.
async fn expect(cluster: &Cluster, line: &str, code: i32, text: &str) -> String {
    let output = registryctl(cluster, line).output().await.expect("the binary runs");
    let all = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.code() == Some(code) && all.contains(text), "{line}: {}\n{all}", output.status);
    all
}

/// Returns the status of a request for `HOST/PATH` at each balancer, or 0 if it fails.
async fn statuses(cluster: &Cluster, address: &str) -> Vec<u16> {
    let (host, path) = address.split_once('/').expect("a path");
    let mut statuses = Vec::new();
    for url in balancers(cluster) {
        let request = http::request("GET", &format!("{url}/{path}"), &[("host", host)], "");
        statuses.push(Client::new(false).try_send(request, TIMEOUT).await.map_or(0, |reply| reply.status));
    }
    statuses
}

#[test]
fn route_is_served_when_wait_returns_and_survives_a_restart_and_a_restore() {
    with_cluster(with_routes("routes_served"), async |cluster| {
        let set = async |flags: &str, code: i32, text: &str| {
            expect(cluster, &format!("service set hello {flags} --wait"), code, text).await
        };
        assert_eq!(statuses(cluster, "shop.test/").await, [404; 2]);
        set("--route HTTP://Shop.Test./ --route a.test/shop/ --strip-prefix", 0, "by 2 balancers").await;
        for (address, status) in [("shop.test/", 200), ("a.test/shop/health", 200), ("a.test/", 404)] {
            assert_eq!(statuses(cluster, address).await, [status; 2], "{address}");
        }
        let Kind::Balancer { admin, .. } = cluster.spec("lb-1").expect("a balancer").kind else {
            unreachable!()
        };
        let explained =
            get_json(&format!("{admin}/v1/explain?host=shop.test&path=/")).await.expect("an answer");
        assert_eq!([&explained["route"]["source"], &explained["route"]["owner"]], ["registry", "hello"]);

        set(
            "--replace --route shop.test --route file.test/a",
            6,
            "the balancer's file names the host file.test",
        )
        .await;
        assert_eq!(statuses(cluster, "file.test/a").await, [410; 2]);
        set("--replace --route shop.test --policy office", 6, "unknown policy \"office\"").await;
        assert_eq!(statuses(cluster, "shop.test/").await, [503; 2]);
        set("--route shop.test --allow-public", 0, "by 2 balancers").await;

        expect(cluster, "snapshot save backup", 0, "").await;
        set("--route none", 0, "removed shop.test/").await;
        assert_eq!(statuses(cluster, "shop.test/").await, [404; 2]);
        expect(
            cluster,
            "snapshot restore --keep --revert routes backup",
            0,
            "restoring the route of hello (shop.test/)",
        )
        .await;
        until("the route is restored", async || statuses(cluster, "shop.test/").await == [200; 2]).await;

        cluster.kill("node-1").await.expect("the node runs");
        cluster.stop("lb-1").await.expect("the balancer stops");
        cluster.start("lb-1").await.expect("the balancer starts");
        until("the cache has the route", async || statuses(cluster, "shop.test/").await == [200; 2]).await;
        assert_eq!(statuses(cluster, "other.test/").await, [404; 2]);
    });
}

#[test]
fn program_that_accepts_only_its_routed_host_becomes_ready() {
    const PROGRAM: &str = "
import http.server, os, signal, sys
signal.alarm(120)
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        is_secure = self.headers['X-Forwarded-Proto'] == 'https'
        self.send_response(400 if self.headers['Host'] != sys.argv[2] else 200 if is_secure else 301)
        self.end_headers()
http.server.HTTPServer((sys.argv[1], int(os.environ['PORT'])), Handler).serve_forever()";
    with_cluster(with_routes("routes_checked"), async |cluster| {
        let urls = balancers(cluster);
        let (host, _) = urls[0].trim_start_matches("http://").split_once(':').expect("a port");
        expect(cluster, "service set web --route shop.test --wait", 0, "").await;
        for (service, name) in [("web", "shop.test"), ("hello", "hello.example")] {
            let log = cluster.dir().join(name);
            let mut run =
                registryctl(cluster, &format!("run {service} --host {host} --port auto -- python3 -c"));
            run.args([PROGRAM, host, name]).stderr(File::create(&log).expect("a log"));
            let _run = run.spawn().expect("the binary runs");
            until("it is ready", async || fs::read_to_string(&log).is_ok_and(|log| log.contains(": ready:")))
                .await;
        }
    });
}

#[test]
fn run_prints_its_address_and_tags_are_listed_with_their_reasons() {
    with_cluster(with_routes("routes_run"), async |cluster| {
        let (log, urls) = (cluster.dir().join("run.log"), balancers(cluster));
        let (host, _) = urls[0].trim_start_matches("http://").split_once(':').expect("a port");
        let flags = format!("--host {host} --port auto --route shop.test --tag urlprefix-tag.test/");
        let mut run = registryctl(cluster, &format!("run web {flags} -- python3"));
        run.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/deploys/server.py")).env("HOST", host);
        let run = run.stderr(File::create(&log).expect("a log")).spawn().expect("the binary runs");
        let port = urls.iter().filter_map(|url| url.rsplit(':').next()?.parse::<u16>().ok()).min();
        let printed = format!("serving at http://shop.test:{}\n", port.expect("a port"));
        until("run prints the address", async || {
            let text = fs::read_to_string(&log).expect("a log");
            if text.contains(&printed) { Ok(()) } else { Err(text) }
        })
        .await;
        for address in ["shop.test/", "tag.test/"] {
            assert_eq!(statuses(cluster, address).await, [200; 2], "{address}");
        }

        let reload = format!("reload {} -- web {flags} --policy office -- true", run.id().expect("it runs"));
        expect(cluster, &reload, 1, "--policy would not protect it").await;

        let tag = "urlprefix-SHOP.test/checkout";
        expect(cluster, &format!("register thief --id thief --url http://{host}:1 --tag {tag}"), 0, "").await;
        let rows = [
            ["file.test/", "file", "served at lb-1, lb-2"],
            ["shop.test/", "registry", "served at lb-1, lb-2"],
            ["tag.test/", "fabio", "served at lb-1, lb-2"],
            [tag, "thief", "failed at lb-1, lb-2: a stored route has the host shop.test"],
        ];
        until("all routes are listed", async || {
            let text = expect(cluster, "routes", 0, "").await;
            let has = |row: &[&str; 3]| text.lines().any(|line| row.iter().all(|cell| line.contains(cell)));
            if rows.iter().all(has) { Ok(()) } else { Err(text) }
        })
        .await;
        assert_eq!(statuses(cluster, "shop.test/checkout").await, [200; 2]);
    });
}

#[test]
fn protection_is_not_confirmed_while_a_balancer_is_lost() {
    let mut options = with_routes("routes_lost_balancer");
    options.node_args.extend(["--participant-lost-ms".to_owned(), "3000".to_owned()]);
    let config = format!("{CONFIG}policies: {{ office: {{ allow: [192.0.2.0/24] }} }}\n");
    fs::write(&options.balancer_args[1], config).expect("the directory is writable");
    with_cluster(options, async |cluster| {
        cluster.pause("lb-2").await.expect("the balancer runs");
        expect(cluster, "service set hello --route shop.test --wait", 0, "did not wait for lb-2").await;
        for flags in ["--route shop.test --policy office", "--internal --allow-public"] {
            expect(cluster, &format!("service set hello {flags} --wait"), 4, "let everyone in: lb-2").await;
        }
        cluster.resume("lb-2").await.expect("the balancer is paused");
    });
}

fn node_data(cluster: &Cluster) -> PathBuf {
    cluster.spec("node-1").expect("a node").dir.join("data")
}

async fn copy_node_data(cluster: &Cluster) {
    cluster.pause("node-1").await.expect("the node runs");
    testkit::copy_tree(&node_data(cluster), &cluster.dir().join("old"), &|bytes| bytes);
    cluster.resume("node-1").await.expect("the node runs");
}

/// Restarts the node from the last copy of its data.
async fn roll_node_back(cluster: &Cluster) {
    cluster.kill("node-1").await.expect("the node runs");
    let (dir, old) = (node_data(cluster), cluster.dir().join("old"));
    fs::remove_dir_all(&dir).and_then(|()| fs::rename(&old, &dir)).expect("the directory is writable");
    start(cluster, "node-1").await;
}

async fn start(cluster: &Cluster, name: &str) {
    cluster.start(name).await.expect("the process starts");
    cluster.wait_ready_of(&[name]).await.expect("the process is ready");
}

/// One balancer runs through the rollback, and the other restarts from its cache.
#[test]
fn rollback_of_the_registry_publishes_nothing_that_was_private() {
    let options = with_routes("routes_rolled_back");
    let config = format!(
        "{CONFIG}  - {{ match: {{ host: all.test }}, service: '*' }}\npolicies: {{ office: {{ allow: [192.0.2.0/24] }} }}\n"
    );
    fs::write(&options.balancer_args[1], config).expect("the directory is writable");
    with_cluster(options, async |cluster| {
        let set =
            async |flags: &str| expect(cluster, &format!("service set hello {flags} --wait"), 0, "").await;
        let both =
            async || [statuses(cluster, "shop.test/").await, statuses(cluster, "all.test/").await].concat();
        set("--route shop.test").await;
        assert_eq!(both().await, [200; 4]);
        copy_node_data(cluster).await;
        set("--route shop.test --policy office").await;
        set("--internal --allow-public").await;
        assert_eq!(both().await, [403, 403, 503, 503]);

        cluster.stop("lb-2").await.expect("the balancer stops");
        roll_node_back(cluster).await;
        start(cluster, "lb-2").await;
        let is_reported = async || {
            let found = String::from_utf8(registryctl(cluster, "doctor").output().await.ok()?.stdout).ok()?;
            let kept = ["keeps its own routes of hello", "keeps hello internal"];
            kept.iter().all(|text| found.matches(text).count() == 2).then_some(found)
        };
        assert!(
            until("doctor names both balancers", is_reported).await.contains("rolled back to older data")
        );
        set("--max-requests 9").await;
        for flags in ["--internal=false", "--route shop.test"] {
            expect(cluster, &format!("service set hello {flags} --wait"), 4, "these balancers keep").await;
        }
        assert_eq!(both().await, [403, 403, 503, 503]);

        set("--route shop.test --route other.test").await;
        set("--internal --allow-public").await;
        set("--internal=false").await;
        assert_eq!(both().await, [200; 4]);
    });
}

#[test]
fn balancer_that_restarts_from_its_cache_ignores_another_cluster() {
    with_cluster(Options { balancers: 1, ..with_routes("routes_stranger") }, async |cluster| {
        // With a single address, the balancer would follow any cluster there.
        let (mut spec, node) = (cluster.spec("lb-1").expect("a balancer"), &rest_urls(cluster)["node-1"]);
        let at = spec.argv.iter().position(|word| word == "--registry").expect("the flag") + 1;
        spec.argv[at] = format!("{node},http://{}", testkit::ports::free_address());
        let Kind::Balancer { admin, .. } = spec.kind.clone() else { unreachable!() };
        cluster.stop("lb-1").await.expect("the balancer stops");
        cluster.respecify(spec).expect("the directory is writable");
        cluster.start("lb-1").await.expect("the balancer starts");
        cluster.wait_ready_of(&["lb-1"]).await.expect("the balancer is ready");
        expect(cluster, "service set hello --route shop.test", 0, "").await;
        until("the route is served", async || statuses(cluster, "shop.test/").await == [200]).await;

        cluster.stop("lb-1").await.expect("the balancer stops");
        cluster.kill("node-1").await.expect("the node runs");
        fs::remove_dir_all(cluster.spec("node-1").expect("a node").dir).expect("the directory is writable");
        cluster.start("node-1").await.expect("the node starts");
        cluster.wait_ready_of(&["node-1"]).await.expect("the node is ready");
        expect(cluster, "service set staging --route shop.test", 0, "").await;
        cluster.start("lb-1").await.expect("the balancer starts");
        let metrics = format!("{admin}/metrics");
        let is_reported = async || {
            let reply = Client::new(false).try_send(http::request("GET", &metrics, &[], ""), TIMEOUT).await;
            reply.is_ok_and(|reply| reply.text().contains("\nflux_other_cluster_nodes 1\n"))
        };
        until("the balancer reports the stranger", is_reported).await;
        until("it serves its cache", async || statuses(cluster, "shop.test/").await == [200]).await;
        assert!(!expect(cluster, "balancers", 0, "").await.contains("lb-1"));
    });
}
