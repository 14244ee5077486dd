use std::sync::Arc;

use expect_test::expect;
use flux_client::Status;
use proto::registry::v1 as wire;

use super::*;

const TABLE: Output = Output { json: false };
const JSON: Output = Output { json: true };

fn answer<T>(value: T) -> Answer<T> {
    let header =
        wire::ResponseHeader { revision: 7, cluster_id: "c1".to_owned(), node_id: 1, ..Default::default() };
    Answer::new(header, value)
}

fn instances() -> Vec<Instance> {
    let mut first = Instance::new("pay", "10.0.0.1", 8082).zone("z1").meta("metrics_port", "9092");
    (first.reg_rev, first.mod_rev) = (5, 7);
    vec![first, Instance::new("pay", "10.0.0.22", 8082).status(Status::Draining).version("1.2").tag("new")]
}

#[test]
fn instances_are_aligned() {
    expect![[r#"
        ID                  SERVICE  STATUS    URL                    WEIGHT  ZONE  VERSION
        pay-10.0.0.1-8082   pay      up        http://10.0.0.1:8082   100     z1    -
        pay-10.0.0.22-8082  pay      draining  http://10.0.0.22:8082  100     -     1.2
    "#]]
    .assert_eq(&TABLE.instances(&answer(instances())));
    expect![[r#"
        {"instances":[{"health_path":"","host":"10.0.0.1","id":"pay-10.0.0.1-8082","metadata":{"metrics_port":"9092"},"mod_rev":7,"port":8082,"reg_rev":5,"service":"pay","status":"up","tags":[],"ttl_ms":10000,"url":"http://10.0.0.1:8082","version":"","weight":100,"zone":"z1"},{"health_path":"","host":"10.0.0.22","id":"pay-10.0.0.22-8082","metadata":{},"mod_rev":0,"port":8082,"reg_rev":0,"service":"pay","status":"draining","tags":["new"],"ttl_ms":10000,"url":"http://10.0.0.22:8082","version":"1.2","weight":100,"zone":""}],"revision":7}
    "#]].assert_eq(&JSON.instances(&answer(instances())));
}

#[test]
fn services_are_aligned_even_when_empty() {
    let services =
        vec![ServiceSummary::from(wire::ServiceSummary { name: "pay".into(), instances: 12, up: 3 })];
    expect![[r#"
        SERVICE  INSTANCES  UP
        pay      12         3
    "#]]
    .assert_eq(&TABLE.services(&answer(services.clone())));
    expect![[r#"
        SERVICE  INSTANCES  UP
    "#]]
    .assert_eq(&TABLE.services(&answer(vec![])));
    expect![[r#"
        {"revision":7,"services":[{"instances":12,"name":"pay","up":3}]}
    "#]]
    .assert_eq(&JSON.services(&answer(services)));
}

#[test]
fn watch_prints_one_line_per_change() {
    let instances: Vec<_> = instances().into_iter().map(Arc::new).collect();
    let reset = Update::Reset { revision: 7, instances: instances.clone() };
    let gone = Event::new(8, EventKind::Expire, instances[0].clone());
    let events = Update::Events { revision: 8, events: vec![gone] };
    let all = |output: &Output| {
        [
            output.update(&reset, true),
            output.update(&events, false),
            output.update(&Update::Progress { revision: 9 }, false),
        ]
        .concat()
    };
    expect![[r#"
        REVISION    CHANGE   ID                                        STATUS        URL
        7           HELD     pay-10.0.0.1-8082                         up            http://10.0.0.1:8082
        7           HELD     pay-10.0.0.22-8082                        draining      http://10.0.0.22:8082
        8           EXPIRE   pay-10.0.0.1-8082                         up            http://10.0.0.1:8082
    "#]]
    .assert_eq(&all(&TABLE));
    expect![[r#"
        {"instances":[{"health_path":"","host":"10.0.0.1","id":"pay-10.0.0.1-8082","metadata":{"metrics_port":"9092"},"mod_rev":7,"port":8082,"reg_rev":5,"service":"pay","status":"up","tags":[],"ttl_ms":10000,"url":"http://10.0.0.1:8082","version":"","weight":100,"zone":"z1"},{"health_path":"","host":"10.0.0.22","id":"pay-10.0.0.22-8082","metadata":{},"mod_rev":0,"port":8082,"reg_rev":0,"service":"pay","status":"draining","tags":["new"],"ttl_ms":10000,"url":"http://10.0.0.22:8082","version":"1.2","weight":100,"zone":""}],"revision":7,"type":"reset"}
        {"instance":{"health_path":"","host":"10.0.0.1","id":"pay-10.0.0.1-8082","metadata":{"metrics_port":"9092"},"mod_rev":7,"port":8082,"reg_rev":5,"service":"pay","status":"up","tags":[],"ttl_ms":10000,"url":"http://10.0.0.1:8082","version":"","weight":100,"zone":"z1"},"revision":8,"type":"expire"}
    "#]].assert_eq(&all(&JSON));
}

#[test]
fn cluster_status_shows_unreachable_nodes() {
    let member = |id: u64| {
        Member::from(wire::Member {
            id,
            name: format!("node-{id}"),
            peer: format!("http://127.0.0.1:7{id}91"),
            grpc: format!("http://127.0.0.1:9{id}91"),
            rest: format!("http://127.0.0.1:8{id}81"),
            role: wire::member::Role::Follower.into(),
        })
    };
    let leader = Some(wire::Member { id: 1, ..Default::default() });
    let status = NodeStatus::from(wire::StatusResponse {
        header: Some(wire::ResponseHeader { term: 3, leader, ..Default::default() }),
        name: "node-1".into(),
        version: "0.1.0".into(),
        role: wire::member::Role::Leader.into(),
        applied_index: 120,
        committed_index: 120,
        last_log_index: 121,
        instances: 2,
        watchers: 1,
        ready: true,
        catalog_hash: "00ff".into(),
        ..Default::default()
    });
    let mut troubled = status.clone();
    troubled.alarm = "nodes disagree".into();
    troubled.disk_slow = "130 ms".into();
    let refused = flux_client::Client::connect(["nonsense:x"]).expect_err("not an endpoint");
    let node = |id, status, from_peers| MemberStatus { member: member(id), status, from_peers };
    let members = [
        node(1, Ok((status.clone(), 7)), FromPeers::Unknown),
        node(2, Err(refused.clone()), FromPeers::Down),
        node(3, Ok((troubled, 7)), FromPeers::Unknown),
    ];
    let unreachable = [
        node(1, Err(refused.clone()), FromPeers::Running(Box::new((status, 7)))),
        node(2, Err(refused), FromPeers::Unknown),
    ];
    expect![[r#"
        NAME    ID  ROLE     TERM  REVISION  APPLIED  REST                   STATE
        node-1  1   leader   3     7         120      http://127.0.0.1:8181  ready; unreachable from this machine
        node-2  2   unknown  -     -         -        http://127.0.0.1:8281  unreachable from this machine
    "#]]
    .assert_eq(&TABLE.cluster("c1", &unreachable));
    expect![[r#"
        NAME    ID  ROLE    TERM  REVISION  APPLIED  REST                   STATE
        node-1  1   leader  3     7         120      http://127.0.0.1:8181  ready
        node-2  2   down    -     -         -        http://127.0.0.1:8281  unreachable from this machine and from the nodes that respond
        node-3  3   leader  3     7         120      http://127.0.0.1:8381  ready; alarm: nodes disagree; slow disk: 130 ms
    "#]]
    .assert_eq(&TABLE.cluster("c1", &members));
    expect![[r#"
        {"cluster_id":"c1","members":[{"grpc":"http://127.0.0.1:9191","id":1,"name":"node-1","peer":"http://127.0.0.1:7191","rest":"http://127.0.0.1:8181","revision":7,"role":"leader","status":{"alarm":"","applied_index":120,"catalog_hash":"00ff","committed_index":120,"disk_slow":"","instances":2,"last_log_index":121,"leader_id":1,"name":"node-1","node":null,"not_ready_reason":"","purged_index":0,"ready":true,"role":"leader","snapshot_index":0,"term":3,"version":"0.1.0","watchers":1}},{"error":"\"nonsense:x\" is not a valid endpoint: invalid port","grpc":"http://127.0.0.1:9291","id":2,"name":"node-2","peer":"http://127.0.0.1:7291","rest":"http://127.0.0.1:8281","role":"down"},{"grpc":"http://127.0.0.1:9391","id":3,"name":"node-3","peer":"http://127.0.0.1:7391","rest":"http://127.0.0.1:8381","revision":7,"role":"leader","status":{"alarm":"nodes disagree","applied_index":120,"catalog_hash":"00ff","committed_index":120,"disk_slow":"130 ms","instances":2,"last_log_index":121,"leader_id":1,"name":"node-1","node":null,"not_ready_reason":"","purged_index":0,"ready":true,"role":"leader","snapshot_index":0,"term":3,"version":"0.1.0","watchers":1}}]}
    "#]].assert_eq(&JSON.cluster("c1", &members));
}

#[test]
fn a_failing_check_is_told_from_a_drain() {
    let passing = Instance::new("pay", "10.0.0.1", 80).id("a").meta("flux.protocol", "consul");
    let failing = passing.clone().id("b").status(Status::Draining).meta("flux.status", "up");
    let failing = failing.meta("flux.health-reason", "check ttl is critical");
    // Without `flux.protocol`, the keys are the application's own.
    let native = Instance::new("pay", "10.0.0.2", 80).id("c").meta("flux.status", "up");
    expect![[r#"
        ID  SERVICE  STATUS     URL                 WEIGHT  ZONE  VERSION  PROTOCOL  HEALTH
        a   pay      up         http://10.0.0.1:80  100     -     -        consul    passing
        b   pay      unhealthy  http://10.0.0.1:80  100     -     -        consul    check ttl is critical
        c   pay      up         http://10.0.0.2:80  100     -     -        native    -
    "#]]
    .assert_eq(&TABLE.instances(&answer(vec![passing.clone(), failing.clone(), native])));
    let change = describe(&passing.id("b"), &failing);
    let mut parts: Vec<&str> = change.split(", ").collect();
    parts.sort_unstable();
    assert_eq!(parts, ["health passing -> check ttl is critical", "status up -> unhealthy"]);
}

#[test]
fn history_omits_the_metadata_that_has_not_changed() {
    let before = Instance::new("pay", "10.0.0.1", 80).meta("team", "shop").meta("commit", "a");
    let change = describe(&before, &before.clone().meta("commit", "b"));
    assert_eq!(change, r#"metadata {"commit":"a"} -> {"commit":"b"}"#);
}
