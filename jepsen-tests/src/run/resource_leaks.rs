//! Checks R1: nodes release the file descriptors and memory that departed clients made them allocate.

use cluster::{Cluster, Pid};

use super::memory_pressure::bytes_of;
use super::verdict::RuleViolation;

/// The allowed growth in open files since the warm-up. About 20 clients may connect later, with two protocols each.
const FILES_MORE_MAX: usize = 100;
/// The allowed growth in memory. The event history, log cache and database cache may take 112 MiB, and the allocator
/// retains some more.
const BYTES_MORE_MAX: u64 = 192 << 20;

/// The resource usage of one process.
#[derive(Debug)]
pub(super) struct ResourceUsage {
    name: String,
    pid: Pid,
    files: usize,
    bytes: u64,
}

/// Measures each running process of `cluster`.
pub(super) fn resource_usage(cluster: &Cluster) -> Result<Vec<ResourceUsage>, cluster::Error> {
    let usage = |(name, pid): (String, Option<Pid>)| {
        // Skip a process that has exited.
        let pid = pid?;
        let files = std::fs::read_dir(format!("/proc/{}/fd", pid.pid)).ok()?.count();
        Some(ResourceUsage { name, pid, files, bytes: bytes_of(pid, "VmRSS:").ok()? })
    };
    Ok(cluster.running()?.into_iter().filter_map(usage).collect())
}

/// Fails if a process uses much more `now` than `before`. Restarted processes are skipped.
pub(super) fn check_leaks(before: &[ResourceUsage], now: &[ResourceUsage]) -> Result<(), RuleViolation> {
    for now in now {
        let Some(before) = before.iter().find(|before| before.pid == now.pid) else { continue };
        if now.files > before.files + FILES_MORE_MAX || now.bytes > before.bytes + BYTES_MORE_MAX {
            let has = |it: &ResourceUsage| format!("{} open files and {} MiB", it.files, it.bytes >> 20);
            let what = format!("{} has {} at the end, but had {} before", now.name, has(now), has(before));
            return Err(RuleViolation::new("R1", what));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
