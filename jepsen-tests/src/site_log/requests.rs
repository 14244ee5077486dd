//! The requests of a site test: what they ask for, and how they ended.

use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::kinds::Kind;
use super::layout::{Role, Service};
use super::time::At;

impl Kind {
    /// Returns the client and the page for this kind of request. `Get` and `Post` also go to the other pages.
    pub fn client_and_page(self) -> (Client, Page) {
        match self {
            _ if self.is_grpc() || self.is_tcp() => (Client::Local, Page::Internal),
            Self::Session => (Client::Allowed, Page::Account),
            _ => (Client::Allowed, Page::Front),
        }
    }
}

/// Where a request comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Client {
    /// An address that the access policy admits.
    Allowed,
    Outsider,
    /// A program on the balancer's host, which uses the internal listener, or a client of the caller.
    Local,
}

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Page {
    /// The public route of `web`.
    Front,
    /// The route of `web` with `sticky_sessions`.
    Account,
    /// The route of a service that [`Setting::Access`] controls.
    Guarded(Service),
    /// The internal name of `pay`.
    Internal,
    /// The route of `mail`.
    Mail,
    /// A route that spreads its requests over all services that are not internal.
    Any,
}

impl Page {
    /// The host name and the path.
    pub fn address(self) -> (&'static str, &'static str) {
        match self {
            Self::Front => ("web.test", "/"),
            Self::Account => ("account.test", "/"),
            Self::Guarded(Service::Web) => ("web.test", "/admin"),
            Self::Guarded(_) => ("pay.test", "/"),
            Self::Internal => ("pay.internal", "/"),
            Self::Mail => ("mail.test", "/"),
            Self::Any => ("any.test", "/"),
        }
    }

    pub fn service(self) -> Option<Service> {
        match self {
            Self::Front | Self::Account => Some(Service::Web),
            Self::Guarded(service) => Some(service),
            Self::Internal => Some(Service::Pay),
            Self::Mail => Some(Service::Mail),
            Self::Any => None,
        }
    }
}

impl fmt::Display for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (host, path) = self.address();
        write!(f, "{host}{path}")
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Request {
    /// Unique within the run.
    pub id: u64,
    /// A balancer, or the caller.
    pub via: Role,
    pub client: Client,
    pub page: Page,
    pub kind: Kind,
    pub session: Option<Session>,
    /// Whether an earlier request has used its connection.
    pub is_on_kept_connection: bool,
    pub during: Range<u64>,
    /// `None` if no response arrived. A gRPC call that is refused has the corresponding HTTP status.
    pub status: Option<u16>,
    pub ending: Ending,
    /// The copy that made the response, unless the balancer made it.
    pub copy: Option<usize>,
    /// The copy that the caller picked.
    pub picked: Option<usize>,
    /// The requests from this balancer that the copy had in progress, including this one.
    pub in_flight: u32,
    /// The body of an error response, or the reason why no whole response arrived.
    pub error: String,
}

impl Request {
    pub fn is_served(&self) -> bool {
        self.status == Some(200) && self.ending == Ending::Complete
    }

    pub fn lasted(&self) -> u64 {
        self.during.end - self.during.start
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, kind, page, during, .. } = self;
        write!(f, "request {id} ({kind:?} for {page} through {}, ", self.via)?;
        write!(f, "{} to {})", At(during.start), At(during.end))
    }
}

/// How a request ended for its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ending {
    /// The client got a whole response with any status, or left an endless one.
    Complete,
    /// The response ended regularly, but lacks its last parts.
    Shortened,
    /// The body is not the one that a copy makes for this request.
    Wrong,
    /// The response is that of the program which has taken the port of a dead copy.
    Foreign,
    /// The client saw an error of the connection or the stream.
    Broken,
    TimedOut,
}

/// The session to which a request belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Session {
    pub copy: usize,
    pub began: u64,
}

/// A copy has read the headers of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Delivery {
    pub copy: usize,
    pub at: u64,
}
