//! The processes of one copy of the program. None of them outlives `registryctl`.

mod handles;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::rc::Rc;
use std::time::Duration;

use flux_session::flags::credentials::IDENTITY_VARIABLES;
use flux_session::registry::digests::VARIABLE;
use nix::sys::signal::Signal::{self, SIGCONT, SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGSTOP, SIGTERM};
use nix::sys::signal::{kill, killpg};
use nix::unistd::{self, Pid};
use tokio::process::{self, Command};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use self::handles::Handle;
use crate::capture::{Origin, Output};
use crate::process::family::{Family, MARK, Member};
use crate::process::grace;
use crate::process::stop::Stop;
use crate::process::terminal;
use crate::settings::grace::Grace;
use crate::settings::launch::KEPT_VARIABLE;
use crate::settings::prepare;
use crate::state::inheritance;
use crate::system::processes::{self, Process};
use crate::system::sys;

/// What systemd passes to the main process of a unit, which is `registryctl`.
const SYSTEMD_VARIABLES: [&str; 7] = [
    "NOTIFY_SOCKET",
    "WATCHDOG_USEC",
    "WATCHDOG_PID",
    "MAINPID",
    "LISTEN_FDS",
    "LISTEN_PID",
    "LISTEN_FDNAMES",
];

/// What the packaged unit tells the supervisor.
const UNIT_VARIABLES: [&str; 5] =
    ["FLUX_RESTART", "FLUX_INSTALLED", prepare::SOCKET_VARIABLE, VARIABLE, KEPT_VARIABLE];

/// The pause between two looks at the remaining processes during a stop. It grows to ten times this.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long the processes of a launcher are held, to see whether it passes the stop signal on.
const HOLD_MAX: Duration = Duration::from_secs(1);

/// How long to wait for the processes after SIGKILL. Only one that is stuck in the kernel takes this long.
const KILL_WAIT: Duration = Duration::from_secs(5);

