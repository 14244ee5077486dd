//! Detects stalls of the test machine, which can make a correct system miss deadlines.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

use super::recorder::Recorder;

/// The timer interval.
const BEAT: Duration = Duration::from_millis(10);
/// A timer this late counts as a stall. A merely busy CPU schedules the thread much sooner.
const BEAT_LATE: Duration = Duration::from_millis(100);
/// One byte is synced every this many ticks, four times per second, which does not slow the nodes.
const SYNC_EVERY: u64 = 25;
/// An fsync this slow counts as a stall, because it triggers an election. It normally takes a few milliseconds, or 100
/// on a busy disk.
const SYNC_LATE: Duration = Duration::from_millis(500);

/// The thread computes for [`WORK`] every this many ticks, once a second. A sleeping thread is woken in time even on a
/// machine that gives the run almost no CPU time.
const WORK_EVERY: u64 = 100;
const WORK: Duration = Duration::from_millis(10);
/// Work that takes this long counts as a stall, because a process then gets under a fifteenth of a core.
const WORK_LATE: Duration = Duration::from_millis(150);

/// Measures stalls on its own thread, which stops on drop.
pub(super) struct StallDetector {
    stop: Sender<()>,
    thread: JoinHandle<Vec<Range<u64>>>,
}

impl StallDetector {
    /// Starts measuring, using a file in `dir` and the clock of `recorder`.
    pub(super) fn begin(dir: &Path, recorder: &Recorder) -> io::Result<Self> {
        let (stop, stopped) = channel();
        let (file, clock) = (File::create(dir.join("pulse"))?, recorder.clone());
        let thread = Builder::new().name("pulse".into()).spawn(move || measure(&file, &clock, &stopped))?;
        Ok(Self { stop, thread })
    }

    /// Stops measuring and returns the stalls, in nanoseconds since the start of the run.
    pub(super) fn end(self) -> Vec<Range<u64>> {
        drop(self.stop);
        self.thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    }
}

fn measure(file: &File, clock: &Recorder, stopped: &Receiver<()>) -> Vec<Range<u64>> {
    let mut stalls = Vec::new();
    let mut note = |since: u64, late: Duration| {
        let now = clock.now();
        if now >= since + late.as_nanos() as u64 {
            stalls.push(since..now);
        }
    };
    for beat in 0_u64.. {
        let due = clock.now() + BEAT.as_nanos() as u64;
        if stopped.recv_timeout(BEAT) != Err(RecvTimeoutError::Timeout) {
            break;
        }
        note(due, BEAT_LATE);
        if beat.is_multiple_of(SYNC_EVERY) {
            let began = clock.now();
            // Only the duration matters.
            drop(file.write_all_at(&[0], 0).and_then(|()| file.sync_data()));
            note(began, SYNC_LATE);
        }
        if beat.is_multiple_of(WORK_EVERY) {
            let began = clock.now();
            work();
            note(began, WORK_LATE);
        }
    }
    stalls
}

fn work() {
    let used =
        || Duration::from(clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).expect("Linux has this clock"));
    let end = used() + WORK;
    while used() < end {
        std::hint::spin_loop();
    }
}
