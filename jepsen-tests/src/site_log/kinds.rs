//! The kinds of requests in a site test.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The time from one part of a streamed body to the next, and the duration of a query.
pub(crate) const PART_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Kind {
    Get,
    Post,
    /// A request whose response begins after several seconds.
    SlowGet,
    SlowPost,
    /// A GET with a chunked response.
    Download,
    /// A POST whose response is a finite event stream, as from a language model.
    Answer,
    /// Such an answer that can outlast the deadline of a drain.
    LongAnswer,
    /// A GET whose event stream lasts until the client leaves.
    Events,
    WebSocket,
    UnaryCall,
    StreamingCall,
    /// A POST whose body arrives slowly.
    Upload,
    /// A GET on a route with `sticky_sessions`. Only the copy that began a session knows it.
    Session,
    /// A connection to the TCP port, with one query after another.
    BusyConnection,
    /// A connection to the TCP port that is quiet after its first query, until the client leaves.
    IdleConnection,
    /// A request that crashes the copy that receives it.
    FatalGet,
    FatalPost,
}

impl Kind {
    /// The time for which a request stays open if nothing delays it. Short requests count as zero.
    pub fn duration(self) -> Duration {
        match self {
            Self::Get | Self::Post | Self::Session | Self::FatalGet | Self::FatalPost => Duration::ZERO,
            // Longer than the shortest deadline, and than a balancer's `drainGrace`.
            Self::LongAnswer | Self::Events | Self::WebSocket | Self::IdleConnection => {
                Duration::from_secs(14)
            }
            // Shorter than these, but longer than the 5 s after which a deploy suspects that a copy hangs.
            _ => Duration::from_secs(6),
        }
    }

    pub fn is_long(self) -> bool {
        !self.duration().is_zero()
    }

    /// The number of times that [`PART_INTERVAL`] fits into the duration.
    pub fn intervals(self) -> usize {
        (self.duration().as_millis() / PART_INTERVAL.as_millis()) as usize
    }

    pub fn is_idempotent(self) -> bool {
        use Kind::{Download, Events, FatalGet, Get, Session, SlowGet, WebSocket};
        matches!(self, Get | SlowGet | Download | Events | WebSocket | Session | FatalGet)
    }

    /// Returns whether such a client reconnects, so that a drain may end its request early.
    pub fn reconnects(self) -> bool {
        matches!(self, Self::Events | Self::WebSocket | Self::IdleConnection)
    }

    pub fn is_grpc(self) -> bool {
        matches!(self, Self::UnaryCall | Self::StreamingCall)
    }

    pub fn is_tcp(self) -> bool {
        matches!(self, Self::BusyConnection | Self::IdleConnection)
    }

    pub fn is_fatal(self) -> bool {
        matches!(self, Self::FatalGet | Self::FatalPost)
    }
}
