//! The balancer's settings that `init` and `join` write today, and that `upgrade` names or adds on request.

use flux_session::host::layout::{BALANCER_CONFIG, Layout};
use flux_session::{CliError, Session};

use super::differences::parse;
use super::record::Record;
use crate::system::changes::Changes;

/// Each key with its value and its effect. The balancer applies them without a restart.
const SETTINGS: [(&str, &str, &str); 3] = [
    ("keepExpired", "1h", "keeps serving healthy instances that cannot reach the registry"),
    ("readinessUrl", "true", "tells outside load balancers at /.well-known/flux/ready whether it is ready"),
    (RECONNECT_AFTER, "10s", "gives gRPC calls and busy TCP connections their service's whole --deadline"),
];

const RECONNECT_AFTER: &str = "reconnectAfter";

/// The lines that releases up to 0.1.4 wrote in its place. They would still cut those requests.
const REPLACED_LINES: [&str; 2] = [
    "# WebSockets, event streams, gRPC calls and TCP connections end this long after their instance starts to drain.",
    "streamDrainTimeout: 10s",
];

/// Names the settings that this host's balancer lacks, and with `adds` writes them to its file.
pub(crate) fn offer(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    record: &Record,
    adds: bool,
) -> Result<(), CliError> {
    for (key, value, effect) in SETTINGS {
        let text = layout.read(BALANCER_CONFIG)?.filter(|text| record.has_balancer() && lacks(text, key));
        let (Some(text), line) = (text, format!("{key}: {value}")) else { continue };
        let file = layout.shown(BALANCER_CONFIG);
        let Some(text) = without_replaced(text, key) else {
            session.log(&format!(
                "new hosts have `{line}`, with which the balancer {effect}; to use it, replace your own \
                 streamDrainTimeout in {file}"
            ));
            continue;
        };
        let edited = with_line(&text, &line);
        if !adds {
            session.log(&format!(
                "new hosts have `{line}`, with which the balancer {effect}; `registryctl upgrade --add-settings` adds it \
                 to {file}"
            ));
        } else if parse(&edited)[key] == parse(&line)[key] {
            changes.edit(BALANCER_CONFIG, &edited)?;
            session.log(&format!("added `{line}` to {file}, so the balancer {effect}"));
        } else {
            return Err(CliError::Other(format!("cannot add `{line}` to {file}; add it with an editor")));
        }
    }
    Ok(())
}

/// Removes from `text` what `key` replaces. Returns `None` if the user has changed that setting.
fn without_replaced(text: String, key: &str) -> Option<String> {
    if key != RECONNECT_AFTER {
        return Some(text);
    }
    let kept: String =
        text.split_inclusive('\n').filter(|line| !REPLACED_LINES.contains(&line.trim_end())).collect();
    parse(&kept).get("streamDrainTimeout").is_none().then_some(kept)
}

/// Returns whether the configuration `text` does not have `key`, not even as a comment.
pub(crate) fn lacks(text: &str, key: &str) -> bool {
    let start = format!("{key}:");
    let is_declined = |line: &str| line.strip_prefix('#').is_some_and(|rest| rest.trim().starts_with(&start));
    parse(text).get(key).is_none() && !text.lines().any(is_declined)
}

/// Adds a top-level `line` before the end of the file, where users append their routes.
pub(crate) fn with_line(text: &str, line: &str) -> String {
    match text.split_once("\nadmin:") {
        Some((before, after)) => format!("{before}\n{line}\nadmin:{after}"),
        None => format!("{line}\n{text}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::files::ROUTES_SECTION;

    #[test]
    fn stream_drain_timeout_is_replaced_unless_the_user_has_changed_it() {
        let file = |value| format!("name: a\r\nstreamDrainTimeout: {value}\r\n");
        assert_eq!(without_replaced(file("10s"), RECONNECT_AFTER).as_deref(), Some("name: a\r\n"));
        assert_eq!(without_replaced(file("1m"), RECONNECT_AFTER), None);
        assert_eq!(without_replaced(file("10s"), "keepExpired"), Some(file("10s")));
    }

    #[test]
    fn upgraded_file_gets_what_init_writes_unless_it_declines() {
        let old = "name: a\nadmin: 127.0.0.1:8060\nroutes:\n  - service: web\n";
        for (key, value, _) in SETTINGS {
            assert!(lacks(old, key) && !lacks(&format!("{old}# {key}: {value}\n"), key));
            let edited = with_line(old, &format!("{key}: {value}"));
            assert!(!lacks(&edited, key));
            assert_eq!(parse(&edited)[key], parse(ROUTES_SECTION)[key]);
            assert_eq!(parse(&edited)["routes"], parse(old)["routes"]);
        }
    }
}
