//! The access log: one JSON line per completed request, written to stdout or a file.
//!
//! Logging never blocks a worker. Each worker collects lines in its own [`LogBuffer`] and sends them in batches through
//! a bounded queue to a writer thread. If the writer falls behind, whole batches are dropped and their lines are
//! counted in `balancer_access_log_dropped_total`. The writer returns empty batches to their worker, so a line needs no
//! allocation.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::Duration;

use prometheus::IntCounter;
use tracing::{info, warn};

pub mod line;
pub mod reason;

#[cfg(test)]
mod tests;

/// The size at which a batch is sent to the writer. One write covers a few dozen lines.
const BATCH_BYTES: usize = 32 * 1024;

/// The capacity of the queue in batches: 8 MiB, or about 20,000 lines.
const QUEUED_MAX: usize = 256;

/// Maximum empty batches that a worker keeps for reuse.
const SPARES_MAX: usize = 8;

/// Maximum time that a line stays in a worker's buffer, so that `tail -f` shows current traffic.
pub const FLUSH_INTERVAL: Duration = Duration::from_millis(100);

/// The destination of the access log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sink {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
    /// A file, which is created if necessary and appended to.
    File(PathBuf),
}

/// Log lines in transit to the writer thread.
struct Batch {
    bytes: Vec<u8>,
    lines: u64,
    recycle: SyncSender<Vec<u8>>,
}

enum Message {
    Lines(Batch),
    /// Wakes the writer so that it checks the reopen flag.
    Wake,
}

/// Owns the writer thread. The thread exits once this value and all handles and buffers are dropped and the queue is
/// empty.
pub struct AccessLog {
    handle: LogHandle,
    reopen: Arc<AtomicBool>,
    exited: tokio::sync::oneshot::Receiver<()>,
}

/// A cloneable handle from which each worker creates its [`LogBuffer`].
#[derive(Clone)]
pub struct LogHandle {
    sender: SyncSender<Message>,
    dropped: IntCounter,
}

impl LogHandle {
    /// Creates a buffer for one worker.
    pub fn buffer(&self) -> LogBuffer {
        let (recycle, spares) = sync_channel(SPARES_MAX);
        let (to, dropped) = (self.sender.clone(), self.dropped.clone());
        LogBuffer { batch: Vec::new(), lines: 0, to, recycle, spares, dropped }
    }
}

impl AccessLog {
    /// Opens `sink` and starts the thread. `dropped` counts lines that could not be written.
    pub fn start(sink: &Sink, dropped: IntCounter) -> io::Result<AccessLog> {
        let (sender, messages) = sync_channel(QUEUED_MAX);
        let (end, exited) = tokio::sync::oneshot::channel();
        let reopen = Arc::new(AtomicBool::new(false));
        let mut writer = Writer {
            to: Target::open(sink)?,
            reopen: reopen.clone(),
            dropped: dropped.clone(),
            is_failing: false,
        };
        std::thread::Builder::new().name("access-log".into()).spawn(move || {
            writer.run(&messages);
            let _ = end.send(());
        })?;
        Ok(AccessLog { handle: LogHandle { sender, dropped }, reopen, exited })
    }

    /// Returns a handle for the workers.
    pub fn handle(&self) -> LogHandle {
        self.handle.clone()
    }

    /// Returns a callback that makes the writer reopen the log file, for use after log rotation.
    pub fn reopener(&self) -> impl Fn() + Send + use<> {
        let (reopen, sender) = (self.reopen.clone(), self.handle.sender.clone());
        move || {
            reopen.store(true, Ordering::Release);
            // If the queue is full, the writer is busy and checks the flag before its next batch.
            let _ = sender.try_send(Message::Wake);
        }
    }

    /// Waits until all lines are written, for at most `timeout`, because an unread pipe blocks the writer forever. Drop
    /// all handles, buffers and reopen callbacks first.
    pub async fn close(self, timeout: Duration) {
        drop(self.handle);
        if tokio::time::timeout(timeout, self.exited).await.is_err() {
            warn!("timed out writing the access log at shutdown; the queued lines are lost");
        }
    }
}

