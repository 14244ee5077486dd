//! Asks a recursive resolver for the addresses of a host name outside the zone, and reads its response.

use std::net::IpAddr;

use hickory_proto::{
    op::{Edns, Message, MessageType, OpCode, Query, ResponseCode},
    rr::{Name, RData, RecordType},
};

use super::host_name::{Family, HostName};

/// One query.
#[derive(Debug)]
pub struct Inquiry(Message);

/// What a datagram says about an [`Inquiry`].
#[derive(Debug, PartialEq, Eq)]
pub enum Reply {
    /// The addresses, sorted. There are none if the name does not exist, or has none of that family.
    Addresses(Vec<IpAddr>),
    /// The resolver gave no answer. Another one may.
    Failed(ResponseCode),
    /// The datagram is not a response to this query.
    Unrelated,
}

impl Inquiry {
    /// The size of the largest response. It is not fragmented on common networks, and holds about 70 IPv4 addresses.
    pub const RESPONSE_BYTES_MAX: u16 = 1232;

    /// Creates a query. `id` must be unpredictable.
    pub fn new(name: &HostName, family: Family, id: u16) -> Inquiry {
        let name = Name::from_labels(name.labels()).expect("a host name has valid lengths");
        let mut message = Message::new(id, MessageType::Query, OpCode::Query);
        message.metadata.recursion_desired = true;
        message.add_query(Query::query(
            name,
            if family == Family::V4 { RecordType::A } else { RecordType::AAAA },
        ));
        message.edns = Some(Edns::new().set_max_payload(Self::RESPONSE_BYTES_MAX).clone());
        Inquiry(message)
    }

    /// Encodes the query.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.0.to_vec().expect("a query with a valid name can be encoded")
    }

    /// Reads a datagram from the resolver. Its answers are the chain of aliases, and then the addresses of the last one.
    pub fn read(&self, bytes: &[u8]) -> Reply {
        let is_related = |response: &Message| {
            (response.metadata.id, response.metadata.message_type)
                == (self.0.metadata.id, MessageType::Response)
                && response.queries == self.0.queries
        };
        let Some(response) = Message::from_vec(bytes).ok().filter(is_related) else {
            return Reply::Unrelated;
        };
        let addresses =
            response.answers.iter().filter_map(|record| match (&record.data, self.0.queries[0].query_type) {
                (RData::A(address), RecordType::A) => Some(IpAddr::V4(address.0)),
                (RData::AAAA(address), RecordType::AAAA) => Some(IpAddr::V6(address.0)),
                _ => None,
            });
        let mut addresses: Vec<_> = addresses.collect();
        addresses.sort_unstable();
        match response.metadata.response_code {
            ResponseCode::NoError | ResponseCode::NXDomain => Reply::Addresses(addresses),
            code => Reply::Failed(code),
        }
    }
}
