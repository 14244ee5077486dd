//! Tracks activity on a downstream HTTP/2 connection to compute its idle deadline.
//!
//! h2 buffers response data until the client opens its window, so a response is not finished when its last piece is
//! passed to h2. Each piece is counted until it is written, and a connection with unsent pieces is not idle.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};

use super::frames::ConnectionError;
use crate::clock;

/// The activity counters and timestamps of one connection.
pub struct Streams {
    /// Streams that are being served.
    served: Cell<usize>,
    /// Response pieces that are queued but not yet sent.
    unsent: Cell<usize>,
    /// Pieces fully sent since the last call to `take_delivered`.
    delivered: Cell<usize>,
    /// Whether the last socket write would have blocked.
    is_blocked: Cell<bool>,
    /// When a stream last ended or sent data. Initially the start of the connection.
    moved: Cell<Instant>,
    /// When the socket last accepted bytes.
    took: Cell<Instant>,
    /// When bytes were last received from the client.
    heard: Cell<Instant>,
    any: Cell<bool>,
    wants_wide_windows: Cell<bool>,
    connection_error: Cell<Option<ConnectionError>>,
}

impl Streams {
    /// Creates the state for a connection opened at `now`.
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
            wants_wide_windows: Cell::new(false),
            connection_error: Cell::new(None),
        })
    }

    /// Whether the client has opened any stream.
    pub fn any(&self) -> bool {
        self.any.get()
    }

    /// Returns the number of streams that are being served.
    pub fn active(&self) -> usize {
        self.served.get()
    }

    /// Asks for wide receive windows. The connection's task sees this when it sends the stream's next window update.
    pub fn request_wide_windows(&self) {
        self.wants_wide_windows.set(true);
    }

    /// Whether any stream has asked for wide receive windows.
    pub fn wants_wide_windows(&self) -> bool {
        self.wants_wide_windows.get()
    }

    /// Records a protocol violation by the client, which stops further reads.
    pub fn set_connection_error(&self, connection_error: ConnectionError) {
        self.connection_error.set(Some(connection_error));
    }

    /// Returns the recorded protocol violation, if any.
    pub fn connection_error(&self) -> Option<ConnectionError> {
        self.connection_error.get()
    }

    /// Returns the number of pieces fully sent since the last call. Pieces discarded by a reset do not count.
    pub fn take_delivered(&self) -> usize {
        self.delivered.take()
    }

    /// Records whether the last socket write would have blocked.
    pub fn blocked(&self, is_blocked: bool) {
        self.is_blocked.set(is_blocked);
    }

    /// Records that the socket accepted bytes.
    pub fn record_write(&self) {
        self.took.set(clock::now());
    }

    /// Whether output is pending and the client has read some since `then`. Frames queued behind that output have not
    /// reached the client yet.
    pub fn is_reading_since(&self, then: Instant) -> bool {
        (self.unsent.get() > 0 || self.is_blocked.get()) && self.took.get() > then
    }

    /// Returns the time of the next check. A connection without streams may be idle for `rest`, and pending output must
    /// make progress within `idle`. A time in the past means that the connection has timed out.
    pub fn until(&self, now: Instant, rest: Duration, idle: Duration) -> Instant {
        match (self.served.get(), self.unsent.get() > 0 || self.is_blocked.get()) {
            (0, false) => self.moved.get() + rest,
            (0, true) => self.moved.get() + idle,
            // Active streams have their own timeouts. The end of the last one is not signalled, so check again later.
            (1.., _) => now + rest.min(idle),
        }
    }

    /// Records that bytes were received from the client.
    pub fn record_read(&self) {
        self.heard.set(clock::now());
    }

    /// Returns when bytes were last received from the client.
    pub fn last_read(&self) -> Instant {
        self.heard.get()
    }

    fn moved(&self) {
        self.moved.set(clock::now());
    }
}

/// A stream that is being served.
pub struct Stream(Rc<Streams>);

impl Stream {
    /// Counts a stream as active until the returned value is dropped.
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

/// A piece of a response body. It is dropped when it has been fully sent or the stream is reset.
pub struct Piece {
    data: Bytes,
    streams: Rc<Streams>,
}

impl Piece {
    /// Counts `data` as unsent until the piece is dropped.
    pub fn new(data: Bytes, streams: &Rc<Streams>) -> Piece {
        streams.unsent.set(streams.unsent.get() + 1);
        Piece { data, streams: streams.clone() }
    }

    /// Whether the piece has no data left.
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
    fn connection_is_idle_once_all_output_is_sent() {
        clock::set_cached(true);
        let began = clock::now();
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
    fn only_fully_sent_pieces_count_as_delivered() {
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
