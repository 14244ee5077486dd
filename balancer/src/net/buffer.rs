//! Read and write buffers for connections.
//!
//! An idle connection holds no buffer. It borrows a large one from the worker's pool only while it has unconsumed
//! bytes.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

#[cfg(test)]
mod tests;

/// Capacity beyond the head limit, so that a 64 KiB body and its head fit in one read.
const EXTRA_BYTES: usize = 4 * 1024;

/// Maximum free buffers in the pool. Each read in progress uses one, and there are rarely more at once.
const KEPT_MAX: usize = 64;

/// While waiting for more input, up to this many bytes are copied out so that the large buffer can be released.
const SMALL_MAX: usize = 8 * 1024;

/// Maximum slices per vectored write.
const SLICES_MAX: usize = 24;

/// A worker's pool of large read buffers.
pub struct BufferPool {
    free: RefCell<Vec<Box<[u8]>>>,
    size: usize,
}

impl BufferPool {
    /// Creates a pool whose buffers are somewhat larger than `head_bytes_max`.
    pub fn new(head_bytes_max: usize) -> Rc<BufferPool> {
        Rc::new(BufferPool { free: RefCell::default(), size: head_bytes_max + EXTRA_BYTES })
    }

    #[inline]
    fn take(&self) -> Box<[u8]> {
        self.free.borrow_mut().pop().unwrap_or_else(|| vec![0; self.size].into_boxed_slice())
    }

    #[inline]
    fn give_back(&self, buffer: Box<[u8]>) {
        let mut free = self.free.borrow_mut();
        if free.len() < KEPT_MAX {
            free.push(buffer);
        }
    }
}

/// Bytes read from a socket and not yet consumed.
pub struct ReadBuffer {
    pool: Rc<BufferPool>,
    /// Holds the bytes if present; otherwise `small` does. When empty, neither is allocated and both offsets are 0.
    large: Option<Box<[u8]>>,
    small: Vec<u8>,
    from: usize,
    to: usize,
}

impl ReadBuffer {
    /// Creates an empty buffer.
    pub fn new(pool: Rc<BufferPool>) -> ReadBuffer {
        ReadBuffer { pool, large: None, small: Vec::new(), from: 0, to: 0 }
    }

    /// Returns the unconsumed bytes.
    pub fn bytes(&self) -> &[u8] {
        match &self.large {
            Some(large) => &large[self.from..self.to],
            None => &self.small[self.from..],
        }
    }

    /// Whether all bytes have been consumed.
    pub fn is_empty(&self) -> bool {
        self.bytes().is_empty()
    }

    /// Discards the first `n` bytes.
    pub fn consume(&mut self, n: usize) {
        self.from += n;
        assert!(self.from <= self.small.len().max(self.to), "consuming {n} bytes exceeds the buffered input");
        if self.is_empty() {
            self.release();
        }
    }

    /// Reads once. Returns 0 at the end of the stream or if the buffer is full.
    pub fn poll_fill(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut (impl AsyncRead + Unpin),
    ) -> Poll<io::Result<usize>> {
        // Most reads find no data and have none buffered, so they only borrow and return a buffer.
        let mut large = match self.large.take() {
            Some(large) => large,
            None if self.small.is_empty() => self.pool.take(),
            None => self.enlarged(),
        };
        if self.to == large.len() {
            large.copy_within(self.from..self.to, 0);
            (self.from, self.to) = (0, self.to - self.from);
        }
        let mut free = ReadBuf::new(&mut large[self.to..]);
        let result = Pin::new(stream).poll_read(cx, &mut free);
        let read = free.filled().len();
        self.to += read;
        // Release the large buffer while waiting, so that other connections can use it.
        match self.to - self.from {
            0 => self.pool.give_back(large),
            ..=SMALL_MAX if read == 0 => self.shrink(large),
            _ => self.large = Some(large),
        }
        result.map_ok(|()| read)
    }

    /// Moves the bytes into a large buffer and returns it.
    #[cold]
    fn enlarged(&mut self) -> Box<[u8]> {
        let (mut large, small) = (self.pool.take(), std::mem::take(&mut self.small));
        let bytes = &small[self.from..];
        large[..bytes.len()].copy_from_slice(bytes);
        (self.from, self.to) = (0, bytes.len());
        large
    }

    /// Copies the bytes out of `large` and returns it to the pool.
    #[cold]
    fn shrink(&mut self, large: Box<[u8]>) {
        self.small = large[self.from..self.to].to_vec();
        (self.from, self.to) = (0, 0);
        self.pool.give_back(large);
    }

    fn release(&mut self) {
        if let Some(large) = self.large.take() {
            self.pool.give_back(large);
        }
        self.small = Vec::new();
        (self.from, self.to) = (0, 0);
    }
}

impl Drop for ReadBuffer {
    fn drop(&mut self) {
        self.release();
    }
}

/// Output that the socket has not accepted yet.
#[derive(Default)]
pub struct WriteBuffer {
    waiting: Vec<u8>,
    from: usize,
}

impl WriteBuffer {
    /// Creates a buffer in which `waiting` is pending.
    pub fn holding(waiting: Vec<u8>) -> WriteBuffer {
        WriteBuffer { waiting, from: 0 }
    }

    /// Whether no output is pending.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the number of pending bytes.
    pub fn len(&self) -> usize {
        self.waiting.len() - self.from
    }

    /// Writes `slices` after any pending output and buffers the part that the socket does not accept. Returns how many
    /// bytes of `slices` were written. To avoid copying, call [`WriteBuffer::poll_flush`] first.
    pub fn send(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut (impl AsyncWrite + Unpin),
        slices: &[&[u8]],
    ) -> io::Result<usize> {
        let mut taken = 0;
        if self.is_empty() {
            let len: usize = slices.iter().map(|slice| slice.len()).sum();
            if len == 0 {
                return Ok(0);
            }
            if let Poll::Ready(result) = write(cx, stream, slices) {
                taken = result?;
            }
            if taken == len {
                return Ok(taken);
            }
        }
        let mut skip = taken;
        for slice in slices {
            let skipped = skip.min(slice.len());
            skip -= skipped;
            self.waiting.extend_from_slice(&slice[skipped..]);
        }
        Ok(taken)
    }

    /// Writes all pending output and flushes the stream, including buffered TLS records.
    pub fn poll_flush(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut (impl AsyncWrite + Unpin),
    ) -> Poll<io::Result<()>> {
        while self.from < self.waiting.len() {
            match ready!(Pin::new(&mut *stream).poll_write(cx, &self.waiting[self.from..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                n => self.from += n,
            }
        }
        if !self.is_empty() {
            *self = WriteBuffer::default();
        }
        Pin::new(stream).poll_flush(cx)
    }
}

/// Writes `slices` with one call.
fn write(
    cx: &mut Context<'_>,
    stream: &mut (impl AsyncWrite + Unpin),
    slices: &[&[u8]],
) -> Poll<io::Result<usize>> {
    let stream = Pin::new(stream);
    if let [one] = slices {
        return stream.poll_write(cx, one);
    }
    let mut io_slices = [IoSlice::new(&[]); SLICES_MAX];
    let count = slices.len().min(SLICES_MAX);
    io_slices.iter_mut().zip(slices).for_each(|(slot, slice)| *slot = IoSlice::new(slice));
    stream.poll_write_vectored(cx, &io_slices[..count])
}
