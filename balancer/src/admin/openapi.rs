//! Generates the OpenAPI document from the descriptions of the operations and the types of their responses.

use http::{Method, StatusCode};
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

use super::auth;
use super::problem::Problem;
use super::response::{JSON, PROBLEM_JSON};

/// The description of one operation.
#[derive(Clone)]
pub struct Spec {
    /// GET, which also serves HEAD, or POST.
    pub method: Method,
    pub path: &'static str,
    id: &'static str,
    summary: &'static str,
    /// Whether the operation never needs a token.
    pub is_open: bool,
    /// The query parameters as OpenAPI describes them, and an example of a query.
    pub parameters: Option<(Value, &'static str)>,
    replies: Vec<Reply>,
}

/// One possible response.
#[derive(Clone)]
struct Reply {
    /// The status code, or `default`.
    status: String,
    description: &'static str,
    content_type: &'static str,
    schema: fn(&mut SchemaGenerator) -> Schema,
    /// Null if there is none.
    example: Value,
}

impl Spec {
    /// Describes an operation that needs a token if the balancer has one.
    pub fn new(method: Method, path: &'static str, id: &'static str, summary: &'static str) -> Spec {
        Spec { method, path, id, summary, is_open: false, parameters: None, replies: Vec::new() }
    }

    /// Makes the operation available without a token.
    pub fn open(self) -> Spec {
        Spec { is_open: true, ..self }
    }

    /// Sets the query parameters.
    pub fn parameters(self, parameters: Value, example: &'static str) -> Spec {
        Spec { parameters: Some((parameters, example)), ..self }
    }

    /// Adds a response whose body is a `T` in JSON.
    pub fn json<T: JsonSchema>(self, status: StatusCode, description: &'static str, example: Value) -> Spec {
        self.reply::<T>(status.as_str(), description, JSON, example)
    }

    /// Adds a plain text response.
    pub fn text(self, status: StatusCode, description: &'static str, example: &str) -> Spec {
        self.reply::<String>(status.as_str(), description, "text/plain", example.into())
    }

    /// Adds the response with the status of `example`.
    pub fn problem(self, description: &'static str, example: &Problem) -> Spec {
        self.reply::<Problem>(&example.status.to_string(), description, PROBLEM_JSON, json!(example))
    }

    /// Adds a response of any kind.
    pub fn reply<T: JsonSchema>(
        mut self,
        status: &str,
        description: &'static str,
        content_type: &'static str,
        example: Value,
    ) -> Spec {
        let schema = SchemaGenerator::subschema_for::<T>;
        self.replies.push(Reply { status: status.to_owned(), description, content_type, schema, example });
        self
    }

    /// Whether a query parameter that would change the meaning of the request is refused.
    pub fn refuses_parameters(&self) -> bool {
        self.path.starts_with("/v1/") && self.parameters.is_none()
    }

    /// Adds the responses of the checks that come before the handler.
    fn with_common_problems(mut self, needs_token: bool) -> Spec {
        if self.refuses_parameters() {
            let detail =
                format!("unknown parameter service; {} takes no parameters, so remove it", self.path);
            self = self.problem(
                "A query parameter would change the meaning of the request.",
                &Problem::bad_query(detail),
            );
        }
        if needs_token {
            self = self
                .problem("The token is missing or invalid.", &Problem::unauthenticated(auth::MISSING.into()));
        }
        if self.method == Method::POST {
            let detail =
                "cross-origin browser request from http://example.org; use curl or this server's status page";
            self = self.problem(
                "The request may come from another site's web page.",
                &Problem::foreign(detail.into()),
            );
        }
        let example = Problem::no_such_method(format!("{} accepts {}, not DELETE", self.path, self.method));
        self.reply::<Problem>("default", "An error, with its cause and remedy.", PROBLEM_JSON, json!(example))
    }
}

/// Returns the document for a balancer that requires a token or does not.
pub fn document(specs: impl IntoIterator<Item = Spec>, has_token: bool) -> Value {
    let mut settings =
        SchemaSettings::draft2020_12().for_serialize().with_transform(RecursiveTransform(simplify));
    settings.definitions_path = "/components/schemas".into();
    let (mut generator, mut paths) = (settings.into_generator(), json!({}));
    for spec in specs {
        let needs_token = has_token && !spec.is_open;
        let spec = spec.with_common_problems(needs_token);
        let operation = &mut paths[spec.path][spec.method.as_str().to_ascii_lowercase()];
        *operation = json!({ "operationId": spec.id, "summary": spec.summary });
        if needs_token {
            operation["security"] = json!([{ "token": [] }]);
        }
        if let Some((parameters, example)) = spec.parameters {
            operation["parameters"] = parameters;
            operation["x-example-query"] = example.into();
        }
        for Reply { status, description, content_type, schema, example } in spec.replies {
            let mut content = json!({ "schema": schema(&mut generator) });
            if !example.is_null() {
                content["example"] = example;
            }
            operation["responses"][status] =
                json!({ "description": description, "content": { content_type: content } });
        }
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "balancer admin API",
            "version": "1",
            "description": "Status, metrics and control of one balancer. Operations need a token if adminTokenFile is set. \
                            Errors are problem documents (RFC 9457). Later versions may add fields.",
        },
        "paths": paths,
        "components": {
            "schemas": generator.take_definitions(true),
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
        },
    })
}

/// Replaces the constructs that client generators handle badly: Rust's number formats, and a choice between documented
/// constants in place of an `enum`.
fn simplify(schema: &mut Schema) {
    schema.remove("format");
    let Some(Value::Array(variants)) = schema.get("oneOf").cloned() else { return };
    let Some(names) = variants.iter().map(|variant| variant["const"].as_str()).collect::<Option<Vec<_>>>()
    else {
        return;
    };
    let mut description = schema.get("description").and_then(Value::as_str).unwrap_or_default().to_owned();
    for (name, variant) in names.iter().zip(&variants) {
        description += &format!(" `{name}`: {}", variant["description"].as_str().unwrap_or_default());
    }
    *schema = schemars::json_schema!({ "type": "string", "enum": names, "description": description });
}
