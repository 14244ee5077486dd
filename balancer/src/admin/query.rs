//! Validates the query parameters of `/v1/explain`.

use axum::extract::Query;
use http::Uri;
use percent_encoding::percent_decode_str;

use crate::http::explain::ExplainRequest;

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
    for (name, value) in parameters(uri)? {
        if value.contains(char::is_control) {
            return Err(format!("{name} contains a control character, which is not allowed in a request"));
        }
        match name.as_str() {
            "method" => question.method = value,
            "path" => question.path = value,
            "host" => question.host = value,
            "client" => question.client = value,
            "tried" => question.tried.push(value),
            "header" => match value.split_once(':') {
                Some((name, value)) => question.fields.push((name.to_owned(), value.trim().to_owned())),
                None => return Err(format!("header={value} has no colon; write header=name:value")),
            },
            _ => {
                let valid = "method, host, path, header (name:value, repeatable), client, tried";
                return Err(format!("unknown parameter {name}; valid parameters: {valid}"));
            }
        }
    }
    match question.path.starts_with('/') {
        true => Ok(question),
        false => Err(format!("path={} does not begin with a slash", question.path)),
    }
}

/// Decodes the query. It differs from form decoding in two ways: `+` is a literal plus sign, as in
/// `header=accept:application/problem+json`, and invalid UTF-8 is an error.
fn parameters(uri: &Uri) -> Result<Vec<(String, String)>, String> {
    let query = uri.query().unwrap_or_default();
    percent_decode_str(query).decode_utf8().map_err(|_| "the percent-decoded query is not valid UTF-8")?;
    let escaped = Uri::try_from(format!("/?{}", query.replace('+', "%2B"))).map_err(|e| e.to_string())?;
    Query::try_from_uri(&escaped).map(|Query(pairs)| pairs).map_err(|e| e.body_text())
}
