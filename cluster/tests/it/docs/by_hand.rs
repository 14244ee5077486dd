//! Runs the pages that start nodes, balancers and services by hand, in one shell as their reader does. Only the loopback
//! addresses differ, and a script stands in for Cargo.

use std::{
    fs,
    net::Ipv4Addr,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::Stdio,
};

use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::{Child, Command},
    time::timeout,
};

use super::{
    is_installed,
    markdown::{Block, Page, root},
    walk::is_shown,
};
use crate::support::{EXE, TIMEOUT, eventually, fresh_dir, own_address, run};

/// The programs are built already, and the suite `faults` runs the fault test.
const CARGO: &str = "#!/bin/sh\ncase $1 in build | quick-jepsen) ;; *) exec \"$@\" ;; esac\n";

/// The comments by which a page tells its reader to wait, each with a word and how often the output must have it.
const AWAITED: [(&str, &str, usize); 2] =
    [("a leader and two followers.", "follower", 2), ("that v1 is up.", " up ", 1)];

struct Shell {
    home: PathBuf,
    bash: Child,
    /// They stand for 127.0.0.1 to 127.0.0.3.
    addresses: [Ipv4Addr; 3],
}

impl Shell {
    fn start(name: &str) -> anyhow::Result<Shell> {
        let home = fresh_dir(name);
        let programs = home.join("target/debug");
        fs::create_dir_all(programs.join("examples"))?;
        for program in ["cluster", "registryctl", "registry-node", "balancer"] {
            symlink(EXE, programs.join(program))?;
        }
        symlink(Path::new(EXE).with_file_name("axum_service"), programs.join("examples/axum_service"))?;
        fs::write(programs.join("cargo"), CARGO)?;
        fs::set_permissions(programs.join("cargo"), fs::Permissions::from_mode(0o755))?;
        let mut bash = Command::new("bash");
        bash.env_clear()
            .env("HOME", &home)
            .env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH")?));
        let bash =
            bash.current_dir(&home).process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        Ok(Shell { home, bash, addresses: [(); 3].map(|()| own_address()) })
    }

    fn translate(&self, text: &str) -> String {
        let numbered = self.addresses.iter().zip(1..);
        let text = numbered.fold(text.to_owned(), |text, (address, n)| {
            text.replace(&format!("127.0.0.{n}"), &address.to_string())
        });
        let list = self.addresses.map(|address| address.to_string()).join(",");
        text.replace("127.0.0.$n", &format!("$(echo {list} | cut -d, -f$n)"))
    }

    /// Returns the standard output of `script`, or its standard error if its last command fails.
    async fn execute(&mut self, script: &str) -> Result<String, String> {
        let input =
            format!("{{ {}\n}} </dev/null >out 2>err && printf y || printf n\n", self.translate(script));
        self.bash.stdin.as_mut().expect("it is a pipe").write_all(input.as_bytes()).await.expect("bash runs");
        let result = timeout(4 * TIMEOUT, self.bash.stdout.as_mut().expect("it is a pipe").read_u8()).await;
        let read = |name| fs::read_to_string(self.home.join(name)).expect("bash has written it");
        match result.expect("the script ends").expect("bash runs") {
            b'y' => Ok(read("out")),
            _ => Err(read("err")),
        }
    }

    async fn repeat(&mut self, command: &str, is_done: impl Fn(&str) -> bool) {
        eventually(command, 3 * TIMEOUT, async || {
            self.execute(command).await.and_then(|output| if is_done(&output) { Ok(()) } else { Err(output) })
        })
        .await;
    }

    async fn follow(&mut self, block: &Block) {
        if !block.text.starts_with("$ ") {
            let result = self.execute(&block.text).await;
            let last = block.text.lines().last().expect("the block has a command");
            return match AWAITED.iter().find(|(comment, ..)| last.ends_with(comment)) {
                Some((_, word, count)) => {
                    self.repeat(last, |output| output.matches(word).count() == *count).await
                }
                None => assert!(result.is_ok(), "line {}: {result:?}", block.line),
            };
        }
        for (command, shown) in block.transcript() {
            if command.starts_with("curl") {
                self.repeat(&command, |output| is_shown(output, &shown)).await;
            } else {
                let output = self.execute(&command).await;
                assert!(
                    output.as_ref().is_ok_and(|output| is_shown(output, &shown)),
                    "`{command}`: {output:?}"
                );
            }
        }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        if let Some(pid) = self.bash.id() {
            let _ = killpg(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
        }
    }
}

fn commands(page: &Page) -> Vec<&Block> {
    let mut blocks = Vec::from_iter(page.blocks("sh").chain(page.blocks("console")));
    blocks.sort_by_key(|block| block.line);
    blocks
}

#[test]
#[cfg_attr(not(feature = "examples"), ignore = "needs the feature examples")]
fn readme_starts_each_part_and_deploys_its_program() {
    if !is_installed("curl") || !is_installed("prometheus") {
        return;
    }
    run(async {
        let mut shell = Shell::start("docs_by_hand_readme").unwrap();
        let directory = Path::new("cluster/deploy/prometheus");
        fs::create_dir_all(shell.home.join(directory)).unwrap();
        for file in ["prometheus.yml", "alerts.yml"].map(|name| directory.join(name)) {
            let text = fs::read_to_string(root().join(&file)).unwrap();
            fs::write(shell.home.join(file), shell.translate(&text)).unwrap();
        }
        let readme = Page::read("README.md");
        let blocks = commands(&readme);
        let [first, last] = ["cargo cluster node", "rolled back"]
            .map(|text| blocks.iter().position(|block| block.text.contains(text)).unwrap());
        for block in &blocks[first..=last] {
            shell.follow(block).await;
        }
    });
}

#[test]
fn guides_start_three_nodes_and_two_balancers() {
    if !is_installed("curl") {
        return;
    }
    run(async {
        let mut shell = Shell::start("docs_by_hand_guides").unwrap();
        for (path, count) in [("docs/guides/run-registry.md", 1), ("docs/guides/run-balancer.md", 2)] {
            for block in &commands(&Page::read(path))[..count] {
                shell.follow(block).await;
            }
        }
    });
}
