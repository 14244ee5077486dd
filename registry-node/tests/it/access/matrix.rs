//! Checks every gRPC method and REST route against every role, through a leader and a follower. The calls come from the
//! proto descriptors and the router, and each must need the grant that `proto/calls.yaml` states.

use std::{collections::BTreeSet, sync::Arc};

use axum::body::Body;
use futures_util::{StreamExt, stream};
use http_body_util::BodyExt;
use hyper::Request;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, MethodDescriptor, Value};
use proto::{
    calls::{self, Grant},
    registry::v1::{PipelineResponse, pipeline_response},
};
use registry_core::{
    access::Access,
    config::Config,
    consensus::test_support::SingleNode,
    lease::LeaseKeeper,
    registry::{Gate, Registry},
};
use serde_json::json;
use tower::ServiceExt;

use super::{Http, ROOT, Secured};

/// The grant of each token. Every request is about the service `web` or the key `web/a`.
const GRANTS: [&str; 17] = [
    "read",
    "read:we*",
    "read:other",
    "register:web",
    "register:other",
    "balance",
    "balance:web",
    "operate",
    "operate:web",
    "operate:other",
    "deploy:web",
    "logs:web",
    "logs:other",
    "kv-read:web/",
    "kv-write:web/",
    "admin:web",
    "admin",
];

/// The callers that may make a call. Root tokens and `admin` tokens may make every call.
#[derive(Clone, Copy, PartialEq)]
enum Allowed {
    /// No token is needed.
    Everyone,
    AnyToken,
    Only(&'static [&'static str]),
    AllBut(&'static [&'static str]),
}
use Allowed::{AllBut, AnyToken, Everyone, Only};

const READ: Allowed =
    AllBut(&["read:other", "register:other", "operate:other", "logs:other", "kv-read:web/", "kv-write:web/"]);
const VISIBLE: Allowed = AllBut(&["kv-read:web/", "kv-write:web/"]);
const KEY_READ: Allowed = Only(&["kv-read:web/", "kv-write:web/"]);
const KEY_WRITE: Allowed = Only(&["kv-write:web/"]);
const MONITOR: Allowed = AllBut(&["register:web", "register:other", "kv-read:web/", "kv-write:web/"]);
const REGISTER: Allowed = Only(&["register:web", "admin:web"]);
const STATUS: Allowed = Only(&["register:web", "operate", "operate:web", "admin:web"]);
const OPERATE: Allowed = Only(&["operate", "operate:web", "admin:web"]);
const DEPLOY: Allowed = Only(&["deploy:web", "admin:web"]);
const LOGS: Allowed = Only(&["logs:web", "admin:web"]);
const BALANCE: Allowed = Only(&["balance", "balance:web", "admin:web"]);
/// For an id that is not on the roster. `scopes` checks who may remove an actual participant.
const LEAVE: Allowed =
    Only(&["balance", "balance:web", "operate", "operate:web", "operate:other", "admin:web"]);
const ADMIN: Allowed = Only(&[]);

/// The routes that are not in the table of calls.
#[rustfmt::skip]
const OTHERS: &[(Allowed, &[&str])] = &[
    (Everyone, &["GET /", "GET /ui", "GET /ui/", "GET /ui/{*file}", "Health/Check", "Health/Watch"]),
    (AnyToken, &["ServerReflection/ServerReflectionInfo"]),
];

/// A node id that is no member, so that the calls of administrators change nothing.
const NO_NODE: u64 = 99;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Verdict {
    Served,
    Unauthenticated,
    Denied,
}

enum Call {
    /// A method and a route pattern.
    Rest(String),
    Grpc(MethodDescriptor),
}

impl Call {
    fn rule(&self) -> Allowed {
        let name = self.name();
        let Some(declared) = declared(&name) else {
            let other = OTHERS.iter().find(|(_, names)| names.contains(&&*name));
            return other.unwrap_or_else(|| panic!("add {name} to proto/calls.yaml")).0;
        };
        match declared.grant {
            Grant::None => Everyone,
            Grant::Visible if self.names_a_service() => READ,
            Grant::Visible => VISIBLE,
            Grant::Any => AnyToken,
            Grant::KeyRead => KEY_READ,
            Grant::KeyWrite => KEY_WRITE,
            Grant::Read => READ,
            Grant::Monitor => MONITOR,
            Grant::Register => REGISTER,
            Grant::RegisterOrOperate => STATUS,
            Grant::Operate => OPERATE,
            Grant::Deploy => DEPLOY,
            Grant::Logs => LOGS,
            Grant::Balance => BALANCE,
            Grant::BalanceOrOperate => LEAVE,
            // `tables` checks the grant `certificates`.
            Grant::Certificates | Grant::Admin => ADMIN,
        }
    }

