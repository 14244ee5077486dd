//! What belongs to the old copy when it is replaced: an operator's decisions, and requests in flight.

use cluster::Cluster;
use flux::{Instance, Status, WriteOptions};
use nix::sys::signal::Signal;
use tokio::{io::AsyncWriteExt as _, net::TcpStream};

use super::{Site, one_node};
use crate::support::{TIMEOUT, balancers, eventually, rest_urls, run, with_cluster};

/// Waits for the only instance of `version`.
async fn instance(site: &Site<'_>, version: &str) -> Instance {
    eventually(&format!("one instance runs {version}"), TIMEOUT, async || {
        let mut all = site.registry.list(Some("web")).await.ok()?.value;
        all.retain(|instance| instance.version == version);
        all.pop().filter(|_| all.is_empty())
    })
    .await
}

/// Keeps a request in flight until the connection is dropped.
pub(super) async fn hold_request(site: &Site<'_>) -> TcpStream {
    let address = balancers(site.cluster).remove(0);
    let mut stream = TcpStream::connect(address.trim_start_matches("http://")).await.expect("it listens");
    stream.write_all(b"GET /download HTTP/1.1\r\nHost: web\r\n\r\n").await.expect("it is open");
    tokio::time::timeout(TIMEOUT, stream.peek(&mut [0]))
        .await
        .expect("the response begins")
        .expect("it is open");
    stream
}

#[test]
fn status_and_weight_outlast_every_replacement() {
    with_cluster(one_node("follow_operator"), async |cluster| {
        let mut site = Site::start(cluster, 1, "--version good1 --restart always --ttl 3s").await;
        let light = instance(&site, "good1").await.weight(5);
        let put = site.registry.put(&light, WriteOptions::default()).await.expect("it is registered").value;
        let is_reclaimed = async || instance(&site, "good1").await.reg_rev > put.reg_rev;
        eventually("the host has its record back", TIMEOUT, is_reclaimed).await;
        site.expect(0, &format!("maintenance {}", put.id)).await;
        let standing = |instance: Instance| (instance.status, instance.weight);
        let reload = format!("reload {}", site.hosts[0].id().expect("the host is running"));
        for command in [reload.as_str(), "restart web --hold 1s"] {
            let output = site.command(command).wait_with_output().await.expect("it is our child");
            let text = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes)).concat();
            assert!(output.status.success() && text.contains("maintenance"), "{output:?}");
            assert_eq!(standing(instance(&site, "good1").await), (Status::Maintenance, 5), "{command}");
        }
        site.deploy(0, "good2").await;
        let copy = instance(&site, "good2").await;
        assert_eq!(standing(copy.clone()), (Status::Maintenance, 5));

        site.expect(0, &format!("up {}", copy.id)).await;
        site.deploy(8, "good3 --manual").await;
        assert_eq!(standing(instance(&site, "good3").await), (Status::Up, 5));
        let drain =
            site.command(&format!("drain {}", copy.id)).wait_with_output().await.expect("it is our child");
        assert!(String::from_utf8_lossy(&drain.stderr).contains("(good3), which can take"), "{drain:?}");
        site.expect(0, "promote web").await;
        let doctor = site.command("doctor").wait_with_output().await.expect("it is our child");
        assert!(String::from_utf8_lossy(&doctor.stdout).contains("web has 1 instance drained"), "{doctor:?}");
        let copy = instance(&site, "good3").await;
        assert_eq!(standing(copy.clone()), (Status::Draining, 5));

        site.kill_last_program(0);
        let has_returned =
            async || Some(instance(&site, "good3").await).filter(|it| it.reg_rev > copy.reg_rev);
        assert_eq!(
            standing(eventually("the copy returns", TIMEOUT, has_returned).await),
            (Status::Draining, 5)
        );
        site.hosts[0].kill().await.expect("the host is running");
        site.hosts[0] = site.spawn(0);
        site.logged(0, "out of rotation, because its status is draining").await;
        site.signal(0, Signal::SIGTERM);
        site.hosts[0].wait().await.expect("it is our child");
        site.restart(0).await;
    });
}

