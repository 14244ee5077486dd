//! Validates the query parameters of the admin API.

use http::{Method, Uri};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use crate::http::explain::ExplainRequest;
use crate::suggest::closest;

/// The parameters of `/v1/explain`.
const EXPLAIN: [&str; 6] = ["method", "host", "path", "header", "client", "tried"];

/// Names that a client would use to narrow a list. No operation supports them.
const FILTERS: [&str; 14] = [
    "service",
    "service_name",
    "id",
    "endpoint",
    "instance",
    "state",
    "status",
    "version",
    "zone",
    "route",
    "name",
    "filter",
    "limit",
    "in_rotation",
];

/// Names that a client would use to make a POST do something else, or nothing. No operation supports them.
const MODIFIERS: [&str; 11] = [
    "dry_run", "dry", "noop", "check", "validate", "preview", "simulate", "cancel", "undo", "file", "config",
];

/// Checks the query of an operation that has no parameters. Ignoring `dry_run` would drain the balancer, and ignoring a
/// filter would affect or return too much. Other parameters, such as `reason` or a cache buster, are ignored.
pub fn expect_none(method: &Method, uri: &Uri) -> Result<(), String> {
    let pairs = uri.query().unwrap_or_default().split('&');
    let refused = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, ""))).find_map(|(name, value)| {
        let name = percent_decode_str(name).decode_utf8_lossy();
        let is_off = value == "0" || value.eq_ignore_ascii_case("false");
        let modifies = method == Method::POST && !is_off && resembles(&name, &MODIFIERS);
        (modifies || resembles(&name, &FILTERS)).then_some(name)
    });
    match refused {
        Some(name) => {
            Err(format!("unknown parameter {name:.64}; {} takes no parameters, so remove it", uri.path()))
        }
        None => Ok(()),
    }
}

/// Returns whether `name` is one of `candidates` or a misspelling of one. The first letter must match, so that `device`
/// is not taken for `service`.
fn resembles(name: &str, candidates: &[&str]) -> bool {
    let initial = name.chars().find(char::is_ascii_alphabetic).map(|letter| letter.to_ascii_lowercase());
    closest(name, candidates).is_some_and(|candidate| candidate.chars().next() == initial)
}

/// Describes the parameters that [`question`] accepts, for the OpenAPI document.
pub fn explain_parameters() -> Value {
    const TEXT: &str = r"[^\x00-\x1f\x7f-\x9f]*";
    let text = |pattern: String| json!({ "type": "string", "pattern": format!("^{pattern}$") });
    let list = |items: Value| json!({ "type": "array", "items": items });
    let address = json!({ "type": "string", "anyOf": [{ "format": "ipv4" }, { "format": "ipv6" }] });
    let described = [
        ("The request's method. Default: GET.", text(TEXT.into())),
        ("The request's Host header. Default: localhost.", text(TEXT.into())),
        ("The request's path and query. Default: /.", text(format!("/{TEXT}"))),
        ("A request header as `name:value`. Repeatable.", list(text(format!("{TEXT}:{TEXT}")))),
        ("The client's IP address. Default: 127.0.0.1.", address),
        (
            "The id of an endpoint at which the request has already failed. Repeatable.",
            list(text(TEXT.into())),
        ),
    ];
    let parameter = |(name, (description, schema)): (&str, (&str, Value))| json!({ "name": name, "in": "query", "description": description, "schema": schema });
    EXPLAIN.into_iter().zip(described).map(parameter).collect()
}

/// Returns the request to explain, with defaults for omitted parameters. The error is a message for the client.
pub fn question(uri: &Uri) -> Result<ExplainRequest, String> {
    let mut question = ExplainRequest {
        method: "GET".to_owned(),
        path: "/".to_owned(),
        host: "localhost".to_owned(),
        fields: Vec::new(),
        client: "127.0.0.1".to_owned(),
        tried: Vec::new(),
    };
    let parameters = parameters(uri)?;
    for (name, value) in parameters.iter().cloned() {
        let is_repeatable = matches!(name.as_str(), "header" | "tried");
        if EXPLAIN.contains(&&*name)
            && !is_repeatable
            && parameters.iter().any(|(n, v)| *n == name && *v != value)
        {
            return Err(format!("{name} is given twice with different values; remove one"));
        }
        if value.contains(char::is_control) {
            return Err(format!("{name} contains a control character, which is not allowed in a request"));
        }
        match name.as_str() {
            "method" => question.method = value,
            "path" => question.path = value,
            "host" => question.host = value,
            // The balancer knows a client by the canonical form of its address.
            "client" => match value.parse::<std::net::IpAddr>() {
                Ok(address) => question.client = address.to_canonical().to_string(),
                Err(_) => {
                    return Err(format!("client={value:.64} is not an IP address; write client=10.0.0.5"));
                }
            },
            "tried" => question.tried.push(value),
            "header" => match value.split_once(':') {
                Some((name, value)) => question.fields.push((name.to_owned(), value.trim().to_owned())),
                None => return Err(format!("header={value} has no colon; write header=name:value")),
            },
            _ => {
                let valid = "method, host, path, header (name:value, repeatable), client, tried";
                let hint =
                    closest(&name, &EXPLAIN).map_or(";".to_owned(), |near| format!(", did you mean {near}?"));
                return Err(format!("unknown parameter {name:.64}{hint} valid parameters: {valid}"));
            }
        }
    }
    match question.path.starts_with('/') {
        true => Ok(question),
        false => Err(format!("path={} does not begin with a slash", question.path)),
    }
}

/// Decodes the query, with names in lower case. It differs from form decoding in two ways: `+` is a literal plus sign, as in
/// `header=accept:application/problem+json`, and invalid UTF-8 is an error.
fn parameters(uri: &Uri) -> Result<Vec<(String, String)>, String> {
    let decode = |text| {
        percent_decode_str(text).decode_utf8().map_err(|_| "the percent-decoded query is not valid UTF-8")
    };
    let pairs = uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    pairs
        .map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Ok((decode(name)?.to_ascii_lowercase(), decode(value)?.into_owned()))
        })
        .collect()
}
