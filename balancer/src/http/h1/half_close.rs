//! Tells a client that has only closed its sending side from one that has gone.
//!
//! Both send a FIN. The difference shows only when they are sent data, to which a closed socket responds with a reset. So
//! if the response takes a while, the balancer sends one byte of it in advance, and then watches the socket for an error.

use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use socket2::{SockRef, TcpKeepalive};

use super::client::Client;
use crate::clock;
use crate::net::deadline::Deadline;
use crate::net::stream;

/// The delay before the probe, so that a fast response is not split, and the interval between checks of the socket. The
/// runtime cannot report a reset, because a socket stays readable after a FIN.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// TCP keepalive detects a client that goes later, or that could not be probed.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// What is known about the next byte of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextByte {
    /// It starts a status line, so it is `H`.
    StatusLine,
    /// It starts a chunk size, which may have a leading zero.
    ChunkSize,
    /// Nothing.
    Unknown,
}

/// The state of a request whose client has sent a FIN.
pub struct HalfClose {
    timer: Deadline,
    next_check: Instant,
    checks: u32,
}

impl HalfClose {
    /// Starts watching `client`.
    pub fn new(client: &Client) -> HalfClose {
        HalfClose {
            timer: client.worker.deadlines.add(),
            next_check: clock::now() + CHECK_INTERVAL,
            checks: 0,
        }
    }

    /// Whether the client has had time to respond to the probe with a reset.
    pub fn is_confirmed(&self) -> bool {
        self.checks > 1
    }

    /// Ready when the client has gone.
    pub fn poll_gone(&mut self, cx: &mut Context<'_>, client: &mut Client, next: NextByte) -> Poll<()> {
        while self.timer.poll(cx, self.next_check).is_ready() {
            let is_first = self.checks == 0;
            (self.next_check, self.checks) = (clock::now() + CHECK_INTERVAL, self.checks.saturating_add(1));
            if is_first && !probe(cx, client, next) {
                return Poll::Ready(());
            }
            if !matches!(stream::socket(&mut client.stream).tcp().take_error(), Ok(None)) {
                return Poll::Ready(());
            }
        }
        Poll::Pending
    }
}

/// Sends the next byte of the response, if it is known. Returns false if the connection is broken.
fn probe(cx: &mut Context<'_>, client: &mut Client, next: NextByte) -> bool {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL);
    // If this fails, the request's timeouts still apply.
    let _ = SockRef::from(&*stream::socket(&mut client.stream).tcp()).set_tcp_keepalive(&keepalive);
    let byte = match next {
        // Output that is still waiting has the same effect.
        _ if !client.output.is_empty() => return true,
        NextByte::Unknown => return true,
        NextByte::ChunkSize => b"0",
        NextByte::StatusLine => {
            client.head_bytes_sent = 1;
            b"H"
        }
    };
    client.output.send(cx, &mut client.stream, &[byte]).is_ok()
        && !matches!(client.output.poll_flush(cx, &mut client.stream), Poll::Ready(Err(_)))
}