/// One worker's buffer of log lines.
pub struct LogBuffer {
    batch: Vec<u8>,
    lines: u64,
    to: SyncSender<Message>,
    recycle: SyncSender<Vec<u8>>,
    spares: Receiver<Vec<u8>>,
    dropped: IntCounter,
}

impl LogBuffer {
    /// Adds `line`, which ends with a line feed.
    pub fn write(&mut self, line: &[u8]) {
        self.batch.extend_from_slice(line);
        self.lines += 1;
        if self.batch.len() >= BATCH_BYTES {
            self.flush();
        }
    }

    /// Sends the buffered lines to the writer, or drops them if the queue is full. Never blocks.
    pub fn flush(&mut self) {
        if self.batch.is_empty() {
            return;
        }
        let spare = self.spares.try_recv().unwrap_or_default();
        let (bytes, lines) = (std::mem::replace(&mut self.batch, spare), std::mem::take(&mut self.lines));
        let batch = Batch { bytes, lines, recycle: self.recycle.clone() };
        if let Err(TrySendError::Full(message) | TrySendError::Disconnected(message)) =
            self.to.try_send(Message::Lines(batch))
        {
            self.dropped.inc_by(lines);
            if let Message::Lines(mut batch) = message {
                batch.bytes.clear();
                self.batch = batch.bytes;
            }
        }
    }
}

impl Drop for LogBuffer {
    fn drop(&mut self) {
        self.flush();
    }
}

struct Target {
    file: File,
    /// The path of the file, or `None` for stdout.
    path: Option<PathBuf>,
    /// Whether the last write ended in the middle of a line, for example because the disk was full.
    has_partial_line: bool,
}

impl Target {
    fn open(sink: &Sink) -> io::Result<Target> {
        let (file, path) = match sink {
            // Bypass the buffered `Stdout`, which hides how many bytes were really written.
            Sink::Stdout => (File::from(io::stdout().as_fd().try_clone_to_owned()?), None),
            Sink::Stderr => (File::from(io::stderr().as_fd().try_clone_to_owned()?), None),
            Sink::File(path) => (append(path)?, Some(path.clone())),
        };
        Ok(Target { file, path, has_partial_line: false })
    }

    /// Writes complete lines, first terminating a partly written line.
    fn write_lines(&mut self, lines: &[u8]) -> io::Result<()> {
        if self.has_partial_line {
            self.write_all(b"\n")?;
        }
        self.write_all(lines)
    }
}

impl Write for Target {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        if let Some(last) = bytes[..written].last() {
            self.has_partial_line = *last != b'\n';
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// The log has the addresses of clients and instances, so other users cannot read a new file.
fn append(path: &Path) -> io::Result<File> {
    flux_input::output::append(path, 0o660)
}

struct Writer {
    to: Target,
    reopen: Arc<AtomicBool>,
    dropped: IntCounter,
    is_failing: bool,
}

impl Writer {
    fn run(&mut self, messages: &Receiver<Message>) {
        while let Ok(message) = messages.recv() {
            if self.reopen.swap(false, Ordering::AcqRel) {
                self.reopen_file();
            }
            if let Message::Lines(batch) = message {
                self.write(batch);
            }
        }
    }

    fn write(&mut self, mut batch: Batch) {
        match self.to.write_lines(&batch.bytes) {
            Ok(()) => self.is_failing = false,
            Err(error) => {
                self.dropped.inc_by(batch.lines);
                if !std::mem::replace(&mut self.is_failing, true) {
                    warn!(%error, "cannot write the access log; lines are lost until it can be written again");
                }
            }
        }
        batch.bytes.clear();
        let _ = batch.recycle.try_send(batch.bytes);
    }

    fn reopen_file(&mut self) {
        let Some(path) = &self.to.path else { return };
        match append(path) {
            Ok(fresh) => {
                // A partial line needs terminating only if the path still refers to a non-empty file.
                self.to.has_partial_line &= fresh.metadata().is_ok_and(|file| file.len() > 0);
                self.to.file = fresh;
                info!(path = %path.display(), "access log reopened");
            }
            Err(error) => {
                warn!(path = %path.display(), %error, "cannot reopen the access log; continuing with the old file")
            }
        }
    }
}
