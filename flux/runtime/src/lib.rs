//! What a program that serves for long arranges with its system: a log that holds nobody up, and as many open files as it
//! may have.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write};
use std::os::fd::AsFd;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd;
use tracing::{error, field};

#[cfg(test)]
mod tests;

/// What a pipe takes without waiting if it has room at all (`PIPE_BUF`, pipe(7)).
const AT_ONCE: usize = 4096;

/// How long a line waits for room while none is missing, in milliseconds. A reader that is awake has made some by then, even
/// where it shares its processor with a burst of lines; and one that is not holds nobody up for longer, once.
const PATIENCE_MS: u8 = 10;

/// What a process may open where nothing says otherwise.
const FILES_ASSUMED: usize = 1_024;

/// Raises the limit of open files as far as this process may. Returns how many they are.
pub fn raise_open_files() -> usize {
    let raised = getrlimit(Resource::RLIMIT_NOFILE).and_then(|(_, hard)| {
        setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?;
        Ok(usize::try_from(hard).unwrap_or(usize::MAX))
    });
    raised.unwrap_or(FILES_ASSUMED)
}

/// Has panics told in the log, which is set up already. By default they are written to standard error, however long that takes.
pub fn log_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let trace = Backtrace::capture();
        let backtrace = (trace.status() == BacktraceStatus::Captured).then(|| field::display(trace));
        error!(thread = thread.name(), backtrace, "{}", panic.to_string().replace('\n', " "));
    }));
}

/// Lines on their way to whoever reads the log, and may have stopped: a pager that rests, a collector that hangs. A line that
/// finds no room waits 10 ms for some, and then is dropped; so are those after it, at once, until one finds room and says how
/// many are missing. Each write is one line, and none fails.
///
/// Two may still have to wait: a line that goes to a terminal which stops in its midst, and one that another process on
/// the same pipe takes the last room from at this very moment.
///
/// # Why not `O_NONBLOCK`
/// It belongs to the open pipe, not to a descriptor: every process that writes there would have it, too.
///
/// # Why not a thread that waits in place of the others
/// What a process says last, why it ends above all, would be lost with it.
#[derive(Debug)]
pub struct Lines<T> {
    to: T,
    /// Lines that found no room since the last that did.
    missing: u64,
    /// Whether the last that did has no end.
    is_cut: bool,
}

impl<T: AsFd> Lines<T> {
    /// Lines for `to`.
    pub fn new(to: T) -> Lines<T> {
        Lines { to, missing: 0, is_cut: false }
    }

    /// Writes of `text` what there is room for. Returns how much that is.
    fn put(&self, text: &[u8]) -> usize {
        let mut written = 0;
        while written < text.len() && self.has_room() {
            let end = text.len().min(written + AT_ONCE);
            match unistd::write(&self.to, &text[written..end]) {
                Ok(n @ 1..) => written += n,
                Err(Errno::EINTR) => {}
                Ok(0) | Err(_) => break,
            }
        }
        written
    }

    fn has_room(&self) -> bool {
        let mut asked = [PollFd::new(self.to.as_fd(), PollFlags::POLLOUT)];
        let patience = if self.missing == 0 { PATIENCE_MS } else { 0 };
        // If it fails, it found nothing: a signal ends the wait.
        let _ = poll(&mut asked, patience);
        asked[0].revents().is_some_and(|found| found.contains(PollFlags::POLLOUT))
    }
}

impl<T: AsFd> Write for Lines<T> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let end = if self.is_cut { "\n" } else { "" };
        let told = match self.missing {
            0 => String::new(),
            n => format!("{end}lines missing here, for want of room: {n}\n"),
        };
        let text = [told.as_bytes(), line].concat();
        (self.missing, self.is_cut) = match self.put(&text) {
            0 => (self.missing + 1, self.is_cut),
            written => (u64::from(written < text.len()), written < text.len()),
        };
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
