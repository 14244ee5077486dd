//! Tests of the JSON that `status` prints and of the responses that it parses.

use std::collections::BTreeSet;

use serde_json::json;

use super::{
    BackendStatus, BalancerStatus, NodeReport, NodeStatus, Role, Status, not_in_rotation, parse_node,
    ready_endpoints,
};

#[test]
fn status_json_is_stable() {
    let status = Status {
        nodes: vec![NodeStatus {
            name: "node-1".into(),
            id: 1,
            rest: "http://127.0.0.1:8081".into(),
            grpc: "http://127.0.0.1:9091".into(),
            peer: "http://127.0.0.1:7091".into(),
            pid: Some(7),
            role: Role::Leader,
            revision: 12,
        }],
        balancers: vec![BalancerStatus {
            name: "lb-1".into(),
            http: "http://127.0.0.1:8080".into(),
            admin: "http://127.0.0.1:8060".into(),
            pid: None,
            ready_endpoints: 3,
        }],
        backends: vec![BackendStatus {
            name: "backend-1".into(),
            service: "hello".into(),
            url: "http://127.0.0.1:8082".into(),
            pid: Some(9),
        }],
    };
    let expected = json!({
        "nodes": [{"name": "node-1", "id": 1, "rest": "http://127.0.0.1:8081", "grpc": "http://127.0.0.1:9091",
                   "peer": "http://127.0.0.1:7091", "pid": 7, "role": "leader", "revision": 12}],
        "balancers": [{"name": "lb-1", "http": "http://127.0.0.1:8080", "admin": "http://127.0.0.1:8060",
                       "pid": null, "ready_endpoints": 3}],
        "backends": [{"name": "backend-1", "service": "hello", "url": "http://127.0.0.1:8082", "pid": 9}],
    });
    assert_eq!(serde_json::to_value(status).expect("the value serializes"), expected);
}

#[test]
fn node_status_is_parsed_as_proto3_json() {
    let parse = |json: serde_json::Value| parse_node(json.to_string().as_bytes());
    let leader = NodeReport { role: Role::Leader, term: 3, revision: 12 };
    assert_eq!(parse(json!({"header": {"term": "3", "revision": "12"}, "role": "LEADER"})), Some(leader));
    let follower = NodeReport { role: Role::Follower, term: 0, revision: 0 };
    assert_eq!(parse(json!({"header": {}, "role": "FOLLOWER"})), Some(follower));
    assert_eq!(parse(json!({"title": "not ready"})), None);
    assert_eq!(parse(json!({"header": {"revision": "x"}})), None);
}

#[test]
fn only_ready_endpoints_count() {
    let endpoints = json!([{"id": "a", "state": "up"}, {"id": "b", "state": "ejected"}]);
    assert_eq!(ready_endpoints(&json!({"revision": 7, "ready": 1, "endpoints": endpoints})), 1);
    assert_eq!(ready_endpoints(&json!("x")), 0);
}

#[test]
fn backends_out_of_rotation_are_reported_with_reasons() {
    let endpoints = json!([
        {"id": "a", "state": "up", "why": "probe passed", "in_rotation": true},
        {"id": "b", "state": "unproven", "why": "not probed yet", "in_rotation": true},
        {"id": "c", "state": "up", "why": "probe passed", "in_rotation": false},
    ]);
    let backends = BTreeSet::from(["a", "b", "c", "d"].map(String::from));
    assert_eq!(
        not_in_rotation(&json!({"ready": 2, "endpoints": endpoints}), &backends),
        [
            "b receives no requests yet (unproven: not probed yet)",
            "c receives no requests yet (up: probe passed)",
            "d is unknown to the balancer",
        ]
    );
    assert_eq!(not_in_rotation(&json!(null), &backends).len(), 4);
}
