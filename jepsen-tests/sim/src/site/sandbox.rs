//! Makes this process deterministic, so that the shipped programs need no interface for time, randomness or files.
//!
//! The standard library reads the clock and seeds its hash tables through two functions of the C library. This program
//! defines both, so the linker prefers them. Tokio takes the order of its `select!` branches from the same seeds.

#![expect(unsafe_code, reason = "it stands between the standard library and two system calls")]

use std::cell::Cell;
use std::sync::{Mutex, mpsc};
use std::time::Duration;

use nix::libc::{self, c_int, c_uint, c_void, clockid_t, timespec};
use tokio::runtime::{Builder, LocalRuntime};
use tokio::time::Instant;

/// The wall clock at the start, as Unix time.
const EPOCH: Duration = Duration::from_secs(1_800_000_000);

#[derive(Clone, Copy)]
enum Clock {
    Kernel,
    /// It stays at the start.
    Stopped,
    /// It follows Tokio's paused clock, which had this value at the start.
    Simulated(Instant),
}

thread_local! {
    static CLOCK: Cell<Clock> = const { Cell::new(Clock::Kernel) };
    static RANDOM_SEED: Cell<Option<u64>> = const { Cell::new(None) };
    static HAS_BLOCKING_WORK: Cell<bool> = const { Cell::new(false) };
}

/// Runs `play` in simulated time. Call it once, on a thread that has not created a hash table.
pub fn run<T>(seed: u64, play: impl Future<Output = T>) -> T {
    RANDOM_SEED.set(Some(seed));
    fastrand::seed(seed);
    CLOCK.set(Clock::Stopped);
    // The process is about to exit, and the tasks of the programs need not be dropped in any order.
    let runtime = Box::leak(Box::new(runtime()));
    runtime.block_on(async {
        CLOCK.set(Clock::Simulated(Instant::now()));
        let result = play.await;
        CLOCK.set(Clock::Stopped);
        result
    })
}

/// Builds a runtime whose blocking work, such as writing a file, runs in order and only while all tasks wait.
fn runtime() -> LocalRuntime {
    let (begin, may_begin) = mpsc::channel();
    let (end, has_ended) = mpsc::channel();
    let [may_begin, has_ended] = [may_begin, has_ended].map(Mutex::new);
    let wait = |signal: &Mutex<mpsc::Receiver<()>>| {
        signal.lock().expect("mutex poisoned").recv().expect("the runtime is alive")
    };
    Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .max_blocking_threads(1)
        .thread_keep_alive(Duration::ZERO)
        // This is the only hook that runs on the spawning thread.
        .thread_name_fn(|| {
            HAS_BLOCKING_WORK.set(true);
            "blocking".to_owned()
        })
        .on_thread_start(move || {
            CLOCK.set(Clock::Stopped);
            wait(&may_begin);
        })
        .on_thread_stop(move || end.send(()).expect("the runtime is alive"))
        .on_thread_park(move || {
            if HAS_BLOCKING_WORK.take() {
                begin.send(()).expect("the runtime is alive");
                wait(&has_ended);
            }
        })
        .build_local(Default::default())
        .expect("failed to build the runtime")
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, out: *mut timespec) -> c_int {
    let elapsed = match (clock, CLOCK.get()) {
        (libc::CLOCK_MONOTONIC | libc::CLOCK_REALTIME, Clock::Stopped) => Duration::ZERO,
        (libc::CLOCK_MONOTONIC | libc::CLOCK_REALTIME, Clock::Simulated(start)) => start.elapsed(),
        // SAFETY: the caller's arguments are those of the system call.
        _ => return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, out) } as c_int,
    };
    let now = if clock == libc::CLOCK_REALTIME { EPOCH + elapsed } else { elapsed };
    // SAFETY: the caller passes a valid pointer.
    unsafe {
        out.write(timespec { tv_sec: now.as_secs().cast_signed(), tv_nsec: now.subsec_nanos().into() })
    };
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    let Some(mut rng) = RANDOM_SEED.get().map(fastrand::Rng::with_seed) else {
        // SAFETY: the caller's arguments are those of the system call.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) } as isize;
    };
    for offset in 0..length {
        // SAFETY: the caller's buffer has `length` bytes.
        unsafe { buffer.cast::<u8>().add(offset).write(rng.u8(..)) };
    }
    RANDOM_SEED.set(Some(rng.get_seed()));
    length.cast_signed()
}
