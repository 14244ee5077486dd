//! What drains, deploys and `doctor` take to be serving.

use std::{fs, path::Path, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::sleep,
};

use super::{
    drains::statuses,
    machine::{Machine, text},
};
use crate::support::{TIMEOUT, eventually, run};

const TCP_PORT: u16 = 16432;

/// Returns a host with the node and a balancer, and two hosts that run `web` with these flags.
async fn site(test: &str, flags: [&[&str]; 2]) -> (Machine, [Machine; 2]) {
    let (mut first, _) = Machine::first(test, "").await;
    first.start_balancer();
    let mut others = ["second", "third"].map(|name| Machine::new(test, name));
    for (host, flags) in others.iter_mut().zip(flags) {
        host.join(&first.invite("--roles services").await).await.ok();
        host.install_with(flags).await;
        host.start_service();
    }
    for host in &others {
        eventually("the copy is up", TIMEOUT, async || statuses(&first, host).await == ["up"]).await;
    }
    (first, others)
}

async fn copy_on(operator: &Machine, host: &Machine) -> String {
    let list = operator.json("instances web").await;
    let mut all = list["instances"].as_array().into_iter().flatten();
    text(&all.find(|it| it["host"] == host.address.to_string()).expect("it is registered")["id"])
}

/// Returns whether a request to the TCP port gets a response.
async fn port_responds(balancer: &Machine) -> bool {
    let exchange = async {
        let mut stream = TcpStream::connect((balancer.address, TCP_PORT)).await?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
        stream.read_u8().await
    };
    exchange.await.is_ok()
}

