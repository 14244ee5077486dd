//! What an invitation admits, and what it does not.

use std::{fs, net::TcpListener, os::unix::fs::PermissionsExt};

use flux_tls::issue::{Authority, CA_LIFETIME};
use serde_json::json;
use testkit::http::{self, Client};

use super::machine::{HTTP_PORT, Machine, Outcome, SITE, text};
use crate::support::{TIMEOUT, eventually, fresh_dir, own_address, run};

#[test]
fn bad_invitations_give_clear_errors_and_leave_nothing_behind() {
    run(async {
        let (mut first, valid) = Machine::first("bad", "").await;
        let (expired, used) = (first.invite("--expires 1s").await, first.invite("--roles services").await);
        let revoked = first.json("invite").await;
        first.ctl(&format!("hosts revoke {}", text(&revoked["id"]))).await.ok();
        first.ctl("hosts revoke 0123456789ab").await.fails(3, "there is no invitation");
        let member = Machine::new("bad", "member");
        member.join(&used).await.ok();
        let unused = async || first.json("hosts").await["invitations"].take();
        eventually("only the first invitation is left", TIMEOUT, async || {
            unused().await.as_array().is_some_and(|list| list.len() == 1)
        })
        .await;

        let new = Machine::new("bad", "new");
        let mistyped =
            format!("{}{}{}", &valid[..60], if &valid[60..61] == "A" { "B" } else { "A" }, &valid[61..]);
        for (invitation, code, message) in [
            (&*expired, 6, "has expired"),
            (&used, 6, "has already been used"),
            (&text(&revoked["invitation"]), 6, "has been revoked"),
            (&mistyped, 2, "mistyped"),
            (&valid[..valid.len() - 5], 2, "incomplete"),
        ] {
            let outcome = new.join(invitation).await;
            assert!(!outcome.err.contains(&invitation[20..]), "{outcome:?}");
            outcome.fails(code, message);
            assert!(!new.root.exists(), "{message}");
        }
        new.ctl(&format!("join {valid} --name member --address {}", new.address))
            .await
            .fails(6, "already has the host member");
        let busy = TcpListener::bind((new.address, 7091)).expect("the port is free");
        new.join(&valid).await.fails(6, "port 7091 is in use");
        drop(busy);
        assert!(!new.root.exists());
        assert_eq!(unused().await[0]["used"], 0);

        // A failure after the cluster has admitted the host.
        fs::create_dir_all(new.path("etc/flux/balancer/admin.token")).expect("the directory is writable");
        for roles in ["balancer", "node,balancer"] {
            new.join(&first.invite(&format!("--roles {roles}")).await).await.fails(1, "admin.token");
            assert!(super::files(&new.root).is_empty());
            assert_eq!(first.json("hosts").await["hosts"].as_array().map(Vec::len), Some(2));
        }
        fs::remove_dir_all(&new.root).expect("the directory is writable");

        // Another cluster at the same address.
        first.kill().await;
        new.ctl(&format!("join {valid}")).await.fails(4, "cannot reach a node");
        let mut other = Machine::new("bad", "other");
        other.address = first.address;
        let foreign = other.init("").await;
        other.start_node();
        other.await_voters(1).await;
        new.join(&valid).await.fails(6, "another CA");
        assert!(!new.root.exists() && !other.log("audit").contains("join_host"));
        member.join(&foreign).await.fails(6, "already belongs to another cluster");
    });
}

