//! Sends on many sockets with one system call, using io_uring(7).
//!
//! All sends are non-blocking and complete before the call returns. The kernel holds no buffer or socket between calls,
//! so nothing needs to be cancelled.
//!
//! # Why reads do not use the ring
//! In a minimal proxy, ring reads (batched, or multishot with provided buffers) saved nothing on top of batched sends.
//! They would need kernel-owned buffers and a second readiness mechanism.

use std::io;
use std::os::fd::RawFd;

use io_uring::{IoUring, opcode, types};
use nix::libc::MSG_DONTWAIT;

/// Maximum sends per call. Each send delays the first one by a few microseconds, and larger batches save almost
/// nothing.
pub const SENDS_MAX: usize = 64;

/// One send on one socket.
pub struct Message<'a> {
    /// The socket, which must stay open until the send completes.
    pub socket: RawFd,
    /// The data to send.
    pub bytes: &'a [u8],
    /// The flags of send(2).
    pub flags: i32,
}

/// An io_uring instance. Only the thread that created it may use it.
pub struct Ring(IoUring);

impl Ring {
    /// Fails before Linux 6.1, and where io_uring is forbidden, as in most containers.
    pub fn new() -> io::Result<Ring> {
        let mut builder = IoUring::builder();
        builder.setup_single_issuer().setup_defer_taskrun().setup_submit_all();
        builder.build(SENDS_MAX as u32).map(Ring)
    }

    /// Sends up to [`SENDS_MAX`] messages and stores the bytes accepted for each in `taken`. Failed or unsubmitted
    /// sends count as no bytes. If submission fails, the ring is dropped, because it would otherwise send the queued
    /// entries later.
    #[allow(unsafe_code)]
    pub fn send<'a>(
        mut self,
        messages: impl Iterator<Item = Message<'a>>,
        taken: &mut [usize; SENDS_MAX],
    ) -> io::Result<Ring> {
        let mut queue = self.0.submission();
        for (nth, Message { socket, bytes, flags }) in messages.enumerate() {
            let flags = flags | MSG_DONTWAIT;
            let send = opcode::Send::new(types::Fd(socket), bytes.as_ptr(), bytes.len() as u32).flags(flags);
            // SAFETY: the bytes are borrowed until this function returns. By then each send has completed, or has never been
            // submitted and is gone with the ring.
            unsafe { queue.push(&send.build().user_data(nth as u64)) }
                .expect("the submission queue holds SENDS_MAX entries");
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
