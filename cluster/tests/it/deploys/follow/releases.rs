//! Broken releases are rolled back, and cost users nothing or little. Three hosts serve 200 requests a second.

use std::{fs, time::Duration};

use flux::DeployPhase;

use super::{Site, Traffic, full_size, one_node, result};
use crate::support::{steady, with_cluster};

/// Deploys `version`, and checks that it is rolled back with `evidence` and that no request fails.
async fn assert_harmless(site: &Site<'_>, version: &str, evidence: &str) {
    let traffic = Traffic::start(site.cluster);
    let output = site.expect(7, &format!("deploy web {version}")).await;
    assert!(output.contains(evidence), "{output}");
    assert_eq!(site.versions().await, ["good1"; 3]);
    traffic.finish_without_failures(&["good1"]).await;
}

#[test]
fn release_that_cannot_start_or_fails_everything_fails_no_request() {
    with_cluster(steady(full_size("follow_broken")), async |cluster| {
        let site = Site::start(cluster, 3, "--version good1").await;
        assert_harmless(&site, "crash", "exited with 3").await;
        assert_harmless(&site, "errors --check none", "errors failed").await;
    });
}

#[test]
fn release_of_404s_is_rolled_back_when_the_reports_pass_through_another_node() {
    with_cluster(cluster::Options { balancers: 1, ..full_size("follow_404") }, async |cluster| {
        let site = Site::start(cluster, 1, "--version good1").await;
        let _traffic = Traffic::at_rate(cluster, 50);
        // The balancer's node is not the leader in at least one round.
        for _ in 0..2 {
            site.registry.transfer_leadership(None).await.expect("another node leads");
            let output = site.expect(7, "deploy web shop --check none --steps 50,100").await;
            assert!(output.contains("sampled requests that good1 serves"), "{output}");
        }
    });
}

#[test]
fn release_that_fails_some_posts_is_rolled_back_early() {
    with_cluster(steady(full_size("follow_posts")), async |cluster| {
        let site = Site::start(cluster, 3, "--version good1").await;
        let traffic = Traffic::start(cluster);
        let output = site.expect(7, "deploy web posts --hold 5s").await;
        assert!(output.contains("posts failed"), "{output}");
        assert_eq!(site.versions().await, ["good1"; 3]);
        let failed = traffic.finish(&["good1", "posts"]).await;
        assert!(failed.len() <= 20 && failed.iter().all(|sent| sent.method == "POST"), "{failed:#?}");
    });
}

#[test]
#[ignore = "part of the full CI tier"]
fn release_that_never_becomes_ready_or_dies_later_fails_no_request() {
    with_cluster(steady(full_size("follow_unready")), async |cluster| {
        let site = Site::start(cluster, 3, "--version good1 --start-timeout 15s").await;
        assert_harmless(&site, "unready", "got 503; the limit is the --start-timeout of `run`").await;
        assert_harmless(&site, "unready --start-timeout 10s", "got 503)").await;
        assert_harmless(&site, "dies", "exited with 4").await;
    });
}

#[test]
#[ignore = "part of the full CI tier"]
fn release_that_fails_everything_is_rolled_back_within_two_seconds_of_its_first_request() {
    with_cluster(steady(full_size("follow_errors")), async |cluster| {
        let site = Site::start(cluster, 3, "--version good1").await;
        let (traffic, command) = (Traffic::start(cluster), site.command("deploy web errors --check none"));
        site.reach("errors", DeployPhase::RollingBack).await;
        let first = fs::metadata(site.path("errors.first")).and_then(|file| file.modified());
        let took = first.expect("it got a request").elapsed().expect("that was in the past");
        result(command, 7).await;
        traffic.finish_without_failures(&["good1"]).await;
        println!("rolled back {took:?} after the first request");
        assert!(took <= Duration::from_secs(2));
    });
}

#[test]
#[ignore = "part of the full CI tier"]
fn good_release_is_promoted_while_both_versions_fail() {
    with_cluster(steady(full_size("follow_flaky")), async |cluster| {
        let site = Site::start(cluster, 3, "--version flaky1").await;
        let traffic = Traffic::start(cluster);
        site.expect(0, "deploy web flaky2 --hold 5s").await;
        assert_eq!(site.versions().await, ["flaky2"; 3]);
        assert!(traffic.finish(&["flaky1", "flaky2"]).await.len() > 100, "the outage did not happen");
    });
}

#[test]
fn default_standby_applies_to_the_deploys_that_can_have_one() {
    with_cluster(one_node("default_standby"), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1 --standby 1h").await;
        assert!(site.deploy(0, "good2").await.contains("good1 stays on standby for 1h"));
        assert_eq!(site.versions().await, ["good1", "good2"]);
        site.expect(0, "rollback web").await;
        site.settle("good1", 1).await;
        site.deploy(0, "good3 --standby 0s").await;
        site.settle("good3", 1).await;
        site.expect(0, "deploy web good4 --stop-first --hold 1s").await;
        site.settle("good4", 1).await;
    });
}
