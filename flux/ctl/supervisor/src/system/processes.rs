//! Reads the machine's processes from `/proc`; see proc(5).

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::str::FromStr;
use std::time::Duration;

use nix::sys::signal::Signal;
use nix::unistd::{Pid, getpid};

const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A process that has not exited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    pub pid: Pid,
    pub parent: Pid,
    pub group: Pid,
    pub session: Pid,
    /// The first 15 bytes of the program's name.
    pub name: String,
    /// The start, in clock ticks since the boot.
    pub started: u64,
    /// The signals that it has a handler for, and those that it blocks, as it must to wait for them. Bit 0 is signal 1.
    pub handled: u64,
}

impl Process {
    /// Returns `None` if the process has exited.
    pub fn read(pid: Pid) -> Option<Process> {
        let stat = Stat::read(pid)?;
        let number = |nth| stat.field::<u64>(nth);
        let id = |nth| Some(Pid::from_raw(number(nth)?.try_into().ok()?));
        // A process whose first thread has exited looks like a zombie while its other threads run.
        if matches!(stat.field(3)?, 'Z' | 'X') && number(20)? <= 1 {
            return None;
        }
        Some(Process {
            pid,
            parent: id(4)?,
            group: id(5)?,
            session: id(6)?,
            name: stat.name.clone(),
            started: number(22)?,
            handled: number(32)? | number(34)?,
        })
    }

    /// Waits for the exit of a process that is no child.
    pub async fn exit(&self) {
        while Process::read(self.pid).is_some_and(|now| now.started == self.started) {
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
    }

    /// Returns whether the process would react to `signal` by itself.
    pub fn handles(&self, signal: Signal) -> bool {
        // A thread that waits for a signal unblocks it for that time.
        let is_waiting = || {
            let call = fs::read_to_string(format!("/proc/{}/wchan", self.pid));
            call.is_ok_and(|call| call.contains("sigtimedwait"))
        };
        self.handled & 1 << (signal as i32 - 1) != 0 || is_waiting()
    }

    /// Returns whether this is Bash with an EXIT trap. It then catches every fatal signal, such as SIGVTALRM, only to run
    /// the trap and exit.
    pub fn has_exit_trap(&self) -> bool {
        self.handles(Signal::SIGVTALRM) && self.executes(&["bash"])
    }

    pub fn is_shell(&self) -> bool {
        self.executes(&["sh", "dash", "bash", "ash", "busybox", "zsh", "ksh", "ksh93", "mksh"])
    }

    /// Returns whether this is a program that is made to be the first process of a container, and passes signals on.
    pub fn is_init(&self) -> bool {
        const INITS: [&str; 7] =
            ["init", "docker-init", "podman-init", "catatonit", "tini", "tini-static", "dumb-init"];
        INITS.contains(&self.name.as_str())
    }

    /// Returns whether this is a process of PostgreSQL.
    pub fn is_postgres(&self) -> bool {
        ["postgres", "postmaster"].contains(&self.name.as_str())
    }

    /// Returns whether the executable has one of `names`. For a script, that is its interpreter.
    fn executes(&self, names: &[&str]) -> bool {
        let exe = fs::read_link(format!("/proc/{}/exe", self.pid));
        exe.is_ok_and(|exe| names.iter().any(|name| exe.ends_with(name)))
    }

    /// Returns whether one of `signals` has been sent to the process and not yet been delivered.
    pub fn has_pending(&self, signals: &[Signal]) -> bool {
        let mask = status_field(self.pid, "ShdPnd:").and_then(|mask| u64::from_str_radix(&mask, 16).ok());
        signals.iter().any(|signal| mask.unwrap_or(0) & 1 << (*signal as i32 - 1) != 0)
    }

    /// Returns the value that the variable `name` had when the process started, unless it has overwritten it.
    pub fn variable(&self, name: &str) -> Option<String> {
        let all = fs::read(format!("/proc/{}/environ", self.pid)).ok()?;
        let value = all
            .split(|byte| *byte == 0)
            .find_map(|entry| entry.strip_prefix(name.as_bytes())?.strip_prefix(b"="))?;
        Some(String::from_utf8_lossy(value).into_owned())
    }

    /// Returns the inodes of its sockets, or `None` if this process may not see them.
    pub fn sockets(&self) -> Option<Vec<u64>> {
        let is_denied = |error: &std::io::Error| error.kind() == std::io::ErrorKind::PermissionDenied;
        let mut inodes = Vec::new();
        let files = match fs::read_dir(format!("/proc/{}/fd", self.pid)) {
            Ok(files) => files,
            Err(error) => return (!is_denied(&error)).then_some(inodes),
        };
        for file in files.flatten() {
            match fs::read_link(file.path()) {
                Ok(target) => inodes.extend(socket_inode(target.as_os_str().as_bytes())),
                Err(error) if is_denied(&error) => return None,
                Err(_) => {}
            }
        }
        Some(inodes)
    }
}

/// What some processes have written to disk. Output to a pipe or a socket does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskUse {
    /// The number of bytes so far, including those of the children that have exited.
    Written(u64),
    /// A thread is waiting for a device, as during `fsync`.
    Waiting,
    /// This user cannot see the processes or their counters.
    Unknown,
}

