//! Passes the programs' output on, and keeps its end for `registryctl logs` and for failed deploys.
//!
//! `pump` reads a pipe into `store`. `source` serves that to the registry, after `secrets` has masked it.

mod encodings;
mod excerpt;
mod pump;
mod secrets;
mod source;
mod store;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use flux_session::Session;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use self::pump::Pump;
pub use self::secrets::Secrets;
pub(crate) use self::store::Origin;
use self::store::{Store, Stream};
use crate::state::inheritance::{self, Inheritance, Pipes};
use crate::system::sys;

/// How long the report of a failure waits for output that is still in a pipe.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);
const CATCH_UP_PAUSE: Duration = Duration::from_millis(5);

/// What a registry without tokens gets in place of the output.
pub(crate) const WITHHELD: &str = "[the registry has no tokens, so this host keeps the output to itself; `run --capture` lets every client read it]";

/// The output of all copies.
#[derive(Default)]
pub(crate) struct Capture {
    store: Store,
    pumps: RefCell<Vec<Pump>>,
    /// Whether the supervisor has `--capture`.
    is_public: Cell<bool>,
    /// Whether the registry had authentication when it last responded.
    has_tokens: Cell<bool>,
}

/// The output of one copy. Dropping it marks the copy as ended.
pub(crate) struct Output {
    store: Store,
    id: u64,
    pumps: Vec<Pump>,
}

/// Leaves new output in the pipes until it is dropped.
pub(crate) struct Frozen(Vec<Pump>);

impl Drop for Frozen {
    fn drop(&mut self) {
        self.0.iter().for_each(|pump| pump.set_frozen(false));
    }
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
            let (reader, writer) = io::pipe()?;
            output.pumps.push(Pump::start(reader, to, self.store.clone(), output.id, stream)?);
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

    /// Returns `None` if what has been read cannot be passed on.
    pub async fn freeze(&self) -> Option<Frozen> {
        let frozen = Frozen(self.pumps.borrow().clone());
        frozen.0.iter().for_each(|pump| pump.set_frozen(true));
        catch_up(&frozen.0, CATCH_UP_MAX, Pump::is_between_reads).await.then_some(frozen)
    }

    pub fn save(&self) -> inheritance::Output {
        self.store.save()
    }

    pub fn restore(saved: &Inheritance) -> Capture {
        let running: Vec<_> = saved.copies().filter_map(|it| Some(it.child.pipes.as_ref()?.tail)).collect();
        Capture { store: Store::restore(&saved.output, &running), ..Capture::default() }
    }

    pub fn adopt(&self, pipes: &Pipes) -> io::Result<Output> {
        let (mut pumps, out, err) = (Vec::new(), io::stdout(), io::stderr());
        for (stream, to) in [(Stream::Output, out.as_fd()), (Stream::Error, err.as_fd())] {
            let Some(reader) = pipes.readers[stream as usize] else { continue };
            let (reader, to) = (sys::inherit(reader)?.into(), to.try_clone_to_owned()?.into());
            pumps.push(Pump::start(reader, to, self.store.clone(), pipes.tail, stream)?);
        }
        self.pumps.borrow_mut().extend(pumps.iter().cloned());
        Ok(Output { store: self.store.clone(), id: pipes.tail, pumps })
    }

    /// Also keeps the supervisor's messages, which say why a copy has ended or did not start.
    pub fn keep_messages(&self, session: &Session<'_>) {
        let (store, secrets) = (self.store.clone(), Secrets::among(std::env::vars_os()));
        let id = store.open(Origin { name: "registryctl".to_owned(), version: String::new(), secrets });
        session.console.copy_to(Box::new(move |text: &str| {
            store.record(id, Stream::Error, format!("{text}\n").as_bytes())
        }));
    }

    pub fn set_public(&self, is_public: bool) {
        self.is_public.set(is_public);
    }

    /// Returns whether output may leave this host.
    pub fn may_send(&self) -> bool {
        self.is_public.get() || self.has_tokens.get()
    }

    /// Responds to the readers of `registryctl logs`.
    pub async fn serve(&self, session: &Session<'_>, service: &str, host: &str) -> ! {
        source::serve(session, self, service, host).await
    }

    /// Waits up to `limit` until all output has been passed on.
    pub async fn flush(&self, session: &Session<'_>, limit: Duration) {
        let pumps = self.pumps.take();
        if !catch_up(&pumps, limit.max(CATCH_UP_MAX), Pump::is_idle).await {
            session.log(
                "warning: the end of the program's output is lost, because nothing read it within --grace",
            );
        }
    }
}

impl Output {
    pub fn save(&self) -> Pipes {
        let mut readers = [None; 2];
        for (stream, fd) in self.pumps.iter().filter_map(Pump::descriptor) {
            readers[stream as usize] = Some(fd);
        }
        Pipes { tail: self.id, readers }
    }

    /// Returns the end of the output, with secrets masked.
    pub async fn last_lines(&self) -> String {
        catch_up(&self.pumps, CATCH_UP_MAX, Pump::is_idle).await;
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

/// Returns whether all pumps were done within `limit`.
async fn catch_up(pumps: &[Pump], limit: Duration, is_done: fn(&Pump) -> bool) -> bool {
    let began = Instant::now();
    while !pumps.iter().all(is_done) {
        if began.elapsed() >= limit {
            return false;
        }
        sleep(CATCH_UP_PAUSE).await;
    }
    true
}
