//! `up --secure` and `up --prometheus`, and the other commands on such a cluster.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use cluster::{Pid, Role};
use hyper::Method;
use nix::sys::signal::Signal;
use serde_json::Value;
use tokio::process::Command;

use crate::{
    scrape::{monitored_metrics, needs_security},
    shell::{Shell, all_gone, pids, signal, up},
    support::{TIMEOUT, eventually, get_json, request, run},
};

/// Runs `script` in the shell's directory, and returns its output.
async fn sh(shell: &Shell, script: &str) -> String {
    let mut command = Command::new("sh");
    let output = command.args(["-ec", script]).current_dir(&shell.home).env("no_proxy", "*").output().await;
    let output = output.expect("sh runs");
    assert!(output.status.success(), "{script}\n{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// Returns the URL that follows `label` in the output of `up`.
fn link<'a>(text: &'a str, label: &str) -> &'a str {
    let line = text.lines().find_map(|line| line.trim().strip_prefix(label));
    line.unwrap_or_else(|| panic!("no {label} in\n{text}")).trim()
}

fn prometheus_pid(dir: &Path) -> Pid {
    let state: Value =
        serde_json::from_slice(&fs::read(dir.join("cluster.json")).expect("a state")).expect("JSON");
    serde_json::from_value(state["prometheus"]["pid"].clone()).expect("a pid")
}

/// Waits until the instant query `query` returns `count` series.
async fn wait_for_series(prometheus: &str, query: &str, count: usize) {
    eventually(&format!("{query} has {count} series"), TIMEOUT, async || {
        let response = get_json(&format!("{prometheus}api/v1/query?query={query}")).await.ok()?;
        (response["data"]["result"].as_array()?.len() == count).then_some(())
    })
    .await;
}

#[test]
fn every_command_works_on_a_secure_cluster_with_prometheus() {
    run(async {
        // The space checks the quoting of the printed commands.
        let shell = Shell::new("secure up");
        let (mut owner, text) = up(
            &shell,
            "--dir d up --secure --prometheus --balancers 1 --backends 2 --host HOST --free-ports",
        )
        .await;
        let (dir, status) = (shell.home.join("d"), shell.status("").await);
        assert!(status.nodes.iter().all(|node| node.role != Role::Down), "{status:?}");
        assert_eq!(status.balancers[0].ready_endpoints, 2);
        let (node, admin) = (&status.nodes[0].rest, &status.balancers[0].admin);

        // The printed commands work as they stand.
        let hints: Vec<&str> = text.lines().take_while(|line| !line.contains("kill leader")).collect();
        let hints: Vec<&str> = hints.into_iter().filter(|line| line.contains("  # ")).collect();
        assert_eq!(hints.len(), 6, "{text}");
        for hint in &hints[2..4] {
            let output = sh(&shell, &format!("{}\n{hint}", hints[1])).await;
            assert!(output.contains(&format!("hello-{}", shell.host)), "{hint}\n{output}");
        }
        let tokens = sh(&shell, &format!("{}\n{}", hints[1], hints[4])).await;
        for (name, grant) in [("balancer", "balance"), ("backend", "register:hello"), ("monitoring", "read")]
        {
            let has =
                |line: &str| [name, grant].iter().all(|word| line.split_whitespace().any(|it| it == *word));
            assert!(tokens.lines().any(has), "{tokens}");
        }

        let code = async |args: String| {
            sh(&shell, &format!("curl -s -o /dev/null -w '%{{http_code}}' --cacert d/security/ca.pem {args}"))
                .await
        };
        assert_eq!(code(link(&text, "web interface:").into()).await, "200");
        assert_eq!(code(format!("{node}/v1/instances")).await, "401");
        assert_eq!(
            code(format!("--oauth2-bearer $(cat d/security/backend.token) {node}/v1/tokens")).await,
            "403"
        );
        assert_eq!(code(format!("{}/v1/instances", node.replace("https", "http"))).await, "400");
        assert_eq!(code(format!("{admin}/v1/endpoints")).await, "401");

        shell.ok("add backend").await;
        shell.ok("deploy").await;
        assert!(shell.ok("deploy --broken").await.contains("rolled back"));
        let load = shell.ok("load --seconds 1 --rate 20 --writes 10").await;
        assert_eq!(load.matches(" 0 failed").count(), 2, "{load}");
        assert!(!load.contains(" 0 writes"), "{load}");

        let prometheus = link(&text, "Prometheus:");
        assert!(prometheus.starts_with(&format!("http://{}:", shell.host)), "{prometheus}");
        wait_for_series(prometheus, "up==1", 3 + 1 + 3).await;
        for metric in monitored_metrics().iter().filter(|metric| needs_security(metric)) {
            wait_for_series(prometheus, &format!("count({metric})"), 1).await;
        }
        let rules = get_json(&format!("{prometheus}api/v1/rules")).await.expect("Prometheus responds");
        assert!(rules.to_string().contains("RegistryQuorumLost"), "{rules}");

        let isolated = shell.ok("partition leader").await;
        eventually("another node leads", TIMEOUT, async || {
            shell.status("").await.leaders().any(|node| !isolated.starts_with(&node.name)).then_some(())
        })
        .await;
        shell.ok("heal").await;
        shell.ok("kill node-2").await;
        shell.ok("start node-2").await;

        let mut running = pids(&shell.status("").await);
        running.push(prometheus_pid(&dir));
        check_secrets(&dir, &text, &running);
        signal(&owner, Signal::SIGKILL);
        owner.wait().await.expect("the child belongs to this test");
        all_gone(&running).await;

        // The directory stays secure and keeps its tokens. A lost token is replaced.
        let kept = fs::read(dir.join("security/balancer.token")).expect("a token");
        fs::remove_file(dir.join("security/backend.token")).expect("a token");
        let (_owner, _) = up(&shell, "--dir d up").await;
        assert_eq!(fs::read(dir.join("security/balancer.token")).expect("a token"), kept);
        assert_eq!(code(format!("{node}/v1/instances")).await, "401");
        assert_eq!(shell.status("").await.balancers[0].ready_endpoints, 3);
    });
}

