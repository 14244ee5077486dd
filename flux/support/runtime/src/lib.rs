//! Process setup shared by the servers: logging, signals, systemd, the open file limit and the version.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write};
use std::os::fd::AsFd;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd;
use tracing::{error, field};

pub use self::logging::{LogFormat, log_to_stderr};
pub use self::signals::{ShutdownSignals, shutdown_signals, survive_signals};
pub use self::version::{VERSION, set_commit, version};

mod logging;
mod printable;
pub mod reload_result;
mod signals;
pub mod systemd;
#[cfg(test)]
mod tests;
mod version;

/// The stylesheet that the web pages of both servers share.
pub const STYLESHEET: &str = include_str!("../assets/style.css");

/// The number of bytes that a writable pipe accepts without blocking (`PIPE_BUF`, see pipe(7)).
const PIPE_BUF: usize = 4096;

/// How long a write waits for the output to become writable, in milliseconds, unless lines are already being dropped.
/// It is long enough for an active reader that shares a CPU with the writer. A stalled reader causes this delay only
/// once.
const WRITE_TIMEOUT_MS: u8 = 10;

/// The assumed open file limit if the real one cannot be read or raised.
const DEFAULT_OPEN_FILES: usize = 1_024;

/// Raises the soft limit on open files to the hard limit, and returns it. Returns 1024 on failure.
pub fn raise_open_files() -> usize {
    let raised = getrlimit(Resource::RLIMIT_NOFILE).and_then(|(_, hard)| {
        setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?;
        Ok(usize::try_from(hard).unwrap_or(usize::MAX))
    });
    raised.unwrap_or(DEFAULT_OPEN_FILES)
}

/// Sends panic messages to `tracing`, which must already be initialised. The default hook writes to standard error and
/// can block indefinitely.
pub fn log_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let trace = Backtrace::capture();
        let backtrace = (trace.status() == BacktraceStatus::Captured).then(|| field::display(trace));
        error!(thread = thread.name(), backtrace, "{}", panic.to_string().replace('\n', " "));
    }));
}

/// A log writer that drops lines instead of blocking when its reader stalls, as a paused pager or a hung collector
/// does.
///
/// Each write is one line and never fails. If the output is not writable within 10 ms, the line is dropped. Later lines
/// are dropped without waiting until the output is writable again, and the number of dropped lines is then logged.
///
/// A write can still block if a terminal is paused in the middle of a line, or if another process fills the same pipe
/// at the same moment.
///
/// # Why not `O_NONBLOCK`
/// The flag belongs to the open file description, so it would affect every process that writes to the pipe.
///
/// # Why not a writer thread
/// The last lines before exit, which often explain the exit, would be lost with the thread.
#[derive(Debug)]
pub struct Lines<T> {
    to: T,
    /// The number of lines dropped since the last complete write.
    dropped: u64,
    /// Whether the last line written was truncated before its newline.
    is_truncated: bool,
}

impl<T: AsFd> Lines<T> {
    /// Creates a writer for the descriptor `to`.
    pub fn new(to: T) -> Lines<T> {
        Lines { to, dropped: 0, is_truncated: false }
    }

    /// Writes as much of `text` as the output accepts, and returns the number of bytes written.
    fn put(&self, text: &[u8]) -> usize {
        let mut written = 0;
        while written < text.len() && self.is_writable() {
            let end = text.len().min(written + PIPE_BUF);
            match unistd::write(&self.to, &text[written..end]) {
                Ok(n @ 1..) => written += n,
                Err(Errno::EINTR) => {}
                Ok(0) | Err(_) => break,
            }
        }
        written
    }

    fn is_writable(&self) -> bool {
        let mut fds = [PollFd::new(self.to.as_fd(), PollFlags::POLLOUT)];
        let timeout_ms = if self.dropped == 0 { WRITE_TIMEOUT_MS } else { 0 };
        // A failure, such as an interruption by a signal, counts as not writable.
        let _ = poll(&mut fds, timeout_ms);
        fds[0].revents().is_some_and(|found| found.contains(PollFlags::POLLOUT))
    }
}

impl<T: AsFd> Write for Lines<T> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let end = if self.is_truncated { "\n" } else { "" };
        let notice = match self.dropped {
            0 => String::new(),
            n => format!("{end}log lines dropped because the output was blocked: {n}\n"),
        };
        let text = [notice.as_bytes(), line].concat();
        (self.dropped, self.is_truncated) = match self.put(&text) {
            0 => (self.dropped + 1, self.is_truncated),
            written => (u64::from(written < text.len()), written < text.len()),
        };
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
