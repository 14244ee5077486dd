//! Moves bytes from one socket to another with splice(2), so that they are not copied to user space.
//!
//! The bytes pass through a pipe. A transfer holds a pipe only until the receiver has accepted its contents, so one pipe
//! serves all the fast clients of a worker. Splicing is optional: when it fails, the caller reads and writes as usual,
//! which also reports any error of the sockets.

use std::cell::{Cell, RefCell};
use std::io::{self, ErrorKind, PipeReader, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::fcntl::{self, FcntlArg, OFlag, SpliceFFlags};
use tokio::io::Interest;
use tracing::warn;

use super::socket::{Socket, is_broken};
use crate::clock;

/// The capacity of a pipe, which is also the most that is held for a client that does not read.
const PIPE_BYTES: usize = 256 * 1024;

/// Maximum pipes of a worker. Each takes two file descriptors, and counts towards the user's `fs.pipe-user-pages-soft`,
/// whose default allows 256 of them.
const PIPES_MAX: usize = 16;

/// Maximum empty pipes that a worker keeps open.
const IDLE_PIPES_MAX: usize = 4;

/// How long a worker opens no pipe after the kernel has refused a pipe or the system call.
const RETRY_DELAY: Duration = Duration::from_secs(10);

struct Pipe {
    reader: PipeReader,
    writer: OwnedFd,
}

impl Pipe {
    fn open() -> io::Result<Pipe> {
        let (reader, writer) = nix::unistd::pipe2(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK)?;
        fcntl::fcntl(&writer, FcntlArg::F_SETPIPE_SZ(PIPE_BYTES as i32))?;
        Ok(Pipe { reader: reader.into(), writer })
    }
}

/// The pipes of one worker. They are opened on demand.
#[derive(Default)]
pub struct PipePool {
    /// These are all empty.
    idle: RefCell<Vec<Pipe>>,
    in_use: Cell<usize>,
    /// Set by the first failure, and never cleared.
    retry_at: Cell<Option<Instant>>,
}

impl PipePool {
    fn take(self: &Rc<Self>) -> Option<PooledPipe> {
        let pipe = self.idle.borrow_mut().pop().or_else(|| self.open())?;
        self.in_use.set(self.in_use.get() + 1);
        Some(PooledPipe { pool: self.clone(), pipe: Some(pipe), len: 0, is_refused: false })
    }

    fn open(&self) -> Option<Pipe> {
        if self.in_use.get() == PIPES_MAX || self.retry_at.get().is_some_and(|at| clock::now() < at) {
            return None;
        }
        Pipe::open().inspect_err(|error| self.pause(error)).ok()
    }

    fn pause(&self, error: &io::Error) {
        if self.retry_at.replace(Some(clock::now() + RETRY_DELAY)).is_none() {
            warn!(%error, "splice is unavailable; this worker copies large responses for which it has no pipe");
        }
    }

    /// Moves up to `limit` bytes from `source` into a pipe. Ready with `None` if no pipe is available, at the end of the
    /// stream, and after an error. No byte has been moved then.
    pub fn poll_fill(
        self: &Rc<Self>,
        cx: &mut Context<'_>,
        source: &Socket,
        limit: u64,
    ) -> Poll<io::Result<Option<PooledPipe>>> {
        let (tcp, limit) = (source.tcp(), limit.min(PIPE_BYTES as u64) as usize);
        loop {
            let Some(mut pipe) = ready!(tcp.poll_read_ready(cx)).ok().and_then(|()| self.take()) else {
                return Poll::Ready(Ok(None));
            };
            // The pipe is empty, so only the socket can block.
            match tcp.try_io(Interest::READABLE, || splice(&*tcp, &pipe.get().writer, limit)) {
                Ok(len) => {
                    pipe.len = len;
                    return Poll::Ready(Ok((len > 0).then_some(pipe)));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                // The kernel reports this once, so a read would now find a normal end.
                Err(error) if is_broken(&error) => return Poll::Ready(Err(error)),
                Err(error) => {
                    pipe.splice_failed(&error);
                    return Poll::Ready(Ok(None));
                }
            }
        }
    }
}

/// A pipe with the bytes of one transfer. Dropping it returns it to the pool only if it is empty. Otherwise it is closed,
/// because its bytes would reach another client.
pub struct PooledPipe {
    pool: Rc<PipePool>,
    /// Present until the drop.
    pipe: Option<Pipe>,
    len: usize,
    /// Whether the kernel has refused to splice with this pipe.
    is_refused: bool,
}

impl PooledPipe {
    /// Returns the number of bytes in the pipe.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Moves bytes to `target`, which must be flushed, and returns their number. Ready with `None` after an error. The
    /// bytes are then still available from [`PooledPipe::read_all`].
    pub fn poll_drain(&mut self, cx: &mut Context<'_>, target: &Socket) -> Poll<Option<usize>> {
        debug_assert!(target.is_flushed(), "spliced bytes would overtake an earlier write");
        let tcp = target.tcp();
        loop {
            let is_ready = ready!(tcp.poll_write_ready(cx));
            let send = || splice(&self.get().reader, &*tcp, self.len);
            match is_ready.and_then(|()| tcp.try_io(Interest::WRITABLE, send)) {
                Ok(sent) => {
                    self.len -= sent;
                    return Poll::Ready((sent > 0).then_some(sent));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => {
                    self.splice_failed(&error);
                    return Poll::Ready(None);
                }
            }
        }
    }

    /// Copies the bytes out of the pipe.
    pub fn read_all(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.len];
        (&self.get().reader).read_exact(&mut bytes)?;
        self.len = 0;
        Ok(bytes)
    }

    /// Gives up this pipe and pauses the pool if `error` concerns the system call and not one connection.
    fn splice_failed(&mut self, error: &io::Error) {
        use Errno::{EACCES, EINVAL, ENOSYS, EOPNOTSUPP, EPERM};
        if let Some(EACCES | EINVAL | ENOSYS | EOPNOTSUPP | EPERM) = error.raw_os_error().map(Errno::from_raw)
        {
            self.is_refused = true;
            self.pool.pause(error);
        }
    }

    fn get(&self) -> &Pipe {
        self.pipe.as_ref().expect("only the drop takes the pipe")
    }
}

impl Drop for PooledPipe {
    fn drop(&mut self) {
        self.pool.in_use.set(self.pool.in_use.get() - 1);
        let mut idle = self.pool.idle.borrow_mut();
        if self.len == 0 && !self.is_refused && idle.len() < IDLE_PIPES_MAX {
            idle.extend(self.pipe.take());
        }
    }
}

/// A closed receiver also raises SIGPIPE, which Rust programs ignore.
fn splice(from: impl AsFd, to: impl AsFd, len: usize) -> io::Result<usize> {
    Ok(fcntl::splice(from, None, to, None, len, SpliceFFlags::SPLICE_F_NONBLOCK)?)
}
