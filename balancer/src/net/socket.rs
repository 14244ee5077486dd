//! TCP connections whose short writes are batched per worker.
//!
//! Under load, dozens of sockets become readable at once, and each causes a write to another socket. These writes are
//! queued in the [`WriteBatch`] until all ready tasks have run, and are then sent with one system call. A batch never
//! waits for future writes.
//!
//! A [`Socket`] behaves like a buffered writer that flushes itself. Bytes that the kernel does not accept from a batch
//! return to their socket and use an ordinary write, which handles backpressure and errors. Without a [`Ring`], each
//! write is a system call. Making them in a row still takes less CPU time than making them between other work.

use std::cell::{Cell, Ref, RefCell};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use futures_util::FutureExt;
use nix::libc::{MSG_MORE, MSG_NOSIGNAL};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tracing::warn;

use self::first_segment::FirstSegment;
use self::ring::{Message, SENDS_MAX};

mod first_segment;
mod ring;

pub use ring::Ring;

#[cfg(test)]
pub(crate) mod tests;

/// Writes up to this size are copied into one buffer. The copy is cheaper than a system call or a vectored write.
const SHORT_BYTES_MAX: usize = 4 * 1024;

/// Whether `error` says that the peer has reset the connection or has vanished, without having closed it before.
pub fn is_broken(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionReset, HostUnreachable, TimedOut};
    matches!(error.kind(), ConnectionReset | HostUnreachable | TimedOut)
}

/// A TCP connection. Dropping it closes the connection after its queued write has been sent.
pub struct Socket {
    /// Shared with the batch while a write is queued, so that the descriptor cannot be reused for another client.
    state: Rc<RefCell<State>>,
    batch: Rc<WriteBatch>,
    batches_next: bool,
    is_last: bool,
    /// Present from [`Socket::confirm_first_segment`] until the acknowledgement.
    first_segment: Option<Box<FirstSegment>>,
}

struct State {
    tcp: TcpStream,
    written: Written,
}

/// The state of the last write. The next write waits until the kernel has accepted it.
enum Written {
    /// Accepted by the kernel.
    Taken,
    /// Queued in the batch. `writer` is woken if bytes are returned, or on completion if `is_awaited` is set.
    Queued { writer: Waker, is_awaited: bool },
    /// The bytes that the kernel did not accept from the batch.
    Returned(Vec<u8>),
}

impl Socket {
    /// Wraps `tcp`. Writes are not batched by default.
    pub fn new(tcp: TcpStream, batch: Rc<WriteBatch>) -> Socket {
        let state = Rc::new(RefCell::new(State { tcp, written: Written::Taken }));
        Socket { state, batch, batches_next: false, is_last: false, first_segment: None }
    }

    /// Makes a new connection send only one segment until its peer, whose accept queue may be full, has acknowledged it.
    pub fn confirm_first_segment(&mut self) {
        self.first_segment = Some(Box::new(FirstSegment::Unsent));
    }

    /// Batches the next write if it is short. The success of a batched write does not mean that any byte was sent.
    pub fn batch_next(&mut self) {
        self.batches_next = true;
    }

    /// Holds back further writes so that they share a segment with the FIN. The caller must close the connection right
    /// after them.
    pub fn cork_until_close(&mut self) {
        self.is_last = true;
    }

    /// Whether the kernel has accepted all written bytes, and further ones may follow at once.
    pub fn is_flushed(&self) -> bool {
        matches!(self.state.borrow().written, Written::Taken) && self.first_segment.is_none()
    }

    /// Whether the last write is queued in the batch and about to be sent.
    pub fn is_queued(&self) -> bool {
        matches!(self.state.borrow().written, Written::Queued { .. })
    }

