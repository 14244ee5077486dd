//! What the commands say about settings that they do not apply.

use std::fs;

use super::machine::Machine;
use crate::support::run;

const CONFIG: &str = "etc/flux/balancer.yaml";

#[test]
fn invite_and_doctor_name_what_differs_from_a_new_balancer() {
    run(async {
        let (first, _) = Machine::first("differences", "").await;
        let written = first.read(CONFIG);
        assert!(!first.ctl("doctor").await.out.contains("hide-metrics"));
        fs::write(
            first.path(CONFIG),
            format!("{written}strategy: adaptive\nqueue: {{ size: 100, timeout: 1s }}\n"),
        )
        .expect("the file is writable");
        assert!(!first.ctl("invite --roles balancer").await.ok().err.contains("lacks them"));
        for (old, new, key) in [
            ("registryRoutes:", "strategy: random\nregistryRoutes:", "strategy"),
            ("respond: { status: 404 }", "service: web\n    policy: office", "routes"),
            (
                "listeners:",
                "listeners:\n  - { address: '127.0.0.1:5432', tcp: { service: db } }",
                "listeners",
            ),
            ("  # For calls", "    proxyProtocol: true\n  # For calls", "listeners"),
            ("registryRoutes: true", "", "registryRoutes"),
            ("{ exact: /metrics }", "/metrics", "routes"),
        ] {
            fs::write(first.path(CONFIG), written.replace(old, new)).expect("the file is writable");
            let invited = first.ctl("invite --roles balancer").await.ok();
            assert!(invited.err.contains(&format!("lacks them: {key}\n")), "{new}: {invited:?}");
        }
        assert!(first.ctl("doctor").await.out.contains("hide-metrics"));
    });
}

#[test]
fn init_and_install_name_unused_flags_and_open_ports() {
    run(async {
        let machine = Machine::new("unused_flags", "first");
        let init = format!("init {} --https-port 18443", machine.flags());
        for (line, warning) in [
            (init.as_str(), "--https-port has no effect"),
            ("install web --port 8000 --version v1 -- server {version}", "without --follow"),
            ("install web --follow --state-dir /srv/state -- server", "--state-dir has no effect"),
            (
                "install web --image shop --container-port 80 -- --network host",
                "--container-port has no effect",
            ),
            ("install web --image shop --version v1", "every version starts the same program"),
            ("install web --image shop --host 203.0.113.7", "published on all addresses"),
        ] {
            let done = machine.ctl(line).await.ok();
            assert!(done.err.contains(warning), "{line}: {done:?}");
        }
        let done = machine.ctl("install web --image shop:{version} --version v1").await.ok();
        assert!(!done.err.contains("warning"), "{done:?}");
        machine.ctl("install web --image shop -- --detach").await.fails(2, "--detach cannot be used");
    });
}

#[test]
fn install_does_not_publish_a_protected_path() {
    run(async {
        let (host, _) = Machine::first("protected_path", "").await;
        host.ctl("service set api --route a.test").await.ok();
        host.ctl("service set api --add --route a.test/admin --policy office").await.ok();
        host.ctl("install api --route a.test -- true").await.ok();
        host.ctl("install api --route a.test --route b.test -- true").await.fails(6, "--allow-public");
        host.ctl("service set api --route none").await.ok();
        host.ctl("install api --route a.test -- true").await.fails(6, "had the policy office");
        host.ctl("service set api --add --route a.test/admin --policy office").await.ok();
        host.ctl("install api --route a.test -- true").await.ok();
    });
}
