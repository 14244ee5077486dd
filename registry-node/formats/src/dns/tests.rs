use std::{collections::BTreeSet, fmt::Write as _, sync::Arc};

use expect_test::expect;
use hickory_proto::{
    op::{Edns, Message, MessageType, OpCode, Query},
    rr::{DNSClass, Name, RecordType},
};
use proptest::prelude::*;
use registry_catalog::{
    Check, CheckKind, Foreign, Health, InstanceId, Protocol, Record, ServiceName, Spec, Status,
};

use super::*;

fn spec(id: &str, service: &str, url: &str) -> Spec {
    Spec::new(InstanceId::new(id).unwrap(), ServiceName::new(service).unwrap(), url)
}

fn record(spec: Spec) -> Arc<Record> {
    Arc::new(Record { spec: Arc::new(spec), reg_rev: 1, mod_rev: 1, changed: Arc::default() })
}

fn from_eureka(spec: Spec, health: Health, address: &str) -> Spec {
    let (id, name, notes, output) = ("status".into(), "".into(), "".into(), "".into());
    let foreign = Foreign {
        protocol: Protocol::Eureka,
        node: "APP".into(),
        client_id: spec.id.as_str().into(),
        persistent: false,
        checks: vec![Check {
            id,
            name,
            notes,
            kind: CheckKind::Reported,
            health,
            output,
            remove_after_ms: None,
        }],
        attributes: [("ipAddr", address)].into_iter().collect(),
    };
    Spec { foreign: Some(Arc::new(foreign)), ..spec }
}

fn catalog() -> Vec<Arc<Record>> {
    let specs = [
        Spec { tags: vec!["Blue".into(), "v1.2".into()], ..spec("w1", "web", "http://10.0.0.1:81") },
        Spec { weight: 1000, ..spec("w2", "web", "http://10.0.0.1:82") },
        Spec {
            status: Status::Draining,
            tags: vec!["old".into()],
            ..spec("w3", "web", "http://10.0.0.3:83")
        },
        from_eureka(spec("w4", "web", "http://10.0.0.4:84"), Health::Critical, "10.0.0.4"),
        spec("s1", "six", "https://[fd00::1]"),
        spec("n1", "named", "http://db.example.com:5432"),
        from_eureka(spec("e1", "spring", "http://laptop:8080"), Health::Warning, "10.0.0.9"),
        spec("m1", "mixed", "http://db.example.com:1"),
        spec("m2", "mixed", "http://10.0.0.2:2"),
    ];
    specs.map(record).into()
}

/// Returns `count` instances of `big` with different addresses.
fn many(count: usize) -> Vec<Arc<Record>> {
    let url = |n: usize| format!("http://10.0.{}.{}:80", n / 256, n % 256);
    (0..count).map(|n| record(spec(&format!("big-{n:05}"), "big", &url(n)))).collect()
}

fn query(name: &str, kind: RecordType, payload: Option<u16>) -> Message {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    message.edns = payload.map(|payload| Edns::new().set_max_payload(payload).clone());
    message
}

/// Answers as the server does, and checks that the response is readable and within its limit.
fn respond(catalog: &[Arc<Record>], bytes: &[u8], transport: Transport, seed: u64) -> Option<Message> {
    let zone = Zone::new("consul", "dc1", Some([10, 0, 0, 53].into())).unwrap();
    let request = Request::parse(bytes, transport)?;
    let response = match zone.subject(&request) {
        Err(code) => request.fail(code),
        Ok(subject) => {
            let records = match &subject {
                Subject::Service(Selector { service, tag }) => {
                    let mut instances = catalog.to_vec();
                    instances.retain(|record| record.service().as_str() == service);
                    Records::of_service(&zone, &instances, tag.as_deref())
                }
                Subject::Node(name) => Nodes::of(catalog).records(name),
                _ => Records::default(),
            };
            zone.answer(&request, (&subject, &records), || 42, &mut fastrand::Rng::with_seed(seed))
        }
    };
    assert!(response.bytes.len() <= request.response_bytes_max());
    Some(Message::from_vec(&response.bytes).unwrap())
}