    /// Returns the underlying stream. Write to it only while the socket [is flushed](Socket::is_flushed).
    pub fn tcp(&self) -> Ref<'_, TcpStream> {
        Ref::map(self.state.borrow(), |state| &state.tcp)
    }

    /// Sets whether closing the socket resets the connection, also if the process dies. The peer of a transfer that is cut
    /// would take a normal close for its end.
    pub fn set_reset_on_close(&self, resets: bool) {
        // It fails only if the connection has already ended.
        let _ = SockRef::from(&*self.tcp()).set_linger(resets.then_some(std::time::Duration::ZERO));
    }

    /// Whether the peer has closed its sending side or reset the connection, even if data before that is unread. No task
    /// is woken when this changes.
    pub fn has_received_end(&self) -> bool {
        let tcp = self.tcp();
        let readiness = tcp.ready(Interest::READABLE).now_or_never();
        matches!(readiness, Some(Ok(readiness)) if readiness.is_read_closed())
    }

    /// Whether the kernel has unread data, including data that the runtime has not noticed yet.
    pub fn has_unread_data(&self) -> bool {
        matches!(SockRef::from(&*self.tcp()).peek(&mut [MaybeUninit::uninit()]), Ok(1..))
    }

    /// Writes the first segment and returns its length. The next call waits for the acknowledgement, and returns `None`.
    #[cold]
    fn poll_first_segment(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<Option<usize>>> {
        let tcp = &mut self.state.borrow_mut().tcp;
        match self.first_segment.as_deref_mut() {
            Some(first @ FirstSegment::Unsent) => {
                let segment = FirstSegment::cut(tcp, slices);
                let len = ready!(Pin::new(tcp).poll_write(cx, &segment))?;
                *first = FirstSegment::sent();
                return Poll::Ready(Ok(Some(len)));
            }
            Some(first) => ready!(first.poll_acknowledged(cx, tcp)),
            None => {}
        }
        self.first_segment = None;
        Poll::Ready(Ok(None))
    }

    fn poll_write_at_once(
        &self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
        len: usize,
    ) -> Poll<io::Result<usize>> {
        let tcp = &mut self.state.borrow_mut().tcp;
        if self.is_last {
            // A failure only costs one extra segment.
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
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.state.borrow_mut();
        if let Written::Returned(_) = state.written {
            // Flush here, so that a task can wait for a response without flushing its request. If the write fails, the
            // read returns any remaining data and then reports the close.
            let _ = state.poll_flush(cx);
        }
        let result = ready!(Pin::new(&mut state.tcp).poll_read(cx, buf));
        drop(state);
        // A peer that responds has the connection, so a write that waits for the acknowledgement can continue.
        if self.first_segment.take().is_some() {
            cx.waker().wake_by_ref();
        }
        Poll::Ready(result)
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
        if self.first_segment.is_some()
            && let Some(len) = ready!(self.poll_first_segment(cx, slices))?
        {
            return Poll::Ready(Ok(len));
        }
        let len = slices.iter().map(|slice| slice.len()).sum();
        if !std::mem::take(&mut self.batches_next) || len > SHORT_BYTES_MAX || !self.batch.is_running.get() {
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

    /// Records that the kernel accepted the queued write except for `rest`.
    fn sent(&mut self, rest: &[u8]) {
        let now = if rest.is_empty() { Written::Taken } else { Written::Returned(rest.to_vec()) };
        if let Written::Queued { writer, is_awaited } = std::mem::replace(&mut self.written, now)
            && (is_awaited || !rest.is_empty())
        {
            writer.wake();
        }
    }
}

/// The queued writes of one worker. Writes are batched only while [`WriteBatch::run`] is running.
#[derive(Default)]
pub struct WriteBatch {
    is_running: Cell<bool>,
    ring: RefCell<Option<Ring>>,
    /// Fewer than [`SENDS_MAX`] writes, at most one per socket.
    writes: RefCell<Vec<Write>>,
    /// The data of the queued writes.
    bytes: RefCell<Vec<u8>>,
    /// The waker of the sending task. Taken when the task is woken.
    sender: Cell<Option<Waker>>,
    /// Scratch buffer for unbatched writes.
    gathered: RefCell<Vec<u8>>,
}

struct Write {
    to: Rc<RefCell<State>>,
    place: Range<usize>,
    flags: i32,
}

impl WriteBatch {
    /// Sends batches and never returns. Run it as its own task: the first queued write wakes it, so it
    /// runs after all tasks that were ready at that time.
    pub async fn run(self: Rc<Self>, ring: Option<Ring>) {
        self.ring.replace(ring);
        self.is_running.set(true);
        poll_fn(|cx| {
            self.send();
            self.sender.set(Some(cx.waker().clone()));
            Poll::Pending
        })
        .await
    }

    fn queue(&self, to: &Socket, slices: &[IoSlice<'_>]) {
        let place = gather(slices, &mut self.bytes.borrow_mut());
        // `MSG_MORE` holds the data back, so that it shares a segment with the FIN.
        let flags = MSG_NOSIGNAL | if to.is_last { MSG_MORE } else { 0 };
        self.writes.borrow_mut().push(Write { to: to.state.clone(), place, flags });
        if self.writes.borrow().len() == SENDS_MAX {
            self.send();
        } else if let Some(sender) = self.sender.take() {
            sender.wake();
        }
    }

    fn send(&self) {
        let (mut writes, mut bytes) = (self.writes.borrow_mut(), self.bytes.borrow_mut());
        let mut taken = [0; SENDS_MAX];
        // For a single write, the ring saves no system call and takes longer.
        if writes.len() > 1
            && let Some(ring) = self.ring.take()
        {
            let messages = writes.iter().map(|Write { to, place, flags }| Message {
                socket: to.borrow().tcp.as_raw_fd(),
                bytes: &bytes[place.clone()],
                flags: *flags,
            });
            match ring.send(messages, &mut taken) {
                Ok(ring) => *self.ring.borrow_mut() = Some(ring),
                Err(error) => warn!(%error, "io_uring failed; this worker continues without it"),
            }
        } else {
            for (Write { to, place, flags }, taken) in writes.iter().zip(&mut taken) {
                let sent = SockRef::from(&to.borrow().tcp).send_with_flags(&bytes[place.clone()], *flags);
                *taken = sent.unwrap_or(0);
            }
        }
        for (Write { to, place, .. }, taken) in writes.drain(..).zip(taken) {
            to.borrow_mut().sent(&bytes[place][taken..]);
        }
        bytes.clear();
    }
}

/// Appends `slices` to `bytes` and returns their range.
fn gather(slices: &[IoSlice<'_>], bytes: &mut Vec<u8>) -> Range<usize> {
    let from = bytes.len();
    slices.iter().for_each(|slice| bytes.extend_from_slice(slice));
    from..bytes.len()
}
