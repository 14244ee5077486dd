//! The audit log: one JSON line for each change and each denial. `docs/internals/access-control.md` lists the fields.
//!
//! Callers append to a bounded buffer, and a thread writes it to the file, so a slow disk never delays a call. Lines
//! that do not fit or cannot be written are counted, and the log reports their number once it can.

#[cfg(test)]
mod tests;

use std::{
    fs::File,
    io::{self, Write},
    mem,
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use registry_catalog::InstanceId;
use serde_json::{Value, json};
use tracing::{error, info};

use crate::{error::Error, metrics::Metrics};

/// Maximum bytes waiting for the file, which is about 30,000 lines. Denials may fill only half of it, so that a client
/// without a token cannot keep changes out of the log.
const BUFFER_BYTES_MAX: usize = 8 << 20;
/// How long a shutdown waits for the file.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The sending side of the audit log. It records nothing until it has a file. Cheap to clone.
#[derive(Clone)]
pub(crate) struct AuditLog(Arc<Sender>);

/// Stops the writing thread when the last [`AuditLog`] is dropped.
struct Sender(Arc<Shared>);

struct Shared {
    enabled: AtomicBool,
    queue: Mutex<Queue>,
    /// Wakes the writing thread.
    work: Condvar,
    /// Wakes [`AuditLog::flush`].
    written: Condvar,
    metrics: Arc<Metrics>,
}

#[derive(Default)]
struct Queue {
    lines: Vec<u8>,
    /// The number of dropped lines that the log has not reported yet.
    dropped: u64,
    /// The file for the next write.
    file: Option<Arc<File>>,
    has_thread: bool,
    is_writing: bool,
    closed: bool,
}

impl AuditLog {
    pub fn new(metrics: Arc<Metrics>) -> AuditLog {
        let (work, written) = (Condvar::new(), Condvar::new());
        let shared =
            Shared { enabled: AtomicBool::new(false), queue: Mutex::default(), work, written, metrics };
        AuditLog(Arc::new(Sender(Arc::new(shared))))
    }

    /// Sends later lines to `file`, or turns the log off. Fails if the writing thread cannot start.
    pub fn set_file(&self, file: Option<File>) -> io::Result<()> {
        let shared = self.shared();
        let mut queue = shared.lock();
        if file.is_some() && !queue.has_thread {
            let writer = shared.clone();
            thread::Builder::new().name("audit-log".into()).spawn(move || writer.write_until_closed())?;
            queue.has_thread = true;
        }
        shared.enabled.store(file.is_some(), Ordering::Relaxed);
        // A log that is turned off keeps its file for the lines that are still queued.
        if let Some(file) = file {
            queue.file = Some(Arc::new(file));
        }
        Ok(())
    }

    /// Starts the line of a change. `fields` must return an object, and runs only if the log is on.
    pub fn change(&self, fields: impl FnOnce() -> Value) -> Entry {
        Entry(self.is_enabled().then(|| Box::new((self.clone(), fields()))))
    }

    /// Records the expiry of leases.
    pub fn expired(&self, ids: &[InstanceId], revision: u64) {
        for id in ids {
            let fields = || json!({ "operation": "expire", "identity": "registry", "instance": id.as_str(), "revision": revision });
            self.change(fields).finish_as("ok");
        }
    }

    /// Records a denial. `fields` must return an object, and runs only if the log is on.
    pub fn denial(&self, fields: impl FnOnce() -> Value) {
        if self.is_enabled() {
            self.shared().push(&line("denial", fields()), BUFFER_BYTES_MAX / 2);
        }
    }

    /// Blocks until the queued lines are written, for at most [`FLUSH_TIMEOUT`].
    pub fn flush(&self) {
        let shared = self.shared();
        let is_busy = |queue: &mut Queue| queue.is_writing || !queue.lines.is_empty();
        drop(shared.written.wait_timeout_while(shared.lock(), FLUSH_TIMEOUT, is_busy));
    }

    fn is_enabled(&self) -> bool {
        self.shared().enabled.load(Ordering::Relaxed)
    }

    fn shared(&self) -> &Arc<Shared> {
        &self.0.0
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.0.lock().closed = true;
        self.0.work.notify_one();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a line, unless the buffer would then exceed `bytes_max`.
    fn push(&self, line: &[u8], bytes_max: usize) {
        let mut queue = self.lock();
        if queue.lines.len() + line.len() > bytes_max {
            queue.dropped += 1;
            return self.metrics.audit_dropped(1);
        }
        if queue.lines.is_empty() {
            self.work.notify_one();
        }
        queue.lines.extend_from_slice(line);
    }

    fn write_until_closed(&self) {
        let (mut failing, mut torn) = (false, false);
        loop {
            let is_idle = |queue: &mut Queue| queue.lines.is_empty() && !queue.closed;
            let mut queue =
                self.work.wait_while(self.lock(), is_idle).unwrap_or_else(PoisonError::into_inner);
            let (mut lines, dropped) = (mem::take(&mut queue.lines), mem::take(&mut queue.dropped));
            let Some(file) = queue.file.clone().filter(|_| !lines.is_empty()) else { return };
            queue.is_writing = true;
            drop(queue);

            let queued = lines.len();
            if dropped > 0 {
                lines.extend(line("dropped", json!({ "lines": dropped })));
            }
            let (written, result) = append(&file, &lines, &mut torn);
            match &result {
                Err(error) if !failing => error!(%error, "failed to write the audit log; dropping its lines"),
                Ok(()) if failing => info!("the audit log can be written again"),
                _ => {}
            }
            failing = result.is_err();

            let mut queue = self.lock();
            if failing {
                let lost = lines[written.min(queued)..queued].iter().filter(|byte| **byte == b'\n').count();
                self.metrics.audit_dropped(lost as u64);
                queue.dropped += dropped + lost as u64;
            }
            queue.is_writing = false;
            self.written.notify_all();
        }
    }
}

/// Writes `lines` and returns how many bytes the file took. `torn` tracks whether the file ends within a line, which is
/// then ended first so that it does not damage the next one.
fn append(mut file: &File, lines: &[u8], torn: &mut bool) -> (usize, io::Result<()>) {
    if *torn && let Err(error) = file.write_all(b"\n") {
        return (0, Err(error));
    }
    let mut written = 0;
    let result = loop {
        match file.write(&lines[written..]) {
            Ok(0) => break Err(io::ErrorKind::WriteZero.into()),
            Ok(bytes) => written += bytes,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => break Err(error),
        }
        if written == lines.len() {
            break Ok(());
        }
    };
    *torn = lines[..written].last().is_some_and(|byte| *byte != b'\n');
    (written, result)
}

/// Encodes a line. Fields that are null or empty are omitted.
fn line(event: &str, mut fields: Value) -> Vec<u8> {
    fields["time"] = humantime::format_rfc3339_millis(std::time::SystemTime::now()).to_string().into();
    fields["event"] = event.into();
    if let Some(object) = fields.as_object_mut() {
        object.retain(|_, value| !value.is_null() && value.as_str() != Some(""));
    }
    let mut line = flux_input::escape::printable_json(&fields.to_string()).into_owned().into_bytes();
    line.push(b'\n');
    line
}

/// The line of a change that is in progress. A cancelled call may still take effect, so an entry that is dropped
/// unfinished is recorded with an unknown outcome.
#[must_use]
pub(crate) struct Entry(Option<Box<(AuditLog, Value)>>);

impl Entry {
    /// Adds a field.
    pub fn set(&mut self, key: &str, value: impl Into<Value>) {
        if let Some(line) = &mut self.0 {
            line.1[key] = value.into();
        }
    }

    /// Records the result of the call. A denial has its own line and is not recorded again.
    pub fn finish<T>(mut self, result: &Result<T, Error>) {
        match result {
            Ok(_) => self.write("ok"),
            Err(Error::Unauthenticated { .. } | Error::PermissionDenied { .. }) => self.0 = None,
            Err(error) => self.write(error.code()),
        }
    }

    /// Like [`Entry::finish`], but converts and returns the result.
    pub fn record<T>(self, result: Result<T, impl Into<Error>>) -> Result<T, Error> {
        let result = result.map_err(Into::into);
        self.finish(&result);
        result
    }

    /// Records a result that is not an [`Error`].
    pub fn finish_as(mut self, result: &str) {
        self.write(result);
    }

    fn write(&mut self, result: &str) {
        let Some((log, mut fields)) = self.0.take().map(|line| *line) else { return };
        fields["result"] = result.into();
        log.shared().push(&line("change", fields), BUFFER_BYTES_MAX);
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.write("UNKNOWN_OUTCOME");
    }
}
