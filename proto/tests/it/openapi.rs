//! Generates `openapi.json` from `rest.yaml` and the `.proto` files, and checks that the committed file is current.

mod schemas;

use std::{collections::BTreeMap, fs, path::PathBuf};

use prost_reflect::{DescriptorPool, MethodDescriptor};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use self::schemas::{PACKAGE, Schemas, comment, merge};

/// The contents of `rest.yaml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Table {
    document: Value,
    errors: BTreeMap<String, String>,
    fields: BTreeMap<String, Value>,
    grpc_only: Vec<String>,
    /// By `METHOD PATH`.
    routes: BTreeMap<String, Route>,
}

/// A REST route. A request field is in the path if the path names it, in the query for `GET` and `DELETE`, and otherwise
/// in the JSON body.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Route {
    /// The `operationId`.
    id: String,
    summary: String,
    /// The gRPC method as `SERVICE.METHOD`. It supplies the tag, the description, the request and the response.
    rpc: Option<String>,
    tag: Option<String>,
    description: Option<String>,
    /// The messages whose fields form the request, instead of the method's input.
    request: Vec<String>,
    /// Request fields to leave out.
    omit: Vec<String>,
    /// The schemas of further request fields.
    add: Map<String, Value>,
    required: Vec<String>,
    /// Whether an unknown field is an error.
    strict: bool,
    /// Whether the route needs no token.
    open: bool,
    /// The status of a success, instead of 200.
    status: Option<u16>,
    /// The schemas of a success by media type, instead of the method's output.
    content: Map<String, Value>,
    /// Error statuses besides the common ones.
    errors: Vec<u16>,
    /// Further response objects by status.
    responses: Map<String, Value>,
}

/// A request field.
struct Field {
    /// The name in the path and the query.
    name: String,
    /// The name in a body.
    json_name: String,
    schema: Value,
}

fn generate(table: &Table, pool: &DescriptorPool) -> Value {
    let mut document = table.document.clone();
    let mut schemas = Schemas::new(pool, &table.fields);
    for (key, route) in &table.routes {
        let (method, path) = key.split_once(' ').expect("a route is METHOD PATH");
        let rpc = route.rpc.as_ref().map(|name| find_method(pool, name));
        let tag = route.tag.as_deref().or(rpc.as_ref().map(|rpc| rpc.parent_service().name()));
        let mut operation =
            json!({ "operationId": route.id, "summary": route.summary, "tags": [tag.expect("a tag")] });
        let described = || rpc.as_ref().and_then(|rpc| comment(&rpc.parent_file(), rpc.path()));
        if let Some(description) = route.description.clone().or_else(described) {
            operation["description"] = description.into();
        }
        if route.open {
            operation["security"] = json!([]);
        }
        let fields = request_fields(route, rpc.as_ref(), &mut schemas);
        add_request(&mut operation, method, path, route, fields);
        operation["responses"] = responses(method, path, route, rpc.as_ref(), &mut schemas);
        document["paths"][path][method.to_lowercase()] = operation;
    }
    for (status, description) in &table.errors {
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

fn find_method(pool: &DescriptorPool, name: &str) -> MethodDescriptor {
    let full_name = format!("{PACKAGE}.{name}");
    methods(pool)
        .into_iter()
        .find(|method| method.full_name() == full_name)
        .unwrap_or_else(|| panic!("no method {name}"))
}

/// Returns the methods of the client API.
fn methods(pool: &DescriptorPool) -> Vec<MethodDescriptor> {
    let services = pool.services().filter(|service| service.package_name() == PACKAGE);
    services.flat_map(|service| service.methods().collect::<Vec<_>>()).collect()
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
        let mut parameter =
            json!({ "name": name, "in": if in_path { "path" } else { "query" }, "required": in_path });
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
        _ if route.open => &[],
        "GET" => &[400, 401, 403, 429, 500, 503],
        _ => &[400, 401, 403, 413, 429, 500, 503, 504, 507],
    };
    for status in common.iter().chain(&route.errors).chain(path.contains('{').then_some(&404)) {
        responses[status.to_string()] = json!({ "$ref": format!("#/components/responses/Error{status}") });
    }
    merge(&mut responses, &route.responses.clone().into());
    responses
}

/// Returns the package's directory, the table and the descriptors.
fn sources() -> (PathBuf, Table, DescriptorPool) {
    let root = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs the test"));
    let table = fs::read_to_string(root.join("rest.yaml")).expect("readable");
    let table = serde_saphyr::from_str(&table).unwrap_or_else(|error| panic!("rest.yaml: {error}"));
    let descriptors = super::generated::compile(&root).encode_file_descriptor_set();
    (root, table, DescriptorPool::decode(descriptors.as_slice()).expect("the descriptors decode"))
}

#[test]
fn document_is_current() {
    let (root, table, pool) = sources();
    let (path, fresh) = (root.join("openapi.json"), format!("{:#}\n", generate(&table, &pool)));
    if fs::read_to_string(&path).ok().as_ref() != Some(&fresh) {
        assert!(
            std::env::var_os("UPDATE").is_some(),
            "openapi.json is stale: run `UPDATE=1 cargo test -p proto`"
        );
        fs::write(path, fresh).expect("openapi.json is writable");
    }
}

#[test]
fn every_method_has_a_route() {
    let (_, table, pool) = sources();
    let listed: Vec<&String> =
        table.routes.values().filter_map(|route| route.rpc.as_ref()).chain(&table.grpc_only).collect();
    for method in methods(&pool) {
        let name = format!("{}.{}", method.parent_service().name(), method.name());
        assert!(listed.contains(&&name), "add a route for {name} to rest.yaml, or list it in grpcOnly");
    }
}