#[test]
fn host_gets_only_the_roles_services_and_routes_of_its_invitation() {
    run(async {
        let (first, _) = Machine::first("roles", "").await;
        let (worker, edge) = (Machine::new("roles", "worker"), Machine::new("roles", "edge"));
        worker
            .join(&first.invite("--roles services --service shop-* --route *.example.com").await)
            .await
            .ok();
        edge.join(&first.invite("--roles balancer").await).await.ok();
        for (machine, has_sealing_key) in [(&worker, false), (&edge, true)] {
            let contents: Vec<u8> =
                super::files(&machine.root).into_iter().flat_map(|(_, bytes)| bytes).collect();
            let has = |file: &str| String::from_utf8_lossy(&contents).contains(first.read(file).trim());
            assert!(!has("etc/flux/registry/root.token") && !has("etc/flux/registry/ca-key.pem"));
            assert_eq!(has("etc/flux/balancer/seal.key"), has_sealing_key);
            for denied in [
                "invite",
                "hosts remove first",
                "token create x --grant admin",
                "register shop-web --url http://127.0.0.1:1",
            ] {
                machine.ctl(denied).await.fails(5, "lacks the grant");
            }
        }
        edge.ctl("install shop-web -- true").await.fails(6, "lacks the role services");
        // The registry decides, whatever the host's own record says.
        let record = edge.read("etc/flux/host.json").replace("\"balancer\"", "\"services\"");
        fs::write(edge.path("etc/flux/host.json"), record).expect("the file is writable");
        edge.ctl("install shop-web -- true").await.fails(6, "host edge lacks the role services");
        worker.ctl("install pay -- true").await.fails(6, "may install only shop-*");
        worker
            .ctl("install shop-web --route example.org -- true")
            .await
            .fails(6, "may route only *.example.com");
        worker.ctl("install shop-web --route /api -- true").await.fails(6, "may route only");
        assert!(super::files(&worker.path("etc/flux/services")).is_empty());

        let whoami = async |token: &str| first.ctl(&format!("-o json whoami --token {token}")).await;
        let token = || worker.read("etc/flux/services/shop-web.token");
        worker.ctl("install shop-web --route a.example.com -- true").await.ok();
        let old = token();
        assert_eq!(whoami(&old).await.json()["grants"], json!(["register:shop-web", "route:a.example.com"]));
        let env = worker.path("etc/flux/services/shop-web.env");
        fs::write(&env, worker.read("etc/flux/services/shop-web.env") + "OWN=1\n")
            .expect("the file is writable");
        worker.ctl("install shop-web --route a.example.com -- false").await.ok();
        assert_eq!(token(), old);
        assert!(worker.read("etc/flux/services/shop-web.env").ends_with("\nOWN=1\n"));
        worker.ctl("install shop-web --route b.example.com -- true").await.ok();
        whoami(&old).await.fails(5, "revoked");
        let new = token();

        // What the unit would refuse or ignore fails here, and changes nothing.
        let before = super::files(&worker.root);
        first.ctl("service set pay --route pay.example.com").await.ok();
        first.ctl("service set shop-web --route b.example.com").await.ok();
        for (flags, code, message) in [
            ("--route pay.example.com", 6, "belongs to the service pay"),
            ("--route b.example.com --policy office", 6, "exists with other options"),
            ("--route b..example.com:x", 2, "invalid --route"),
            ("--version ../v1", 2, "invalid --version"),
            ("--version v1 --id one", 2, "cannot be used with"),
        ] {
            worker.ctl(&format!("install shop-web {flags} -- true")).await.fails(code, message);
            assert!(super::files(&worker.root) == before, "{flags}");
        }
        assert_eq!(first.ctl("token list").await.ok().out.matches("shop-web.worker.").count(), 1);
        assert_eq!(worker.json("uninstall shop-web").await["state"], "removed");
        assert_eq!(worker.json("uninstall shop-web").await["state"], "not installed");
        whoami(&new).await.fails(5, "revoked");
        assert_eq!(worker.read("etc/flux/services/shop-web.env"), "OWN=1\n");
        worker.ctl("uninstall shop-web --delete-variables").await.ok();
        assert!(super::files(&worker.path("etc/flux/services")).is_empty());
    });
}

#[test]
fn consul_port_passes_to_a_new_node_and_moves_with_its_host() {
    run(async {
        let (first, invitation) = Machine::first("consul", "--consul").await;
        first.ctl("init --consul 8501").await.fails(6, "with --consul 8500");
        let second = Machine::new("consul", "second");
        let taken = TcpListener::bind((second.address, 8500)).expect("the port is free");
        second.join(&invitation).await.fails(6, "Consul's API needs");
        drop(taken);
        second.join(&invitation).await.ok();
        let moved = own_address();
        first.ctl(&format!("hosts address {moved}")).await.ok();
        for (machine, address) in [(&first, moved), (&second, second.address)] {
            let config = machine.read("etc/flux/registry-node.yaml");
            assert!(config.contains(&format!("\nconsul: {address}:8500\nrunChecks: true\n")), "{config}");
        }
    });
}

#[test]
fn new_balancer_takes_over_the_settings_of_automatic_certificates() {
    run(async {
        let authority = fresh_dir("hosts_acme_authority");
        Authority::create(&authority, CA_LIFETIME).expect("a CA");
        let ca = authority.join("ca.pem");
        let flags = format!(
            "--acme-email ops@example.com --acme-directory https://127.0.0.1:1/dir --acme-ca-file {}",
            ca.display()
        );
        let (first, invitation) = Machine::first("acme", &flags).await;
        let (second, third) = (Machine::new("acme", "second"), Machine::new("acme", "third"));
        second.join(&invitation).await.ok();
        third.join(&first.invite("--roles balancer").await).await.ok();
        for machine in [&first, &second, &third] {
            Outcome::of(&mut machine.server("balancer", "check")).await.ok();
            let config = machine.read("etc/flux/balancer.yaml");
            assert!(
                config.contains("ops@example.com") && config.contains(&format!("{}:443", machine.address)),
                "{config}"
            );
            assert_eq!(
                machine.read("etc/flux/balancer/acme-ca"),
                fs::read_to_string(&ca).expect("the CA exists")
            );
            assert_eq!(machine.read("etc/flux/balancer/seal.key"), first.read("etc/flux/balancer/seal.key"));
        }
        assert!(!first.ctl("invite").await.ok().err.contains("warning"));
        let edited = first.read("etc/flux/balancer.yaml") + "maxBodyBytes: 1MiB\n";
        fs::write(first.path("etc/flux/balancer.yaml"), edited).expect("the file is writable");
        let warning = first.ctl("invite").await.ok().err;
        assert!(warning.contains("maxBodyBytes"), "{warning}");
        // A machine without the sealing key cannot invite a balancer.
        let remote = |line: &str| {
            let mut command =
                second.user_command(&format!("{line} --endpoints {}:8081 --ca-file", first.address));
            command
                .arg(first.path("etc/flux/ca.pem"))
                .arg("--token-file")
                .arg(first.path("etc/flux/registry/root.token"));
            command
        };
        Outcome::of(&mut remote("invite")).await.fails(6, "on a host with a balancer");
        Outcome::of(&mut remote("invite --roles services")).await.ok();
    });
}