    /// Returns whether this test's request is about one service.
    fn names_a_service(&self) -> bool {
        match self {
            Call::Rest(route) => route.contains("{service}") || route == "GET /v1/watch",
            Call::Grpc(method) => method
                .input()
                .fields()
                .any(|field| matches!(field.name(), "service" | "instanceName" | "open")),
        }
    }

    fn name(&self) -> String {
        match self {
            Call::Rest(route) => route.clone(),
            Call::Grpc(method) => format!("{}/{}", method.parent_service().name(), method.name()),
        }
    }
}

fn declared(name: &str) -> Option<&'static calls::Call> {
    calls::ALL.iter().copied().find(|call| {
        call.grpc.is_some_and(|path| path.ends_with(&format!(".{name}")))
            || call.rest.iter().any(|route| format!("{} {}", route.method, route.path) == name)
    })
}

#[tokio::test]
async fn every_call_follows_its_rule_for_every_role() {
    let calls = all_calls().await;
    let routes: usize =
        calls::ALL.iter().map(|call| call.rest.len() + usize::from(call.grpc.is_some())).sum();
    let found = calls.iter().filter(|call| declared(&call.name()).is_some()).count();
    assert_eq!(found, routes, "the node lacks a route of the table");

    let secured = Secured::start(3, &[]).await;
    let mut callers = vec![("none", String::new()), ("revoked", secured.token("gone", &["admin"]).await)];
    secured.revoke("gone").await;
    for (number, grant) in GRANTS.into_iter().enumerate() {
        callers.push((grant, secured.token(&format!("token-{number}"), &[grant]).await));
    }
    callers.push(("root", ROOT.to_owned()));
    let peer = secured.cluster.nodes[0].peer();

    // Each check has its own id, so that all can run at once.
    let nodes = [("leader", &secured.leader), ("follower", &secured.follower)];
    let checks = nodes.into_iter().flat_map(|node| calls.iter().map(move |call| (node, call)));
    let checks = checks.enumerate().map(|(number, ((role, node), call))| {
        check(Target { node, id: format!("{role}-{number}"), peer: &peer }, call, &callers)
    });
    let wrong: Vec<String> = stream::iter(checks).buffer_unordered(32).concat().await;
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// The node that receives a call, and what the call is about.
struct Target<'a> {
    node: &'a Http,
    /// The id of the instance or participant.
    id: String,
    /// A member's peer URL.
    peer: &'a str,
}

/// Makes `call` as each caller, and describes the responses that break its rule.
async fn check(target: Target<'_>, call: &Call, callers: &[(&str, String)]) -> Vec<String> {
    let (name, Target { node, id, .. }) = (call.name(), &target);
    let allowed = call.rule();
    let deregisters = name == "DELETE /v1/instances/{id}" || name.to_lowercase().contains("deregister");
    let joins = name == "PUT /v1/balancers/{id}" || name == "Deploys/Join";
    let (mut wrong, mut needs_instance) = (Vec::new(), [READ, REGISTER, STATUS].contains(&allowed));
    for (grant, token) in callers {
        if needs_instance {
            assert_eq!(node.register(ROOT, id, "web").await.status, 201);
        }
        let (verdict, response) = match call {
            Call::Rest(route) => rest(&target, token, route).await,
            Call::Grpc(method) => grpc(&target, token, method).await,
        };
        if verdict != expected(allowed, grant) {
            wrong.push(format!("{name} on {id} with {grant}: {verdict:?}, {response}"));
        }
        needs_instance = deregisters && verdict == Verdict::Served;
        if joins && verdict == Verdict::Served {
            assert_eq!(node.call(ROOT, &format!("DELETE /v1/balancers/{id}"), "").await.status, 200);
        }
    }
    wrong
}

fn expected(allowed: Allowed, grant: &str) -> Verdict {
    match (allowed, grant) {
        (Everyone, _) => Verdict::Served,
        (_, "none" | "revoked") => Verdict::Unauthenticated,
        (AnyToken, _) | (_, "root" | "admin") => Verdict::Served,
        (Only(grants), _) if grants.contains(&grant) => Verdict::Served,
        (AllBut(grants), _) if !grants.contains(&grant) => Verdict::Served,
        _ => Verdict::Denied,
    }
}

