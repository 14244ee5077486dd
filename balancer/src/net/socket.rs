//! A worker's TCP connections, whose short writes leave together.
//!
//! Under load a worker hears of dozens of sockets at once, and each makes it write to another. Those writes wait in the
//! [`WriteBatch`] until all tasks that are ready have had their turn, never for anything to come, and cost one call to the kernel.
//!
//! To its user a [`Socket`] is a buffered writer that flushes by itself. What the kernel does not take from the outbox, for
//! whatever reason, goes back to its socket and is written in the ordinary way: so it is there that room is waited for and errors
//! are heard of, and without a [`Ring`] nothing is different but the cost.

use std::cell::{Cell, Ref, RefCell};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tracing::warn;

use self::ring::{Message, SENDS_MAX};

mod ring;

pub use ring::Ring;

#[cfg(test)]
pub(crate) mod tests;

/// A write of no more than this is copied into one piece: that costs less than a call to the kernel, and less than it costs the
/// kernel to walk the slices.
const SHORT_BYTES_MAX: usize = 4 * 1024;

/// A connection. Dropping it closes it, after what it has in the outbox was sent.
pub struct Socket {
    /// Shared with the outbox for as long as a write is there: its descriptor cannot become another client's meanwhile.
    state: Rc<RefCell<State>>,
    batch: Rc<WriteBatch>,
    batches_next: bool,
    is_last: bool,
}

struct State {
    tcp: TcpStream,
    written: Written,
}

/// Where the last write is. There is no further one until the kernel has it.
enum Written {
    /// With the kernel.
    Taken,
    /// In the outbox. The `writer` is woken if it comes back, or once it was taken if that `is_awaited`.
    Queued { writer: Waker, is_awaited: bool },
    /// This much of it has come back.
    Returned(Vec<u8>),
}

impl Socket {
    /// One that writes at once.
    pub fn new(tcp: TcpStream, batch: Rc<WriteBatch>) -> Socket {
        let state = Rc::new(RefCell::new(State { tcp, written: Written::Taken }));
        Socket { state, batch, batches_next: false, is_last: false }
    }

    /// The next write goes by way of the outbox, if it is short. That it succeeds then does not say that a byte was sent.
    pub fn batch_next(&mut self) {
        self.batches_next = true;
    }

    /// What is written from now on leaves together with the connection's end, which has to follow at once.
    pub fn cork_until_close(&mut self) {
        self.is_last = true;
    }

    /// Whether the kernel has all that was written.
    pub fn is_flushed(&self) -> bool {
        matches!(self.state.borrow().written, Written::Taken)
    }

    /// Whether the last write is in the outbox, and so leaves in a moment.
    pub fn is_queued(&self) -> bool {
        matches!(self.state.borrow().written, Written::Queued { .. })
    }

    /// What is below, for all but writing.
    pub fn tcp(&self) -> Ref<'_, TcpStream> {
        Ref::map(self.state.borrow(), |state| &state.tcp)
    }

    fn poll_write_at_once(
        &self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
        len: usize,
    ) -> Poll<io::Result<usize>> {
        let tcp = &mut self.state.borrow_mut().tcp;
        if self.is_last {
            // Failing to do so costs a segment, nothing else.
            let _ = SockRef::from(&*tcp).set_tcp_cork(true);
        }
        match slices {
            [one] => Pin::new(tcp).poll_write(cx, one),
            _ if len > SHORT_BYTES_MAX => Pin::new(tcp).poll_write_vectored(cx, slices),
            _ => {
                let mut gathered = self.batch.gathered.borrow_mut();
                gathered.clear();
                gather(slices, &mut gathered);
                Pin::new(tcp).poll_write(cx, &gathered)
            }
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut state = self.state.borrow_mut();
        if let Written::Returned(_) = state.written {
            // Who waits for an answer need not flush the question. If that fails, the read tells of the end, after any last words.
            let _ = state.poll_flush(cx);
        }
        Pin::new(&mut state.tcp).poll_read(cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.state.borrow_mut().poll_flush(cx))?;
        let len = slices.iter().map(|slice| slice.len()).sum();
        if !std::mem::take(&mut self.batches_next) || len > SHORT_BYTES_MAX || !self.batch.is_open() {
            return self.poll_write_at_once(cx, slices, len);
        }
        self.state.borrow_mut().written = Written::Queued { writer: cx.waker().clone(), is_awaited: false };
        self.batch.queue(&self, slices);
        Poll::Ready(Ok(len))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.state.borrow_mut().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.state.borrow_mut();
        ready!(state.poll_flush(cx))?;
        Pin::new(&mut state.tcp).poll_shutdown(cx)
    }
}

