//! The output of `describe`: a service's `install` command, as a shell reads it.

use flux_input::shell;
use flux_session::{CliError, Session};
use serde::{Deserialize, Serialize};

use super::protocol::{Request, Sent};
use super::ssh::Connection;

/// How one host has installed a service. It is also the JSON of `describe`.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Description {
    pub service: String,
    pub flags: Vec<String>,
    /// The words after `--`.
    pub command: Vec<String>,
    /// The names of its variables.
    pub variables: Vec<String>,
    /// What the command does not show.
    pub notes: Vec<String>,
}

impl Description {
    /// Returns the comments and the command. `on` is the value of `--on`.
    pub fn text(&self, on: Option<&str>) -> String {
        let mut comments = self.notes.clone();
        if !self.variables.is_empty() {
            let names = self.variables.join(", ");
            comments.push(format!(
                "Variables: {names}. They stay as they are; a new host needs them from --env-file."
            ));
        }
        let mut words = vec!["registryctl", "install", &self.service];
        match on {
            // `--on` cannot be combined with that flag.
            Some(hosts) if self.flags.iter().any(|flag| flag == "--host") => {
                comments.push(format!("Run this on {hosts}."))
            }
            Some(hosts) => words.extend(["--on", hosts]),
            None => {}
        }
        words.extend(self.flags.iter().map(String::as_str));
        if !self.command.is_empty() {
            words.push("--");
            words.extend(self.command.iter().map(String::as_str));
        }
        let comments: String = comments.iter().map(|text| format!("# {text}\n")).collect();
        format!("{comments}{}\n", shell::line(&words))
    }
}

/// Asks each host with the `words` of `describe`, and prints the commands.
pub(super) async fn print(
    session: &mut Session<'_>,
    mut connections: Vec<Connection>,
    words: Vec<String>,
    is_everywhere: bool,
) -> Result<(), CliError> {
    let (request, mut all) = (Request::Run { words, is_json: true, sent: Sent::default() }, Vec::new());
    for connection in &mut connections {
        let output: String = connection.ask(session, &request).await?;
        connection.close(session).await;
        let invalid = |error| CliError::Other(format!("invalid response from {}: {error}", connection.host));
        all.push((connection.host.as_str(), serde_json::from_str(&output).map_err(invalid)?));
    }
    session.print(&merged(&all, is_everywhere))
}

/// Returns one command for each group of hosts that have the same description. With `is_everywhere`, the hosts are those that
/// `install --on all` would choose.
fn merged(all: &[(&str, Description)], is_everywhere: bool) -> String {
    let mut groups: Vec<(&Description, Vec<&str>)> = Vec::new();
    for (host, description) in all {
        match groups.iter_mut().find(|(known, _)| *known == description) {
            Some((_, hosts)) => hosts.push(host),
            None => groups.push((description, vec![host])),
        }
    }
    let text = |(description, hosts): &(&Description, Vec<&str>)| {
        let on = if is_everywhere && groups.len() == 1 { "all".to_owned() } else { hosts.join(",") };
        description.text(Some(&on))
    };
    Vec::from_iter(groups.iter().map(text)).join("\n")
}
