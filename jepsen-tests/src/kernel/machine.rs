//! A simulated machine for a node: its clocks and the behaviour of fsync.
//!
//! The functions at the end of this file override C library functions, because a program's own symbols take precedence.
//! The standard library, tokio and sled all call them. They pass calls through unless [`attach`] has connected the
//! process to a [`Machine`], a memory page shared with the harness. Other programs and the real clocks are unaffected.
//!
//! System calls made without the C library are not intercepted, and condition variable timeouts use the real clock.

use std::ffi::{c_int, c_void};
use std::fs::OpenOptions;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::ptr::{NonNull, null, null_mut};
use std::sync::atomic::{AtomicI64, AtomicPtr, AtomicU64, Ordering, fence};
use std::time::Duration;

use nix::errno::Errno;
use nix::libc::{self, clockid_t, epoll_event, timespec};
use nix::unistd::{dup2_stderr, dup2_stdout};

use crate::plan::machines::Machine as Behavior;

#[cfg(test)]
mod tests;

/// The environment variable with the path of the process's [`Machine`] file.
pub(crate) const MACHINE_ENV: &str = "JEPSEN_MACHINE";
/// The environment variable with the path of the pipe for the process's stdout and stderr.
pub(crate) const OUTPUT_ENV: &str = "JEPSEN_OUTPUT";

/// A swinging wall clock alternates between the offset and the real time at this interval.
const SWING_NS: i64 = 20_000_000;
/// How often a delayed fsync rereads its delay.
const SYNC_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The state shared by the harness and the node. All zeros means no faults.
#[repr(C)]
#[derive(Debug)]
struct Page {
    /// Odd while the clocks are being changed.
    version: AtomicU64,
    /// The monotonic clock shows `shown + (true - since) * (100 + faster_percent) / 100`.
    faster_percent: AtomicI64,
    since: AtomicI64,
    shown: AtomicI64,
    /// The wall clock's offset.
    wall_ns: AtomicI64,
    /// If not 0, the offset applies only in every other [`SWING_NS`] interval.
    swings: AtomicU64,
    /// The delay added to each fsync. A change also affects calls in progress.
    sync_late_ns: AtomicU64,
    /// The number of upcoming fsync calls that fail.
    syncs_to_fail: AtomicU64,
    /// The number of clock reads, incremented by the node.
    clock_reads: AtomicU64,
}

/// The harness's handle to one node's simulated machine.
#[derive(Debug)]
pub(crate) struct Machine {
    page: NonNull<Page>,
}

// SAFETY: the page is nothing but atomics, and stays mapped as long as the value lives.
unsafe impl Send for Machine {}
// SAFETY: as above.
unsafe impl Sync for Machine {}

impl Machine {
    /// Creates the file at `path` for a machine without faults.
    pub(crate) fn make(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(path)?;
        file.set_len(size_of::<Page>() as u64)?;
        map(&file).map(|page| Self { page })
    }

    /// Applies `behavior`. The monotonic clock continues from its current value.
    pub(crate) fn set(&self, behavior: Behavior) {
        let page = self.page();
        let real = now(libc::CLOCK_MONOTONIC);
        let shown = page.monotonic(real);
        page.version.fetch_add(1, Ordering::AcqRel);
        fence(Ordering::Release);
        page.since.store(real, Ordering::Relaxed);
        page.shown.store(shown, Ordering::Relaxed);
        page.faster_percent.store(i64::from(behavior.clock_percent) - 100, Ordering::Relaxed);
        page.wall_ns.store(behavior.wall_s * 1_000_000_000, Ordering::Relaxed);
        page.swings.store(behavior.swings.into(), Ordering::Relaxed);
        page.version.fetch_add(1, Ordering::Release);
        page.sync_late_ns.store(nanos(behavior.sync_late), Ordering::Relaxed);
    }

    /// Makes the next fsync fail.
    pub(crate) fn fail_sync(&self) {
        self.page().syncs_to_fail.store(1, Ordering::Relaxed);
    }

