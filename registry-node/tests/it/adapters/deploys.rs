//! Consul, Eureka and DNS readers ignore shares, so they do not see a deploy's new version until it is recorded.

use hickory_proto::{
    op::{Message, Query},
    rr::{Name, RecordType},
};
use serde_json::json;
use tokio::time::timeout;

use super::{Adapters, call};
use crate::{ctl::ctl, node::TEST_TIMEOUT};

/// Returns whether each of Consul's list, Eureka's list, Eureka's delta and DNS has the instance at 127.0.0.22.
async fn listed(adapters: &Adapters) -> [bool; 4] {
    let node = &adapters.nodes[0];
    let get = async |base: &str, request: &str| {
        call(base, request, &[("accept", "application/json")], "").await.json()
    };
    let consul = get(&node.consul, "GET /v1/health/service/web").await.to_string();
    let eureka = get(&node.eureka, "GET /eureka/apps").await.to_string();
    let delta = get(&node.eureka, "GET /eureka/apps/delta").await.to_string();
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let (mut query, mut reply) = (Message::query(), [0; 512]);
    query.add_query(Query::query(Name::from_ascii("web.service.consul.").expect("valid"), RecordType::A));
    socket.send_to(&query.to_vec().expect("valid"), node.dns).await.expect("sent");
    timeout(TEST_TIMEOUT, socket.recv(&mut reply)).await.expect("in time").expect("a response");
    assert!(consul.contains("127.0.0.11") && eureka.contains("127.0.0.11"), "{consul} {eureka}");
    let in_dns = reply.windows(4).any(|address| address == [127, 0, 0, 22]);
    [consul.contains("127.0.0.22"), eureka.contains("127.0.0.22"), !delta.contains("DELETED"), in_dns]
}

#[tokio::test]
async fn the_new_version_appears_when_it_is_recorded() {
    let adapters = Adapters::start(1, &[]).await;
    let node = &adapters.nodes[0];
    let instance = |host: &str, version: &str| json!({ "service": "web", "host": host, "port": 1, "url": format!("http://{host}:1"), "version": version });
    adapters.register("old", instance("127.0.0.11", "v1")).await;
    ctl(&node.rest, &["deploy", "web", "v2", "--hold", "0s", "--manual", "--detach"]).await.expect(0, "");
    adapters.register("new", instance("127.0.0.22", "v2")).await;
    ctl(&node.rest, &["deploys", "web", "--wait"]).await.expect(8, "");
    assert_eq!(listed(&adapters).await, [false; 4]);

    // Both instances have been registered, so Consul's index is 3.
    let blocked = call(&node.consul, "GET /v1/health/service/web?index=3&wait=10m", &[], "");
    let (reply, promoted) =
        tokio::join!(timeout(TEST_TIMEOUT, blocked), ctl(&node.rest, &["promote", "web"]));
    assert!(
        promoted.expect(0, "").out.contains("stop these instances of v1, which get no more requests: old")
    );
    assert!(reply.expect("the blocking query wakes").json().to_string().contains("127.0.0.22"));
    assert_eq!(listed(&adapters).await, [true; 4]);
}
