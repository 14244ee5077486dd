//! Calls between services: the listener of a host, the role `internal`, `--uses` and `--grant`.

use std::{fs, os::unix::fs::PermissionsExt};

use hyper::Method;

use super::machine::{HTTP_PORT, Machine, Outcome, SITE};
use crate::support::{TIMEOUT, eventually, request, run};

#[test]
fn host_with_the_role_internal_calls_a_service_of_another() {
    run(async {
        let (mut first, _) = Machine::first("calls", "").await;
        let mut caller = Machine::new("calls", "caller");
        caller.join(&first.invite("--roles services,internal --service shop,web").await).await.ok();
        caller.start_balancer();
        assert!(!caller.path("etc/flux/balancer/seal.key").exists());
        assert_eq!(caller.read("etc/flux/balancer.yaml").matches("address:").count(), 1);

        caller.ctl("install shop --grant operate:web -- shop").await.fails(2, "only read");
        caller.ctl("install shop --grant read:pay -- shop").await.fails(6, "and not read:pay");
        caller.ctl("install shop --uses a-b,a.b -- shop").await.fails(2, "A_B_URL");
        let err =
            caller.ctl("install shop --uses web --env WEB_ADDR=own --grant read:web -- shop").await.ok().err;
        assert!(err.contains("web is not internal"), "{err}");
        let tokens = first.ctl("token list").await.ok().out;
        let row = |start: &str| tokens.lines().find(|row| row.starts_with(start)).expect("the token exists");
        assert!(
            row("shop.caller").contains("read:web") && !row("balancer.caller").contains("certificates"),
            "{tokens}"
        );

        let mut install =
            first.command(&format!("install web --internal --host {} -- python3", first.address));
        Outcome::of(install.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/deploys/server.py")))
            .await
            .ok();
        first.start_service();
        let url = format!("http://{}:7090/web", caller.address);
        let variables = caller.ctl("exec shop -- printenv WEB_URL WEB_ADDR WEB_AUTHORITY").await.ok().out;
        assert_eq!(variables, format!("{url}\nown\nweb.internal\n"));
        eventually("the call succeeds", TIMEOUT, async || {
            matches!(request(Method::GET, &url, None).await, Ok((200, _)))
        })
        .await;

        for line in ["service set web --route web.internal", "install web --route web.internal -- python3"] {
            first.ctl(line).await.fails(6, "the public would reach it by these routes: web.internal/");
        }
        first.ctl("service set web --route web.internal --allow-public").await.ok();
        assert!(first.ctl("doctor").await.out.contains("looks internal"));
    });
}

#[test]
fn network_of_containers_gets_a_listener_for_its_subnet() {
    run(async {
        let machine = Machine::new("calls_bridge", "host");
        machine.init("").await;
        let engine = machine.home.join("engine");
        let script = r#"#!/bin/sh
case $3 in
bridge) echo '[{"Driver": "bridge", "IPAM": {"Config": [{"Subnet": "fd00::/64"}, {"Subnet": "172.29.0.0/16"}]}}]' ;;
pods) echo '[{"driver": "bridge", "subnets": [{"subnet": "10.89.0.0/24", "gateway": "10.89.0.9"}]}]' ;;
lan) echo '[{"driver": "macvlan", "subnets": [{"subnet": "10.1.0.0/24"}]}]' ;;
esac"#;
        fs::write(&engine, script).expect("the directory is writable");
        fs::set_permissions(&engine, fs::Permissions::from_mode(0o755)).expect("the file is ours");
        let ctl = async |line: &str| Outcome::of(machine.command(line).arg("--engine").arg(&engine)).await;
        ctl("install shop --image shop --uses pay").await.ok();
        ctl("hosts internal --network bridge").await.ok();
        ctl("hosts internal --network pods").await.ok();
        ctl("hosts internal --network lan").await.fails(6, "no IPv4 bridge");
        let config = machine.read("etc/flux/balancer.yaml");
        let listed = Vec::from_iter(config.lines().filter(|line| line.contains("allow")));
        let expected = [
            r#"  - { address: "172.29.0.1:7090", internal: true, allow: [172.29.0.0/16] }"#,
            r#"  - { address: "10.89.0.9:7090", internal: true, allow: [10.89.0.0/24] }"#,
        ];
        assert_eq!(listed, expected);
        Outcome::of(&mut machine.server("balancer", "check")).await.ok();
    });
}

#[test]
fn tcp_port_needs_its_grant_and_gives_callers_a_host_and_a_port() {
    run(async {
        let (first, _) = Machine::first("calls_tcp", "").await;
        let mut limited = Machine::new("calls_tcp", "limited");
        limited.join(&first.invite("--roles services,internal --service shop,cache").await).await.ok();
        limited.start_balancer();
        let port = testkit::ports::free_address().port();
        let install = format!("install cache --internal --tcp-port {port} -- cache");
        limited.ctl(&install).await.fails(6, "may not open a port on every host");
        first.ctl("register cache --host 127.0.0.1 --port 1 --health-check tcp --ttl 10m").await.ok();
        first.ctl("service set cache --internal").await.ok();
        let err = limited.ctl("install shop --uses cache -- shop").await.ok().err;
        assert!(err.contains("cache has only a TCP health check and no TCP port"), "{err}");

        first.ctl(&install).await.ok();
        limited.ctl(&install).await.ok();
        let token = first.read("etc/flux/services/cache.token");
        let set = |flags: &str| format!("--token {token} service set cache {flags}");
        first.ctl(&set("--tcp-port 2000")).await.fails(5, "lacks the grant tcp-port:2000");
        first.ctl(&set("--retry none")).await.fails(5, "lacks the grant operate:cache");

        let expected = format!("{0}\n{port}\n{0}:{port}\n", limited.address);
        let print = "exec shop -- printenv CACHE_HOST CACHE_PORT CACHE_ADDR";
        eventually("the balancer knows the port", TIMEOUT, async || limited.ctl(print).await.out == expected)
            .await;
        assert!(!limited.ctl("exec shop -- printenv").await.ok().out.contains("CACHE_URL"));
        limited.kill().await;
        assert_eq!(limited.ctl(print).await.ok().out, expected, "the port is remembered");
    });
}

/// The supervisor learns the route's timeout from the balancers, with only the token of its service.
#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
fn restart_gives_a_public_request_the_timeout_of_its_route() {
    run(async {
        let (mut host, _) = Machine::first("route_timeout", "").await;
        host.start_balancer();
        host.install_with(&["--route-timeout", "2m"]).await;
        host.start_service();
        let post = async |milliseconds: u32| {
            let url = format!("http://{}:{HTTP_PORT}/{milliseconds}", host.address);
            let request = testkit::http::request("POST", &url, &[("host", SITE)], "");
            let reply = testkit::http::Client::new(false).try_send(request, 3 * TIMEOUT).await;
            reply.is_ok_and(|reply| reply.status == 200)
        };
        eventually("the site serves", TIMEOUT, async || post(0).await).await;
        let _restart = host.command("restart web --hold 1s").spawn().unwrap();
        assert!(post(45_000).await, "{}", host.log("web"));
        assert!(host.log("web").contains("draining"), "{}", host.log("web"));
    });
}
