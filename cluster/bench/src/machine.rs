//! What the kernel says of the machine and of processes.

use std::time::Duration;

use nix::time::ClockId;
use nix::unistd::Pid;

/// The load average over the last minute; zero where there is none.
pub(crate) fn load_average() -> f64 {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split_whitespace().next().and_then(|first| first.parse().ok()).unwrap_or(0.0)
}

/// Processors this process may use.
pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Resident memory of a process in MiB; zero if it has gone.
pub(crate) fn rss_mib(pid: i32) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok()).unwrap_or(0.0) / 1_024.0
}

/// Processor time that a process and its children have used; of those that have gone nothing.
pub(crate) fn tree_cpu_time(pid: i32) -> Duration {
    cpu_time(pid) + children(pid).into_iter().map(cpu_time).sum::<Duration>()
}

/// Resident memory of a process and its children in MiB. Pages that they share count for each.
pub(crate) fn tree_rss_mib(pid: i32) -> f64 {
    rss_mib(pid) + children(pid).into_iter().map(rss_mib).sum::<f64>()
}

/// Whether a process has a ring of io_uring.
pub(crate) fn uses_io_uring(pid: i32) -> bool {
    let mut files = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    files.any(|file| file.path().read_link().is_ok_and(|to| to.ends_with("anon_inode:[io_uring]")))
}

/// The processes that a process has started; none if it has gone.
pub(crate) fn children(pid: i32) -> Vec<i32> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    text.split_whitespace().filter_map(|child| child.parse().ok()).collect()
}

/// Processor time that a process has used, in user space and in the kernel; zero if it has gone.
pub(crate) fn cpu_time(pid: i32) -> Duration {
    let clock = ClockId::pid_cpu_clock_id(Pid::from_raw(pid));
    clock.and_then(ClockId::now).map(Duration::from).unwrap_or_default()
}