async fn all_calls() -> Vec<Call> {
    let mut pool = DescriptorPool::new();
    for descriptors in [
        proto::FILE_DESCRIPTOR_SET,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ] {
        pool.decode_file_descriptor_set(descriptors).expect("valid descriptors");
    }
    // The package `raft.v1` is served on the peer port.
    let services: Vec<_> = pool.services().filter(|service| service.package_name() != "raft.v1").collect();
    let mut calls: Vec<Call> =
        services.iter().flat_map(|service| service.methods().map(Call::Grpc)).collect();

    let SingleNode { config, consensus, watchable, metrics, dir: _dir, .. } =
        SingleNode::start(Config::default()).await;
    let (keeper, _queue) = LeaseKeeper::new(consensus.clone(), watchable.clone(), metrics.clone());
    let limits = Arc::new(config.limits);
    let registry = Registry::new(consensus, watchable, keeper, limits.clone());
    let router =
        registry_node::router(Gate::start(registry, Access::disabled(metrics.clone())), metrics, limits);
    // axum lists its routes only in its debug output, and their methods in the `Allow` header.
    let debug = format!("{router:?}");
    let paths = debug.split('"').filter(|text| text.starts_with('/') && !text.contains("__private__"));
    for path in paths.collect::<BTreeSet<_>>() {
        if services.iter().any(|service| path.starts_with(&format!("/{}/", service.full_name()))) {
            continue;
        }
        let request = Request::trace(fill(path, "web-1")).body(Body::empty()).expect("valid");
        let response = router.clone().oneshot(request).await.expect("a response");
        let allow = response.headers().get("allow").and_then(|allow| allow.to_str().ok());
        let methods = allow.unwrap_or_else(|| panic!("{path} has no list of methods")).split(',');
        calls.extend(
            methods.filter(|method| *method != "HEAD").map(|method| Call::Rest(format!("{method} {path}"))),
        );
    }
    calls
}

/// Replaces the parameters of a route pattern.
fn fill(route: &str, id: &str) -> String {
    let route = route.replace("/members/{id}", &format!("/members/{NO_NODE}")).replace("{id}", id);
    let route = route.replace("{table}", "routes").replace("{host}", "absent").replace("{claim}", "absent");
    route.replace("{service}", "web").replace("{name}", "absent").replace("{*file}", "index.html")
}

async fn rest(Target { node, id, peer }: &Target<'_>, token: &str, route: &str) -> (Verdict, String) {
    let url = "http://127.0.0.1:1";
    let body = match route {
        "PUT /v1/instances/{id}" => json!({ "service": "web", "url": url, "ttlMs": 600_000 }),
        "POST /api/v1/services/register" => {
            json!({ "id": id, "serviceName": "web", "url": url, "healthPath": "/" })
        }
        "PUT /v1/instances/{id}/status" => json!({ "status": "UP" }),
        "PUT /v1/balancers/{id}" => json!({ "service": "web" }),
        "POST /v1/balancers/{id}/acknowledge" => json!({ "seq": 1 }),
        "PUT /v1/services/{service}/routes" => json!({ "clearRoutes": true }),
        "POST /v1/reports" => json!({ "acknowledgement": { "id": id, "seq": 1 } }),
        "POST /v1/services/{service}/deploys" => json!({ "version": "v1" }),
        "PUT /v1/services/{service}/followers/{id}" => json!({ "knownRevision": u64::MAX.to_string() }),
        "PUT /v1/services/{service}/job/claims/{claim}" => {
            json!({ "step": "ASK", "host": "absent", "schedule": "@daily", "ttlMs": 60_000 })
        }
        "POST /v1/members" => {
            json!({ "id": 1, "name": "spare", "peer": peer, "grpc": peer, "rest": peer })
        }
        "POST /v1/leader/transfer" | "POST /v1/cluster/leader" => json!({ "to": NO_NODE }),
        "POST /v1/snapshot/restore" => json!({ "mode": "KEEP" }),
        "PUT /v1/services/{service}/pause" => json!({ "state": "running" }),
        "PUT /v1/key" | "DELETE /v1/key" => json!({ "key": "web/a" }),
        "POST /v1/keys/transaction" => json!({ "operations": [{ "action": "put", "key": "web/a" }] }),
        "POST /v1/sessions" => json!({ "ttlMs": 600_000 }),
        "POST /v1/locks/acquire" | "POST /v1/locks/release" => json!({ "key": "web/a", "session": "absent" }),
        "POST /v1/tokens" => json!({ "name": "spare", "grants": ["read"] }),
        _ if ["/wait", "/drain", "/retire"].iter().any(|end| route.ends_with(end)) => {
            json!({ "deadlineMs": 0 })
        }
        _ => json!({}),
    };
    let body = if route.starts_with("GET") { String::new() } else { body.to_string() };
    let query = match route {
        "GET /v1/watch" => "?service=web",
        "GET /v1/key" => "?key=web/a",
        _ => "",
    };
    let reply = node.call(token, &(fill(route, id) + query), &body).await;
    let verdict = match reply.status {
        401 if reply.header("www-authenticate").starts_with("Bearer") => Verdict::Unauthenticated,
        403 => Verdict::Denied,
        404 if reply.text().contains("has ended or never existed") => Verdict::Served,
        400 | 401 | 404 | 405 | 500 => panic!("{route}: {reply:?}"),
        _ => Verdict::Served,
    };
    (verdict, format!("{} {}", reply.status, reply.json()["detail"]))
}

