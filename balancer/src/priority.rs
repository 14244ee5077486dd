//! Keeps long computations from delaying the workers.

use std::panic::resume_unwind;
use std::thread;

use nix::libc;

/// Longer than the kernel's default, which is at most 3 ms. From Linux 6.12, a thread that wakes preempts one with a longer
/// time slice at once. Earlier kernels ignore the value.
const TIME_SLICE_NANOS: u64 = 4_000_000;

/// Gives the calling thread about a tenth of the CPU time of a normal thread that competes with it. This cannot be undone.
///
/// `SCHED_IDLE` would leave it almost none, and an overloaded balancer would stop reporting metrics.
pub fn lower() {
    lengthen_time_slice(10);
}

/// Lets a worker that wakes interrupt the calling thread, which keeps its share of the CPU time.
pub fn yield_to_workers() {
    lengthen_time_slice(0);
}

#[allow(unsafe_code)]
fn lengthen_time_slice(nice_increment: i32) {
    // SAFETY: zero is valid for every field, and the kernel reads only `size` bytes. A call that fails changes nothing.
    unsafe {
        // On Linux, each thread has its own nice value.
        let nice = libc::nice(nice_increment);
        let policy = libc::sched_getscheduler(0) & !libc::SCHED_RESET_ON_FORK;
        // The workers of a successor must not inherit the time slice, but the flag would also undo a raised priority.
        let resets = nice >= 0 && policy == libc::SCHED_OTHER;
        let attributes = libc::sched_attr {
            size: size_of::<libc::sched_attr>() as u32,
            sched_policy: policy as u32,
            sched_flags: if resets { libc::SCHED_FLAG_RESET_ON_FORK as u64 } else { 0 },
            sched_nice: nice,
            sched_runtime: TIME_SLICE_NANOS,
            ..std::mem::zeroed()
        };
        libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0);
    }
}

/// Runs `work` on a new thread with a [`lower`] priority, and blocks until it returns. It must not hold a lock for long
/// that other threads need. If no thread can be started, it runs on this one.
pub fn run_low<T: Send>(work: impl Fn() -> T + Sync) -> T {
    thread::scope(|scope| {
        let started = thread::Builder::new().name("render".into()).spawn_scoped(scope, || {
            lower();
            work()
        });
        started.map_or_else(|_| work(), |thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nice() -> i32 {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        stat.rsplit_once(") ").unwrap().1.split(' ').nth(16).unwrap().parse().unwrap()
    }

    #[test]
    fn only_the_work_has_a_lower_priority() {
        let before = nice();
        assert_eq!((run_low(nice), nice()), ((before + 10).min(19), before));
    }
}
