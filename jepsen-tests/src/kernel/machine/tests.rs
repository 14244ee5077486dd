use std::sync::atomic::AtomicBool;

use super::*;

fn made() -> (tempfile::TempDir, Machine) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let machine = Machine::make(&dir.path().join("machine")).expect("a machine");
    (dir, machine)
}

const HOUR_NS: i64 = 3_600_000_000_000;

#[test]
fn default_machine_shows_real_time() {
    let (_dir, machine) = made();
    for clock in [libc::CLOCK_REALTIME, libc::CLOCK_MONOTONIC] {
        let (before, shown, after) = (now(clock), machine.page().read_clock(clock), now(clock));
        assert!(before <= shown && shown <= after, "{before} {shown} {after}");
    }
    assert_eq!(machine.page().sync(), Ok(()));
    assert_eq!(machine.clock_reads(), 2);
}

#[test]
fn wall_clock_jumps_and_monotonic_clock_is_continuous() {
    let (_dir, machine) = made();
    machine.set(Behavior { wall_s: -3_600, clock_percent: 200, ..Behavior::default() });
    let page = machine.page();
    assert_eq!(page.wall(HOUR_NS), 0);
    let since = page.since.load(Ordering::Relaxed);
    assert_eq!(page.monotonic(since), since, "the clock jumped when its rate changed");
    assert_eq!(page.monotonic(since + HOUR_NS), since + 2 * HOUR_NS);

    machine.set(Behavior { clock_percent: 50, ..Behavior::default() });
    let (then, shown) = (page.since.load(Ordering::Relaxed), page.shown.load(Ordering::Relaxed));
    let drift = shown - since - 2 * (then - since);
    assert!((-100..=0).contains(&drift), "{drift} ns were lost in between");
    assert_eq!(page.monotonic(then + HOUR_NS), shown + HOUR_NS / 2);
}

#[test]
fn swinging_clock_alternates() {
    let (_dir, machine) = made();
    machine.set(Behavior { wall_s: 3_600, swings: true, ..Behavior::default() });
    let offsets: Vec<i64> =
        (0..4).map(|moment| moment * SWING_NS).map(|at| machine.page().wall(at) - at).collect();
    assert_eq!(offsets, [0, HOUR_NS, 0, HOUR_NS]);
}

#[test]
fn one_fsync_fails_unless_cancelled() {
    let (_dir, machine) = made();
    let page = machine.page();
    machine.fail_sync();
    assert_eq!([page.sync(), page.sync()], [Err(Errno::EIO), Ok(())]);
    assert!(!machine.cancel_sync_failure(), "the failure was consumed");
    machine.fail_sync();
    assert!(machine.cancel_sync_failure(), "the failure is still pending");
    assert_eq!(page.sync(), Ok(()));
}

#[test]
fn fsync_hangs_until_healed() {
    let (_dir, machine) = made();
    machine.set(Behavior { sync_late: Duration::MAX, ..Behavior::default() });
    let begun = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let sync = scope.spawn(|| {
            begun.store(true, Ordering::SeqCst);
            machine.page().sync()
        });
        while !begun.load(Ordering::SeqCst) {
            std::thread::yield_now();
        }
        let looked = std::time::Instant::now() + 4 * SYNC_POLL_INTERVAL;
        while std::time::Instant::now() < looked {
            assert!(!sync.is_finished(), "fsync returned before the heal");
            std::thread::yield_now();
        }
        machine.set(Behavior::default());
        assert_eq!(sync.join().expect("the thread does not panic"), Ok(()));
    });
}

/// The standard library must call this crate's `clock_gettime` instead of the C library's.
#[test]
fn std_uses_simulated_clock() {
    let (_dir, machine) = made();
    let before = std::time::Instant::now();
    ATTACHED.store(machine.page.as_ptr(), Ordering::Release);
    let within = std::time::Instant::now();
    ATTACHED.store(null_mut(), Ordering::Release);
    assert!(machine.clock_reads() > 0 && within >= before);
    // Leak the mapping, because another test's thread may still be reading it.
    std::mem::forget(machine);
}
