//! Checks R1: nodes release the file descriptors and memory that departed clients made them allocate.

use cluster::{Cluster, Pid};

use super::squeeze::bytes_of;
use super::verdict::Broken;

/// The allowed growth in open files since the warm-up. About 20 clients may connect later, with two protocols each.
const FILES_MORE_MAX: usize = 100;
/// The allowed growth in memory. The event history, log cache and database cache may take 112 MiB, and the allocator
/// retains some more.
const BYTES_MORE_MAX: u64 = 192 << 20;

/// The resource usage of one process.
#[derive(Debug)]
pub(super) struct Holding {
    name: String,
    pid: Pid,
    files: usize,
    bytes: u64,
}

/// Measures each running process of `cluster`.
pub(super) fn holdings(cluster: &Cluster) -> Result<Vec<Holding>, cluster::Error> {
    let holding = |(name, pid): (String, Option<Pid>)| {
        // Skip a process that has exited.
        let pid = pid?;
        let files = std::fs::read_dir(format!("/proc/{}/fd", pid.pid)).ok()?.count();
        Some(Holding { name, pid, files, bytes: bytes_of(pid, "VmRSS:").ok()? })
    };
    Ok(cluster.running()?.into_iter().filter_map(holding).collect())
}

/// Fails if a process uses much more `now` than `before`. Restarted processes are skipped.
pub(super) fn nobody_leaks(before: &[Holding], now: &[Holding]) -> Result<(), Broken> {
    for now in now {
        let Some(before) = before.iter().find(|before| before.pid == now.pid) else { continue };
        if now.files > before.files + FILES_MORE_MAX || now.bytes > before.bytes + BYTES_MORE_MAX {
            let has = |it: &Holding| format!("{} open files and {} MiB", it.files, it.bytes >> 20);
            let what = format!("{} has {} at the end, but had {} before", now.name, has(now), has(before));
            return Err(Broken::new("R1", what));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    /// Asserts the result for node-1, which began with 40 files and 30 MiB.
    #[track_caller]
    fn check((started, files, mib): (u64, usize, u64), expected: Expect) {
        let holding = |started, files, mib: u64| Holding {
            name: "node-1".into(),
            pid: Pid { pid: 7, started },
            files,
            bytes: mib << 20,
        };
        let found = nobody_leaks(&[holding(1, 40, 30)], &[holding(started, files, mib)]);
        expected.assert_eq(&found.err().map(|broken| broken.to_string()).unwrap_or_default());
    }

    #[test]
    fn growth_beyond_limit_is_a_leak() {
        check((1, 140, 222), expect![""]);
        check(
            (1, 141, 30),
            expect![
                "node-1 has 141 open files and 30 MiB at the end, but had 40 open files and 30 MiB before"
            ],
        );
        check(
            (1, 40, 223),
            expect![
                "node-1 has 40 open files and 223 MiB at the end, but had 40 open files and 30 MiB before"
            ],
        );
        // A different process with the same pid.
        check((2, 900, 900), expect![""]);
    }
}
