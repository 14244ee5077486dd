//! Generates `openapi.json` from `calls.yaml`, `openapi.yaml` and the `.proto` files, and checks that it is current.

mod schemas;

use std::collections::BTreeMap;

use prost_reflect::{DescriptorPool, MethodDescriptor};
use serde::Deserialize;
use serde_json::{Value, json};

use self::schemas::{Schemas, comment, merge};
use super::{
    generated::assert_current,
    table::{self, Call, Route},
};

/// The contents of `openapi.yaml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Additions {
    document: Value,
    errors: BTreeMap<String, String>,
    fields: BTreeMap<String, Value>,
}

/// A request field.
struct Field {
    /// The name in the path and the query.
    name: String,
    /// The name in a body.
    json_name: String,
    schema: Value,
}

fn generate(additions: &Additions, calls: &BTreeMap<String, Call>, pool: &DescriptorPool) -> Value {
    let mut document = additions.document.clone();
    let mut schemas = Schemas::new(pool, &additions.fields);
    let routes = calls.iter().flat_map(|(name, call)| call.rest.iter().map(move |route| (name, call, route)));
    for (name, call, (key, route)) in routes.filter(|(_, _, (_, route))| !route.undocumented) {
        let (method, path) = key.split_once(' ').expect("a route is METHOD PATH");
        // The original's REST API does not use its gRPC messages.
        let rpc = call.method.clone().filter(|_| !call.is_legacy());
        let tag = route.tag.as_deref().or(name.split('.').next());
        let mut operation =
            json!({ "operationId": route.id, "summary": route.summary, "tags": [tag.expect("a tag")] });
        let described = || rpc.as_ref().and_then(|rpc| comment(&rpc.parent_file(), rpc.path()));
        if let Some(description) = route.description.clone().or_else(described) {
            operation["description"] = description.into();
        }
        if call.is_open() {
            operation["security"] = json!([]);
        }
        let fields = request_fields(route, rpc.as_ref(), &mut schemas);
        add_request(&mut operation, method, path, route, fields);
        operation["responses"] = responses(method, path, call, route, rpc.as_ref(), &mut schemas);
        document["paths"][path][method.to_lowercase()] = operation;
    }
    for (status, description) in &additions.errors {
        let content =
            json!({ "application/problem+json": { "schema": { "$ref": "#/components/schemas/Problem" } } });
        let mut response = json!({ "description": description, "content": content });
        let header = match status.as_str() {
            "401" => Some(("WWW-Authenticate", "The scheme `Bearer`.", "string")),
            "429" | "503" | "507" => Some(("Retry-After", "The seconds to wait.", "integer")),
            _ => None,
        };
        if let Some((name, description, kind)) = header {
            response["headers"][name] = json!({ "description": description, "schema": { "type": kind } });
        }
        document["components"]["responses"][format!("Error{status}")] = response;
    }
    merge(&mut document["components"]["schemas"], &schemas.finish());
    document.sort_all_objects();
    document
}

fn request_fields(route: &Route, rpc: Option<&MethodDescriptor>, schemas: &mut Schemas<'_>) -> Vec<Field> {
    let mut messages: Vec<_> = route.request.iter().map(|name| schemas.message(name)).collect();
    if messages.is_empty() {
        messages.extend(rpc.map(MethodDescriptor::input));
    }
    let mut fields = Vec::new();
    for message in &messages {
        for field in message.fields().filter(|field| !route.omit.iter().any(|name| name == field.name())) {
            let (name, json_name) = (field.name().to_owned(), field.json_name().to_owned());
            fields.push(Field { name, json_name, schema: schemas.field(&field) });
        }
    }
    for (name, schema) in &route.add {
        fields.push(Field { name: name.clone(), json_name: name.clone(), schema: schema.clone() });
    }
    fields
}

fn add_request(operation: &mut Value, method: &str, path: &str, route: &Route, fields: Vec<Field>) {
    let (mut parameters, mut body) = (Vec::new(), json!({ "type": "object" }));
    for Field { name, json_name, mut schema } in fields {
        let in_path = path.contains(&format!("{{{name}}}"));
        if !in_path && !matches!(method, "GET" | "DELETE") {
            body["properties"][json_name] = schema;
            continue;
        }
        let required = in_path || route.required.contains(&json_name);
        let mut parameter =
            json!({ "name": name, "in": if in_path { "path" } else { "query" }, "required": required });
        if let Some(description) = schema.as_object_mut().and_then(|schema| schema.remove("description")) {
            parameter["description"] = description;
        }
        // A URL does not distinguish a number from its text.
        if schema["format"] == "uint64" {
            schema = json!({ "type": "integer", "format": "uint64", "minimum": 0, "maximum": u64::MAX });
        }
        parameter["schema"] = schema;
        parameters.push(parameter);
    }
    let in_path = parameters.iter().filter(|parameter| parameter["in"] == "path").count();
    assert_eq!(in_path, path.matches('{').count(), "{path} has a parameter that its request lacks");
    if !parameters.is_empty() {
        operation["parameters"] = parameters.into();
    }
    if body.get("properties").is_some() {
        for name in &route.required {
            assert!(body["properties"].get(name).is_some(), "{path} requires {name}, which its body lacks");
        }
        if !route.required.is_empty() {
            body["required"] = json!(route.required);
        }
        if route.strict {
            body["additionalProperties"] = false.into();
        }
        let content = json!({ "application/json": { "schema": body } });
        operation["requestBody"] = json!({ "required": !route.required.is_empty(), "content": content });
    }
}

fn responses(
    method: &str,
    path: &str,
    call: &Call,
    route: &Route,
    rpc: Option<&MethodDescriptor>,
    schemas: &mut Schemas<'_>,
) -> Value {
    let mut success = json!({ "description": "Success." });
    for (media_type, schema) in &route.content {
        schemas.add_referenced(schema);
        success["content"][media_type] = json!({ "schema": schema });
    }
    if let Some(rpc) = rpc.filter(|_| route.content.is_empty()) {
        success["content"]["application/json"] = json!({ "schema": schemas.response(&rpc.output()) });
    }
    let mut responses = json!({});
    responses[route.status.unwrap_or(200).to_string()] = success;
    let common: &[u16] = match method {
        _ if call.is_open() => &[],
        "GET" => &[400, 401, 403, 429, 500, 503],
        _ => &[400, 401, 403, 413, 429, 500, 503, 504, 507],
    };
    for status in common.iter().chain(&route.errors).chain(path.contains('{').then_some(&404)) {
        responses[status.to_string()] = json!({ "$ref": format!("#/components/responses/Error{status}") });
    }
    merge(&mut responses, &route.responses.clone().into());
    responses
}

#[test]
fn document_is_current() {
    let (calls, pool) = table::read();
    let document = generate(&table::yaml("openapi.yaml"), &calls, &pool);
    assert_current("openapi.json", format!("{document:#}\n").as_bytes());
}
