//! What an operator sees over time: metrics, the roster after a power loss, and a context after hosts are replaced.

use std::fs;

use serde_json::{Value, json};
use testkit::http::{self, Client};
use tokio::process::Command;

use super::machine::{Machine, Outcome, text};
use crate::scrape::{monitored_metrics, needs_hosts};
use crate::support::{TIMEOUT, eventually, run};

async fn status(url: &str, token: &str) -> Option<u16> {
    let bearer = format!("Bearer {}", token.trim());
    let request = http::request("GET", url, &[("authorization", bearer.as_str())], "");
    Client::new(false).try_send(request, TIMEOUT).await.ok().map(|reply| reply.status)
}

#[test]
fn one_token_scrapes_every_balancer() {
    run(async {
        let (mut first, invitation) = Machine::first("prometheus", "").await;
        let mut second = Machine::new("prometheus", "second");
        second.join(&invitation).await.ok();
        first.start_balancer();
        second.start_balancer();
        let dir = first.path("p");
        fs::create_dir(&dir).expect("the directory is writable");
        fs::write(dir.join("prometheus.yml"), "# mine\n").expect("the directory is writable");
        let outcome = Outcome::of(first.command("prometheus").arg(&dir)).await.ok();
        assert!(outcome.err.contains("--force"), "{outcome:?}");
        assert_eq!(first.read("p/prometheus.yml"), "# mine\n");

        let token = first.read("p/flux/balancer.token");
        Outcome::of(first.command("prometheus --force").arg(&dir)).await.ok();
        assert_eq!(first.read("p/prometheus.yml"), first.read("p/flux.yml"));
        assert_eq!(first.read("p/prometheus.yml.before-flux"), "# mine\n");
        assert_eq!(first.read("p/flux/balancer.token"), token);
        let warns = async || {
            Outcome::of(first.command("prometheus").arg(&dir)).await.ok().err.contains("no Alertmanager")
        };
        assert!(!warns().await);
        fs::write(dir.join("prometheus.yml"), "# flux/registry.json\n").expect("the directory is writable");
        assert!(warns().await);

        let mut curl = Command::new("curl");
        curl.args(["-fsS", "--noproxy", "*", "--cacert"]).arg(first.path("etc/flux/ca.pem"));
        curl.args(["--oauth2-bearer", first.read("p/flux/registry.token").trim()]);
        let metrics = Outcome::of(curl.arg(format!("https://{}:8081/metrics", first.address))).await.ok().out;
        for metric in monitored_metrics().iter().filter(|metric| needs_hosts(metric)) {
            assert!(metrics.contains(&format!("{metric}{{host=\"second\"")), "{metric}: {metrics}");
        }

        let targets = [first.address, second.address].map(|address| format!("{address}:8062"));
        let listed: Value = serde_json::from_str(&first.read("p/flux/balancer.json")).expect("JSON");
        assert_eq!(listed, json!([{"targets": targets}]));
        let other = text(&first.json("token create web --grant register:web").await["token"]);
        for target in targets {
            let url = format!("http://{target}/metrics");
            for (token, expected) in [(token.as_str(), 200), (other.as_str(), 401), ("wrong", 401), ("", 401)]
            {
                eventually("the port judges the token", TIMEOUT, async || {
                    status(&url, token).await == Some(expected)
                })
                .await;
            }
            assert_eq!(status(&format!("http://{target}/v1/endpoints"), &token).await, Some(404));
        }
    });
}

#[test]
fn balancer_is_listed_once_after_a_power_loss() {
    run(async {
        let (mut host, _) = Machine::first("power", "").await;
        host.start_balancer();
        let old = eventually("the balancer has joined", TIMEOUT, async || {
            host.json("balancers").await["balancers"][0]["id"].as_str().map(str::to_owned)
        })
        .await;
        host.kill().await;
        host.start_node();
        host.start_balancer();
        eventually("only the new process is listed", TIMEOUT * 2, async || {
            let list = host.ctl("balancers").await;
            list.out.contains("connected") && !list.out.contains(&old)
        })
        .await;
        let report = host.ctl("doctor").await.out;
        assert!(report.contains("registryctl invite") && !report.contains("cluster join"), "{report}");
    });
}

#[test]
fn context_outlives_the_nodes_that_it_started_with() {
    run(async {
        let (mut first, invitation) = Machine::first("outlive", "").await;
        let [mut second, laptop] = ["second", "laptop"].map(|name| Machine::new("outlive", name));
        let user = async |line: &str| Outcome::of(&mut laptop.user_command(line)).await;
        let token = text(&first.json("token create ci --grant deploy").await["token"]);
        let hash = text(&first.json("init").await["ca_hash"]);
        let [old, new] = [first.address, second.address].map(|address| format!("https://{address}:8081"));
        user(&format!("login --endpoints {old} --ca-hash {hash} --token {token}")).await.ok();
        let endpoints = async || {
            user("whoami").await;
            user("contexts -o json").await.json()["contexts"][0]["endpoints"].take()
        };
        second.join(&invitation).await.ok();
        second.start_node();
        first.await_nodes(&["voter", "learner"]).await;
        eventually("the context has both nodes", TIMEOUT, async || endpoints().await == json!([old, new]))
            .await;
        first.ctl("hosts remove first").await.ok();
        first.kill().await;
        eventually("the context has the new node", TIMEOUT, async || endpoints().await == json!([new])).await;
    });
}