#[test]
fn result_names_a_request_that_was_cut() {
    with_cluster(one_node("follow_cut"), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1 --deadline 2s").await;
        let _download = hold_request(&site).await;
        let output = site.deploy(0, "good2").await;
        assert!(output.contains("cut the drain") && output.contains("1 request in flight"), "{output}");
    });
}

#[test]
fn rollback_returns_to_the_process_that_is_still_draining() {
    with_cluster(one_node("follow_resume"), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1 --deadline 5m").await;
        let _download = hold_request(&site).await;
        site.deploy(0, "good2 --detach").await;
        site.logged(0, "1 request in flight").await;
        site.expect(0, "rollback web").await;
        assert_eq!(site.versions().await, ["good1"]);
        assert_eq!(instance(&site, "good1").await.status, Status::Up);
        assert_eq!(site.log(0).matches("started process").count(), 2, "{}", site.log(0));
    });
}

#[test]
fn commands_fail_if_no_copy_of_their_version_is_up() {
    with_cluster(one_node("follow_none_up"), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1").await;
        let id = instance(&site, "good1").await.id;
        site.expect(0, &format!("drain {id}")).await;
        // The first of these records the version.
        site.deploy(6, "good1").await;
        site.deploy(6, "good1").await;
        site.expect(0, &format!("up {id}")).await;

        site.deploy(8, "good2 --manual").await;
        site.expect(0, &format!("drain {id}")).await;
        site.expect(7, "rollback web").await;
        site.expect(0, &format!("up {id}")).await;
        site.expect(0, "rollback web").await;
    });
}

#[test]
fn restart_does_not_replace_a_serving_copy_with_a_drained_one() {
    with_cluster(one_node("follow_drained_trial"), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1").await;
        let old = instance(&site, "good1").await.id;
        site.expect(0, "restart web --hold 15s --detach").await;
        let new = eventually("the new copy registers", TIMEOUT, async || {
            site.registry.list(Some("web")).await.ok()?.value.into_iter().find(|copy| copy.id != old)
        })
        .await;
        site.expect(0, &format!("drain {} --wait", new.id)).await;
        site.expect(7, "deploys web --wait").await;
        let left = instance(&site, "good1").await;
        assert_eq!((left.id, left.status), (old, Status::Up));
    });
}

#[test]
fn up_does_not_put_a_retiring_copy_back_into_rotation() {
    with_cluster(one_node("follow_up_after_barrier"), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1 --drain 8s --deadline 5m").await;
        let id = instance(&site, "good1").await.id;
        site.signal(0, Signal::SIGTERM);
        site.logged(0, "drained: confirmed").await;
        let up = site.command(&format!("up {id}")).wait_with_output().await.expect("it is our child");
        assert!(
            up.status.success() && String::from_utf8_lossy(&up.stderr).contains("is being replaced"),
            "{up:?}"
        );
        assert_eq!(instance(&site, "good1").await.status, Status::Draining);
    });
}

#[test]
fn drain_applies_while_the_supervisor_drains_the_copy_itself() {
    with_cluster(one_node("follow_drain_in_drain"), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1 --stop-first --deadline 5m").await;
        let (id, download) = (instance(&site, "good1").await.id, hold_request(&site).await);
        site.deploy(0, "good2 --detach").await;
        site.logged(0, "1 request in flight").await;
        let operator = site.registry.because("shutting down");
        operator.set_status(&id, Status::Draining, None).await.expect("it is registered");
        drop(download);
        assert_eq!(instance(&site, "good2").await.status, Status::Draining);
    });
}

#[test]
fn drain_of_a_copy_that_awaits_its_ready_barrier_does_not_stall_its_start() {
    with_cluster(one_node("follow_drain_in_barrier"), async |cluster| {
        let mut site = Site::start(cluster, 0, "--version good1 --deadline 10m").await;
        // It acknowledges no revision, so no ready barrier holds.
        let laggard = site.registry.participate("laggard", Some("web"));
        laggard.joined().await;
        site.hosts.push(site.spawn(0));
        site.logged(0, "laggard").await;
        site.expect(0, &format!("drain {}", instance(&site, "good1").await.id)).await;
        site.logged(0, "out of rotation, because its status is draining").await;
    });
}

