//! A supervisor that is frozen or denied sends no heartbeats, while its program keeps serving.

use cluster::{Cluster, Kind};
use hyper::Method;
use nix::sys::signal::Signal;

use super::{Site, Traffic, one_node, operators::hold_request, result};
use crate::{
    deploys::shows,
    support::{TIMEOUT, balancers, eventually, get_json, metric, request, rest_urls, run, with_cluster},
};

const FLAGS: &str = "--version good1 --ttl 3s --no-capture";

async fn responds(cluster: &Cluster, status: u16) {
    eventually(&format!("the site responds with {status}"), TIMEOUT, async || {
        request(Method::GET, &balancers(cluster)[0], None).await.is_ok_and(|(found, _)| found == status)
    })
    .await;
}

async fn ids(site: &Site<'_>) -> Vec<String> {
    site.registry
        .list(Some("web"))
        .await
        .expect("the registry runs")
        .value
        .into_iter()
        .map(|it| it.id)
        .collect()
}

#[test]
fn expired_instances_serve_until_an_operator_ends_that() {
    with_cluster(one_node("follow_expired"), async |cluster| {
        let site = Site::start(cluster, 2, FLAGS).await;
        let (ids, traffic) = (ids(&site).await, Traffic::at_rate(cluster, 20));
        (0..2).for_each(|nth| site.signal(nth, Signal::SIGSTOP));
        let expected = ["web: 2 instances expired and still serving", &ids[0], &ids[1]];
        let findings = shows(cluster, 1, "doctor", &expected).await;
        assert!(!findings.contains("its route at"), "{findings}");
        shows(cluster, 0, "instances web", &["expired, serving", &ids[0], "lb-1"]).await;
        let Kind::Balancer { admin, .. } = cluster.spec("lb-1").expect("it exists").kind else {
            unreachable!()
        };
        let endpoints = get_json(&format!("{admin}/v1/endpoints")).await.expect("the balancer runs");
        assert_eq!(endpoints["endpoints"][0]["expired"], true);
        assert_eq!(metric(&admin, "balancer_expired_endpoints").await, 2.0);
        for command in ["pause", "resume"] {
            site.expect(0, &format!("service {command} web --wait")).await;
        }
        traffic.finish_without_failures(&["good1"]).await;

        cluster.stop("lb-1").await.expect("it is running");
        cluster.start("lb-1").await.expect("it is stopped");
        shows(cluster, 1, "doctor", &["web: 2 instances expired"]).await;
        responds(cluster, 200).await;

        site.expect(0, &format!("drain {} --wait", ids[0])).await;
        shows(cluster, 1, "doctor", &["web: 1 instance expired"]).await;
        site.expect(0, &format!("deregister {}", ids[1])).await;
        responds(cluster, 503).await;

        site.signal(1, Signal::SIGCONT);
        site.signal(0, Signal::SIGCONT);
        responds(cluster, 200).await;
    });
}

#[test]
fn balancer_that_was_down_tells_an_expiry_from_a_deregistration() {
    with_cluster(one_node("follow_expired_unseen"), async |cluster| {
        let site = Site::start(cluster, 2, FLAGS).await;
        let before = ids(&site).await;
        cluster.stop("lb-1").await.expect("it is running");
        (0..2).for_each(|nth| site.signal(nth, Signal::SIGSTOP));
        site.registry.deregister(&before[0], None).await.expect("the registry runs");
        eventually("the other lease expires", TIMEOUT, async || ids(&site).await.is_empty()).await;
        cluster.start("lb-1").await.expect("it is stopped");
        let expected = format!("web: 1 instance expired and still serving: {}", before[1]);
        shows(cluster, 1, "doctor", &[&expected]).await;
        responds(cluster, 200).await;
        (0..2).for_each(|nth| site.signal(nth, Signal::SIGCONT));
    });
}

#[test]
fn restarted_copy_keeps_running_while_the_registry_denies_its_token() {
    run(async {
        let launched = Box::pin(Cluster::launch_secure(one_node("follow_denied"))).await;
        let cluster = &launched.expect("it starts");
        let nodes = Vec::from_iter(rest_urls(cluster).into_values());
        let security = cluster.security();
        security.create_token(&nodes, "web", &["register:web"]).await.expect("a token");
        let mut site =
            Site { are_apart: true, ..Site::start(cluster, 0, "--version good1 --restart always").await };
        site.flags.push(format!("--ca-file={}", security.ca_file().display()));
        site.flags.push(format!("--token-file={}", security.token_file("web").display()));
        site.start_hosts(1).await;

        let root = security.root().expect("its files").client(&nodes).build().expect("valid");
        root.revoke_token("web").await.expect("it exists");
        site.kill_last_program(0);
        site.logged(0, "not registered yet, retrying: ").await;
        security.create_token(&nodes, "web", &["register:web"]).await.expect("a token");
        let is_registered = async || site.log(0).matches("healthy and registered").count() == 2;
        eventually("the copy registers", TIMEOUT, is_registered).await;
        assert_eq!(site.programs(0).len(), 2, "{}", site.log(0));

        // The same holds after a crash of the supervisor.
        root.revoke_token("web").await.expect("it exists");
        site.hosts[0].kill().await.expect("the host is running");
        site.hosts[0] = site.spawn(0);
        site.logged(0, "not registered yet, retrying: ").await;
        security.create_token(&nodes, "web", &["register:web"]).await.expect("a token");
        site.logged(0, "healthy and registered").await;
        assert_eq!(site.programs(0).len(), 1, "{}", site.log(0));
    });
}

#[test]
fn restarted_copy_that_serves_under_the_old_record_is_drained_before_it_stops() {
    with_cluster(one_node("follow_unregistered"), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1 --restart always").await;
        cluster.pause("node-1").await.expect("it is running");
        site.kill_last_program(0);
        site.logged(0, "not registered yet").await;
        responds(cluster, 200).await;

        let traffic = Traffic::at_rate(cluster, 20);
        site.signal(0, Signal::SIGTERM);
        // The outage outlasts the short wait for a registration in progress.
        tokio::time::sleep(std::time::Duration::from_secs(6)).await;
        traffic.finish_without_failures(&["good1"]).await;
        cluster.resume("node-1").await.expect("it is running");
        site.logged(0, "drained: confirmed").await;
    });
}

#[test]
fn restart_that_stops_first_keeps_its_copy_until_the_registry_confirms_the_drain() {
    with_cluster(one_node("follow_unconfirmed"), async |cluster| {
        let flags = "--version good1 --stop-first --deadline 3s";
        let mut site = Site { are_apart: true, ..Site::start(cluster, 0, flags).await };
        site.start_hosts(2).await;
        let mut downloads = Vec::new();
        for _ in 0..8 {
            downloads.push(hold_request(&site).await);
        }
        let restart = site.command("restart web --hold 1s");
        site.logged(0, "draining").await;
        cluster.pause("node-1").await.expect("it is running");
        site.logged(0, "a confirmed drain").await;
        // A copy that the supervisor gives up on stops within this time.
        tokio::time::sleep(std::time::Duration::from_secs(4)).await;
        assert_eq!(site.programs(0).len(), 1, "{}", site.log(0));

        drop(downloads);
        cluster.resume("node-1").await.expect("it is running");
        result(restart, 0).await;
    });
}
