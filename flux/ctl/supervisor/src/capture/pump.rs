//! Copies a pipe to the store and to one of the supervisor's own streams.
//!
//! Each pipe has a thread, because those streams are shared with other processes and cannot be made non-blocking. If
//! their reader stalls, the thread waits, the pipe fills and the program waits, while the supervisor goes on.

use std::fs::File;
use std::io::{self, ErrorKind, PipeReader, Read, Write};
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::store::{Store, Stream, pieces};

/// The capacity of a pipe. A read that empties it does not end inside one of the program's atomic writes.
const READ_BYTES: usize = 64 << 10;

/// How often a thread that cannot write checks whether its copy has been forgotten.
const STALL_CHECK_MS: u16 = 1_000;

/// How often a frozen thread checks whether it may continue.
const FROZEN_CHECK: Duration = Duration::from_millis(20);

/// A handle of the thread.
#[derive(Clone)]
pub(super) struct Pump(Weak<Pipe>);

struct Pipe {
    reader: PipeReader,
    stream: Stream,
    is_frozen: AtomicBool,
    /// Set from before a read until its data has been passed on.
    is_busy: AtomicBool,
}

impl Pump {
    /// Starts a thread for `stream` of the copy `id`. It ends when the last writer has closed the pipe.
    pub fn start(reader: PipeReader, to: File, store: Store, id: u64, stream: Stream) -> io::Result<Pump> {
        let pipe = Arc::new(Pipe { reader, stream, is_frozen: false.into(), is_busy: false.into() });
        let pump = Pump(Arc::downgrade(&pipe));
        std::thread::Builder::new().name("output".into()).spawn(move || {
            let mut buffer = vec![0; READ_BYTES];
            while let Some(data) = pipe.next(&mut buffer) {
                store.record(id, stream, data);
                // Otherwise a program that keeps crashing would leave a waiting thread each time.
                if !pieces(data).all(|piece| pass_on(&to, piece, || store.has(id))) {
                    break;
                }
            }
            store.finish(id, stream);
        })?;
        Ok(pump)
    }

    pub fn is_running(&self) -> bool {
        self.0.strong_count() > 0
    }

    /// A frozen thread begins no read.
    pub fn set_frozen(&self, is_frozen: bool) {
        self.0.upgrade().iter().for_each(|pipe| pipe.is_frozen.store(is_frozen, SeqCst));
    }

    /// Returns whether all that has been read has been passed on.
    pub fn is_between_reads(&self) -> bool {
        self.0.upgrade().is_none_or(|pipe| !pipe.is_busy.load(SeqCst))
    }

    pub fn descriptor(&self) -> Option<(Stream, RawFd)> {
        self.0.upgrade().map(|pipe| (pipe.stream, pipe.reader.as_raw_fd()))
    }

    /// Returns whether all that has been written to the pipe has been passed on.
    pub fn is_idle(&self) -> bool {
        self.0.upgrade().is_none_or(|pipe| {
            !is_ready(&pipe.reader, PollFlags::POLLIN, PollTimeout::ZERO) && !pipe.is_busy.load(SeqCst)
        })
    }
}

impl Pipe {
    /// Waits for data. Returns `None` at the end.
    fn next<'a>(&self, buffer: &'a mut [u8]) -> Option<&'a [u8]> {
        self.is_busy.store(false, SeqCst);
        while !is_ready(&self.reader, PollFlags::POLLIN, PollTimeout::NONE) {}
        self.is_busy.store(true, SeqCst);
        while self.is_frozen.load(SeqCst) {
            self.is_busy.store(false, SeqCst);
            std::thread::park_timeout(FROZEN_CHECK);
            self.is_busy.store(true, SeqCst);
        }
        let length = (&self.reader).read(buffer).ok().filter(|length| *length > 0)?;
        Some(&buffer[..length])
    }
}

/// Writes `data`, waiting for room while it `is_wanted`. Returns false if it gave up. After an error, such as a full disk
/// or a reader that has gone, the data is dropped and the program keeps running.
fn pass_on(mut to: &File, mut data: &[u8], is_wanted: impl Fn() -> bool) -> bool {
    while !data.is_empty() {
        if is_ready(to, PollFlags::POLLOUT, STALL_CHECK_MS.into()) {
            match to.write(data) {
                Ok(length @ 1..) => data = &data[length..],
                Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {}
                _ => break,
            }
        } else if !is_wanted() {
            return false;
        }
    }
    true
}

/// Returns whether `file` has `event` or an error. A signal ends the wait.
fn is_ready(file: &impl AsFd, event: PollFlags, wait: PollTimeout) -> bool {
    poll(&mut [PollFd::new(file.as_fd(), event)], wait).is_ok_and(|count| count > 0)
}
