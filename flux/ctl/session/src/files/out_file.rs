//! The destination of a backup or a secret: a file, a pipe or standard output.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::Path;

use flux_input::output::{self, Destination, Replacement};

use crate::{CliError, Session};

/// A destination that is ready to be written. A file appears only when it is complete.
pub enum OutFile {
    /// Standard output.
    Stdout,
    /// A pipe or a device, which is written directly.
    Stream(File),
    /// A regular file, which is replaced atomically.
    File(Replacement),
}

impl OutFile {
    /// Checks that `path` can be written, before the contents exist. `replace` allows an existing file, and a new file gets
    /// the permissions `mode`.
    pub async fn prepare(path: &Path, replace: bool, mode: u32) -> Result<OutFile, CliError> {
        let cannot = |error: io::Error| format!("cannot write {}: {error}", path.display());
        let refused = |what: String, hint: &str| CliError::Refused { what, hint: hint.to_owned() };
        let hint = "give the path of a file, or - for standard output";
        let prepared = match Destination::of(path).map_err(|error| refused(cannot(error), hint))? {
            Destination::Stdout => Ok(OutFile::Stdout),
            Destination::Stream => {
                let path = path.to_owned();
                blocking(move || output::open_stream(&path)).await.map(OutFile::Stream)
            }
            Destination::File(file) if file.exists() && !replace => {
                let hint = "choose another name, or replace the file with --force";
                return Err(refused(format!("{} already exists", path.display()), hint));
            }
            Destination::File(file) => Replacement::prepare(&file, mode).map(OutFile::File),
        };
        prepared.map_err(|error| CliError::Other(cannot(error)))
    }

    /// Returns whether the contents would appear on a terminal.
    pub fn is_terminal(&self) -> bool {
        match self {
            OutFile::Stdout => io::stdout().is_terminal(),
            OutFile::Stream(stream) => stream.is_terminal(),
            OutFile::File(_) => false,
        }
    }

    /// Writes all of `contents`. A reader that has gone away is an error.
    pub async fn write(self, session: &mut Session<'_>, contents: Vec<u8>) -> io::Result<()> {
        self.copy(session, io::Cursor::new(contents)).await
    }

    /// Like [`OutFile::write`], for contents that need not fit in memory.
    pub async fn copy(
        self,
        session: &mut Session<'_>,
        mut contents: impl Read + Send + 'static,
    ) -> io::Result<()> {
        match self {
            OutFile::Stdout => io::copy(&mut contents, &mut session.out).and_then(|_| session.out.flush()),
            OutFile::Stream(mut stream) => {
                blocking(move || io::copy(&mut contents, &mut stream).map(drop)).await
            }
            OutFile::File(mut new) => io::copy(&mut contents, new.file()).and_then(|_| new.commit(&[])),
        }
    }
}

/// Runs I/O that waits for another process on its own thread, so that a signal can still interrupt the command.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.expect("the work neither panics nor is cancelled")
}
