//! A child process in a process group of its own, which does not outlive `registryctl`.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use std::{fs, io};

use nix::sys::prctl;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::{self, Pid};
use tokio::process::{self, Command};
use tokio::time::{sleep, timeout};

use crate::cli::credential_flags::IDENTITY_VARIABLES;

/// `registryctl` notifies systemd, once the balancers have confirmed, and feeds its watchdog.
const SYSTEMD_VARIABLES: [&str; 3] = ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"];

/// How often the child's process group is checked for remaining processes during a stop.
const GROUP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long to wait for the child after SIGKILL. Only a process that is stuck in the kernel takes this long.
const KILL_WAIT: Duration = Duration::from_secs(5);

/// Kills the process group `$0` when standard input closes, which happens however `registryctl` ends.
const WATCHDOG: &str = r#"trap '' HUP INT TERM; read -r line; kill -s KILL -- "-$0""#;

/// A running or finished child. Dropping it kills its process group.
pub(super) struct Child {
    process: process::Child,
    group: Pid,
    /// Covers the child's own children, which the parent-death signal does not reach. `None` if there is no shell.
    watchdog: Option<process::Child>,
    /// Set once the group is empty. Its id may then be reused, so it must get no more signals.
    gone: bool,
}

/// How a child ended after it was asked to stop.
pub(super) enum Stopped {
    Exited(ExitStatus),
    /// The grace period ended.
    Killed,
}

impl Child {
    /// Starts `command` with this process's standard streams. Its environment has `PORT`, and no credentials but those
    /// in `credentials`.
    pub(super) fn spawn(
        command: &[OsString],
        port: u16,
        credentials: Vec<(&str, OsString)>,
    ) -> io::Result<Child> {
        let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let mut command = Command::new(program);
        for name in SYSTEMD_VARIABLES.into_iter().chain(IDENTITY_VARIABLES) {
            command.env_remove(name);
        }
        command.args(arguments).env("PORT", port.to_string()).envs(credentials);
        detach(&mut command);
        let process = command.spawn()?;
        let group = Pid::from_raw(process.id().ok_or(io::ErrorKind::NotFound)?.cast_signed());
        let mut watchdog = Command::new("/bin/sh");
        watchdog.args(["-c", WATCHDOG, &group.to_string()]).env_clear().process_group(0);
        let watchdog =
            watchdog.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok();
        Ok(Child { process, group, watchdog, gone: false })
    }

    pub(super) fn pid(&self) -> Pid {
        self.group
    }

    /// Waits until the child exits. It is cancel-safe, and can be called again.
    pub(super) async fn wait(&mut self) -> ExitStatus {
        // Waiting fails only if the child has been reaped elsewhere, and its status is then unknown.
        self.process.wait().await.unwrap_or(ExitStatus::from_raw(1 << 8))
    }

    /// Sends SIGTERM to the process group, and SIGKILL if any process remains after `grace`.
    pub(super) async fn stop(&mut self, grace: Duration) -> Stopped {
        self.signal(Signal::SIGTERM);
        let exit = async {
            let status = self.wait().await;
            while has_processes(self.group) {
                sleep(GROUP_POLL_INTERVAL).await;
            }
            status
        };
        let stopped = timeout(grace, exit).await.map_or(Stopped::Killed, Stopped::Exited);
        if let Stopped::Killed = stopped {
            self.signal(Signal::SIGKILL);
            let _ = timeout(KILL_WAIT, self.wait()).await;
        }
        self.gone = true;
        self.dismiss_watchdog();
        stopped
    }

    fn signal(&self, signal: Signal) {
        if !self.gone {
            let _ = killpg(self.group, signal); // fails if the group is empty
        }
    }

    fn dismiss_watchdog(&mut self) {
        if let Some(mut watchdog) = self.watchdog.take() {
            let _ = watchdog.start_kill();
        }
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.signal(Signal::SIGKILL);
        self.dismiss_watchdog();
    }
}

/// Returns the exit code that a shell would report.
pub(super) fn exit_code(status: ExitStatus) -> u8 {
    status.code().or(status.signal().map(|signal| 128 + signal)).map_or(1, |code| code as u8)
}

/// Gives the child its own session, so that Ctrl-C reaches only `registryctl` and the child can still read the
/// terminal. Also makes the kernel kill it when `registryctl` dies.
#[allow(unsafe_code)]
fn detach(command: &mut Command) {
    let parent = unistd::getpid();
    let prepare = move || {
        unistd::setsid()?;
        prctl::set_pdeathsig(Signal::SIGKILL)?;
        if unistd::getppid() == parent { Ok(()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
    };
    // SAFETY: between fork and exec, the closure makes only async-signal-safe system calls and does not allocate.
    unsafe { command.pre_exec(prepare) };
}

/// Returns whether the group has a process that has not exited. Zombies do not count, because a container may have no
/// init process to reap them.
fn has_processes(group: Pid) -> bool {
    let in_group = |stat: String| {
        // The fields after the command name are the state, the parent and the process group.
        let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').take(3).collect();
        matches!(fields[..], [state, _, id] if state != "Z" && id.parse() == Ok(group.as_raw()))
    };
    let processes = || fs::read_dir("/proc").into_iter().flatten().flatten();
    killpg(group, None).is_ok()
        && processes().any(|entry| fs::read_to_string(entry.path().join("stat")).is_ok_and(in_group))
}