impl State {
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            match &mut self.written {
                Written::Taken => return Poll::Ready(Ok(())),
                Written::Queued { writer, is_awaited } => {
                    writer.clone_from(cx.waker());
                    *is_awaited = true;
                    return Poll::Pending;
                }
                Written::Returned(rest) => match ready!(Pin::new(&mut self.tcp).poll_write(cx, rest))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    taken if taken == rest.len() => self.written = Written::Taken,
                    taken => drop(rest.drain(..taken)),
                },
            }
        }
    }

    /// The kernel has taken what was in the outbox, but for `rest`.
    fn sent(&mut self, rest: &[u8]) {
        let now = if rest.is_empty() { Written::Taken } else { Written::Returned(rest.to_vec()) };
        if let Written::Queued { writer, is_awaited } = std::mem::replace(&mut self.written, now)
            && (is_awaited || !rest.is_empty())
        {
            writer.wake();
        }
    }
}

/// The writes of one worker that wait for each other. It takes none unless it [runs](Outbox::run).
#[derive(Default)]
pub struct WriteBatch {
    ring: RefCell<Option<Ring>>,
    /// Fewer than [`SENDS_MAX`], each for another socket.
    writes: RefCell<Vec<Write>>,
    /// Theirs.
    bytes: RefCell<Vec<u8>>,
    /// The task that runs it, until that is woken.
    sender: Cell<Option<Waker>>,
    /// For a write that leaves at once.
    gathered: RefCell<Vec<u8>>,
}

struct Write {
    to: Rc<RefCell<State>>,
    place: Range<usize>,
    is_last: bool,
}

impl WriteBatch {
    /// Sends what is written through `ring`, for ever. As a task of its own: the first write wakes it, and so it comes after
    /// all that were ready by then.
    pub async fn run(self: Rc<Self>, ring: Ring) {
        self.ring.replace(Some(ring));
        poll_fn(|cx| {
            self.send();
            self.sender.set(Some(cx.waker().clone()));
            Poll::Pending
        })
        .await
    }

    fn is_open(&self) -> bool {
        self.ring.borrow().is_some()
    }

    fn queue(&self, to: &Socket, slices: &[IoSlice<'_>]) {
        let place = gather(slices, &mut self.bytes.borrow_mut());
        self.writes.borrow_mut().push(Write { to: to.state.clone(), place, is_last: to.is_last });
        if self.writes.borrow().len() == SENDS_MAX {
            self.send();
        } else if let Some(sender) = self.sender.take() {
            sender.wake();
        }
    }

    fn send(&self) {
        let Some(ring) = self.ring.take() else { return };
        let (mut writes, mut bytes) = (self.writes.borrow_mut(), self.bytes.borrow_mut());
        let messages = writes.iter().map(|Write { to, place, is_last }| Message {
            socket: to.borrow().tcp.as_raw_fd(),
            bytes: &bytes[place.clone()],
            is_last: *is_last,
        });
        let mut taken = [0; SENDS_MAX];
        match ring.send(messages, &mut taken) {
            Ok(ring) => *self.ring.borrow_mut() = Some(ring),
            Err(error) => warn!(%error, "io_uring has failed; this worker goes on without it"),
        }
        for (Write { to, place, .. }, taken) in writes.drain(..).zip(taken) {
            to.borrow_mut().sent(&bytes[place][taken..]);
        }
        bytes.clear();
    }
}

/// Appends `slices` to `bytes`. Returns where they stand.
fn gather(slices: &[IoSlice<'_>], bytes: &mut Vec<u8>) -> Range<usize> {
    let from = bytes.len();
    slices.iter().for_each(|slice| bytes.extend_from_slice(slice));
    from..bytes.len()
}