    /// Cancels the fsync failure. Returns whether it was still pending.
    pub(crate) fn cancel_sync_failure(&self) -> bool {
        self.page().syncs_to_fail.swap(0, Ordering::Relaxed) > 0
    }

    /// The number of clock reads, which is 0 if no process is attached.
    pub(crate) fn clock_reads(&self) -> u64 {
        self.page().clock_reads.load(Ordering::Relaxed)
    }

    fn page(&self) -> &Page {
        // SAFETY: the page is mapped until the value is dropped, aligned as every mapping, and valid for all bytes.
        unsafe { self.page.as_ref() }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // SAFETY: the page was mapped by `map` with this size, and no reference outlives the value.
        unsafe { libc::munmap(self.page.as_ptr().cast(), size_of::<Page>()) };
    }
}

impl Page {
    /// The simulated monotonic time at real time `real`.
    fn monotonic(&self, real: i64) -> i64 {
        let since = real - self.since.load(Ordering::Relaxed);
        let faster = self.faster_percent.load(Ordering::Relaxed);
        self.shown.load(Ordering::Relaxed) + since + since / 100 * faster
    }

    /// The simulated wall time at real time `real`.
    fn wall(&self, real: i64) -> i64 {
        let swings = self.swings.load(Ordering::Relaxed) != 0;
        if swings && real / SWING_NS % 2 == 0 { real } else { real + self.wall_ns.load(Ordering::Relaxed) }
    }

    /// Reads the simulated `clock`, retrying if the settings change during the read.
    fn read_clock(&self, clock: clockid_t) -> i64 {
        self.clock_reads.fetch_add(1, Ordering::Relaxed);
        loop {
            let version = self.version.load(Ordering::Acquire);
            let real = now(clock);
            let shown = match clock {
                libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => self.wall(real),
                _ => self.monotonic(real),
            };
            fence(Ordering::Acquire);
            if version.is_multiple_of(2) && version == self.version.load(Ordering::Relaxed) {
                return shown;
            }
        }
    }

    /// Applies the injected delay or failure before an fsync.
    fn sync(&self) -> Result<(), Errno> {
        let called = now(libc::CLOCK_MONOTONIC);
        let waited = || (now(libc::CLOCK_MONOTONIC) - called) as u64;
        while waited() < self.sync_late_ns.load(Ordering::Relaxed) {
            #[expect(clippy::disallowed_methods, reason = "a slow disk blocks the calling thread")]
            std::thread::sleep(SYNC_POLL_INTERVAL);
        }
        let one_less = |left: u64| left.checked_sub(1);
        if self.syncs_to_fail.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_less).is_ok() {
            return Err(Errno::EIO);
        }
        Ok(())
    }
}

/// The machine that this process is attached to, or null.
static ATTACHED: AtomicPtr<Page> = AtomicPtr::new(null_mut());
/// The C library's `clock_gettime`, which avoids a system call. Null until [`attach`] resolves it.
static CLOCK: AtomicPtr<c_void> = AtomicPtr::new(null_mut());

/// Attaches this process to the simulated machine and output pipe named in its environment, if any. Call it first in
/// `main`.
pub fn attach() -> io::Result<()> {
    if let Some(path) = std::env::var_os(OUTPUT_ENV) {
        // Open both ends, so that the process neither waits for a reader nor fails when the reader exits.
        let pipe = OpenOptions::new().read(true).write(true).open(path)?;
        dup2_stdout(&pipe)?;
        dup2_stderr(&pipe)?;
    }
    // SAFETY: the name is a C string, and the C library stays loaded for the life of the process.
    CLOCK.store(unsafe { libc::dlsym(libc::RTLD_NEXT, c"clock_gettime".as_ptr()) }, Ordering::Release);
    if let Some(path) = std::env::var_os(MACHINE_ENV) {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        // Never unmapped, because threads read it until the process exits.
        ATTACHED.store(map(&file)?.as_ptr(), Ordering::Release);
    }
    Ok(())
}