impl DiskUse {
    pub fn of(processes: &[Process]) -> DiskUse {
        let threads = processes.iter().flat_map(|process| threads(process.pid));
        if threads.filter_map(|thread| status_field(thread, "State:")).any(|state| state.starts_with('D')) {
            return DiskUse::Waiting;
        }
        let written = |process: &Process| -> Option<u64> {
            let counters = fs::read_to_string(format!("/proc/{}/io", process.pid)).ok()?;
            counters.lines().find_map(|line| line.strip_prefix("write_bytes:")?.trim().parse().ok())
        };
        // A process may exit before its counters are read.
        let running = processes.iter().filter_map(|process| match written(process) {
            None => Process::read(process.pid).map(|_| None),
            bytes => Some(bytes),
        });
        match running.sum() {
            Some(bytes) if !processes.is_empty() => DiskUse::Written(bytes),
            _ => DiskUse::Unknown,
        }
    }
}

fn threads(pid: Pid) -> impl Iterator<Item = Pid> {
    let entries = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).map(Pid::from_raw)
}

/// Returns a value of `/proc/PID/status`. `name` ends with the colon.
pub(crate) fn status_field(pid: Pid, name: &str) -> Option<String> {
    let status = fs::read(format!("/proc/{pid}/status")).ok()?;
    String::from_utf8_lossy(&status).lines().find_map(|line| Some(line.strip_prefix(name)?.trim().to_owned()))
}

/// Returns whether the process is neither suspended nor gone.
pub(crate) fn is_active(pid: Pid) -> bool {
    status_field(pid, "State:").is_some_and(|state| !state.starts_with(['T', 't', 'Z', 'X']))
}

/// Returns whether a signal has stopped the process. A debugger's stop does not count.
pub(crate) fn is_stopped(pid: Pid) -> bool {
    Stat::read(pid).and_then(|stat| stat.field(3)) == Some('T')
}

fn socket_inode(link: &[u8]) -> Option<u64> {
    str::from_utf8(link.strip_prefix(b"socket:[")?.strip_suffix(b"]")?).ok()?.parse().ok()
}

/// Returns [`Process::started`], also of a zombie.
pub(crate) fn start_time(pid: Pid) -> Option<u64> {
    Stat::read(pid)?.field(22)
}

/// The content of `/proc/PID/stat`.
struct Stat {
    name: String,
    /// The fields from the third on.
    rest: String,
}

impl Stat {
    fn read(pid: Pid) -> Option<Stat> {
        let text = fs::read(format!("/proc/{pid}/stat")).ok()?;
        let text = String::from_utf8_lossy(&text);
        let (name, rest) = text.split_once('(')?.1.rsplit_once(") ")?;
        Some(Stat { name: name.to_owned(), rest: rest.to_owned() })
    }

    /// Returns a field after the name, by its number in the manual.
    fn field<T: FromStr>(&self, number: usize) -> Option<T> {
        self.rest.split(' ').nth(number - 3)?.parse().ok()
    }
}

