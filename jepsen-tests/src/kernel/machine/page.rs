//! The memory page that the harness shares with a node. The preloaded library includes this file, so it declares the
//! few items that it needs from the C library of 64-bit Linux.

use std::ffi::{CStr, c_char, c_int, c_long, c_void};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::ptr::{NonNull, null_mut};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering, fence};
use std::time::Duration;

const CLOCK_MONOTONIC: c_int = 1;
/// `CLOCK_REALTIME` and its coarse variant.
pub(super) const WALL_CLOCKS: [c_int; 2] = [0, 5];
/// `CLOCK_MONOTONIC`, its raw and coarse variants, and `CLOCK_BOOTTIME`.
pub(super) const MONOTONIC_CLOCKS: [c_int; 4] = [CLOCK_MONOTONIC, 4, 6, 7];

#[repr(C)]
pub(super) struct Timespec {
    pub seconds: c_long,
    pub nanos: c_long,
}

unsafe extern "C" {
    fn dlsym(library: *mut c_void, name: *const c_char) -> *mut c_void;
    fn mmap(
        at: *mut c_void,
        size: usize,
        access: c_int,
        flags: c_int,
        file: c_int,
        offset: c_long,
    ) -> *mut c_void;
}

/// The environment variable with the path of the process's [`Page`].
pub(crate) const MACHINE_ENV: &str = "JEPSEN_MACHINE";
/// The environment variable with the path of the pipe for the process's stdout and stderr.
pub(crate) const OUTPUT_ENV: &str = "JEPSEN_OUTPUT";

/// A swinging wall clock alternates between the offset and the real time at this interval.
pub(super) const SWING_NS: i64 = 20_000_000;
/// How often a delayed fsync rereads its delay.
pub(super) const SYNC_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The state shared by the harness and the node. All zeros means no faults.
#[repr(C)]
#[derive(Debug)]
pub(super) struct Page {
    /// Odd while the clocks are being changed.
    pub version: AtomicU64,
    /// The monotonic clock shows `shown + (true - since) * (100 + faster_percent) / 100`.
    pub faster_percent: AtomicI64,
    pub since: AtomicI64,
    pub shown: AtomicI64,
    /// The wall clock's offset.
    pub wall_ns: AtomicI64,
    /// If not 0, the offset applies only in every other [`SWING_NS`] interval.
    pub swings: AtomicU64,
    /// The delay added to each fsync. A change also affects calls in progress.
    pub sync_late_ns: AtomicU64,
    /// The number of upcoming fsync calls that fail.
    pub syncs_to_fail: AtomicU64,
    /// The number of clock reads, incremented by the node.
    pub clock_reads: AtomicU64,
}

impl Page {
    /// The simulated monotonic time at real time `real`.
    pub fn monotonic(&self, real: i64) -> i64 {
        let since = real - self.since.load(Ordering::Relaxed);
        let faster = self.faster_percent.load(Ordering::Relaxed);
        self.shown.load(Ordering::Relaxed) + since + since / 100 * faster
    }

    /// The simulated wall time at real time `real`.
    pub fn wall(&self, real: i64) -> i64 {
        let swings = self.swings.load(Ordering::Relaxed) != 0;
        if swings && real / SWING_NS % 2 == 0 { real } else { real + self.wall_ns.load(Ordering::Relaxed) }
    }

    /// Reads the simulated `clock`, retrying if the settings change during the read.
    pub fn read_clock(&self, clock: c_int) -> i64 {
        self.clock_reads.fetch_add(1, Ordering::Relaxed);
        loop {
            let version = self.version.load(Ordering::Acquire);
            let real = now(clock);
            let shown = if WALL_CLOCKS.contains(&clock) { self.wall(real) } else { self.monotonic(real) };
            fence(Ordering::Acquire);
            if version.is_multiple_of(2) && version == self.version.load(Ordering::Relaxed) {
                return shown;
            }
        }
    }

    /// Waits for the injected delay of an fsync. Returns `false` if the call must fail.
    pub fn admit_sync(&self) -> bool {
        let called = now(CLOCK_MONOTONIC);
        let waited = || (now(CLOCK_MONOTONIC) - called) as u64;
        while waited() < self.sync_late_ns.load(Ordering::Relaxed) {
            #[expect(clippy::disallowed_methods, reason = "a slow disk blocks the calling thread")]
            std::thread::sleep(SYNC_POLL_INTERVAL);
        }
        let one_less = |left: u64| left.checked_sub(1);
        self.syncs_to_fail.try_update(Ordering::Relaxed, Ordering::Relaxed, one_less).is_err()
    }
}

pub(super) fn map(file: &File) -> io::Result<NonNull<Page>> {
    const PROT_READ_WRITE: c_int = 3;
    const MAP_SHARED: c_int = 1;
    // SAFETY: this creates a new mapping at an address chosen by the kernel, and the file is open during the call.
    let at = unsafe { mmap(null_mut(), size_of::<Page>(), PROT_READ_WRITE, MAP_SHARED, file.as_raw_fd(), 0) };
    NonNull::new(at.cast()).filter(|_| at as isize != -1).ok_or_else(io::Error::last_os_error)
}

/// The C library's `clock_gettime`.
pub(super) static REAL_CLOCK: LazyLock<unsafe extern "C" fn(c_int, *mut Timespec) -> c_int> =
    // SAFETY: this is the function's type.
    LazyLock::new(|| unsafe { original(c"clock_gettime") });

/// Reads the real `clock`, in nanoseconds.
pub(super) fn now(clock: c_int) -> i64 {
    let mut time = Timespec { seconds: 0, nanos: 0 };
    // SAFETY: the pointer is to a value on this stack frame.
    unsafe { REAL_CLOCK(clock, &mut time) };
    time.seconds * 1_000_000_000 + time.nanos
}

/// Returns the C library's function `name`, even if the caller overrides it.
///
/// # Safety
/// `F` must be the type of a pointer to that function.
pub(super) unsafe fn original<F>(name: &CStr) -> F {
    const RTLD_NEXT: *mut c_void = -1_isize as *mut c_void;
    // SAFETY: the name is a C string, and the C library stays loaded for the life of the process.
    let address = unsafe { dlsym(RTLD_NEXT, name.as_ptr()) };
    assert!(!address.is_null(), "the C library has no {name:?}");
    // SAFETY: the caller guarantees the type.
    unsafe { std::mem::transmute_copy(&address) }
}
