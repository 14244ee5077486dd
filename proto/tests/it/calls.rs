//! Generates the Rust form of `calls.yaml`: the table, the node's bindings and the SDK's requests.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::Kind;

use super::{
    generated::assert_current,
    table::{self, Call, Protocol, RestForm, Retry, Sdk},
};

type Calls = BTreeMap<String, Call>;

const HEAD: &str = "// @generated from proto/calls.yaml by `UPDATE=1 cargo test -p proto`.\n\n";

#[test]
fn generated_calls_are_current() {
    let (calls, _) = table::read();
    for (path, code) in [
        ("src/gen/calls.rs", constants(&calls)),
        ("../registry-node/src/api/calls/generated.rs", bindings(&calls)),
        ("../flux/client/src/nodes/transport/call/generated.rs", requests(&calls)),
    ] {
        assert_current(path, format!("{HEAD}{code}").as_bytes());
    }
}

fn constants(calls: &Calls) -> String {
    let mut code = String::new();
    for (name, call) in calls {
        let method = call.method.as_ref();
        let grpc = method.map(|method| format!("/{}/{}", method.parent_service().full_name(), method.name()));
        let routes =
            routes(call).map(|(method, path)| format!("Route {{ method: {method:?}, path: {path:?} }}"));
        let compresses = call.limit == "large" && method.is_some_and(|method| !method.is_server_streaming());
        // This package must still compile after a typing error, or the generator could not run again.
        let variant = |key: &str, value: &str| {
            let (_, rest) =
                include_str!("../../src/calls.rs").split_once(&format!("enum {key} {{")).expect("an enum");
            let variants = rest.split("\n}").next().unwrap_or_default();
            assert!(
                variants.contains(&format!("\n    {},", camel(value))),
                "{name}: {value} is no {key} of src/calls.rs"
            );
            format!("{key}::{}", camel(value))
        };
        code += &format!(
            "/// `{name}`.
pub static {}: Call = Call {{
    grpc: {grpc:?},
    rest: &[{}],
    label: {:?},
    is_legacy: {},
    grant: {},
    limit: {},
    compresses: {compresses},
}};\n\n",
            constant(name),
            Vec::from_iter(routes).join(", "),
            call.label,
            call.is_legacy(),
            variant("Grant", &call.grant),
            variant("Limit", &call.limit),
        );
    }
    let all: String = calls.keys().map(|name| format!("    &{},\n", constant(name))).collect();
    let methods = calls.values().filter_map(|call| call.method.as_ref());
    let services =
        Vec::from_iter(BTreeSet::from_iter(methods.map(|method| method.parent_service().full_name())));
    code += &format!("/// Every call.\npub static ALL: &[&Call] = &[\n{all}];\n\n");
    code + &format!("/// The gRPC services of the calls.\npub static SERVICES: &[&str] = &{services:#?};\n")
}

fn bindings(calls: &Calls) -> String {
    let mut code = "use proto::{calls, legacy, registry::v1};\n\nuse super::{rest::Reads, *};\n\n".to_owned();
    code += "pub(super) fn bind(served: &mut Served) {\n";
    for (name, call) in calls {
        let arguments = format!("&calls::{}, {}", constant(name), snake(name).replace('.', "::"));
        let types = || {
            let method =
                call.method.as_ref().filter(|it| !it.is_client_streaming() && !it.is_server_streaming());
            let method = method.unwrap_or_else(|| panic!("{name} is no unary method, so it needs `custom`"));
            let package = if call.is_legacy() { "legacy" } else { "v1" };
            format!("<{package}::{}, {package}::{}, _>", method.input().name(), method.output().name())
        };
        if call.custom.contains(&Protocol::Grpc) {
            code += &format!("    served.custom_grpc({arguments}_over_grpc);\n");
        } else if call.method.is_some() {
            code += &format!("    served.grpc::{}({arguments});\n", types());
        }
        if call.custom.contains(&Protocol::Rest) {
            code += &format!("    served.custom_rest({arguments}_over_rest);\n");
        } else if !call.rest.is_empty() {
            let is_plain = call.rest.values().all(|route| route.status.is_none() && !route.strict);
            assert!(is_plain, "{name} has `status` or `strict`, so it needs `custom: [rest]`");
            let reads = camel(call.reads.as_deref().unwrap_or("all"));
            code += &format!("    served.rest::{}({arguments}, Reads::{reads});\n", types());
        }
    }
    code + "}\n"
}

