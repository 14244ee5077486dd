//! What is under way on a client's HTTP/2 connection, and so until when it may go on as it is. Pure.
//!
//! A response has not ended when its last piece was handed over: h2 holds it for as long as the client opens no window. So
//! each piece is counted until the socket has it, and a connection with any that is left does not rest.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};

use super::frames::ConnectionError;
use crate::clock;

/// Of one connection.
pub struct Streams {
    /// Streams that are being served.
    served: Cell<usize>,
    /// Pieces of responses that were handed over and not sent.
    unsent: Cell<usize>,
    /// Pieces that were sent to their end since anybody asked.
    delivered: Cell<usize>,
    /// Whether the socket takes nothing.
    is_blocked: Cell<bool>,
    /// When something of it last ended or was sent; at first, when the connection began.
    moved: Cell<Instant>,
    /// When the socket last took something.
    took: Cell<Instant>,
    /// When the client last sent something.
    heard: Cell<Instant>,
    any: Cell<bool>,
    connection_error: Cell<Option<ConnectionError>>,
}

impl Streams {
    /// None yet, on a connection that begins at `now`.
    pub fn new(now: Instant) -> Rc<Streams> {
        Rc::new(Streams {
            served: Cell::new(0),
            unsent: Cell::new(0),
            delivered: Cell::new(0),
            is_blocked: Cell::new(false),
            moved: Cell::new(now),
            took: Cell::new(now),
            heard: Cell::new(now),
            any: Cell::new(false),
            connection_error: Cell::new(None),
        })
    }

    /// Whether there ever was one.
    pub fn any(&self) -> bool {
        self.any.get()
    }

    /// The client has sent what it may not; no more of it is read.
    pub fn set_connection_error(&self, connection_error: ConnectionError) {
        self.connection_error.set(Some(connection_error));
    }

    /// Whether it has, and what.
    pub fn connection_error(&self) -> Option<ConnectionError> {
        self.connection_error.get()
    }

    /// How many pieces were sent to their end since this was last asked. One that a reset has taken back was not.
    pub fn take_delivered(&self) -> usize {
        self.delivered.take()
    }

    /// Whether the socket, asked to take something, did not.
    pub fn blocked(&self, is_blocked: bool) {
        self.is_blocked.set(is_blocked);
    }

    /// The socket has taken something.
    pub fn took(&self) {
        self.took.set(clock::now());
    }

    /// Whether the client has taken some of what is left of its responses since `then`, bit by bit: whatever stands behind that
    /// has not reached it yet.
    pub fn is_taking(&self, then: Instant) -> bool {
        (self.unsent.get() > 0 || self.is_blocked.get()) && self.took.get() > then
    }

    /// When to look again, as of `now`: with nothing under way it may rest for `rest`, and what is left of a response has to
    /// move within `idle`. A time that is past says that it went on for too long.
    pub fn until(&self, now: Instant, rest: Duration, idle: Duration) -> Instant {
        match (self.served.get(), self.unsent.get() > 0 || self.is_blocked.get()) {
            (0, false) => self.moved.get() + rest,
            (0, true) => self.moved.get() + idle,
            // Each has limits of its own; when the last of them ends, nobody says so.
            (1.., _) => now + rest.min(idle),
        }
    }

    /// The client has sent something.
    pub fn heard(&self) {
        self.heard.set(clock::now());
    }

    /// When it last did.
    pub fn heard_at(&self) -> Instant {
        self.heard.get()
    }

    fn moved(&self) {
        self.moved.set(clock::now());
    }
}

/// A stream that is being served.
pub struct Stream(Rc<Streams>);

impl Stream {
    /// It begins.
    pub fn open(streams: &Rc<Streams>) -> Stream {
        streams.served.set(streams.served.get() + 1);
        streams.any.set(true);
        Stream(streams.clone())
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.0.served.set(self.0.served.get() - 1);
        self.0.moved();
    }
}

/// A piece of a response. It is dropped when all of it was sent, or the stream was reset.
pub struct Piece {
    data: Bytes,
    streams: Rc<Streams>,
}

impl Piece {
    /// It is handed over.
    pub fn new(data: Bytes, streams: &Rc<Streams>) -> Piece {
        streams.unsent.set(streams.unsent.get() + 1);
        Piece { data, streams: streams.clone() }
    }

    /// Whether there is nothing in it.
    pub fn is_empty(&self) -> bool {
        self.data.is_empty()
    }
}

impl Buf for Piece {
    fn remaining(&self) -> usize {
        self.data.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.data.chunk()
    }

    fn advance(&mut self, n: usize) {
        self.data.advance(n);
        if n > 0 && self.data.is_empty() {
            self.streams.delivered.set(self.streams.delivered.get() + 1);
        }
        self.streams.moved();
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        self.streams.unsent.set(self.streams.unsent.get() - 1);
        self.streams.moved();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REST: Duration = Duration::from_secs(1);
    const IDLE: Duration = Duration::from_secs(60);

    #[test]
    fn a_connection_rests_when_everything_was_sent() {
        let began = clock::refresh();
        let streams = Streams::new(began);
        let now = began + Duration::from_secs(9);
        let until = |streams: &Streams| streams.until(now, REST, IDLE);
        assert_eq!((until(&streams), streams.any()), (began + REST, false));
        let stream = Stream::open(&streams);
        assert_eq!((until(&streams), streams.any()), (now + REST, true));
        let mut piece = Piece::new(Bytes::from_static(b"piece"), &streams);
        drop(stream);
        assert_eq!(until(&streams), began + IDLE);
        piece.advance(5);
        assert_eq!(until(&streams), began + IDLE);
        drop(piece);
        assert_eq!(until(&streams), began + REST);
        streams.blocked(true);
        assert_eq!(until(&streams), began + IDLE);
    }

    #[test]
    fn only_pieces_that_were_sent_to_their_end_are_delivered() {
        let streams = Streams::new(clock::refresh());
        let piece = || Piece::new(Bytes::from_static(b"piece"), &streams);
        let (mut whole, mut reset) = (piece(), piece());
        whole.advance(4);
        reset.advance(4);
        drop(reset);
        assert_eq!(streams.take_delivered(), 0);
        whole.advance(1);
        drop(whole);
        assert_eq!((streams.take_delivered(), streams.take_delivered()), (1, 0));
    }
}
