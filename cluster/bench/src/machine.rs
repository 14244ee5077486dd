//! CPU and memory usage of the machine and its processes, read from the kernel.

use std::time::Duration;

use nix::time::ClockId;
use nix::unistd::Pid;

/// Returns the one-minute load average, or zero if it is unavailable.
pub(crate) fn load_average() -> f64 {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split_whitespace().next().and_then(|first| first.parse().ok()).unwrap_or(0.0)
}

/// Returns the number of CPUs that this process may use.
pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Returns the resident memory of a process in MiB, or zero if it has exited.
pub(crate) fn rss_mib(pid: i32) -> f64 {
    memory_mib(pid, "VmRSS:")
}

/// Returns the most resident memory that a process has had, in MiB.
pub(crate) fn peak_rss_mib(pid: i32) -> f64 {
    memory_mib(pid, "VmHWM:")
}

fn memory_mib(pid: i32, field: &str) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok()).unwrap_or(0.0) / 1_024.0
}

/// Returns how often the running threads of a process have gone to sleep.
pub(crate) fn wake_ups(pid: i32) -> f64 {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let statuses = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("status")).ok());
    let count = |line: &str| line.strip_prefix("voluntary_ctxt_switches:")?.trim().parse::<f64>().ok();
    statuses.filter_map(|status| status.lines().find_map(count)).sum()
}

/// Returns the CPU time of a process and its running children.
pub(crate) fn tree_cpu_time(pid: i32) -> Duration {
    cpu_time(pid) + children(pid).into_iter().map(cpu_time).sum::<Duration>()
}

/// Returns the resident memory of a process and its children in MiB. Shared pages count once per process.
pub(crate) fn tree_rss_mib(pid: i32) -> f64 {
    rss_mib(pid) + children(pid).into_iter().map(rss_mib).sum::<f64>()
}

/// Returns whether a process has an io_uring instance open.
pub(crate) fn uses_io_uring(pid: i32) -> bool {
    let mut files = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    files.any(|file| file.path().read_link().is_ok_and(|to| to.ends_with("anon_inode:[io_uring]")))
}

/// Returns the children of a process, or none if it has exited.
fn children(pid: i32) -> Vec<i32> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    text.split_whitespace().filter_map(|child| child.parse().ok()).collect()
}

/// Returns the user and system CPU time of a process, or zero if it has exited.
pub(crate) fn cpu_time(pid: i32) -> Duration {
    let clock = ClockId::pid_cpu_clock_id(Pid::from_raw(pid));
    clock.and_then(ClockId::now).map(Duration::from).unwrap_or_default()
}