/// Checks that only the owner can read the secrets, and that no token is in another file, the output or a process.
fn check_secrets(dir: &Path, output: &str, running: &[Pid]) {
    let mut public = vec![("the output".into(), output.as_bytes().to_vec())];
    let (mut tokens, mut dirs) = (Vec::new(), vec![dir.to_owned()]);
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let (path, Ok(metadata)) = (entry.path(), entry.metadata()) else { continue };
            let name = path.display().to_string();
            if name.ends_with(".token") || name.ends_with("-key.pem") {
                assert_eq!(metadata.permissions().mode() & 0o777, 0o600, "{name}");
            }
            if name.ends_with(".token") {
                tokens.push(fs::read_to_string(&path).expect("a token").trim().to_owned());
            } else if metadata.is_dir() {
                dirs.push(path);
            } else if metadata.is_file() && metadata.len() < 4 << 20 {
                public.push((name, fs::read(path).unwrap_or_default()));
            }
        }
    }
    for file in
        running.iter().flat_map(|pid| ["cmdline", "environ"].map(|it| format!("/proc/{}/{it}", pid.pid)))
    {
        public.push((file.clone(), fs::read(file).expect("the process is running")));
    }
    assert_eq!(tokens.len(), 5);
    for (name, bytes) in public {
        let text = String::from_utf8_lossy(&bytes);
        assert!(!tokens.iter().any(|token| text.contains(token)), "{name} contains a token");
    }
}

#[test]
fn prometheus_of_an_open_cluster_stops_with_it_and_failures_are_explained() {
    run(async {
        let shell = Shell::new("prometheus_open");
        let line =
            "--dir d up --prometheus --detach --nodes 1 --balancers 0 --backends 0 --host HOST --free-ports";
        let (dir, fake) = (shell.home.join("d"), shell.home.join("prometheus"));
        let fails = async || {
            let output =
                shell.command(line).env("PATH", &shell.home).output().await.expect("the binary runs");
            assert_eq!(output.status.code(), Some(1), "{output:?}");
            String::from_utf8(output.stderr).expect("text")
        };
        let error = fails().await;
        assert!(error.contains("apt-get install prometheus") && !dir.exists(), "{error}");

        std::os::unix::fs::symlink("/bin/false", fake).expect("the directory is writable");
        let error = fails().await;
        assert!(error.contains("Prometheus exited (exit status: 1)"), "{error}");
        assert_eq!(pids(&shell.status("--dir d").await), []);

        let text = shell.ok(line).await;
        let (prometheus, pid) = (link(&text, "Prometheus:"), prometheus_pid(&dir));
        let ready = request(Method::GET, &format!("{prometheus}-/ready"), None).await;
        let (status, log) = (shell.ok("status").await, shell.ok("logs prometheus").await);
        shell.ok("down").await;
        assert_eq!(ready.map(|(status, _)| status), Ok(200));
        assert!(status.contains(prometheus) && log.contains("ready"), "{status}\n{log}");
        assert!(!pid.is_running());

        let error = shell.fails("--dir d up --secure").await;
        assert!(error.contains("open nodes") && !dir.join("security").exists(), "{error}");
    });
}
