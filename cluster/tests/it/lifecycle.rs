//! Tests of the command line: starting, controlling and stopping clusters, and cleaning up afterwards.

use std::{collections::BTreeSet, net::TcpListener, path::Path, process::Stdio, time::Duration};

use cluster::{Pid, Role};
use nix::sys::signal::Signal;

use crate::{
    shell::{Shell, all_gone, pids, signal, up},
    support::{TIMEOUT, eventually, get_json, run},
};

async fn rotates_over(balancer: &str, backends: usize) {
    let mut seen = BTreeSet::new();
    for _ in 0..2 * backends {
        let answer = get_json(&format!("{balancer}/")).await.expect("the request succeeds");
        seen.insert(answer["instance"].as_str().expect("an id").to_owned());
    }
    assert_eq!(seen.len(), backends, "{seen:?}");
}

#[test]
fn up_starts_a_cluster_and_ctrl_c_cleans_up() {
    run(async {
        let shell = Shell::new("up_and_ctrl_c");
        let (mut child, text) = up(&shell, "up --host HOST --free-ports").await;
        // On a busy machine another election may be under way.
        let status = eventually("one node leads", TIMEOUT, async || {
            let status = shell.status("").await;
            (status.leaders().count() == 1).then_some(status)
        })
        .await;
        assert_eq!((status.nodes.len(), status.balancers.len(), status.backends.len()), (3, 2, 3));
        assert!(status.nodes.iter().all(|node| node.role != Role::Down && node.revision > 0), "{status:?}");
        assert!(status.balancers.iter().all(|balancer| balancer.ready_endpoints == 3), "{status:?}");
        for url in status
            .nodes
            .iter()
            .map(|node| &node.rest)
            .chain(status.backends.iter().map(|backend| &backend.url))
        {
            assert!(text.contains(url.as_str()), "{url} is not in\n{text}");
        }
        for balancer in &status.balancers {
            rotates_over(&balancer.http, 3).await;
        }
        let pids = pids(&status);
        assert_eq!(pids.len(), 8);
        signal(&child, Signal::SIGINT);
        let ended = tokio::time::timeout(2 * TIMEOUT, child.wait())
            .await
            .expect("the process exits in time")
            .expect("the child belongs to this test");
        assert!(ended.success(), "{ended}");
        assert!(pids.iter().all(|pid| !pid.is_running()), "a process is still running");
        assert_eq!(temporary_dirs(&shell.home), 0, "the temporary directory was not removed");
        assert!(shell.fails("status").await.contains("no running cluster found"));
    });
}

fn temporary_dirs(home: &Path) -> usize {
    let entries = std::fs::read_dir(home).expect("the test directory is accessible").flatten();
    entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("flux-cluster-")).count()
}

#[test]
fn cluster_exits_with_a_killed_owner_and_can_be_restarted() {
    run(async {
        let shell = Shell::new("killed_supervisor");
        let dir = "--dir state";
        let (mut child, _) =
            up(&shell, &format!("{dir} up --host HOST --nodes 1 --balancers 1 --backends 1")).await;
        let before = shell.status(dir).await;
        assert!(shell.fails(&format!("{dir} up")).await.contains("already running"));
        // A paused process cannot read the lifeline, but must exit too.
        shell.ok(&format!("{dir} pause backend-1")).await;
        child.kill().await.expect("the child belongs to this test");
        all_gone(&pids(&before)).await;

        let refused = shell.fails(&format!("{dir} up --nodes 3")).await;
        assert!(refused.contains("1 node, 1 balancer and 1 backend"), "{refused}");
        let (mut child, _) = up(&shell, &format!("{dir} up")).await;
        let after = shell.status(dir).await;
        assert_eq!(after.nodes[0].rest, before.nodes[0].rest, "the ports changed");
        assert!(after.nodes[0].revision > before.nodes[0].revision, "the node lost its data: {after:?}");
        signal(&child, Signal::SIGTERM);
        child.wait().await.expect("the child belongs to this test");
        assert!(pids(&after).is_empty(), "a process is still running");
        assert!(shell.home.join("state/cluster.json").exists(), "the --dir directory was removed");
    });
}

