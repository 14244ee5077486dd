//! Instances with a host name, inside and outside the zone.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use hickory_proto::{
    op::{Message, MessageType, ResponseCode},
    rr::{RData, Record, RecordType, rdata::A},
};
use tokio::net::UdpSocket;
use tokio_util::task::AbortOnDropHandle;

use super::{Adapters, query, register, udp, until_listed};
use crate::node::host;

/// A resolver that knows `db.corp.test`, and records the names that it is asked for.
struct Recursor {
    address: SocketAddr,
    asked: Arc<Mutex<Vec<String>>>,
    _task: AbortOnDropHandle<()>,
}

impl Recursor {
    async fn start() -> Recursor {
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
        let (address, asked) = (socket.local_addr().expect("bound"), Arc::new(Mutex::new(Vec::new())));
        let names = asked.clone();
        let task = tokio::spawn(async move {
            let mut buffer = [0; 1024];
            while let Ok((length, peer)) = socket.recv_from(&mut buffer).await {
                let mut message = Message::from_vec(&buffer[..length]).expect("a valid query");
                let (name, kind) = (message.queries[0].name.clone(), message.queries[0].query_type);
                names.lock().expect("no panic").push(name.to_ascii());
                message.metadata.message_type = MessageType::Response;
                // The first datagram has another id, and must be ignored.
                for (id, last) in [(!message.metadata.id, 66), (message.metadata.id, 7)] {
                    let is_known = name.to_ascii() == "db.corp.test." && kind == RecordType::A;
                    let record = Record::from_rdata(name.clone(), 60, RData::A(A::new(10, 0, 0, last)));
                    (message.metadata.id, message.answers) =
                        (id, is_known.then_some(record).into_iter().collect());
                    socket.send_to(&message.to_vec().expect("valid"), peer).await.expect("loopback");
                }
            }
        });
        Recursor { address, asked, _task: AbortOnDropHandle::new(task) }
    }
}

fn data(records: &[Record]) -> Vec<String> {
    records.iter().map(|record| format!("{} {}", record.name, record.data)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn aliases_within_the_zone_are_followed_with_the_clients_grants() {
    let adapters = Adapters::start_secured(1, &["--anonymous=127.0.0.1/32=read:pub-*,read:consul"]).await;
    let server = adapters.nodes[0].dns;
    for (service, target) in [
        ("pub-db", "10.0.0.1"),
        ("vault", "10.0.0.2"),
        ("pub-primary", "pub-db.service.consul"),
        ("pub-chain", "PUB-primary.service.dc1.consul"),
        ("pub-hidden", "vault.service.consul"),
        ("pub-cycle", "pub-cycle.service.consul"),
        ("pub-outside", "db.corp.test"),
    ] {
        register(&adapters, service, service, target).await;
    }
    for (service, expected) in [
        ("pub-outside", &["db.corp.test."][..]),
        ("pub-primary", &["pub-db.service.consul.", "10.0.0.1"]),
        ("pub-chain", &["PUB-primary.service.dc1.consul.", "10.0.0.1"]),
        ("pub-hidden", &["vault.service.consul."]),
        ("pub-cycle", &["pub-cycle.service.consul."]),
        ("consul", &[&host().to_string()]),
    ] {
        until_listed(server, &format!("{service}.service.consul."), expected).await;
    }
    adapters.cluster.nodes[0].until_logged("--dns-recursors").await;
    let response = udp(server, &query("pub-primary.service.consul.", RecordType::SRV)).await;
    assert_eq!(data(&response.additionals), ["pub-db.service.consul. 10.0.0.1"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_registered_names_are_sent_to_the_recursors() {
    let (silent, recursor) = (UdpSocket::bind("127.0.0.1:0").await.unwrap(), Recursor::start().await);
    let flag = format!("--dns-recursors={},{}", silent.local_addr().unwrap(), recursor.address);
    let adapters = Adapters::start(1, &[&flag]).await;
    let server = adapters.nodes[0].dns;
    register(&adapters, "db", "db-1", "db.corp.test").await;
    register(&adapters, "ip", "ip-1", "10.0.0.1").await;
    until_listed(server, "ip.service.consul.", &["10.0.0.1"]).await;
    for name in ["db.corp.test.", "other.corp.test."] {
        assert_eq!(
            udp(server, &query(name, RecordType::A)).await.metadata.response_code,
            ResponseCode::Refused
        );
    }
    assert!(recursor.asked.lock().unwrap().is_empty());

    let (address, service) =
        (query("db.service.consul.", RecordType::A), query("db.service.consul.", RecordType::SRV));
    let (address, service) = tokio::join!(udp(server, &address), udp(server, &service));
    assert_eq!(data(&address.answers), ["db.service.consul. db.corp.test.", "db.corp.test. 10.0.0.7"]);
    assert_eq!(data(&service.additionals), ["db.corp.test. 10.0.0.7"]);
    assert_eq!(*recursor.asked.lock().unwrap(), ["db.corp.test."], "both queries share one lookup");
}
