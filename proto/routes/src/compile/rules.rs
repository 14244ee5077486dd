//! Compiles a route's `match` block into [`Rules`].

use flux_config::yaml::Problem;
use http::{HeaderName, Method};

use super::{at, fail, non_empty};
use crate::path;
use crate::pattern::Pattern;
use crate::rules::{Host, PathRule, Rules, ValueRule};
use crate::schema::{MatchFile, PathFile, ValueFile};

pub fn compile(file: &MatchFile) -> Result<Rules, Problem> {
    let mut rules = Rules::default();
    if let Some(hosts) = &file.host {
        for text in non_empty(hosts, &hosts.value)? {
            rules.hosts.push(at(hosts, Host::configured(text).map_err(|e| format!("host {text:?}: {e}")))?);
        }
    }
    if let Some(paths) = &file.path {
        for path in non_empty(paths, &paths.value)? {
            rules.paths.push(at(paths, path_rule(path))?);
        }
    }
    if let Some(methods) = &file.method {
        for text in non_empty(methods, &methods.value)? {
            rules.methods.push(at(methods, method(text))?);
        }
    }
    if let Some(fields) = &file.headers {
        for (name, value) in &fields.value {
            let known = at(
                fields,
                HeaderName::try_from(name).map_err(|_| format!("{name:?} is not a valid header name")),
            )?;
            if known == "host" {
                return fail(fields.referenced, "use match.host to match the Host header");
            }
            rules.fields.push((known.as_str().to_owned(), at(fields, value_rule(name, value))?));
        }
    }
    if let Some(query) = &file.query {
        for (name, value) in &query.value {
            rules.query.push((name.clone(), at(query, value_rule(name, value))?));
        }
    }
    Ok(rules)
}

fn path_rule(file: &PathFile) -> Result<PathRule, String> {
    let plain = |text: &str| path::configured(text).map_err(|e| format!("path {text:?}: {e}"));
    Ok(match file {
        PathFile::Exact(text) => PathRule::Exact(plain(text)?),
        PathFile::Prefix(text) => PathRule::Prefix(plain(text)?.trim_end_matches('/').to_owned()),
        PathFile::Regex(pattern) => PathRule::Regex(regex(pattern)?),
    })
}

fn value_rule(name: &str, file: &ValueFile) -> Result<ValueRule, String> {
    Ok(match file {
        ValueFile::Exact(text) => ValueRule::Exact(text.clone()),
        ValueFile::Present => ValueRule::Present,
        ValueFile::Regex(pattern) => ValueRule::Regex(regex(pattern).map_err(|e| format!("{name}: {e}"))?),
    })
}

fn regex(pattern: &str) -> Result<Pattern, String> {
    Pattern::new(pattern).map_err(|error| {
        if matches!(error, regex::Error::CompiledTooBig(_)) {
            return format!("regex {pattern:?} is too large; lower its repetition counts, or use + instead");
        }
        if pattern.starts_with('*') {
            return format!("regex {pattern:?} starts with *; write .* for any text");
        }
        // The last line of the error names the problem. The earlier lines only point at its position.
        let text = error.to_string();
        let what = text.lines().last().unwrap_or_default().trim_start_matches("error: ");
        format!("regex {pattern:?}: {what}")
    })
}

fn method(text: &str) -> Result<Method, String> {
    let method =
        Method::from_bytes(text.as_bytes()).map_err(|_| format!("{text:?} is not a valid method"))?;
    let upper = text.to_ascii_uppercase();
    match upper == text {
        true => Ok(method),
        false => Err(format!("methods are case-sensitive; did you mean {upper:?}?")),
    }
}
