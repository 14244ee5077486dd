//! Commands that are repeated, killed, or run on a host that is in use.

use std::{fs, net::TcpListener, path::Path, process::Stdio};

use super::machine::{HTTP_PORT, Machine, Outcome, files};
use crate::support::run;

/// `init` and `join` write fewer files than this.
const FILES_MAX: usize = 20;

/// Runs a command, and kills it as soon as it has begun `count` files. Returns whether it was still running.
async fn kill_after(machine: &Machine, line: &str, count: usize) -> bool {
    let mut child =
        machine.command(line).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the program runs");
    while child.try_wait().expect("the process is our child").is_none() {
        if files(&machine.root).len() >= count {
            child.kill().await.expect("the process is our child");
            return !machine.read_record().contains("\"pending\": null");
        }
        tokio::time::sleep(std::time::Duration::from_micros(200)).await;
    }
    false
}

impl Machine {
    fn read_record(&self) -> String {
        fs::read_to_string(self.path("etc/flux/host.json")).unwrap_or_default()
    }

    async fn check_files(&self) {
        for role in ["node", "balancer"] {
            Outcome::of(&mut self.server(role, "check")).await.ok();
        }
        let names: Vec<_> = files(&self.root).into_iter().map(|(path, _)| path).collect();
        assert!(
            names.len() < FILES_MAX && !names.iter().any(|path| path.to_string_lossy().contains(".partial")),
            "{names:?}"
        );
    }
}

#[test]
fn init_and_join_can_be_killed_and_repeated() {
    run(async {
        let (mut first, mut invitation, mut killed) = (None, String::new(), 0);
        for count in (1..FILES_MAX).rev().step_by(2) {
            let machine = Machine::new("killed", &format!("init-{count}"));
            let was_killed = kill_after(&machine, &format!("init {}", machine.flags()), count).await;
            let printed = machine.init("").await;
            machine.check_files().await;
            killed += usize::from(was_killed);
            if was_killed && (first.is_none() || count > 4) {
                (first, invitation) = (Some(machine), printed);
            }
        }
        assert!(killed > 0, "every init had ended before its kill");
        let mut first = first.expect("an init was killed");
        first.start_node();
        first.await_voters(1).await;
        Machine::new("killed", "invited").join(&invitation).await.ok();

        let (counts, mut last) = ((1..FILES_MAX).step_by(2), None);
        let invitation = first.invite(&format!("--roles node,balancer --uses {}", counts.len())).await;
        for count in counts {
            let machine = Machine::new("killed", &format!("join-{count}"));
            let was_killed =
                kill_after(&machine, &format!("join {invitation} {}", machine.flags()), count).await;
            machine.join(&invitation).await.ok();
            machine.check_files().await;
            machine.ctl("whoami").await.ok();
            last = if was_killed { Some(machine) } else { last };
        }
        // Each host has used the invitation exactly once.
        Machine::new("killed", "late").join(&invitation).await.fails(6, "has already been used");
        let mut last = last.expect("a join was killed");
        let before = files(&last.root);
        last.join(&invitation).await.ok();
        assert!(files(&last.root) == before);
        last.start_node();
        let has_learner =
            async || first.nodes().await.is_ok_and(|nodes| nodes.iter().any(|node| node == "learner"));
        testkit::wait::until("the node is added", has_learner).await;
    });
}

#[test]
fn repeated_init_changes_nothing() {
    run(async {
        let machine = Machine::new("again", "host");
        let invitation = machine.init("").await;
        let before = files(&machine.root);
        let output = machine.ctl("init").await.ok().out;
        assert!(output.contains(&format!("https://{}:8081/ui/", machine.address)), "{output}");
        assert!(output.ends_with(&format!("registryctl join {invitation}\n")), "{output}");
        machine.ctl("init --address 127.0.0.1").await.fails(6, "already initialised, with --address");
        machine.ctl("init --acme-email ops@example.com").await.fails(6, "with no --acme-email");
        assert!(files(&machine.root) == before);
    });
}

#[test]
fn init_checks_the_host_first() {
    run(async {
        let machine = Machine::new("checks", "host");
        let init = format!("init {}", machine.flags());
        for port in ["8081", HTTP_PORT] {
            let _busy = TcpListener::bind(format!("{}:{port}", machine.address)).expect("the port is free");
            machine.ctl(&init).await.fails(6, &format!("port {port} is in use"));
            assert!(!machine.root.exists());
        }
        // The package's files may be replaced, unless they have been edited or the node has run.
        let packaged = files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/etc"));
        let etc = machine.path("etc/flux");
        fs::create_dir_all(&etc).expect("the directory is writable");
        for (file, extra) in
            [("registry-node.yaml", "name: mine\n"), ("balancer.yaml", "via: true\n"), ("ca.pem", "")]
        {
            for (path, contents) in &packaged {
                fs::write(etc.join(path.file_name().expect("a name")), contents)
                    .expect("the directory is writable");
            }
            let own = fs::read_to_string(etc.join(file)).unwrap_or_default() + extra;
            fs::write(etc.join(file), own).expect("the directory is writable");
            let before = files(&machine.root);
            machine.ctl(&init).await.fails(6, "existing installation");
            assert!(files(&machine.root) == before, "{file}");
        }
        fs::remove_file(etc.join("ca.pem")).expect("the file exists");
        machine.ctl("install web -- true").await.fails(3, "not part of a cluster");
        machine.ctl(&init).await.ok();
    });
}
