//! `hosts drain`, `hosts resume`, the readiness URL and the files of `hosts float`.

use std::{fs, net::Ipv4Addr};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::{
    Load,
    machine::{HTTP_PORT, Machine, Outcome, text},
};
use crate::support::{TIMEOUT, eventually, run};

const BALANCER_FILE: &str = "etc/flux/balancer.yaml";

/// Checks as HAProxy does by default, and returns the status.
async fn readiness(address: Ipv4Addr) -> Option<u16> {
    let (mut stream, mut response) =
        (TcpStream::connect(format!("{address}:{HTTP_PORT}")).await.ok()?, String::new());
    stream.write_all(b"OPTIONS /.well-known/flux/ready HTTP/1.0\r\n\r\n").await.ok()?;
    stream.read_to_string(&mut response).await.ok()?;
    response.split(' ').nth(1)?.parse().ok()
}

pub(super) async fn statuses(operator: &Machine, of: &Machine) -> Vec<String> {
    let list = operator.json("instances").await;
    let own =
        list["instances"].as_array().into_iter().flatten().filter(|it| it["host"] == of.address.to_string());
    own.map(|it| text(&it["status"])).collect()
}

fn boot(host: &mut Machine) {
    host.start_node();
    host.start_balancer();
    host.start_service();
}

#[test]
fn drained_host_stays_out_of_service_through_a_reboot() {
    run(async {
        let (mut first, invitation) = Machine::first("drain", "").await;
        let [mut second, mut third] = ["second", "third"].map(|name| Machine::new("drain", name));
        first.install().await;
        first.start_balancer();
        first.start_service();
        eventually("the first copy is up", TIMEOUT, async || statuses(&first, &first).await == ["up"]).await;
        let refusal = first.ctl("hosts drain first").await;
        assert!(
            ["last ready copy of web", "0 of 1 voters"].iter().all(|it| refusal.err.contains(it)),
            "{refusal:?}"
        );
        refusal.fails(6, "the last balancer");
        for host in [&mut second, &mut third] {
            host.join(&invitation).await.ok();
            host.install().await;
            boot(host);
        }
        first.await_voters(3).await;
        for host in [&first, &second, &third] {
            host.ctl("hosts refresh").await.ok();
            eventually("the copy is up", TIMEOUT, async || statuses(&first, host).await == ["up"]).await;
        }
        let load = Load::start(second.address).await;
        assert_eq!(readiness(first.address).await, Some(200));

        second.ctl("hosts drain first --why kernel").await.ok();
        for command in ["hosts", "doctor"] {
            assert!(second.ctl(command).await.out.contains("kernel"), "{command}");
        }
        assert_eq!(readiness(first.address).await, Some(503));
        assert_eq!(statuses(&second, &first).await, ["maintenance"]);
        let members = second.json("cluster status").await;
        assert!(
            members["members"]
                .as_array()
                .unwrap()
                .iter()
                .any(|it| it["name"] == "first" && it["role"] == "follower")
        );
        assert!(second.ctl("doctor").await.out.contains("first has been drained since"));
        second.ctl("hosts drain third").await.fails(6, "1 of 3 voters");
        let id = format!("web-{}", first.address);
        let listed = second.ctl("instances web").await.ok().out;
        let id = listed.split_whitespace().find(|word| word.starts_with(&id)).expect("it is listed");
        second.ctl(&format!("up {id}")).await.fails(6, "its host is drained");
        second.ctl("hosts drain first").await.ok();

        first.kill().await;
        first.start_node();
        first.start_balancer();
        eventually("the balancer is back", TIMEOUT, async || readiness(first.address).await.is_some()).await;
        assert_eq!(readiness(first.address).await, Some(503));
        // The service comes back after the resume.
        second.ctl(&format!("deregister {id}")).await;
        // The command first waits for the roster entry of the killed balancer, which lasts for some seconds.
        eventually("the resume waits for the service", TIMEOUT, async || {
            let outcome = second.ctl("hosts resume first --deadline 3s").await;
            assert_eq!(outcome.code, 4, "{outcome:?}");
            outcome.err.contains("web")
        })
        .await;
        first.start_service();
        second.ctl("hosts resume first").await.ok();
        assert_eq!(
            (readiness(first.address).await, statuses(&second, &first).await),
            (Some(200), vec!["up".to_owned()])
        );

        second.ctl("hosts drain second --deadline 4s").await.fails(4, "visitors still send requests");
        second.ctl("hosts resume second").await.ok();
        load.end().await;
    });
}

