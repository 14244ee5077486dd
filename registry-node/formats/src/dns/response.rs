//! Writes a response within the size that the client accepts.
//!
//! hickory writes the header and the EDNS record. The question and the other records are copied from their encoded form, so
//! that their sizes are known beforehand and no name has to be searched for compression.

use std::net::IpAddr;

use hickory_proto::{
    op::{Edns, Header, HeaderCounts, Metadata, ResponseCode},
    rr::RecordType,
    serialize::binary::BinEncodable,
};

use super::{
    records::{Data, SRV_FIELDS_BYTES},
    request::{Request, Transport, UDP_BYTES_MAX},
};

const HEADER_BYTES: usize = 12;
/// The capacity in which most responses fit.
const INITIAL_BYTES: usize = 512;
/// The size of an EDNS record without options.
const EDNS_BYTES: usize = 11;
/// The size of a record without its data: a pointer to its name, its type, class, TTL and length.
const RECORD_BYTES: usize = 12;
/// A compression pointer reaches only offsets below this.
const POINTER_RANGE: usize = 1 << 14;
const CLASS_IN: u16 = 1;

/// An encoded response.
#[derive(Debug)]
pub struct Response {
    /// The response code in the message.
    pub code: ResponseCode,
    /// The message, without the length that precedes it on a TCP connection.
    pub bytes: Vec<u8>,
}

impl Request {
    /// Returns a response that has only an error code.
    pub fn fail(&self, code: ResponseCode) -> Response {
        Writer::new(self).finish(code)
    }
}

/// A response in progress. Its sections must be written in order.
pub(super) struct Writer<'a> {
    request: &'a Request,
    bytes: Vec<u8>,
    counts: HeaderCounts,
    is_truncated: bool,
    /// The offset that follows the name in the question.
    name_end: usize,
}