fn attached() -> Option<&'static Page> {
    // SAFETY: `attach` stores only a mapping that is never unmapped, and every bit pattern is a valid `Page`.
    unsafe { ATTACHED.load(Ordering::Acquire).as_ref() }
}

fn map(file: &std::fs::File) -> io::Result<NonNull<Page>> {
    let (protection, size) = (libc::PROT_READ | libc::PROT_WRITE, size_of::<Page>());
    // SAFETY: this creates a new mapping at an address chosen by the kernel, and the file is open during the call.
    let at = unsafe { libc::mmap(null_mut(), size, protection, libc::MAP_SHARED, file.as_raw_fd(), 0) };
    if at == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    NonNull::new(at.cast()).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Reads the real `clock`, in nanoseconds.
fn now(clock: clockid_t) -> i64 {
    let mut time = timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is to a value on this stack frame.
    unsafe { real_clock(clock, &mut time) };
    time.tv_sec * 1_000_000_000 + time.tv_nsec
}

/// # Safety
/// `time` must be valid for writes, or null.
unsafe fn real_clock(clock: clockid_t, time: *mut timespec) -> c_int {
    let known = CLOCK.load(Ordering::Acquire);
    if known.is_null() {
        // SAFETY: the kernel checks the pointer itself.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as c_int;
    }
    // SAFETY: `known` is the address of the C library's function of this type.
    let real: unsafe extern "C" fn(clockid_t, *mut timespec) -> c_int = unsafe { std::mem::transmute(known) };
    // SAFETY: the caller guarantees that `time` is valid.
    unsafe { real(clock, time) }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// clock_gettime(2).
///
/// # Safety
/// As the C library's: `time` must be valid for writes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    let page = attached().filter(|_| {
        matches!(
            clock,
            libc::CLOCK_REALTIME
                | libc::CLOCK_REALTIME_COARSE
                | libc::CLOCK_MONOTONIC
                | libc::CLOCK_MONOTONIC_COARSE
                | libc::CLOCK_MONOTONIC_RAW
                | libc::CLOCK_BOOTTIME
        )
    });
    let Some(page) = page else {
        // SAFETY: the caller guarantees that `time` is valid.
        return unsafe { real_clock(clock, time) };
    };
    let shown = page.read_clock(clock);
    // SAFETY: the caller guarantees that `time` is valid.
    unsafe { time.write(timespec { tv_sec: shown / 1_000_000_000, tv_nsec: shown % 1_000_000_000 }) };
    0
}

/// epoll_wait(2), with the timeout scaled to the simulated clock. This also scales tokio's timers.
///
/// # Safety
/// As the C library's: `events` must be valid for writes of `max`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn epoll_wait(epoll: c_int, events: *mut epoll_event, max: c_int, ms: c_int) -> c_int {
    let faster = attached().map_or(0, |page| page.faster_percent.load(Ordering::Relaxed));
    let ms =
        if ms > 0 { (i64::from(ms) * 100 / (100 + faster)).clamp(1, i32::MAX.into()) as c_int } else { ms };
    // SAFETY: the caller guarantees that `events` is valid, and the signal mask is null. `epoll_pwait` is used because
    // some architectures lack `epoll_wait`.
    unsafe {
        libc::syscall(libc::SYS_epoll_pwait, epoll, events, max, ms, null::<c_void>(), 8_usize) as c_int
    }
}

/// fdatasync(2).
#[unsafe(no_mangle)]
pub extern "C" fn fdatasync(file: c_int) -> c_int {
    sync(libc::SYS_fdatasync, file)
}

/// fsync(2).
#[unsafe(no_mangle)]
pub extern "C" fn fsync(file: c_int) -> c_int {
    sync(libc::SYS_fsync, file)
}

fn sync(call: libc::c_long, file: c_int) -> c_int {
    if let Err(error) = attached().map_or(Ok(()), Page::sync) {
        error.set();
        return -1;
    }
    // SAFETY: the kernel checks the descriptor itself.
    unsafe { libc::syscall(call, file) as c_int }
}