#[test]
fn primary_is_not_replaced_by_its_replica() {
    run(async {
        let flags: [&[&str]; 2] =
            [&["--tag", "primary", "--stop-first"], &["--tag", "replica", "--stop-first"]];
        let (first, _others) = site("primary", flags).await;
        first
            .ctl(&format!(
                "service set web --internal --allow-public --tcp-port {TCP_PORT} --tcp-tag primary --wait"
            ))
            .await
            .ok();
        eventually("the port is served", TIMEOUT, async || port_responds(&first).await).await;

        let mut restart = Box::pin(first.ctl("restart web --hold 1s"));
        let connections = async {
            loop {
                assert!(port_responds(&first).await);
                sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::select! {
            outcome = &mut restart => drop(outcome.ok()),
            () = connections => {}
        }

        let refusal = first.ctl("hosts drain second").await;
        assert!(refusal.err.contains("switchover"), "{refusal:?}");
        refusal
            .fails(6, &format!("the TCP port {TCP_PORT} would have no ready instance with the tag primary"));
        for line in ["hosts drain third", "hosts resume third", "hosts drain second --force"] {
            first.ctl(line).await.ok();
        }
        let report = first.ctl("doctor").await;
        assert!(report.code == 1 && report.out.contains("with the tag primary that is up"), "{report:?}");
    });
}

/// Returns a site whose copies a deploy with `options` has stopped. No copy starts while the file `broken` exists.
async fn stopped_site(test: &str, broken: &Path, options: &str) -> (Machine, [Machine; 2]) {
    let flags = ["--stop-first", "--env", &format!("BROKEN={}", broken.display())];
    let (first, others) = site(test, [&flags, &flags]).await;
    fs::write(broken, "").expect("the directory is writable");
    first.ctl(&format!("deploy web v2 --stop-first --detach {options}")).await.ok();
    for host in &others {
        eventually("the copy stops", TIMEOUT, async || statuses(&first, host).await.is_empty()).await;
    }
    (first, others)
}

#[test]
fn host_is_not_drained_while_a_deploy_has_stopped_its_copy() {
    run(async {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let broken = directory.path().join("broken");
        let (first, _others) = stopped_site("stopped_copy", &broken, "--hold 1s").await;
        first.ctl("hosts drain second").await.fails(6, "web: its requests are held");

        fs::remove_file(&broken).expect("it exists");
        first.ctl("rollback web").await.ok();
        first.ctl("hosts drain second").await.ok();
    });
}

#[test]
fn rollback_fails_if_the_old_version_starts_on_no_host() {
    run(async {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let broken = directory.path().join("broken");
        let (mut first, [mut second, _third]) =
            stopped_site("rollback_without_copy", &broken, "--start-timeout 10s").await;
        for line in ["rollback web", "rollback web", "rollback web --to v1"] {
            first.ctl(line).await.fails(7, "no host has a ready copy");
        }

        // A new leader does not know at first that this host is gone.
        second.kill().await;
        first.kill().await;
        first.start_node();
        first.start_balancer();
        first.await_voters(1).await;
        first.ctl("rollback web").await.fails(7, "no host has a ready copy");
    });
}

#[test]
fn repeated_rollback_of_a_promoted_deploy_succeeds_only_while_a_host_serves() {
    run(async {
        let (first, [mut second, mut third]) = site("repeated_rollback", [&[], &[]]).await;
        first.ctl("deploy web v2 --stop-first --hold 1s").await.ok();
        first.ctl("rollback web").await.ok();
        second.stop_last().await;
        first.ctl("rollback web").await.ok();
        third.stop_last().await;
        first.ctl("rollback web").await.fails(7, "no host has a ready copy of v1");
    });
}

#[test]
fn maintenance_outlasts_a_drain_and_a_deploy() {
    run(async {
        let (first, [second, _third]) = site("own_status", [&[], &[]]).await;
        for (version, command, expected) in [("v2", "maintenance", "maintenance"), ("v3", "up", "up")] {
            first.ctl("hosts drain second").await.ok();
            first.ctl(&format!("{command} {}", copy_on(&first, &second).await)).await;
            first.ctl(&format!("deploy web {version} --steps 100 --hold 1s")).await.ok();
            assert_eq!(statuses(&first, &second).await, ["maintenance"]);
            first.ctl("hosts resume second").await.ok();
            assert_eq!(statuses(&first, &second).await, [expected]);
        }
    });
}

#[test]
fn drain_waits_for_a_migration() {
    run(async {
        // The command lasts while its host's directory has the file `busy`.
        let migrate = r#"while [ -e "$HOME/busy" ]; do touch "$HOME/began"; sleep 0.1; done"#;
        let flags = ["--before-deploy", migrate];
        let (first, [second, _third]) = site("migration", [&flags, &flags]).await;
        fs::write(second.home.join("busy"), "").expect("the directory is writable");
        // A drained host is the last choice.
        first.ctl("hosts drain third").await.ok();
        first.ctl("deploy web v2 --steps 100 --hold 1s --detach").await.ok();
        eventually("the command runs", TIMEOUT, async || second.home.join("began").exists()).await;
        first.ctl("hosts resume third").await.ok();
        first.ctl("hosts drain second --deadline 4s").await.fails(4, "--before-deploy of web");
        fs::remove_file(second.home.join("busy")).expect("it exists");
        first.ctl("hosts drain second").await.ok();
    });
}

#[test]
fn stopped_balancer_of_a_host_is_missed_until_the_host_is_drained() {
    run(async {
        let (first, [second, _third]) = site("stopped", [&[], &[]]).await;
        let mut edge = Machine::new("stopped", "edge");
        edge.join(&first.invite("--roles balancer").await).await.ok();
        let doctor = async |code: i32, what: &str| {
            eventually(what, TIMEOUT, async || {
                let report = first.ctl("doctor").await;
                if report.code == code && report.out.contains(what) { Ok(()) } else { Err(report.out) }
            })
            .await;
        };
        doctor(1, "the balancer of edge is not on the roster").await;
        edge.start_balancer();
        doctor(0, "2 balancers connected").await;
        edge.stop_last().await;
        assert!(first.ctl("balancers").await.ok().out.contains("stopped"));
        doctor(1, "the balancer of edge stopped").await;

        for version in ["v2", "v3"] {
            let result = first.ctl(&format!("deploy web {version} --steps 100 --hold 1s")).await.ok().out;
            assert!(result.contains("the balancer of edge is stopped"), "{result}");
            assert_eq!(statuses(&first, &second).await, ["up"]);
        }
        first.ctl("hosts drain edge").await.ok();
        doctor(0, "edge has been drained").await;
        let result = first.ctl("deploy web v5 --steps 100 --hold 1s").await.ok().out;
        assert!(result.contains("the balancer of edge is stopped"), "{result}");

        edge.start_balancer();
        first.ctl("hosts resume edge").await.ok();
        assert!(!first.ctl("balancers").await.ok().out.contains("stopped"));
        edge.stop_last().await;
        first.ctl("deploy web v4 --stop-first --hold 1s").await.ok();
    });
}
