//! Chooses the records and the response code that answer a question.

use hickory_proto::{op::ResponseCode, rr::RecordType};

use super::{
    records::{Data, Records},
    request::Request,
    response::{Response, Writer},
    zone::{Selector, Subject, Zone},
};

/// The refresh, retry and expiry times of the SOA record in seconds, and the TTL of negative responses.
const SOA_TIMES: [u32; 4] = [3600, 600, 86_400, 0];
/// The encoded first label of the name server's name.
const NAME_SERVER: &[u8] = b"\x02ns";

impl Zone {
    /// Writes the response to `request`. `subject` must be the result of [`Zone::subject`] for it. `records` are those of
    /// a service or node, and `revision` returns the catalog's if an SOA record needs it.
    pub fn answer(
        &self,
        request: &Request,
        (subject, records): (&Subject, &Records),
        revision: impl Fn() -> u64,
        rng: &mut fastrand::Rng,
    ) -> Response {
        let query = match request.question() {
            Ok(query) => query,
            Err(code) => return request.fail(code),
        };
        let asked = query.query_type;
        let mut writer = Writer::new(request);
        let domain = writer.suffix(self.domain_bytes);
        let (own, fixed);
        let (kind, answers) = match (subject, asked) {
            (Subject::Service(_) | Subject::Node(_), _) => records.select(asked, rng),
            (Subject::Address(address), _) => {
                own = Records::of_address(*address);
                own.select(asked, rng)
            }
            (Subject::Apex, RecordType::SOA | RecordType::ANY) => {
                fixed = [Data::new(soa(domain, revision()))];
                (RecordType::SOA, &fixed[..])
            }
            (Subject::Apex, RecordType::NS) => {
                fixed = [Data::new([NAME_SERVER, &domain].concat())];
                (asked, &fixed[..])
            }
            (Subject::Apex | Subject::Empty | Subject::Unknown, _) => (asked, &[][..]),
        };
        match answers {
            [] => writer
                .authority(writer.suffix(self.fixed_suffix_bytes(&query.name)), &soa(domain, revision())),
            [alias] if kind == RecordType::CNAME && !records.aliased.is_empty() => {
                writer.alias(alias, &records.aliased, rng)
            }
            _ => writer.answers(kind, answers, rng),
        }
        let exists = match subject {
            // `_TAG.service` is the parent of `_NAME._TAG.service`.
            Subject::Service(Selector { service, tag: None }) if service.starts_with('_') => true,
            Subject::Service(_) | Subject::Node(_) => !records.is_empty(),
            Subject::Address(_) | Subject::Apex | Subject::Empty => true,
            Subject::Unknown => false,
        };
        writer.finish(if exists { ResponseCode::NoError } else { ResponseCode::NXDomain })
    }
}

/// Encodes the data of the SOA record. `domain` is a compression pointer. The serial number wraps (RFC 1982).
fn soa(domain: [u8; 2], revision: u64) -> Vec<u8> {
    let (serial, times) = ((revision as u32).to_be_bytes(), SOA_TIMES.map(u32::to_be_bytes));
    [NAME_SERVER, &domain, b"\x0ahostmaster", &domain, &serial, times.as_flattened()].concat()
}