async fn grpc(target: &Target<'_>, token: &str, method: &MethodDescriptor) -> (Verdict, String) {
    let path = format!("{}/{}", method.parent_service().full_name(), method.name());
    let is_health = method.parent_service().name() == "Health";
    let message = if is_health { Vec::new() } else { sample(method.input(), target).encode_to_vec() };
    let (head, mut body) = target.node.grpc(token, &path, &[], &message).await.into_parts();
    let mut headers = head.headers;
    // A stream may never end, so its first message counts as success.
    match body.frame().await.map(|frame| frame.expect("a frame").into_data()) {
        Some(Ok(data)) if method.name() == "Pipeline" && !data.is_empty() => {
            let response = PipelineResponse::decode(&data[5..]).expect("a response");
            return match response.result.expect("a result") {
                pipeline_response::Result::Error(error) if error.code == "PERMISSION_DENIED" => {
                    (Verdict::Denied, error.message)
                }
                other => (Verdict::Served, format!("{other:?}")),
            };
        }
        Some(Err(trailers)) => headers.extend(trailers.into_trailers().expect("trailers")),
        _ => {}
    }
    let status = tonic::Status::from_header_map(&headers).unwrap_or_else(|| tonic::Status::ok(""));
    let verdict = match status.code() {
        tonic::Code::Unauthenticated => Verdict::Unauthenticated,
        tonic::Code::PermissionDenied => Verdict::Denied,
        tonic::Code::InvalidArgument | tonic::Code::Unimplemented | tonic::Code::Internal => {
            panic!("{path}: {status}")
        }
        _ => Verdict::Served,
    };
    (verdict, status.message().to_owned())
}

/// Builds a valid request about the target from the names of its fields.
fn sample(descriptor: MessageDescriptor, target: &Target<'_>) -> DynamicMessage {
    let mut message = DynamicMessage::new(descriptor.clone());
    for field in descriptor.fields() {
        let text = |text: &str| Value::String(text.to_owned());
        let value = match (field.name(), field.kind()) {
            ("id" | "instanceId", Kind::String) => text(&target.id),
            // An existing id with another name cannot be added.
            ("id", _) if descriptor.name() == "Member" => Value::U64(1),
            ("id" | "to", Kind::Uint64) => Value::U64(NO_NODE),
            ("version", _) if descriptor.name() == "StartDeployRequest" => text("v1"),
            ("host", _) if descriptor.name() == "RemovePlacementRequest" => text("absent"),
            ("host" | "claim", _) if descriptor.name() == "ClaimRunRequest" => text("absent"),
            ("ttl_ms", _) if descriptor.name() == "ClaimRunRequest" => Value::U32(60_000),
            ("schedule", _) => text("@daily"),
            ("known_revision", _) => Value::U64(u64::MAX),
            ("service" | "serviceName" | "instanceName", _) => text("web"),
            ("state", _) if descriptor.name() == "SetPauseRequest" => text("running"),
            ("clear_routes", _) => Value::Bool(true),
            ("key", _) => text("web/a"),
            ("session", _) => text("absent"),
            ("action", _) => text("put"),
            ("ttl_ms", _) if descriptor.name() == "CreateSessionRequest" => Value::U32(600_000),
            ("table", _) => text("routes"),
            ("url", _) => text("http://127.0.0.1:1"),
            ("healthPath", _) => text("/"),
            ("name", _) => text("spare"),
            ("grants", _) => text("read"),
            ("list_services", _) => text("*"),
            ("peer" | "grpc" | "rest", _) => text(target.peer),
            ("seq", _) => Value::U64(1),
            ("deadline_ms", _) => Value::U32(0),
            ("status" | "mode" | "step", _) => Value::EnumNumber(1),
            (
                "acknowledgement" | "instance" | "member" | "beats" | "open" | "operations" | "register",
                Kind::Message(inner),
            ) => Value::Message(sample(inner, target)),
            _ => continue,
        };
        message.set_field(&field, if field.is_list() { Value::List(vec![value]) } else { value });
    }
    message
}
