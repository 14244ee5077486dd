//! Sends on many sockets with one call to the kernel, by io_uring(7).
//!
//! No send waits for room, so each is over when the call returns: the kernel has neither bytes nor a socket of ours between
//! calls, and nothing is ever cancelled.
//!
//! # Why not reads, too
//! In a bare proxy, reads through the ring (in batches, or multishot into provided buffers) saved nothing beyond what sends
//! do. They would need buffers that the kernel keeps, and a second way to hear of sockets.

use std::io;
use std::os::fd::RawFd;

use io_uring::{IoUring, opcode, types};
use nix::libc::{MSG_DONTWAIT, MSG_MORE, MSG_NOSIGNAL};

/// Sends of one call. The first waits for the work of all the others, some microseconds each; more would save next to nothing.
pub const SENDS_MAX: usize = 64;

/// What one socket is to take.
pub struct Message<'a> {
    /// The socket, which stays open until it is sent.
    pub socket: RawFd,
    /// The bytes.
    pub bytes: &'a [u8],
    /// Whether they wait for the connection's end, to leave in one segment with it.
    pub is_last: bool,
}

/// A ring, for the thread that made it.
pub struct Ring(IoUring);

impl Ring {
    /// Fails before Linux 6.1, and where io_uring is forbidden, as in most containers.
    pub fn new() -> io::Result<Ring> {
        let mut builder = IoUring::builder();
        builder.setup_single_issuer().setup_defer_taskrun().setup_submit_all();
        builder.build(SENDS_MAX as u32).map(Ring)
    }

    /// Sends up to [`SENDS_MAX`] messages, and notes how many bytes of each were `taken`. It notes nothing for a send that
    /// failed or was not tried. A ring that the kernel refuses does not come back: it would send those later.
    #[allow(unsafe_code)]
    pub fn send<'a>(
        mut self,
        messages: impl Iterator<Item = Message<'a>>,
        taken: &mut [usize; SENDS_MAX],
    ) -> io::Result<Ring> {
        let mut queue = self.0.submission();
        for (nth, Message { socket, bytes, is_last }) in messages.enumerate() {
            let flags = MSG_DONTWAIT | MSG_NOSIGNAL | if is_last { MSG_MORE } else { 0 };
            let send = opcode::Send::new(types::Fd(socket), bytes.as_ptr(), bytes.len() as u32).flags(flags);
            // SAFETY: the bytes are borrowed until this function returns. By then each send has completed, or has never been
            // submitted and is gone with the ring.
            unsafe { queue.push(&send.build().user_data(nth as u64)) }.expect("there is room for SENDS_MAX");
        }
        let mut left = queue.len();
        drop(queue);
        while left > 0 {
            let entered = self.0.submit_and_wait(left);
            for done in self.0.completion() {
                taken[done.user_data() as usize] = done.result().try_into().unwrap_or(0);
                left -= 1;
            }
            if let Err(error) = entered
                && error.kind() != io::ErrorKind::Interrupted
                && left == self.0.submission().len()
            {
                return Err(error);
            }
        }
        Ok(self)
    }
}
