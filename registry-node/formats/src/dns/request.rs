//! Reads a query, and finds how large its response may be.

use hickory_proto::{
    op::{Edns, Header, Message, MessageType, Metadata, OpCode, Query, ResponseCode},
    rr::{DNSClass, RecordType},
    serialize::binary::BinDecodable,
};

/// Maximum size of a query. The longest name with a cookie, a client subnet and padding takes half of this.
pub const QUERY_BYTES_MAX: usize = 1024;
/// Maximum size of a UDP response, whatever the client offers. It is also the most that HAProxy accepts.
pub const UDP_BYTES_MAX: u16 = 8192;
/// Maximum size of a UDP response without EDNS (RFC 1035, section 4.2.1).
const PLAIN_UDP_BYTES_MAX: u16 = 512;

/// How a query arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// In a datagram.
    Udp,
    /// On a connection.
    Tcp,
}

/// A query that gets a response, which may be an error.
#[derive(Debug)]
pub struct Request {
    pub(super) metadata: Metadata,
    /// The question to repeat in the response. Absent if the message is unreadable.
    pub(super) query: Option<Query>,
    pub(super) edns: Option<Edns>,
    pub(super) transport: Transport,
}

impl Request {
    /// Reads a message. Returns `None` if it has no complete header or is itself a response, because answering that
    /// could start a loop between two servers.
    pub fn parse(bytes: &[u8], transport: Transport) -> Option<Request> {
        let Header { metadata, counts } = Header::from_bytes(bytes).ok()?;
        if metadata.message_type != MessageType::Query {
            return None;
        }
        let is_readable = bytes.len() <= QUERY_BYTES_MAX && counts.queries == 1;
        let (query, edns) = match is_readable.then(|| Message::from_vec(bytes)) {
            Some(Ok(mut message)) => (message.queries.pop(), message.edns),
            _ => (None, None),
        };
        Some(Request { metadata, query, edns, transport })
    }

    /// Returns the maximum size of the response.
    pub fn response_bytes_max(&self) -> usize {
        let offered = self.edns.as_ref().map_or(0, Edns::max_payload);
        usize::from(match self.transport {
            Transport::Udp => offered.clamp(PLAIN_UDP_BYTES_MAX, UDP_BYTES_MAX),
            Transport::Tcp => u16::MAX,
        })
    }

    /// Returns the question, or the error for a request that no zone would answer.
    pub(super) fn question(&self) -> Result<&Query, ResponseCode> {
        if self.metadata.op_code != OpCode::Query {
            return Err(ResponseCode::NotImp);
        }
        let query = self.query.as_ref().ok_or(ResponseCode::FormErr)?;
        if self.edns.as_ref().is_some_and(|edns| edns.version() > 0) {
            return Err(ResponseCode::BADVERS);
        }
        let is_transfer = matches!(query.query_type, RecordType::AXFR | RecordType::IXFR);
        match query.query_class {
            DNSClass::IN | DNSClass::ANY if !is_transfer => Ok(query),
            _ => Err(ResponseCode::Refused),
        }
    }
}