#[test]
fn missing_dns_hook_fails_join_before_it_uses_the_invitation() {
    run(async {
        let flags = "--acme-email ops@example.com --acme-directory https://127.0.0.1:1/dir";
        let (first, _) = Machine::first("hook", flags).await;
        let new = Machine::new("hook", "new");
        let (hook, config) = (new.home.join("hook"), first.read("etc/flux/balancer.yaml"));
        let mut invitation = String::new();
        for value in [json!("no-such-dns-hook"), json!("./hook"), json!([hook, "argument"])] {
            let edited = config.replace("\nacme:\n", &format!("\nacme:\n  dnsHook: {value}\n"));
            fs::write(first.path("etc/flux/balancer.yaml"), edited).expect("the file is writable");
            invitation = first.invite("--roles balancer").await;
            new.join(&invitation).await.fails(6, "acme.dnsHook");
            assert!(!new.root.exists(), "{value}");
        }
        let worker = Machine::new("hook", "worker");
        worker.join(&first.invite("--roles services").await).await.ok();

        fs::write(&hook, "#!/bin/sh\n").expect("the directory is writable");
        new.join(&invitation).await.fails(6, "acme.dnsHook");
        fs::set_permissions(&hook, fs::Permissions::from_mode(0o755)).expect("the file exists");
        new.join(&invitation).await.ok();
        Outcome::of(&mut new.server("balancer", "check")).await.ok();
    });
}

#[test]
fn new_balancer_takes_over_the_policies_unless_they_are_too_large() {
    const SETTINGS: &str = "trustedProxies: [127.0.0.0/8]
policies:
  office: { deny: [192.0.2.1], basicAuth: { usersFile: ann } }
  staff: { basicAuth: { usersFile: bob } }
  sso: { forwardAuth: { service: auth, path: /, timeout: 2s } }";
    run(async {
        let (first, _) = Machine::first("policies", "").await;
        let write = |name: &str, contents: String| {
            fs::write(first.path("etc/flux").join(name), contents).expect("the directory is writable");
        };
        let user = |name: &str| format!("{name}:$2y$05${}\n", ".".repeat(53));
        write("ann", user("ann"));
        write("bob", user("bob"));
        write("balancer.yaml", first.read("etc/flux/balancer.yaml") + SETTINGS);
        first.ctl(&format!("service set web --route {SITE} --policy office")).await.ok();

        let mut second = Machine::new("policies", "second");
        let invited = first.ctl("invite --roles balancer").await.ok();
        assert!(!invited.err.contains("warning"), "{invited:?}");
        second.join(&invited.out).await.ok();
        for (policy, name) in [("office", "ann"), ("staff", "bob")] {
            let file = format!("etc/flux/balancer/{policy}.htpasswd");
            assert_eq!(second.read(&file), user(name));
            let mode = fs::metadata(second.path(&file)).expect("the file exists").permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
        second.start_balancer();
        let url = format!("http://{}:{HTTP_PORT}/", second.address);
        for (client, status) in [("192.0.2.1", 403_u16), ("192.0.2.2", 401)] {
            eventually(&format!("{client} gets {status}"), TIMEOUT, async || {
                let request = http::request("GET", &url, &[("host", SITE), ("x-forwarded-for", client)], "");
                Client::new(false).try_send(request, TIMEOUT).await.is_ok_and(|reply| reply.status == status)
            })
            .await;
        }

        write("bob", (0..400).map(|number| user(&format!("user{number}"))).collect());
        let third = Machine::new("policies", "third");
        let invited = first.ctl("invite --roles balancer").await.ok();
        assert!(invited.err.contains("policies") && invited.err.contains("24 KiB"), "{invited:?}");
        third.join(&invited.out).await.ok();
        assert!(!third.read("etc/flux/balancer.yaml").contains("\npolicies:"));
    });
}
