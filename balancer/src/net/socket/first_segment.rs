//! Keeps a new connection alive while the accept queue of its peer overflows.
//!
//! Linux then completes handshakes with SYN cookies, keeps no state for them, and drops their segments. Only the first
//! segment matches the cookie, and a later one gets a reset. The kernel retransmits the first one until the queue has room.

use std::io::IoSlice;
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use nix::libc;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

/// The shortest and the longest time between two looks for the acknowledgement, which causes no event.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(1);
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(50);

/// The segment size that every peer accepts.
const SEGMENT_BYTES_MIN: usize = 536;

/// The state of a connection that sends one segment, and no more until the peer has acknowledged it.
pub enum FirstSegment {
    Unsent,
    Sent { at: Instant, next_check: Pin<Box<Sleep>> },
}

impl FirstSegment {
    /// Returns the first bytes of `slices` that fit into one segment.
    pub fn cut(tcp: &TcpStream, slices: &[IoSlice<'_>]) -> Vec<u8> {
        let size = SockRef::from(tcp).tcp_mss().map_or(SEGMENT_BYTES_MIN, |size| size as usize);
        slices.iter().flat_map(|slice| slice.iter().copied()).take(size).collect()
    }

    /// Returns the state right after the segment has been written.
    pub fn sent() -> FirstSegment {
        FirstSegment::Sent { at: Instant::now(), next_check: Box::pin(sleep(CHECK_INTERVAL_MIN)) }
    }

    /// Ready when the peer has acknowledged all that was sent, or the connection has failed.
    pub fn poll_acknowledged(&mut self, cx: &mut Context<'_>, tcp: &TcpStream) -> Poll<()> {
        let FirstSegment::Sent { at, next_check } = self else { return Poll::Ready(()) };
        // A connection that was reset has no peer any more.
        while has_unacknowledged_data(tcp) && tcp.peer_addr().is_ok() {
            ready!(next_check.as_mut().poll(cx));
            let interval = at.elapsed().clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX);
            next_check.as_mut().reset(Instant::now() + interval);
        }
        Poll::Ready(())
    }
}

#[allow(unsafe_code)]
fn has_unacknowledged_data(tcp: &TcpStream) -> bool {
    let mut bytes: libc::c_int = 0;
    // SAFETY: the descriptor is open, and this request writes one `c_int`. A call that fails writes nothing.
    unsafe { libc::ioctl(tcp.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    bytes > 0
}
