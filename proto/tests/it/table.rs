//! Reads `calls.yaml`, and checks it against the `.proto` files.

use std::{collections::BTreeMap, fs};

use prost_reflect::{DescriptorPool, MethodDescriptor};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};

use super::generated::{compile, root};

/// The services that have only REST routes.
const REST_ONLY: [&str; 2] = ["Discovery", "Node"];

/// An entry of the table. The head of the file describes the required keys.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Call {
    // With `deserialize_with`, an absent key is an error instead of `None`.
    #[serde(deserialize_with = "Option::deserialize")]
    pub label: Option<String>,
    pub grant: String,
    pub limit: String,
    #[serde(deserialize_with = "Option::deserialize")]
    pub sdk: Option<Sdk>,
    /// By `METHOD PATH`.
    pub rest: BTreeMap<String, Route>,
    /// The protocols for which the node has an HTTP handler, `METHOD_over_grpc` or `METHOD_over_rest`, instead of the
    /// function from the request message to the response message.
    #[serde(default)]
    pub custom: Vec<Protocol>,
    /// Where the node looks for the fields of a REST request: a `Reads` of its `api/calls/rest.rs`. The default is `all`.
    pub reads: Option<String>,
    #[serde(skip)]
    pub method: Option<MethodDescriptor>,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    Grpc,
    Rest,
}

/// How the SDK sends a unary call. Functions are those of its `transport/call/custom.rs`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Sdk {
    /// The `operation` label of the SDK's metrics.
    pub label: String,
    pub retry: Retry,
    /// A Rust expression for the time that the node may wait. A call with `limit: stream` needs it.
    pub wait_ms: Option<String>,
    /// Whether the call is about one node, and so goes only to configured endpoints.
    #[serde(default)]
    pub configured_only: bool,
    pub rest: Option<RestForm>,
}

/// Whether the SDK repeats a call whose outcome is unknown.
#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
pub enum Retry {
    /// Yes, because it changes nothing.
    Read,
    /// Yes, because a repetition changes nothing more.
    Safe,
    /// Only if the request has `client` and `seq`.
    Numbered,
    Never,
}

/// A form of the SDK's REST request other than that of [`Route`].
#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
pub enum RestForm {
    /// The fields are in the query, whatever the method.
    Query,
    /// The function `METHOD_over_rest` builds it.
    Custom,
}

/// A REST route. A request field is in the path if the path names it, in the query for `GET` and `DELETE`, and otherwise
/// in the JSON body.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Route {
    /// The `operationId`.
    pub id: String,
    pub summary: String,
    /// The gRPC method supplies the default tag, description, request and response.
    pub tag: Option<String>,
    pub description: Option<String>,
    /// The messages whose fields form the request, instead of the method's input.
    pub request: Vec<String>,
    /// Request fields to leave out.
    pub omit: Vec<String>,
    /// The schemas of further request fields.
    pub add: Map<String, Value>,
    pub required: Vec<String>,
    /// Whether an unknown field is an error.
    pub strict: bool,
    /// Whether the route is only another spelling, which the document omits.
    pub undocumented: bool,
    /// The status of a success, instead of 200.
    pub status: Option<u16>,
    /// The schemas of a success by media type, instead of the method's output.
    pub content: Map<String, Value>,
    /// Error statuses besides the common ones.
    pub errors: Vec<u16>,
    /// Further response objects by status.
    pub responses: Map<String, Value>,
}

impl Call {
    pub fn is_legacy(&self) -> bool {
        self.method.as_ref().is_some_and(|method| method.parent_service().package_name() == "serviceregistry")
    }

    pub fn is_open(&self) -> bool {
        self.grant == "none"
    }
}

/// Returns the calls by `SERVICE.METHOD`, and the descriptors. Panics unless every method of the client API has a call.
pub fn read() -> (BTreeMap<String, Call>, DescriptorPool) {
    let descriptors = compile(&root()).encode_file_descriptor_set();
    let pool = DescriptorPool::decode(descriptors.as_slice()).expect("the descriptors decode");
    let mut calls: BTreeMap<String, Call> = yaml("calls.yaml");
    for service in pool.services().filter(|service| service.package_name() != "raft.v1") {
        for method in service.methods() {
            let name = format!("{}.{}", service.name(), method.name());
            calls.get_mut(&name).unwrap_or_else(|| panic!("add {name} to calls.yaml")).method = Some(method);
        }
    }
    for (name, call) in &calls {
        let is_rest_only = name.split_once('.').is_some_and(|(service, _)| REST_ONLY.contains(&service));
        assert!(call.method.is_some() || is_rest_only, "calls.yaml has {name}, but no .proto file does");
    }
    (calls, pool)
}

/// Reads a file of the package.
pub fn yaml<T: DeserializeOwned>(name: &str) -> T {
    let text = fs::read_to_string(root().join(name)).expect("readable");
    serde_saphyr::from_str(&text).unwrap_or_else(|error| panic!("{name}: {error}"))
}

#[test]
fn a_call_without_one_of_its_parts_is_an_error() {
    let parts = ["label: null", "grant: any", "limit: none", "sdk: null", "rest: {}"];
    assert!(serde_saphyr::from_str::<Call>(&parts.join("\n")).is_ok());
    for missing in parts {
        let others: Vec<_> = parts.into_iter().filter(|part| *part != missing).collect();
        assert!(serde_saphyr::from_str::<Call>(&others.join("\n")).is_err(), "{missing} is optional");
    }
}
