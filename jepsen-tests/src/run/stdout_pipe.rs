//! Copies a node's stdout and stderr from a pipe to its log file. The `mute` fault blocks the pipe.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use tokio::net::unix::pipe;
use tokio::sync::{Mutex as Turn, OwnedMutexGuard};
use tokio_util::task::AbortOnDropHandle;

#[cfg(test)]
mod tests;

/// Pipes buffer data in pages, so a pipe filled with whole pages has no space for a line (pipe(7)).
const PAGE: usize = 4_096;

/// The output pipe of one node.
#[derive(Debug)]
pub(super) struct StdoutPipe {
    path: PathBuf,
    /// Opened for reading and writing, so that the pipe stays open while the node is down.
    pipe: File,
    /// Holding this lock blocks the reader.
    turn: Arc<Turn<()>>,
    blocked: Mutex<Option<OwnedMutexGuard<()>>>,
    reader: AbortOnDropHandle<io::Result<()>>,
}

impl StdoutPipe {
    /// Creates a pipe at `path` whose data is appended to `log`. Must be called within a tokio runtime.
    pub(super) fn create(path: &Path, log: &Path) -> io::Result<Self> {
        match mkfifo(path, Mode::S_IRUSR | Mode::S_IWUSR) {
            // Left by a run that failed to start.
            Err(Errno::EEXIST) => {}
            made => made?,
        }
        let mut both = OpenOptions::new();
        let pipe = both.read(true).write(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(path)?;
        let from = pipe::OpenOptions::new().open_receiver(path)?;
        let log = OpenOptions::new().create(true).append(true).open(log)?;
        let turn = Arc::new(Turn::new(()));
        let reader = AbortOnDropHandle::new(tokio::spawn(read(from, log, turn.clone())));
        Ok(Self { path: path.to_owned(), pipe, turn, blocked: Mutex::default(), reader })
    }

    /// Stops reading and fills the pipe.
    pub(super) async fn block(&self) -> io::Result<()> {
        let turn = self.turn.clone().lock_owned().await;
        *self.blocked.lock().unwrap_or_else(PoisonError::into_inner) = Some(turn);
        loop {
            match (&self.pipe).write_all(&[0; PAGE]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                written => written?,
            }
        }
    }

    /// Resumes reading.
    pub(super) fn unblock(&self) {
        self.blocked.lock().unwrap_or_else(PoisonError::into_inner).take();
    }

    /// Drains the pipe into the log and removes it. The node must have exited.
    pub(super) async fn end(self) -> io::Result<()> {
        let Self { path, pipe, blocked, reader, .. } = self;
        drop((pipe, blocked));
        reader.await??;
        std::fs::remove_file(path)
    }
}

async fn read(from: pipe::Receiver, mut log: File, turn: Arc<Turn<()>>) -> io::Result<()> {
    let mut bytes = vec![0; 16 * PAGE];
    loop {
        from.readable().await?;
        let _turn = turn.lock().await;
        match from.try_read(&mut bytes) {
            Ok(0) => return Ok(()),
            Ok(read) => {
                // Remove the zeros that filled the pipe. Log lines contain none.
                let text: Vec<u8> = bytes[..read].iter().copied().filter(|byte| *byte != 0).collect();
                log.write_all(&text)?;
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
}
