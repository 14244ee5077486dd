//! Edits one line of a file that its user may have changed.

use std::net::IpAddr;

use flux_session::host::layout::{self, Layout};

use crate::system::unit_syntax::assignments;

/// Replaces the line that starts with `key`, or appends one if `adds` is set and the key is absent. Returns `None` for a
/// value that does not end on its line, which a user must have written.
pub(crate) fn with_line(text: &str, key: &str, value: &str, adds: bool) -> Option<String> {
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    let Some(at) = lines.iter().position(|line| line.starts_with(key.trim_end())) else {
        return adds.then(|| format!("{}\n{key}{value}\n", text.trim_end()));
    };
    let old = lines[at][key.trim_end().len()..].trim();
    let next =
        lines[at + 1..].iter().find(|line| !line.trim().is_empty() && !line.trim_start().starts_with('#'));
    if old.is_empty()
        || old.contains(['#', '&'])
        || next.is_some_and(|line| line.starts_with([' ', '\t', '-', ']']))
    {
        return None;
    }
    let end = if lines[at].ends_with("\r\n") { "\r\n" } else { "\n" };
    Some(format!("{}{key}{value}{end}{}", lines[..at].concat(), lines[at + 1..].concat()))
}

/// Adds a top-level `line` to `balancer.yaml`. It goes before the end of the file, where users append their routes.
pub(crate) fn with_balancer_key(text: &str, line: &str) -> String {
    match text.split_once("\nadmin:") {
        Some((before, after)) => format!("{before}\n{line}\nadmin:{after}"),
        None => format!("{line}\n{text}"),
    }
}

/// Returns the address at which this host's services run unless they have `--host`.
pub(crate) fn recorded_address(layout: &Layout) -> Option<IpAddr> {
    let variables = assignments(&layout.read(layout::CLIENT_ENV).ok()??);
    variables.iter().rfind(|it| it.name == flux_supervisor::ADDRESS_VARIABLE)?.value.parse().ok()
}