fn requests(calls: &Calls) -> String {
    let mut code =
        "use prost::Message as _;\nuse proto::calls;\n\nuse super::custom::*;\nuse super::*;\n".to_owned();
    for (name, call) in calls {
        let (Some(sdk), Some(method)) = (&call.sdk, &call.method) else { continue };
        assert!(call.limit != "stream" || sdk.wait_ms.is_some(), "{name} can wait, so `sdk` needs `waitMs`");
        let request = format!("wire::{}", method.input().name());
        code += &format!(
            "
impl Call for {request} {{
    type Reply = wire::{reply};
}}

impl Request for {request} {{
    fn policy(&self) -> Policy {{
        Policy {{
            call: &calls::{constant},
            label: {label:?},
            is_read_only: {is_read_only},
            is_idempotent: {is_idempotent},
            configured_only: {configured_only},
            wait_ms: {wait_ms},
        }}
    }}
    fn protobuf(&self) -> Vec<u8> {{
        self.encode_to_vec()
    }}
    fn rest(&self) -> RestRequest {{
        {rest}
    }}
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {{
        body.decode(|reply: &wire::{reply}| &reply.header)
    }}
}}\n",
            reply = method.output().name(),
            constant = constant(name),
            label = sdk.label,
            is_read_only = sdk.retry == Retry::Read,
            is_idempotent = match sdk.retry {
                Retry::Read | Retry::Safe => "true",
                Retry::Numbered => "!self.client.is_empty()",
                Retry::Never => "false",
            },
            configured_only = sdk.configured_only,
            wait_ms = sdk.wait_ms.as_deref().unwrap_or("0"),
            rest = rest_request(calls, name, sdk),
        );
    }
    code
}

/// Returns the expression that builds the REST request.
fn rest_request(calls: &Calls, name: &str, sdk: &Sdk) -> String {
    let method = calls[name].method.as_ref().expect("the SDK sends only gRPC methods");
    if sdk.rest == Some(RestForm::Custom) {
        return format!("{}_over_rest(self)", snake(method.name()));
    }
    let route = routes(&calls[name]).next();
    let (verb, path) = route.unwrap_or_else(|| panic!("{name} has no REST route for the SDK's fallback"));
    let in_path: Vec<_> =
        path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}')).collect();
    let values = Vec::from_iter(in_path.iter().map(|field| format!("&self.{field}"))).join(", ");
    let mut code = format!("RestRequest::new(&calls::{}, &[{values}])", constant(name));
    if sdk.rest.is_none() && !matches!(verb, "GET" | "DELETE") {
        return format!("{code}.json(self)");
    }
    for field in method.input().fields().filter(|field| !in_path.contains(&field.name())) {
        let getter = if matches!(field.kind(), Kind::Enum(_)) { "()" } else { "" };
        code += &format!("\n            .query({0:?}, &self.{0}{getter})", field.name());
    }
    code
}

fn routes(call: &Call) -> impl Iterator<Item = (&str, &str)> {
    call.rest.keys().map(|route| route.split_once(' ').expect("a route is METHOD PATH"))
}

/// Turns `Auth.WhoAmI` into `AUTH_WHO_AM_I`.
fn constant(name: &str) -> String {
    snake(name).replace('.', "_").to_uppercase()
}

/// Turns `Auth.WhoAmI` into `auth.who_am_i`.
fn snake(name: &str) -> String {
    let mut text = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && text.ends_with(char::is_alphanumeric) {
            text.push('_');
        }
        text.push(letter.to_ascii_lowercase());
    }
    text
}

fn camel(name: &str) -> String {
    name.split('_').map(|word| word[..1].to_uppercase() + &word[1..]).collect()
}
