//! Passes the programs' output on, and keeps its end for `registryctl logs` and for failed deploys.
//!
//! `pump` reads a pipe into `store`. `source` serves that to the registry, after `secrets` has masked it.

mod pump;
mod secrets;
mod source;
mod store;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::{Instant, sleep};

use self::pump::Pump;
pub(crate) use self::secrets::Secrets;
pub(super) use self::store::Origin;
use self::store::{Store, Stream};
use crate::Session;

/// How long the report of a failure waits for output that is still in a pipe.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);
const CATCH_UP_PAUSE: Duration = Duration::from_millis(5);

/// The output of all copies.
#[derive(Default)]
pub(super) struct Capture {
    store: Store,
    pumps: RefCell<Vec<Pump>>,
}

/// The output of one copy. Dropping it marks the copy as ended.
pub(super) struct Output {
    store: Store,
    id: u64,
    pumps: Vec<Pump>,
}

impl Capture {
    /// Redirects the standard output and error of `command`, except to a terminal.
    pub fn attach(&self, command: &mut Command, origin: Origin) -> io::Result<Output> {
        let (out, err) = (destination(io::stdout().as_fd())?, destination(io::stderr().as_fd())?);
        let mut output = Output { store: self.store.clone(), id: self.store.open(origin), pumps: Vec::new() };
        if out.is_none() || err.is_none() {
            self.store.record(output.id, Stream::Error, b"[output to a terminal is not captured]\n");
        }
        let identity = |file: &Option<File>| file.as_ref()?.metadata().ok().map(|it| (it.dev(), it.ino()));
        // One pipe keeps the order between the two streams.
        let is_shared = identity(&out).is_some_and(|it| Some(it) == identity(&err));
        let mut start = |to: File, stream: Stream| -> io::Result<io::PipeWriter> {
            let (pump, writer) = Pump::start(to, self.store.clone(), output.id, stream)?;
            output.pumps.push(pump);
            Ok(writer)
        };
        if let Some(out) = out {
            let writer = start(out, Stream::Output)?;
            if is_shared {
                command.stderr(writer.try_clone()?);
            }
            command.stdout(writer);
        }
        if let Some(err) = err.filter(|_| !is_shared) {
            command.stderr(start(err, Stream::Error)?);
        }
        let mut pumps = self.pumps.borrow_mut();
        pumps.retain(Pump::is_running);
        pumps.extend(output.pumps.iter().cloned());
        Ok(output)
    }

    /// Also keeps the supervisor's messages, which say why a copy has ended or did not start.
    pub fn keep_messages(&self, session: &Session<'_>) {
        let (store, secrets) = (self.store.clone(), Secrets::among(std::env::vars_os()));
        let id = store.open(Origin { name: "registryctl".to_owned(), version: String::new(), secrets });
        session.console.copy_to(Box::new(move |text: &str| {
            store.record(id, Stream::Error, format!("{text}\n").as_bytes())
        }));
    }

    /// Responds to the readers of `registryctl logs`.
    pub async fn serve(&self, session: &Session<'_>, service: &str, host: &str) -> std::convert::Infallible {
        source::serve(session, &self.store, service, host).await
    }

    /// Waits up to `limit` until all output has been passed on.
    pub async fn flush(&self, session: &Session<'_>, limit: Duration) {
        let pumps = self.pumps.take();
        if !catch_up(&pumps, limit.max(CATCH_UP_MAX)).await {
            session.log(
                "warning: the end of the program's output is lost, because nothing read it within --grace",
            );
        }
    }
}

impl Output {
    /// Returns the end of the output, with secrets masked.
    pub async fn last_lines(&self) -> String {
        catch_up(&self.pumps, CATCH_UP_MAX).await;
        self.store.last_lines(self.id)
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        self.store.close(self.id);
    }
}

/// Returns where captured output goes, or `None` for a terminal, which the program must see for itself.
fn destination(own: BorrowedFd<'_>) -> io::Result<Option<File>> {
    (!own.is_terminal()).then(|| own.try_clone_to_owned().map(File::from)).transpose()
}

/// Returns whether the pumps became idle within `limit`.
async fn catch_up(pumps: &[Pump], limit: Duration) -> bool {
    let began = Instant::now();
    while !pumps.iter().all(Pump::is_idle) {
        if began.elapsed() >= limit {
            return false;
        }
        sleep(CATCH_UP_PAUSE).await;
    }
    true
}
