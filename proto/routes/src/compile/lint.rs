//! Finds values in a route that are valid but would match nothing, mostly wildcards that are taken literally.

use flux_config::yaml::{Problem, Spanned};

use crate::schema::{MatchFile, PathFile, RouteFile, ValueFile};
use crate::spec::ALL_SERVICES;

/// Returns the warnings for one route.
pub fn warnings(route: &RouteFile) -> Vec<Problem> {
    let mut found =
        route.rules.as_ref().map(|rules| conditions(rules, route.policy.is_some())).unwrap_or_default();
    let shares = route.split.iter().flat_map(|split| &split.value);
    let targets = shares
        .map(|share| (&share.service, &share.version))
        .chain(route.service.iter().map(|service| (service, &route.version)))
        .chain(route.mirror.iter().map(|mirror| (&mirror.value.service, &mirror.value.version)));
    for (service, version) in targets {
        if service.value != ALL_SERVICES && service.value.contains(['*', ',']) {
            let message =
                format!("service {:?} is one literal name; use split for several services", service.value);
            found.push(Problem::new(service.referenced, message));
        }
        if let Some(version) = version.as_ref().filter(|version| version.value.contains('*')) {
            let message =
                format!("version {:?} is matched literally; omit it to match any version", version.value);
            found.push(Problem::new(version.referenced, message));
        }
    }
    let edits = route.request_headers.iter().chain(&route.response_headers);
    for names in edits.filter_map(|edits| edits.remove.as_ref()) {
        let message =
            |name: &String| format!("remove: {name:?} is one literal header name; list each header");
        add(&mut found, names, names.value.iter().filter(|name| name.contains('*')).map(message));
    }
    found
}

fn add<T>(found: &mut Vec<Problem>, of: &Spanned<T>, messages: impl Iterator<Item = String>) {
    found.extend(messages.map(|message| Problem::new(of.referenced, message)));
}

fn conditions(rules: &MatchFile, has_policy: bool) -> Vec<Problem> {
    let mut found = Vec::new();
    if let Some(paths) = &rules.path {
        add(&mut found, paths, paths.value.iter().filter_map(|of| path(of, has_policy)));
    }
    if let Some(hosts) = &rules.host {
        let message =
            |host: &String| format!("host {host:?} matches nothing; write \"*{host}\" for its subdomains");
        add(&mut found, hosts, hosts.value.iter().filter(|host| host.starts_with('.')).map(message));
    }
    if let Some(methods) = &rules.method {
        let is_pattern =
            |method: &&String| method.contains(['*', '|']) || matches!(method.as_str(), "ANY" | "ALL");
        let message = |method: &String| {
            format!(
                "method {method:?} is matched literally; write a list such as [GET, POST], or omit the key"
            )
        };
        add(&mut found, methods, methods.value.iter().filter(is_pattern).map(message));
    }
    for values in rules.headers.iter().chain(&rules.query) {
        add(&mut found, values, values.value.iter().filter_map(|(name, rule)| value(name, rule)));
    }
    found
}

fn path(path: &PathFile, has_policy: bool) -> Option<String> {
    let text = match path {
        PathFile::Exact(text) | PathFile::Prefix(text) => text,
        PathFile::Regex(pattern) if pattern.ends_with("/*") || pattern.contains("/*/") => {
            return Some(format!("regex {pattern:?}: /* matches only slashes; write /.* for any text"));
        }
        PathFile::Regex(pattern) if !pattern.is_ascii() => {
            return Some(format!(
                "regex {pattern:?}: paths are matched in percent-encoded form, such as %C3%A9"
            ));
        }
        PathFile::Regex(_) => return None,
    };
    let remedy = match intended_path(text)? {
        PathFile::Regex(regex) => format!("path: {{ regex: '{regex}' }}"),
        PathFile::Exact(prefix) | PathFile::Prefix(prefix) => {
            format!("path: {prefix}, a prefix that matches everything below it")
        }
    };
    let how = if has_policy { "looks like a pattern" } else { "is matched literally" };
    Some(format!("path {text:?} {how}; write {remedy}"))
}

/// Returns the prefix or regex that a path stands for, if it looks like a pattern.
pub fn intended_path(text: &str) -> Option<PathFile> {
    let is_parameter = |segment: &str| {
        segment.starts_with(':') || segment.starts_with(['{', '<']) && segment.ends_with(['}', '>'])
    };
    let is_regex = text.contains(['^', '|'])
        || text.ends_with('$')
        || [".*", ".+", "]+", "]*"].iter().any(|part| text.contains(part));
    let prefix = text.trim_end_matches('*');
    if is_regex {
        Some(PathFile::Regex(text.to_owned()))
    } else if prefix != text
        && prefix.ends_with('/')
        && !prefix.contains('*')
        && !prefix.split('/').any(is_parameter)
    {
        let prefix = if prefix == "/" { prefix } else { prefix.trim_end_matches('/') };
        Some(PathFile::Prefix(prefix.to_owned()))
    } else if text.contains('*') || text.split('/').any(is_parameter) {
        let segment = |segment: &str| match segment {
            "**" => ".*".to_owned(),
            _ if segment == "*" || is_parameter(segment) => "[^/]+".to_owned(),
            _ => regex::escape(segment).replace(r"\*", "[^/]*"),
        };
        Some(PathFile::Regex(text.split('/').map(segment).collect::<Vec<_>>().join("/")))
    } else {
        None
    }
}

fn value(name: &str, rule: &ValueFile) -> Option<String> {
    match rule {
        _ if name.contains('*') => Some(format!("the name {name:?} is matched literally")),
        ValueFile::Exact(text) if text == "*" => {
            Some(format!("{name}: \"*\" is matched literally; write {{ present: true }} for any value"))
        }
        // Media ranges such as `*/*` and `image/*` are ordinary values.
        ValueFile::Exact(text) if text.contains('*') && !text.contains("/*") => {
            let pattern = regex::escape(text).replace(r"\*", ".*");
            Some(format!("{name}: {text:?} is matched literally; write {{ regex: '{pattern}' }}"))
        }
        _ => None,
    }
}