/// Returns whether `/proc` is mounted, and is that of this PID namespace.
pub(crate) fn is_available() -> bool {
    fs::read_link("/proc/self").is_ok_and(|own| own.as_os_str() == getpid().to_string().as_str())
}

/// Returns all processes that this one can see, or none unless [`is_available`].
pub(crate) fn all() -> Vec<Process> {
    if !is_available() {
        return Vec::new();
    }
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries
        .filter_map(|entry| Process::read(Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)))
        .collect()
}

/// Runs `search` on [`all`] processes, on another thread. Reading a process blocks while that executes a program.
pub(crate) async fn find<T: Default + Send + 'static>(
    search: impl FnOnce(Vec<Process>) -> T + Send + 'static,
) -> T {
    tokio::task::spawn_blocking(|| search(all())).await.unwrap_or_default()
}

/// Returns the children of this process that `is_wanted` selects, and their descendants, or `None` if the kernel does not
/// list children. It reads a file for each of their threads, and none for the threads of the other children.
pub(crate) fn descendants(is_wanted: impl Fn(Pid) -> bool) -> Option<Vec<Process>> {
    if !is_available() || fs::metadata("/proc/thread-self/children").is_err() {
        return None;
    }
    // This process is also visited last, because it adopts the children of one that exits meanwhile.
    let this = getpid();
    let (mut found, mut parents) = (BTreeMap::new(), vec![this; 2]);
    while let Some(parent) = parents.pop() {
        let wanted = children(parent).into_iter().filter(|child| parent != this || is_wanted(*child));
        for child in wanted.filter_map(Process::read) {
            let pid = child.pid;
            parents.extend(found.insert(pid, child).is_none().then_some(pid));
        }
    }
    Some(found.into_values().collect())
}

fn children(parent: Pid) -> Vec<Pid> {
    let threads = fs::read_dir(format!("/proc/{parent}/task")).into_iter().flatten().flatten();
    // Each id is followed by a space.
    let ids: String = threads.filter_map(|it| fs::read_to_string(it.path().join("children")).ok()).collect();
    ids.split_whitespace().filter_map(|id| id.parse().ok()).map(Pid::from_raw).collect()
}

/// Returns the processes whose parent is not among `processes`.
pub(crate) fn roots(processes: &[Process]) -> impl Iterator<Item = &Process> {
    processes.iter().filter(|process| processes.iter().all(|parent| parent.pid != process.parent))
}

/// Returns `from` and their descendants in `processes`, apart from the descendants of those for which `is_last` holds.
pub(crate) fn descend<'a>(
    processes: &'a [Process],
    from: impl IntoIterator<Item = &'a Process>,
    is_last: impl Fn(&Process) -> bool,
) -> Vec<&'a Process> {
    let (mut found, mut next): (Vec<&Process>, _) = (from.into_iter().collect(), 0);
    while let Some(&parent) = found.get(next) {
        next += 1;
        if !is_last(parent) {
            let is_new =
                |child: &&Process| child.parent == parent.pid && found.iter().all(|it| it.pid != child.pid);
            let children: Vec<_> = processes.iter().filter(is_new).collect();
            found.extend(children);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    use super::*;

    /// Returns how often this thread has called `read`.
    fn reads() -> u64 {
        let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
        counters.lines().find_map(|line| line.strip_prefix("syscr: ")).unwrap().parse().unwrap()
    }

    #[test]
    fn scan_of_one_child_reads_nothing_below_the_others() {
        // Each shell and its readers exit at the end of their input.
        let start = |readers: u32| {
            let script = format!("exec 3<&0; for n in $(seq {readers}); do cat <&3 & done; echo; wait");
            let mut shell = Command::new("sh");
            shell.args(["-c", &script]).stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut shell = shell.spawn().unwrap();
            BufReader::new(shell.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
            shell
        };
        let mut shells = [start(2), start(200)];
        let small = Pid::from_raw(shells[0].id().cast_signed());
        let before = reads();
        let found = descendants(|child| child == small).unwrap();
        let cost = reads() - before;
        for shell in &mut shells {
            shell.wait().unwrap();
        }
        assert_eq!(found.len(), 3, "{found:?}");
        assert!(cost < 200, "{cost} reads");
    }
}