#[test]
fn doctor_names_a_connected_balancer_that_applies_no_revision() {
    with_cluster(one_node("follow_stale_balancer"), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1").await;
        site.expect(0, "doctor").await;
        let laggard = site.registry.participate("laggard", None);
        laggard.joined().await;
        assert!(site.expect(1, "doctor").await.contains("laggard serves a stale catalog"));
    });
}

#[test]
fn end_of_a_drain_applies_while_the_supervisor_drains_the_copy_itself() {
    with_cluster(one_node("follow_up_in_drain"), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1 --stop-first --deadline 5m").await;
        let (id, download) = (instance(&site, "good1").await.id, hold_request(&site).await);
        site.expect(0, &format!("drain {id}")).await;
        site.deploy(0, "good2 --detach").await;
        site.logged(0, "1 request in flight").await;
        site.expect(0, &format!("up {id}")).await;
        drop(download);
        assert_eq!(instance(&site, "good2").await.status, Status::Up);
    });
}

#[test]
fn end_of_a_maintenance_outlasts_a_supervisor_that_missed_it() {
    with_cluster(one_node("follow_missed_up"), async |cluster| {
        let mut site = Site::start(cluster, 1, "--version good1").await;
        let id = instance(&site, "good1").await.id;
        site.expect(0, &format!("maintenance {id}")).await;
        assert!(site.expect(0, "doctor").await.contains(&format!("web has 1 instance in maintenance: {id}")));

        site.signal(0, Signal::SIGSTOP);
        site.expect(0, &format!("up {id}")).await;
        site.kill_last_program(0);
        site.hosts[0].kill().await.expect("the host is running");
        site.restart(0).await;
        assert!(!site.log(0).contains("status maintenance"), "{}", site.log(0));
    });
}

#[test]
fn drain_outlasts_a_supervisor_that_was_dead() {
    with_cluster(one_node("follow_missed_drain"), async |cluster| {
        let mut site = Site::start(cluster, 1, "--version good1").await;
        let id = instance(&site, "good1").await.id;
        site.hosts[0].kill().await.expect("the host is running");
        site.expect(0, &format!("drain {id} --wait")).await;
        site.hosts[0] = site.spawn(0);
        site.logged(0, "out of rotation, because its status is draining").await;
    });
}

#[test]
fn own_drain_ends_with_a_supervisor_that_is_killed() {
    with_cluster(one_node("follow_own_drain"), async |cluster| {
        let mut site = Site::start(cluster, 1, "--version good1").await;
        let download = hold_request(&site).await;
        site.signal(0, Signal::SIGTERM);
        site.logged(0, "1 request in flight").await;
        site.hosts[0].kill().await.expect("the host is running");
        drop(download);
        site.restart(0).await;
    });
}

/// The copy either lives on, or is replaced while the supervisor cannot read the registry.
#[test]
fn end_of_a_maintenance_outlasts_a_token_that_was_denied() {
    run(async {
        let launched = Box::pin(Cluster::launch_secure(one_node("follow_denied_up"))).await;
        let cluster = &launched.expect("it starts");
        let nodes = Vec::from_iter(rest_urls(cluster).into_values());
        let security = cluster.security();
        security.create_token(&nodes, "web", &["register:web"]).await.expect("a token");
        let registry = security.root().expect("its files").client(&nodes).build().expect("valid");
        let flags = "--version good1 --restart always --ttl 3s";
        let mut site = Site { are_apart: true, registry, ..Site::start(cluster, 0, flags).await };
        site.flags.push(format!("--ca-file={}", security.ca_file().display()));
        site.flags.push(format!("--token-file={}", security.token_file("web").display()));
        site.start_hosts(1).await;

        for crashes in [false, true] {
            let id = instance(&site, "good1").await.id;
            site.registry.set_status(&id, Status::Maintenance, None).await.expect("it is registered");
            site.registry.revoke_token("web").await.expect("it exists");
            eventually("the lease expires", TIMEOUT, async || site.versions().await.is_empty()).await;
            site.registry.set_status(&id, Status::Up, None).await.expect("it has expired in maintenance");
            if crashes {
                site.kill_last_program(0);
                site.logged(0, "not registered yet, retrying: ").await;
            }
            security.create_token(&nodes, "web", &["register:web"]).await.expect("a token");
            assert_eq!(instance(&site, "good1").await.status, Status::Up, "{}", site.log(0));
        }
    });
}
