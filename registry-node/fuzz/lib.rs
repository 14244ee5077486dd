//! The checks that the fuzz targets share.

use std::{net::IpAddr, sync::Arc};

use hickory_proto::{
    op::{Message, Query},
    rr::{Name, RecordType},
};
use quick_xml::{Reader, events::Event};
use registry_catalog::{Record, Spec, SpecLimits};
use registry_formats::{
    consul::{Instance, registration, view::HealthEntry},
    dns::{Nodes, Records, Request, Subject, Transport, Zone},
    eureka::{self, Format},
    prometheus,
};
use serde_json::Value;

/// The address that registrations come from.
pub const CALLER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 5));

/// Returns the record of a valid Consul registration.
pub fn consul_record(body: &str) -> Arc<Record> {
    record(
        registration::service(body.as_bytes(), CALLER, &SpecLimits::default()).expect("a valid registration"),
    )
}

/// Checks that an accepted registration is valid, and that every protocol writes a readable response with it. One bad
/// instance would otherwise break the list for all clients.
pub fn check_accepted(spec: Spec) {
    spec.validate(&SpecLimits::default()).expect("an accepted registration is valid");
    let records = [record(spec)];
    serde_json::to_vec(&HealthEntry::of(Instance::of(&records[0]), "dc1")).expect("a Consul entry");
    for json in [eureka::applications(Format::Json, 1, &records), prometheus::target_groups(&records, None)] {
        serde_json::from_slice::<Value>(&json).expect("valid JSON");
    }
    check_xml(&eureka::applications(Format::Xml, 1, &records));
    for kind in [RecordType::A, RecordType::SRV] {
        let mut query = Message::query();
        query.add_query(Query::query(Name::from_ascii("any.service.consul.").expect("a valid name"), kind));
        check_dns(&query.to_vec().expect("a valid query"), Transport::Udp, &records);
    }
}

/// Answers `query` as if `instances` belonged to every service. The response must be readable, within its limit, and
/// have the id of the query. It must not cause a response itself.
pub fn check_dns(query: &[u8], transport: Transport, instances: &[Arc<Record>]) {
    let Some(request) = Request::parse(query, transport) else { return };
    let zone = Zone::new("consul", "dc1", Some(CALLER)).expect("valid names");
    let response = match zone.subject(&request) {
        Err(code) => request.fail(code),
        Ok(subject) => {
            let records = match &subject {
                Subject::Service(selector) => Records::of_service(&zone, instances, selector.tag.as_deref()),
                Subject::Node(name) => Nodes::of(instances).records(name),
                _ => Records::default(),
            };
            zone.answer(&request, (&subject, &records), || 1, &mut fastrand::Rng::with_seed(1))
        }
    };
    assert!(response.bytes.len() <= request.response_bytes_max());
    assert_eq!(response.bytes[..2], query[..2]);
    Message::from_vec(&response.bytes).expect("a readable response");
    assert!(Request::parse(&response.bytes, transport).is_none());
}

fn record(spec: Spec) -> Arc<Record> {
    Arc::new(Record { spec: Arc::new(spec), reg_rev: 1, mod_rev: 1, changed: Arc::default() })
}

/// Checks that the tags match, and that all characters are ones that XML 1.0 allows.
fn check_xml(bytes: &[u8]) {
    let text = str::from_utf8(bytes).expect("UTF-8");
    assert!(
        text.chars().all(|c| matches!(c, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..)),
        "{text:?}"
    );
    let (mut reader, mut depth) = (Reader::from_str(text), 0);
    loop {
        match reader.read_event().expect("well-formed XML") {
            Event::Start(_) => depth += 1,
            Event::End(_) => depth -= 1,
            Event::Eof => return assert_eq!(depth, 0),
            _ => {}
        }
    }
}