fn ask(catalog: &[Arc<Record>], message: &Message, transport: Transport, seed: u64) -> Message {
    respond(catalog, &message.to_vec().unwrap(), transport, seed).unwrap()
}

/// Shows the response to each `TYPE NAME`, with the records sorted.
fn transcript(questions: &[&str]) -> String {
    let mut out = String::new();
    for question in questions {
        let (kind, name) = question.split_once(' ').unwrap();
        let response = ask(&catalog(), &query(name, kind.parse().unwrap(), None), Transport::Udp, 1);
        let code = response.metadata.response_code;
        assert_eq!(response.metadata.authoritative, code != ResponseCode::Refused);
        assert_eq!(response.queries[0].name.to_ascii(), name);
        let zone = response.authorities.first().map(|soa| format!(", SOA of {}", soa.name.to_lowercase()));
        writeln!(out, "{question}: {code:?}{}", zone.unwrap_or_default()).unwrap();
        for section in [&response.answers, &response.additionals] {
            let mut lines: Vec<_> = section.iter().map(|record| format!("  {record}\n")).collect();
            lines.sort();
            out.extend(lines);
        }
    }
    out
}

#[test]
fn services_list_the_instances_that_take_requests() {
    let questions = [
        "A WeB.Service.Consul.",
        "SRV web.service.dc1.consul.",
        "SRV _web._blue.service.consul.",
        "A v1.2.web.service.consul.",
        "SRV _six._tcp.service.consul.",
        "ANY six.service.consul.",
        "A named.service.consul.",
        "SRV named.service.consul.",
        "A mixed.service.consul.",
        "A spring.service.consul.",
    ];
    expect![[r#"
        A WeB.Service.Consul.: NoError
          WeB.Service.Consul. 0 IN A 10.0.0.1
        SRV web.service.dc1.consul.: NoError
          web.service.dc1.consul. 0 IN SRV 1 6400 81 0a000001.addr.dc1.consul.
          web.service.dc1.consul. 0 IN SRV 1 64000 82 0a000001.addr.dc1.consul.
          0a000001.addr.dc1.consul. 0 IN A 10.0.0.1
          0a000001.addr.dc1.consul. 0 IN A 10.0.0.1
        SRV _web._blue.service.consul.: NoError
          _web._blue.service.consul. 0 IN SRV 1 6400 81 0a000001.addr.dc1.consul.
          0a000001.addr.dc1.consul. 0 IN A 10.0.0.1
        A v1.2.web.service.consul.: NoError
          v1.2.web.service.consul. 0 IN A 10.0.0.1
        SRV _six._tcp.service.consul.: NoError
          _six._tcp.service.consul. 0 IN SRV 1 6400 443 fd000000000000000000000000000001.addr.dc1.consul.
          fd000000000000000000000000000001.addr.dc1.consul. 0 IN AAAA fd00::1
        ANY six.service.consul.: NoError
          six.service.consul. 0 IN AAAA fd00::1
        A named.service.consul.: NoError
          named.service.consul. 0 IN CNAME db.example.com.
        SRV named.service.consul.: NoError
          named.service.consul. 0 IN SRV 1 6400 5432 db.example.com.
        A mixed.service.consul.: NoError
          mixed.service.consul. 0 IN A 10.0.0.2
        A spring.service.consul.: NoError
          spring.service.consul. 0 IN A 10.0.0.9
    "#]]
    .assert_eq(&transcript(&questions));
}

#[test]
fn other_names_and_negative_answers() {
    let questions = [
        "SOA consul.",
        "NS consul.",
        "A ns.consul.",
        "A 0A000001.addr.dc1.consul.",
        "AAAA fd000000000000000000000000000001.addr.consul.",
        "A 10.0.0.3.node.dc1.consul.",
        "AAAA web.service.consul.",
        "TXT web.service.consul.",
        "A service.consul.",
        "A dc1.consul.",
        "A _tcp.service.dc1.consul.",
        "A old.web.service.consul.",
        "A none.service.consul.",
        "A none.node.consul.",
        "A web.service.dc2.consul.",
        "A 0a00001.addr.consul.",
        "A web.service.notconsul.",
        "NS .",
        "AXFR consul.",
    ];
    expect![[r#"
        SOA consul.: NoError
          consul. 0 IN SOA ns.consul. hostmaster.consul. 42 3600 600 86400 0
        NS consul.: NoError
          consul. 0 IN NS ns.consul.
        A ns.consul.: NoError
          ns.consul. 0 IN A 10.0.0.53
        A 0A000001.addr.dc1.consul.: NoError
          0A000001.addr.dc1.consul. 0 IN A 10.0.0.1
        AAAA fd000000000000000000000000000001.addr.consul.: NoError
          fd000000000000000000000000000001.addr.consul. 0 IN AAAA fd00::1
        A 10.0.0.3.node.dc1.consul.: NoError
          10.0.0.3.node.dc1.consul. 0 IN A 10.0.0.3
        AAAA web.service.consul.: NoError, SOA of service.consul.
        TXT web.service.consul.: NoError, SOA of service.consul.
        A service.consul.: NoError, SOA of service.consul.
        A dc1.consul.: NoError, SOA of dc1.consul.
        A _tcp.service.dc1.consul.: NoError, SOA of service.dc1.consul.
        A old.web.service.consul.: NXDomain, SOA of service.consul.
        A none.service.consul.: NXDomain, SOA of service.consul.
        A none.node.consul.: NXDomain, SOA of node.consul.
        A web.service.dc2.consul.: NXDomain, SOA of service.dc2.consul.
        A 0a00001.addr.consul.: NXDomain, SOA of addr.consul.
        A web.service.notconsul.: Refused
        NS .: Refused
        AXFR consul.: Refused
    "#]]
    .assert_eq(&transcript(&questions));
}

#[test]
fn the_short_and_the_labelled_forms_of_a_name_are_known() {
    use ResponseCode::{NXDomain, NoError};
    for (name, code, count) in [
        ("_web._tcp.consul.", NoError, 2),
        ("_web._blue.consul.", NoError, 1),
        ("_web._tcp.dc1.consul.", NoError, 2),
        ("web.service.dc1.dc.consul.", NoError, 2),
        ("blue.web.service.default.ns.default.ap.dc1.dc.consul.", NoError, 1),
        ("_web._tcp.service.dc1.dc.consul.", NoError, 2),
        ("_tcp.consul.", NoError, 0),
        ("dc.consul.", NoError, 0),
        ("service.dc1.dc.consul.", NoError, 0),
        ("web.service.dc2.dc.consul.", NXDomain, 0),
        ("web.service.team.ns.consul.", NXDomain, 0),
        ("web.tcp.consul.", NXDomain, 0),
    ] {
        let response = ask(&catalog(), &query(name, RecordType::SRV, None), Transport::Udp, 1);
        assert_eq!((response.metadata.response_code, response.answers.len()), (code, count), "{name}");
    }
}

#[test]
fn the_addresses_of_an_alias_fill_the_message() {
    let zone = Zone::new("consul", "dc1", None).unwrap();
    let bytes = query("named.service.consul.", RecordType::A, None).to_vec().unwrap();
    let (request, mut rng) = (Request::parse(&bytes, Transport::Udp).unwrap(), fastrand::Rng::with_seed(1));
    let instances =
        ["dead", "live"].map(|host| record(spec(host, "named", &format!("http://{host}.test:1"))));
    let records = Records::of_service(&zone, &instances, None);
    let found = |name: HostName| {
        let count = if name.to_string() == "live.test." { 100 } else { 0 };
        (name, (0..count).map(|n| [10, 0, 0, n].into()).collect())
    };
    let found: Vec<_> = records.unresolved(&request, &mut rng).0.into_iter().map(found).collect();
    let subject = zone.subject(&request).unwrap();
    let response = zone.answer(&request, (&subject, &records.resolved(&found)), || 1, &mut rng);
    assert!((497..=512).contains(&response.bytes.len()));
    let response = Message::from_vec(&response.bytes).unwrap();
    assert!(!response.metadata.truncation);
    assert_eq!(response.answers[0].to_string(), "named.service.consul. 0 IN CNAME live.test.");
    assert!(response.answers[1..].iter().all(|one| one.to_string().starts_with("live.test. 0 IN A 10.0.0.")));
}

#[test]
fn large_services_fill_the_message_with_stable_targets_or_random_addresses() {
    use RecordType::{A, SRV};
    use Transport::{Tcp, Udp};
    // The instances, the query, and the expected answers, additional addresses and TC flag.
    let cases = [
        (100, A, None, Udp, (29, 0, false)),
        (600, A, Some(1232), Udp, (74, 0, false)),
        (600, A, Some(8192), Udp, (509, 0, false)),
        (100, SRV, None, Udp, (7, 7, true)),
        (100, SRV, Some(1232), Udp, (19, 19, true)),
        (100, SRV, Some(8192), Udp, (100, 100, false)),
        (200, SRV, Some(u16::MAX), Udp, (135, 135, true)),
        (272, SRV, None, Tcp, (272, 272, false)),
        (273, SRV, None, Tcp, (273, 0, false)),
        (5000, SRV, None, Tcp, (1488, 0, false)),
        (5000, A, None, Tcp, (4093, 0, false)),
    ];
    for (count, kind, payload, transport, expected) in cases {
        let (catalog, message) = (many(count), query("big.service.consul.", kind, payload));
        let [first, second] = [1, 2].map(|seed| ask(&catalog, &message, transport, seed));
        assert_eq!((first.answers.len(), first.additionals.len(), first.metadata.truncation), expected);
        let set =
            |response: &Message| response.answers.iter().map(ToString::to_string).collect::<BTreeSet<_>>();
        assert_eq!(set(&first) == set(&second), kind == SRV, "{count} {kind}");
        assert_ne!(first.answers, second.answers, "the order is shuffled");
        for (answer, address) in first.answers.iter().zip(&first.additionals) {
            assert!(answer.to_string().ends_with(&address.name.to_string()), "{answer} {address}");
        }
    }
}

#[test]
fn unusable_messages_get_an_error_or_no_response() {
    let code = |bytes: &[u8]| {
        respond(&catalog(), bytes, Transport::Udp, 1)
            .map(|response| u16::from(response.metadata.response_code))
    };
    let changed = |change: fn(&mut Message)| {
        let mut message = query("web.service.consul.", RecordType::A, Some(1232));
        change(&mut message);
        message.to_vec().unwrap()
    };
    let valid = changed(|_| ());
    let cases = [
        (valid[..11].to_vec(), None),
        (changed(|message| message.metadata.message_type = MessageType::Response), None),
        (valid[..20].to_vec(), Some(ResponseCode::FormErr)),
        ([&valid[..], &[0; QUERY_BYTES_MAX]].concat(), Some(ResponseCode::FormErr)),
        (changed(|message| message.queries.clear()), Some(ResponseCode::FormErr)),
        (changed(|message| message.queries.extend_from_within(..)), Some(ResponseCode::FormErr)),
        (changed(|message| message.metadata.op_code = OpCode::Update), Some(ResponseCode::NotImp)),
        (changed(|message| message.queries[0].query_class = DNSClass::CH), Some(ResponseCode::Refused)),
        (changed(|message| _ = message.edns.as_mut().unwrap().set_version(1)), Some(ResponseCode::BADVERS)),
    ];
    for (bytes, expected) in cases {
        assert_eq!(code(&bytes), expected.map(u16::from), "{bytes:?}");
    }
}

proptest! {
    #[test]
    fn a_damaged_query_gets_a_readable_response_with_its_id(
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let mut bytes = query("_web._tcp.service.dc1.consul.", RecordType::SRV, Some(1232)).to_vec().unwrap();
        for (index, byte) in damage {
            *index.get_mut(&mut bytes) = byte;
        }
        if let Some(response) = respond(&catalog(), &bytes, Transport::Udp, 1) {
            prop_assert_eq!(&response.metadata.id.to_be_bytes()[..], &bytes[..2]);
        }
    }
}