/// Commit 2682011 wrote `released_cluster.json`, by `up --detach --host 127.0.0.78` with one process of each kind and
/// then `down`. Only the paths of the directory and the executable were replaced.
#[test]
fn cluster_stored_by_the_release_starts_again() {
    run(async {
        let shell = Shell::new("released_cluster");
        let dir = shell.home.join("kept");
        let stored = include_str!("released_cluster.json")
            .replace("@DIR@", &dir.to_string_lossy())
            .replace("127.0.0.78", &shell.host.to_string());
        std::fs::create_dir(&dir).expect("the directory is writable");
        std::fs::write(dir.join("cluster.json"), stored).expect("the directory is writable");
        shell.ok("--dir kept up --detach").await;
        let status = shell.status("--dir kept").await;
        let running = pids(&status).len();
        shell.ok("--dir kept down").await;
        assert_eq!((status.nodes.len(), status.balancers.len(), status.backends.len()), (1, 1, 1));
        assert_eq!(running, 3);
        assert_eq!(status.balancers[0].http, format!("http://{}:8080", shell.host));

        // `--adapters` adds the adapters on their usual ports, and the directory keeps them.
        let host = shell.host;
        let expected = [format!("http://{host}:8500"), format!("http://{host}:8761"), format!("{host}:8600")];
        for line in ["--dir kept up --adapters --detach", "--dir kept up --detach"] {
            let text = shell.ok(line).await;
            let json = shell.ok("--dir kept status -o json").await;
            let services = get_json(&format!("{}/v1/catalog/services", expected[0])).await;
            shell.ok("--dir kept down").await;
            let node = &serde_json::from_str::<serde_json::Value>(&json).expect("JSON")["nodes"][0];
            for (name, address) in ["consul", "eureka", "dns"].into_iter().zip(&expected) {
                assert!(node[name] == **address && text.contains(address), "{address}:\n{json}\n{text}");
            }
            assert!(services.as_ref().is_ok_and(|services| services["hello"].is_array()), "{services:?}");
        }
    });
}

#[test]
fn detached_cluster_is_controlled_by_process_name() {
    run(async {
        let shell = Shell::new("detached");
        let text = shell.ok("up --detach --host HOST --balancers 1 --backends 2").await;
        assert!(text.contains("down"), "{text}");
        let status = shell.status("").await;

        let killed = shell.ok("kill leader").await;
        let old_leader = killed.strip_suffix(" killed\n").expect("the output names the process");
        let now = shell.status("").await;
        let node = now.nodes.iter().find(|node| node.name == old_leader).expect("the node is listed");
        assert_eq!((node.pid, node.role, node.revision), (None, Role::Down, 0));
        assert!(shell.fails(&format!("kill {old_leader}")).await.contains(&format!("start {old_leader}")));
        assert_eq!(shell.ok(&format!("start {old_leader}")).await, format!("{old_leader} ready\n"));
        assert!(shell.fails(&format!("start {old_leader}")).await.contains("already running"));
        let added = format!("backend-3 ready at http://{}:", shell.host);
        assert!(shell.ok("add backend").await.starts_with(&added));

        let cut_off = shell.ok("partition leader").await;
        let (cut_off, _) = cut_off.split_once(" partitioned").expect("the output names the node");
        eventually("another node leads", TIMEOUT, async || {
            let status = shell.status("").await;
            status.leaders().any(|node| node.name != cut_off).then_some(())
        })
        .await;
        assert_eq!(shell.ok("heal").await, "partition removed; all nodes are connected\n");
        eventually("one node leads", TIMEOUT, async || {
            let status = shell.status("").await;
            (status.leaders().count() == 1).then_some(())
        })
        .await;

        shell.ok("pause lb-1").await;
        assert_eq!(shell.status("").await.balancers[0].ready_endpoints, 0);
        shell.ok("resume lb-1").await;
        assert_eq!(shell.ok("stop backend-1 backend-2").await.lines().count(), 2);
        eventually("only the new backend is in rotation", TIMEOUT, async || {
            let status = shell.status("").await;
            (status.balancers[0].ready_endpoints == 1).then_some(())
        })
        .await;
        rotates_over(&status.balancers[0].http, 1).await;

        let load = shell.ok("load --seconds 1").await;
        assert!(load.contains(" requests, p50 ") && load.contains(" writes, p50 "), "{load}");
        let written = format!("{}/v1/instances/load-0", status.nodes[0].rest);
        eventually("the writes of `load` are visible", TIMEOUT, async || get_json(&written).await.ok()).await;

        assert!(shell.ok("status").await.contains("backend-3"));
        assert!(!shell.ok("logs node-1 -n 5").await.is_empty());
        assert!(shell.fails("logs node-9").await.contains("node-1, node-2, node-3"));
        let pids = pids(&shell.status("").await);
        assert_eq!(shell.ok("down").await, "all processes stopped\n");
        assert!(pids.iter().all(|pid| !pid.is_running()), "a process is still running");
        assert_eq!(temporary_dirs(&shell.home), 0, "the temporary directory was not removed");
    });
}

/// Returns the pids recorded in a `cluster.json`.
fn runs(file: &Path) -> Vec<Pid> {
    let Ok(bytes) = std::fs::read(file) else { return Vec::new() };
    let state: serde_json::Value = serde_json::from_slice(&bytes).expect("the file is replaced atomically");
    let processes = state["processes"].as_array().expect("processes").iter();
    processes
        .filter_map(|process| serde_json::from_value(process["run"].clone()).expect("a pid or null"))
        .collect()
}