/// The interval of [`Child::report_groups`].
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// Kills the process group `$0`, the groups in the last line of standard input, and the processes with the variable `$1`,
/// when that input closes. That happens however `registryctl` ends.
/// Any further arguments are then run twice, in case a container was still being created.
const GUARD: &str = r#"trap '' HUP INT QUIT TERM USR1 USR2; groups=; while read -r line; do groups=$line; done
kill -s KILL -- "-$0" $groups
for file in $(grep -lsF "$1" /proc/[0-9]*/environ); do file=${file%/*}; kill -s KILL "${file##*/}"; done
shift; [ $# = 0 ] || { "$@"; sleep 3; "$@"; }"#;

/// What to execute.
pub(crate) struct Program<'a> {
    pub command: &'a [OsString],
    /// `None` keeps the directory of this process.
    pub directory: Option<PathBuf>,
    /// The program gets these without the credentials and the variables of systemd.
    pub environment: &'a [(OsString, OsString)],
    /// Further variables.
    pub variables: Vec<(&'a str, OsString)>,
    /// The command that removes what killing the processes would leave, or nothing.
    pub removal: Vec<OsString>,
    /// How to label and mask its output. The secrets among the variables above are added. With `None`, it is not captured.
    pub capture: Option<Origin>,
}

/// A running or finished copy. Dropping it kills its processes.
pub(crate) struct Child {
    /// The lock lets a caller wait for the exit while it looks at the processes.
    process: Mutex<Handle>,
    main: Pid,
    mark: String,
    family: Rc<Family>,
    /// Covers the processes that the parent-death signal does not reach. `None` if there is no shell.
    guard: Option<Guard>,
    has_removal: bool,
    output: Option<Output>,
    /// Set once no process is left. The group's id may then be reused, so it must get no more signals.
    is_gone: Cell<bool>,
}

/// The shell that runs [`GUARD`].
struct Guard {
    process: Handle,
    pid: Pid,
    input: OwnedFd,
}

/// How a copy ended after it was asked to stop.
pub enum Stopped {
    /// It exited within the grace period.
    Exited(ExitStatus),
    /// The grace period ended, after this time.
    Killed(Duration),
}

impl Child {
    /// Starts `program` with this process's standard input. Its output reaches this process's streams.
    pub fn spawn(family: &Rc<Family>, program: Program<'_>) -> io::Result<Child> {
        let (name, arguments) = program.command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let mark = format!("{:016x}", fastrand::u64(..));
        let mut command = Command::new(name);
        command
            .args(arguments)
            .env_clear()
            .envs(program.environment.iter().filter(|(name, _)| !is_private(name)).cloned());
        command.envs(program.variables).env(MARK, &mark);
        if let Some(directory) = &program.directory {
            command.current_dir(directory).env("PWD", directory);
        }
        sys::isolate(&mut command, family.owns_process() && terminal::is_foreground(), activated_sockets());
        let output = program.capture.map(|mut origin| {
            for (name, value) in command.as_std().get_envs() {
                origin.secrets.examine(name, value.unwrap_or_default());
            }
            family.capture.attach(&mut command, origin)
        });
        let (output, process) = (output.transpose()?, command.spawn()?);
        let pid = |process: &process::Child| process.id().map(|id| Pid::from_raw(id.cast_signed()));
        let main = pid(&process).ok_or(io::ErrorKind::NotFound)?;
        let started = processes::start_time(main).unwrap_or_default();
        let mut guard = Command::new("/bin/sh");
        guard.args(["-c", GUARD, &main.to_string(), &format!("{MARK}={mark}")]).env_clear().process_group(0);
        if !program.removal.is_empty() {
            guard.args(&program.removal).envs(program.environment.iter().cloned()).env_remove(MARK);
        }
        let guard = guard.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok();
        let guard = guard.and_then(|mut it| {
            let input = it.stdin.take()?.into_owned_fd().ok()?;
            Some(Guard { pid: pid(&it)?, input, process: Handle::Spawned(it) })
        });
        family.add(Member { main, guard: guard.as_ref().map(|it| it.pid), mark: mark.clone(), started });
        Ok(Child {
            process: Mutex::new(Handle::Spawned(process)),
            main,
            mark,
            family: family.clone(),
            guard,
            has_removal: !program.removal.is_empty(),
            output,
            is_gone: Cell::new(false),
        })
    }

    /// Returns `None` if the first process has exited.
    pub fn save(&self) -> Option<inheritance::Child> {
        (kill(self.main, None) != Err(nix::Error::ESRCH)).then(|| inheritance::Child {
            pid: self.main.as_raw(),
            mark: self.mark.clone(),
            guard: self.guard.as_ref().map(|it| (it.pid.as_raw(), it.input.as_raw_fd())),
            pipes: self.output.as_ref().map(Output::save),
        })
    }

    pub fn adopt(family: &Rc<Family>, saved: &inheritance::Child, has_removal: bool) -> io::Result<Child> {
        let (main, mark) = (Pid::from_raw(saved.pid), saved.mark.clone());
        let guard = saved.guard.map(|(pid, input)| {
            let pid = Pid::from_raw(pid);
            sys::inherit(input).map(|input| Guard { process: Handle::Adopted(pid, None), pid, input })
        });
        let (guard, started) = (guard.transpose()?, processes::start_time(main).unwrap_or_default());
        let output = saved.pipes.as_ref().map(|pipes| family.capture.adopt(pipes)).transpose()?;
        family.add(Member { main, guard: guard.as_ref().map(|it| it.pid), mark: mark.clone(), started });
        let (process, family) = (Mutex::new(Handle::Adopted(main, None)), family.clone());
        Ok(Child { process, main, mark, family, guard, has_removal, output, is_gone: Cell::new(false) })
    }

    pub fn pid(&self) -> Pid {
        self.main
    }

    /// Returns the end of the output, with secrets masked.
    pub async fn last_lines(&self) -> String {
        match &self.output {
            Some(output) => output.last_lines().await,
            None => String::new(),
        }
    }

    /// Returns the processes that have not exited. Returns none if `/proc` cannot be used.
    pub fn processes(&self) -> Vec<Process> {
        self.family.processes(self.main)
    }

    /// Keeps the guard informed of the copy's process groups. It has no other way to find a process that has replaced
    /// both its group and its environment, as under `su -`. Do not use it on an adopted copy, whose guard may be of a
    /// release that kills at the first line.
    pub async fn report_groups(&self) -> ! {
        let mut reported = BTreeSet::new();
        loop {
            sleep(REPORT_INTERVAL).await;
            // For `kill`, 0 and -1 are not groups.
            let is_own = |group: &Pid| group.as_raw() > 1 && *group != unistd::getpgrp();
            let groups: BTreeSet<Pid> = self.processes().iter().map(|it| it.group).filter(is_own).collect();
            if let Some(guard) =
                self.guard.as_ref().filter(|it| groups != reported && processes::is_active(it.pid))
            {
                let line = Vec::from_iter(groups.iter().map(|group| format!("-{group}"))).join(" ") + "\n";
                if unistd::write(&guard.input, line.as_bytes()).is_ok() {
                    reported = groups;
                }
            }
        }
    }

    /// Waits until the first process exits. It is cancel-safe, and can be called again.
    pub async fn wait(&self) -> ExitStatus {
        // Waiting fails only if the child has been reaped elsewhere, and its status is then unknown.
        self.process.lock().await.wait().await.unwrap_or(ExitStatus::from_raw(1 << 8))
    }

    /// Sends `signal` as [`Stop`] decides, and SIGKILL to the processes that remain after `grace`. `listeners`
    /// returns the inodes of the sockets that listen on the copy's port.
    pub async fn stop(&self, signal: Signal, grace: Grace, listeners: impl Fn() -> Vec<u64>) -> Stopped {
        let exit = tokio::select! {
            biased;
            status = self.ask_to_stop(signal, grace.shortest() / 2, listeners) => Ok(status),
            time = grace::run_out(grace, &self.family.hurry, async || self.processes()) => Err(time),
        };
        let stopped = match exit {
            Ok(status) => Stopped::Exited(status),
            Err(time) => {
                let killed = async {
                    while self.kill() {
                        sleep(POLL_INTERVAL).await;
                    }
                    self.wait().await
                };
                let _ = timeout(KILL_WAIT, killed).await;
                Stopped::Killed(time)
            }
        };
        self.is_gone.set(true);
        stopped
    }

    /// Sends SIGINT to a PostgreSQL server that is the program or has one of its `listeners`. After SIGTERM alone, it would
    /// wait until every client has left, which one on a dead host never does.
    pub fn hasten_postgres(&self, listeners: &[u64]) {
        let is_server = |process: &Process| {
            process.pid == self.main
                || process.sockets().is_some_and(|own| own.iter().any(|socket| listeners.contains(socket)))
        };
        let all = self.processes();
        send(
            all.iter().filter(|process| process.is_postgres() && is_server(process)).map(|it| it.pid),
            &[SIGINT],
        );
    }

    /// Returns once all processes have exited. A launcher has `patience` to pass the signal on.
    async fn ask_to_stop(
        &self,
        signal: Signal,
        patience: Duration,
        listeners: impl Fn() -> Vec<u64>,
    ) -> ExitStatus {
        let handles = |process: &Process| process.handles(signal);
        // A launcher may translate the signal.
        let has_signal = |process: &Process| process.has_pending(&[signal, SIGTERM, SIGINT, SIGQUIT, SIGHUP]);
        // A suspended process handles no signal until it continues.
        let both = [signal, SIGCONT];
        let (all, sockets) = (self.processes(), listeners());
        let listens =
            |it: &Process| it.sockets().is_some_and(|own| own.iter().any(|it| sockets.contains(it)));
        let (mut stop, first) = Stop::begin(&all, handles, listens);
        let (held, hold) = (stop.held(), HOLD_MAX.min(patience));
        suspend(&held, hold / 2).await;
        let is_blind = !processes::is_available();
        if is_blind {
            both.iter().for_each(|signal| _ = killpg(self.main, *signal));
        }
        send(first, &both);
        send(all.iter().map(|it| it.pid).filter(|pid| !held.contains(pid)), &[SIGCONT]);
        let (started, mut status, mut is_holding) = (Instant::now(), None, true);
        // A launcher can also leave an orphan late in a long grace period.
        let mut overdue_at = patience;
        loop {
            let pause = (started.elapsed() / 10).clamp(POLL_INTERVAL, POLL_INTERVAL * 10);
            match status {
                None => status = timeout(pause, self.wait()).await.ok(),
                Some(_) => sleep(pause).await,
            }
            let left = self.processes();
            let is_empty = if is_blind { killpg(self.main, None).is_err() } else { left.is_empty() };
            if let Some(status) = status.filter(|_| is_empty) {
                return status;
            }
            let reached = stop.passed_on(&left, has_signal);
            send(stop.orphans(&left, handles), &both);
            if !reached.is_empty() {
                // These may be launchers too, which need a moment to react.
                send(reached, &[SIGCONT]);
            } else if is_holding && started.elapsed() >= hold {
                is_holding = false;
                send(stop.end_hold(&left, handles, Process::is_shell), &[signal]);
                // su and sudo suspend themselves with their child.
                send(left.iter().map(|it| it.pid).filter(|_| !held.is_empty()), &[SIGCONT]);
            } else if started.elapsed() >= overdue_at {
                overdue_at += patience;
                send(stop.overdue(&left, handles, !listeners().is_empty()), &both);
            }
        }
    }

    /// Sends SIGKILL to all processes, and returns whether it saw any.
    fn kill(&self) -> bool {
        let left = self.processes();
        let _ = killpg(self.main, SIGKILL); // fails if the group is empty
        left.iter().for_each(|process| _ = kill(process.pid, SIGKILL));
        !left.is_empty()
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        if !self.is_gone.get() {
            self.kill();
        }
        if let Some(guard) = self.guard.take().filter(|_| self.is_gone.get() || !self.has_removal) {
            guard.process.kill();
        }
        self.family.remove(self.main);
    }
}

/// Returns whether a variable of the supervisor is kept from its programs.
pub(crate) fn is_private(name: &OsStr) -> bool {
    SYSTEMD_VARIABLES
        .into_iter()
        .chain(IDENTITY_VARIABLES)
        .chain(UNIT_VARIABLES)
        .any(|private| name == private)
}

fn send(pids: impl IntoIterator<Item = Pid>, signals: &[Signal]) {
    pids.into_iter().for_each(|pid| signals.iter().for_each(|signal| _ = kill(pid, *signal)));
}

/// Sends SIGSTOP, and waits up to `limit` for its effect. Until then, a later signal could overtake it.
async fn suspend(pids: &[Pid], limit: Duration) {
    let end = Instant::now() + limit;
    let sent: Vec<Pid> = pids.iter().copied().filter(|pid| kill(*pid, SIGSTOP).is_ok()).collect();
    while sent.iter().any(|pid| processes::is_active(*pid)) && Instant::now() < end {
        sleep(POLL_INTERVAL / 10).await;
    }
}

/// Returns the exit code that a shell would report.
pub(crate) fn exit_code(status: ExitStatus) -> u8 {
    status.code().or(status.signal().map(|signal| 128 + signal)).map_or(1, |code| code as u8)
}

/// Returns the descriptors that systemd has passed to this process; see sd_listen_fds(3).
fn activated_sockets() -> Range<RawFd> {
    let number = |name| std::env::var(name).ok()?.parse::<u32>().ok();
    let count = number("LISTEN_FDS").filter(|_| number("LISTEN_PID") == Some(std::process::id()));
    3..3 + RawFd::from(count.and_then(|count| u16::try_from(count).ok()).unwrap_or(0))
}

/// Says how a process has ended, such as "exited with 1".
pub(crate) fn describe(status: ExitStatus) -> String {
    match (status.code(), status.signal().map(Signal::try_from)) {
        (Some(code), _) => format!("exited with {code}"),
        (_, Some(Ok(signal))) => format!("was killed by {signal}"),
        _ => format!("ended ({status})"),
    }
}