#[test]
fn floating_address_follows_the_balancers_and_doctor_counts_its_holders() {
    run(async {
        let (mut first, _) = Machine::first("float", "").await;
        first.start_balancer();
        first
            .ctl(&format!("hosts float {}", first.address))
            .await
            .fails(6, "is the address of the host first");
        first.ctl("hosts float 192.0.2.1 --interface none0").await.fails(2, "no such interface");
        let takeover = ["hosts", "float", "192.0.2.1", "--interface", "lo", "--on-takeover", "echo 'a b'"];
        Outcome::of(first.command("").args(takeover)).await.ok();
        first.ctl("hosts float 192.0.2.1").await.ok();
        assert!(first.read("etc/flux/float/takeover").contains("a b"));
        Outcome::of(first.command("hosts float 192.0.2.1 --on-takeover").arg("")).await.ok();
        assert!(!first.read("etc/flux/float/keepalived.conf").contains("notify_master"));
        let reports = async |what: &str| first.ctl("doctor").await.out.contains(what);
        eventually("no holder", TIMEOUT, async || {
            reports("hears from holds the floating address 192.0.2.1").await
        })
        .await;

        let mut second = Machine::new("float", "second");
        second.join(&first.invite("--roles balancer").await).await.ok();
        second.start_balancer();
        first.ctl("hosts refresh").await.ok();
        let config = first.read("etc/flux/float/keepalived.conf");
        assert!(config.contains(&format!("unicast_peer {{\n        {}\n", second.address)), "{config}");
        second.ctl("hosts float 192.0.2.1 --interface lo").await.ok();
        // No keepalived runs here, so the balancers report on an address that both hosts have.
        for host in [&first, &second] {
            let config = host.read(BALANCER_FILE).replace("192.0.2.1", "127.0.0.1");
            fs::write(host.path(BALANCER_FILE), config).expect("the directory is writable");
        }
        eventually("two holders", TIMEOUT, async || {
            reports("several hosts hold the floating address 127.0.0.1").await
        })
        .await;
        second.ctl("hosts float --remove").await.ok();
        assert!(!fs::exists(second.path("etc/flux/float")).unwrap());
        eventually("one holder", TIMEOUT, async || {
            reports("first holds the floating address 127.0.0.1, and no other").await
        })
        .await;
    });
}

#[test]
fn drain_fails_a_load_balancers_checks_for_its_least_time() {
    run(async {
        let (mut first, _) = Machine::first("min_unready", "").await;
        first.start_balancer();
        let address = first.address;
        eventually("the balancer is ready", TIMEOUT, async || readiness(address).await == Some(200)).await;
        // Two backends check from one address, so many checks fail long before the load balancer has noticed.
        let checks = tokio::spawn(async move {
            for _ in 0..600 {
                tokio::join!(readiness(address), readiness(address));
                tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            }
        });
        first.ctl("hosts drain first --force --deadline 6s").await.fails(4, "has 35 s to notice the drain");
        first.ctl("hosts drain first --force --min-unready 1s --deadline 20s").await.ok();
        checks.abort();
    });
}

#[test]
fn drain_finds_instances_by_name_and_only_warns_of_the_last_worker() {
    run(async {
        let (first, _) = Machine::first("by_name", "").await;
        let mut second = Machine::new("by_name", "second");
        second.join(&first.invite("--roles services").await).await.ok();
        second.ctl(&format!("install beat --port none --host {} -- sleep 600", second.address)).await.ok();
        second.start_named_service("beat");
        eventually("the worker runs", TIMEOUT, async || first.ctl("services").await.out.contains("1/1"))
            .await;
        first.ctl("register pay --id named --url http://SECOND:9000 --ttl 5m").await.ok();
        first.ctl("hosts drain second").await.fails(6, "last ready copy of pay");

        first.ctl("register pay --id stray --url http://127.0.0.1:9 --ttl 5m").await.ok();
        let warnings = first.ctl("hosts drain second").await.ok().err;
        assert!(
            warnings.contains("stay in service: stray at") && warnings.contains("last worker of beat"),
            "{warnings}"
        );
        assert!(first.ctl("instances pay").await.out.contains("maintenance"));
        first.ctl("hosts resume second").await.ok();
        assert!(!first.ctl("instances pay").await.out.contains("maintenance"));
    });
}