#[test]
fn interrupted_detached_launch_stops_all_processes() {
    run(async {
        let shell = Shell::new("interrupted_detached");
        // No route leads to the backends, so the launch waits until it is interrupted.
        let nowhere = shell.home.join("nowhere.yaml");
        std::fs::write(&nowhere, "routes:\n- service: unused\n").expect("the test directory is accessible");
        let mut command = shell.command("--dir state up --detach --host HOST");
        command.env("BALANCER_CONFIG", &nowhere);
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary runs");
        let file = shell.home.join("state/cluster.json");
        eventually("a process has started", TIMEOUT, async || (!runs(&file).is_empty()).then_some(())).await;
        let meanwhile = shell.fails("--dir state up --detach").await;
        assert!(meanwhile.contains("already running"), "{meanwhile}");
        signal(&child, Signal::SIGINT);
        let ended =
            tokio::time::timeout(TIMEOUT, child.wait_with_output()).await.expect("the process exits in time");
        let text = String::from_utf8(ended.expect("the child belongs to this test").stderr).expect("text");
        assert!(text.contains("all processes were stopped"), "{text}");
        let runs = runs(&file);
        assert!(!runs.is_empty() && runs.iter().all(|pid| !pid.is_running()), "{runs:?}");
        assert!(shell.fails("status").await.contains("no running cluster found"));
    });
}

#[test]
fn only_one_of_two_concurrent_launches_succeeds() {
    run(async {
        let shell = Shell::new("two_launches");
        let line = "--dir state up --detach --host HOST --nodes 1 --balancers 0 --backends 0";
        let (one, two) = tokio::join!(shell.run(line), shell.run(line));
        let refused = if one.status.success() { &two } else { &one };
        assert!(one.status.success() != two.status.success(), "{one:?}\n{two:?}");
        let text = String::from_utf8_lossy(&refused.stderr);
        assert!(text.contains("already running"), "{text}");
        assert_eq!(shell.status("--dir state").await.leaders().count(), 1);
        shell.ok("--dir state down").await;
    });
}

#[test]
fn launch_succeeds_if_the_recent_list_is_unwritable() {
    run(async {
        let shell = Shell::new("not_noted");
        // Put a directory in place of the list.
        std::fs::create_dir_all(shell.home.join("flux-cluster/clusters"))
            .expect("the test directory is accessible");
        let line = "--dir state up --detach --host HOST --nodes 1 --balancers 0 --backends 0";
        let output = shell.run(line).await;
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && text.contains("select it with --dir"), "{text}");
        assert_eq!(shell.status("--dir state").await.leaders().count(), 1);
        shell.ok("--dir state down").await;
    });
}

#[test]
fn strict_ports_fail_before_any_process_starts() {
    run(async {
        let shell = Shell::new("strict_ports");
        // If this fails, another process has the port on all addresses, which has the same effect.
        let _taken = TcpListener::bind((shell.host, 8081));
        let text = shell.fails("up --host HOST --strict-ports").await;
        assert!(text.contains("port 8081") && text.contains("node-1 rest"), "{text}");
        assert_eq!(temporary_dirs(&shell.home), 0, "the temporary directory was not removed");
    });
}

#[test]
fn unusable_address_is_rejected_before_any_process_starts() {
    run(async {
        let shell = Shell::new("no_address");
        // A documentation address (RFC 5737) and the wildcard address.
        for host in ["192.0.2.1", "0.0.0.0"] {
            let text = shell.fails(&format!("up --host {host}")).await;
            assert!(text.contains(&format!("{host} is not an address of this machine")), "{text}");
        }
        assert_eq!(temporary_dirs(&shell.home), 0, "the temporary directory was not removed");
    });
}

#[test]
fn failed_start_shows_the_log_and_stops_all_processes() {
    run(async {
        let shell = Shell::new("cannot_start");
        let text = shell.fails("--dir state up --host HOST --nodes 1 --strategy upside_down").await;
        // Both balancers fail, and either may be the first.
        let names = |name| text.contains(&format!("{name} exited")) && text.contains(&format!("{name}.log"));
        assert!((names("lb-1") || names("lb-2")) && text.contains("upside_down"), "{text}");
        let state: serde_json::Value = serde_json::from_slice(
            &std::fs::read(shell.home.join("state/cluster.json")).expect("the state file exists"),
        )
        .expect("JSON");
        for process in state["processes"].as_array().expect("processes") {
            let run: Option<Pid> = serde_json::from_value(process["run"].clone()).expect("a pid or null");
            let gone = async || run.is_none_or(|pid| !pid.is_running()).then_some(());
            eventually("the process has exited", Duration::from_secs(5), gone).await;
        }
    });
}

#[test]
fn stored_cluster_keeps_its_log_store() {
    run(async {
        let shell = Shell::new("log_store");
        let up = "--dir kept up --detach --host HOST --nodes 1 --balancers 0 --backends 0";
        shell.ok(&format!("{up} --log-store journal")).await;
        shell.ok("--dir kept down").await;
        let refused = shell.fails(&format!("{up} --log-store sled")).await;
        assert!(refused.contains("uses the journal log store"), "{refused}");
        shell.ok(up).await;
        let log = shell.ok("--dir kept logs node-1").await;
        shell.ok("--dir kept down").await;
        assert!(log.contains("log_store=journal") && !log.contains("log_store=sled"), "{log}");
    });
}