impl<'a> Writer<'a> {
    /// Starts a response with the question of `request`.
    pub fn new(request: &'a Request) -> Writer<'a> {
        let mut bytes = Vec::with_capacity(INITIAL_BYTES);
        bytes.extend_from_slice(&[0; HEADER_BYTES]);
        let mut counts = HeaderCounts::default();
        if let Some(query) = &request.query {
            for label in query.name.iter() {
                bytes.push(label.len() as u8);
                bytes.extend_from_slice(label);
            }
            bytes.push(0);
            bytes.extend_from_slice(&u16::from(query.query_type).to_be_bytes());
            bytes.extend_from_slice(&u16::from(query.query_class).to_be_bytes());
            counts.queries = 1;
        }
        // The type and the class follow the name.
        let name_end = bytes.len() - 4;
        Writer { request, bytes, counts, is_truncated: false, name_end }
    }

    /// Returns a pointer to the last `length` bytes of the name in the question.
    pub fn suffix(&self, length: usize) -> [u8; 2] {
        pointer(self.name_end - length)
    }

    /// Writes as many of `records` as fit, in random order.
    pub fn answers(&mut self, kind: RecordType, records: &[Data], rng: &mut fastrand::Rng) {
        match kind {
            RecordType::A | RecordType::AAAA => self.addresses(pointer(HEADER_BYTES), kind, records, rng),
            _ => self.first_answers(kind, records, rng),
        }
    }

    /// Writes a CNAME record, and as many of the `addresses` of its target as fit. They must be of one family.
    pub fn alias(&mut self, alias: &Data, addresses: &[IpAddr], rng: &mut fastrand::Rng) {
        let target = pointer(self.bytes.len() + RECORD_BYTES);
        self.first_answers(RecordType::CNAME, std::slice::from_ref(alias), rng);
        let kind = if addresses.iter().all(IpAddr::is_ipv4) { RecordType::A } else { RecordType::AAAA };
        let encode = |address: &IpAddr| match address {
            IpAddr::V4(address) => Data::new(address.octets()),
            IpAddr::V6(address) => Data::new(address.octets()),
        };
        if !self.is_truncated {
            self.addresses(target, kind, &addresses.iter().map(encode).collect::<Vec<_>>(), rng);
        }
    }

    /// Writes a random subset of the addresses of `name`, so that all get requests. Any subset serves the client, so the
    /// response does not count as truncated: dnsmasq would remove its records, and not every client retries over TCP.
    fn addresses(&mut self, name: [u8; 2], kind: RecordType, records: &[Data], rng: &mut fastrand::Rng) {
        let count = self.fitting(records, self.request.response_bytes_max(), false);
        self.is_truncated = count == 0;
        let mut chosen = rng.choose_multiple(records, count);
        rng.shuffle(&mut chosen);
        for data in chosen {
            self.record(name, kind, &data.bytes);
            self.counts.answers += 1;
        }
    }

    /// Writes the first of `records` that fit, and the addresses of their targets.
    ///
    /// HAProxy removes a server as soon as one response omits its SRV record, so the subset must not vary.
    fn first_answers(&mut self, kind: RecordType, records: &[Data], rng: &mut fastrand::Rng) {
        let limit = self.request.response_bytes_max();
        let is_udp = self.request.transport == Transport::Udp;
        let mut count = self.fitting(records, limit.min(POINTER_RANGE), true);
        // A TCP client has no larger transport to turn to, so further answers replace the addresses.
        let with_addresses = is_udp || count == records.len();
        if !with_addresses {
            count = self.fitting(records, limit, false);
        }
        self.is_truncated = is_udp && count < records.len();
        let mut chosen: Vec<&Data> = records[..count].iter().collect();
        rng.shuffle(&mut chosen);
        let mut targets = Vec::new();
        for data in chosen {
            if let Some(address) = data.target_address.filter(|_| with_addresses) {
                targets.push((pointer(self.bytes.len() + RECORD_BYTES + SRV_FIELDS_BYTES), address));
            }
            self.record(pointer(HEADER_BYTES), kind, &data.bytes);
            self.counts.answers += 1;
        }
        for (name, address) in targets {
            match address {
                IpAddr::V4(address) => self.record(name, RecordType::A, &address.octets()),
                IpAddr::V6(address) => self.record(name, RecordType::AAAA, &address.octets()),
            }
            self.counts.additionals += 1;
        }
    }

    /// Writes the SOA record of a negative response. It fits beside any question.
    pub fn authority(&mut self, zone: [u8; 2], soa: &[u8]) {
        self.record(zone, RecordType::SOA, soa);
        self.counts.authorities += 1;
    }

    /// Completes the response.
    pub fn finish(mut self, code: ResponseCode) -> Response {
        if let Some(offered) = &self.request.edns {
            let mut edns = Edns::new();
            edns.set_max_payload(UDP_BYTES_MAX).set_rcode_high(code.high());
            edns.set_dnssec_ok(offered.flags().dnssec_ok);
            self.bytes.extend(edns.to_bytes().expect("an EDNS record without options can be encoded"));
            self.counts.additionals += 1;
        }
        let mut metadata = Metadata::response_from_request(&self.request.metadata);
        metadata.authoritative = matches!(code, ResponseCode::NoError | ResponseCode::NXDomain);
        (metadata.truncation, metadata.response_code) = (self.is_truncated, code);
        let header = Header { metadata, counts: self.counts }.to_bytes().expect("a header can be encoded");
        self.bytes[..HEADER_BYTES].copy_from_slice(&header);
        Response { code, bytes: self.bytes }
    }

    /// Returns how many of `records` fit in a message of `limit` bytes.
    fn fitting(&self, records: &[Data], limit: usize, with_addresses: bool) -> usize {
        let mut size = self.bytes.len() + if self.request.edns.is_some() { EDNS_BYTES } else { 0 };
        let fits = |data: &&Data| {
            size += RECORD_BYTES + data.bytes.len();
            size += match data.target_address.filter(|_| with_addresses) {
                None => 0,
                Some(IpAddr::V4(_)) => RECORD_BYTES + 4,
                Some(IpAddr::V6(_)) => RECORD_BYTES + 16,
            };
            size <= limit
        };
        records.iter().take_while(fits).count()
    }

    /// Appends a record with a TTL of 0.
    fn record(&mut self, name: [u8; 2], kind: RecordType, data: &[u8]) {
        let (kind, length) = (u16::from(kind).to_be_bytes(), (data.len() as u16).to_be_bytes());
        let fields = [name, kind, CLASS_IN.to_be_bytes(), [0; 2], [0; 2], length];
        self.bytes.extend_from_slice(fields.as_flattened());
        self.bytes.extend_from_slice(data);
    }
}

/// Encodes a compression pointer to `offset`, which must be in [`POINTER_RANGE`].
fn pointer(offset: usize) -> [u8; 2] {
    (0xc000 | offset as u16).to_be_bytes()
}
