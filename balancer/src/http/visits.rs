//! Counts the visitors' requests that a worker carries. The drain of the balancer's host waits for them.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Instant;

use crate::readiness::Readiness;

/// Keeps one request counted until it is dropped.
pub struct Visit {
    _count: Rc<()>,
}

/// The open requests at a worker's public listeners. Only the worker's thread touches the counts.
#[derive(Default)]
pub struct Visits {
    requests: Rc<()>,
    streams: Rc<()>,
    was_drained: Cell<bool>,
}

impl Visits {
    /// Counts a request that ends by itself.
    #[inline]
    pub fn request(&self) -> Visit {
        Visit { _count: self.requests.clone() }
    }

    /// Counts a gRPC call, a tunnel or a TCP connection, which may never end.
    #[inline]
    pub fn stream(&self) -> Visit {
        Visit { _count: self.streams.clone() }
    }

    /// Tells `readiness` what is open, if the host is drained. Returns whether the drain has begun since the last call.
    pub fn report(&self, readiness: &Readiness, now: Instant) -> bool {
        let is_drained = readiness.is_drained();
        if is_drained && Rc::strong_count(&self.requests) > 1 {
            readiness.note_open_request(now);
        }
        if is_drained && Rc::strong_count(&self.streams) > 1 {
            readiness.note_open_stream(now);
        }
        !self.was_drained.replace(is_drained) && is_drained
    }
}
