//! Runs the command line as a user does.

use std::{
    net::Ipv4Addr,
    path::PathBuf,
    process::{Output, Stdio},
};

use cluster::{Pid, Status};
use nix::sys::signal::{Signal, kill};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, Command},
};

use crate::support::{EXE, TIMEOUT, eventually, fresh_dir, own_address};

/// Runs `cluster` commands with a separate home directory and loopback address.
pub struct Shell {
    pub home: PathBuf,
    pub host: Ipv4Addr,
    /// The executable.
    pub exe: PathBuf,
    /// Additional variables.
    pub env: Vec<(&'static str, &'static str)>,
}

impl Shell {
    pub fn new(test: &str) -> Shell {
        Shell { home: fresh_dir(test), host: own_address(), exe: EXE.into(), env: Vec::new() }
    }

    /// Builds a command. `HOST` in `line` is replaced with the loopback address.
    pub fn command(&self, line: &str) -> Command {
        let (line, mut command) = (line.replace("HOST", &self.host.to_string()), Command::new(&self.exe));
        command.args(line.split_whitespace()).env("XDG_RUNTIME_DIR", &self.home).env("TMPDIR", &self.home);
        command.env_remove("CARGO").envs(self.env.iter().copied());
        command.current_dir(&self.home).stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    pub async fn run(&self, line: &str) -> Output {
        let output = tokio::time::timeout(3 * TIMEOUT, self.command(line).output()).await;
        output.unwrap_or_else(|_| panic!("`{line}` timed out")).expect("the binary runs")
    }

    pub async fn ok(&self, line: &str) -> String {
        let output = self.run(line).await;
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "`{line}`: {}\n{error}", output.status);
        String::from_utf8(output.stdout).expect("text")
    }

    pub async fn fails(&self, line: &str) -> String {
        let output = self.run(line).await;
        assert_eq!(output.status.code(), Some(1), "`{line}` {output:?}");
        String::from_utf8(output.stderr).expect("text")
    }

    pub async fn status(&self, dir: &str) -> Status {
        serde_json::from_str(&self.ok(&format!("{dir} status -o json")).await).expect("the documented shape")
    }
}

/// Runs `up` in the foreground. Returns the process and its output once the cluster is ready.
pub async fn up(shell: &Shell, line: &str) -> (Child, String) {
    let mut child = shell.command(line).stdout(Stdio::piped()).spawn().expect("the binary runs");
    let mut lines = BufReader::new(child.stdout.take().expect("the output is piped")).lines();
    let mut text = String::new();
    let read = async {
        while let Some(line) = lines.next_line().await.expect("text") {
            text.push_str(&line);
            text.push('\n');
            if line.contains("logs and data") {
                return;
            }
        }
        panic!("`up` exited before the cluster was ready: {text}");
    };
    tokio::time::timeout(3 * TIMEOUT, read).await.expect("the cluster becomes ready");
    (child, text)
}

pub fn pids(status: &Status) -> Vec<Pid> {
    let nodes = status.nodes.iter().filter_map(|one| one.pid);
    let balancers = status.balancers.iter().filter_map(|one| one.pid);
    let backends = status.backends.iter().filter_map(|one| one.pid);
    nodes.chain(balancers).chain(backends).filter_map(Pid::of).collect()
}

pub async fn all_gone(pids: &[Pid]) {
    eventually("every process has exited", TIMEOUT, async || {
        pids.iter().all(|pid| !pid.is_running()).then_some(())
    })
    .await;
}

pub fn signal(child: &Child, signal: Signal) {
    let pid = child.id().and_then(|pid| i32::try_from(pid).ok()).expect("the process is running");
    kill(nix::unistd::Pid::from_raw(pid), signal).expect("the child belongs to this test");
}
