//! The files of the unit `flux-run@NAME`, and the quoting in them.
//!
//! A word is quoted twice: for the shell or for systemd's splitting of `$OPTIONS`, and then for the environment file. Double
//! quotes and backslashes mean the same to all three.

use std::collections::BTreeMap;

use flux_session::CliError;
use flux_session::host::layout::{self, Layout};
use flux_session::host::secret;
use flux_session::registry::digests::{self, Setup};
use flux_supervisor::{KEPT_VARIABLE, KeptLaunch, port_reference};

use crate::installed::{KeptSettings, VersionSettings};
use crate::system::unit_syntax::assignments;

const BEGIN: &str = "# `registryctl install` replaces the lines up to the next comment.\n";
const END: &str = "# Give variables with `install --env-file`. Any that follow here have systemd's syntax, and reach no container.\n";

/// The start of the comment with the flags of `install` that the supervisor does not get. JSON follows.
const OTHER_FLAGS: &str = "# For `registryctl describe`: ";

/// The start of the comment with the flags and commands that earlier versions keep. JSON follows.
const KEPT_SETTINGS: &str = "# For earlier versions: ";

/// The comment with which release 0.1.2 has ended its lines.
const END_OF_0_1_2: &str = "# Variables for the program may follow. `systemctl reload` applies them.\n";

/// Release 0.1.6 has written this variable. It no longer has an effect.
const REPLACE_HUNG_VARIABLE: &str = "FLUX_REPLACE_HUNG";

/// The drop-in of a service with `--image`. The words after `--` are the engine's, and the engine needs root.
pub(crate) const IMAGE_DROP_IN: &str = "# Written by `registryctl install`.
[Unit]
After=docker.service

[Service]
ExecStart=
ExecStart=/usr/bin/registryctl run %i $OPTIONS -- $COMMAND
ExecReload=
ExecReload=/usr/bin/registryctl reload $MAINPID -- %i $OPTIONS -- $COMMAND
DynamicUser=no
PrivateDevices=no
Delegate=yes
";

/// Returns whether `install` sets the variable in the environment file.
pub(crate) fn is_own_variable(name: &str) -> bool {
    matches!(name, "COMMAND" | "OPTIONS" | digests::VARIABLE | KEPT_VARIABLE | REPLACE_HUNG_VARIABLE)
}

/// Removes the differences between environment files that have no effect.
pub(crate) fn normalised(text: &str) -> String {
    let text = with_current_markers(text);
    let has_effect = |line: &&str| !line.starts_with(OTHER_FLAGS) && !line.starts_with(REPLACE_HUNG_VARIABLE);
    text.split_inclusive('\n').filter(has_effect).collect()
}

fn with_current_markers(text: &str) -> String {
    text.replace("\r\n", "\n").replace(END_OF_0_1_2, END)
}

/// Returns the part of an environment file that belongs to the user, or `None` if `install` did not write the file.
pub(crate) fn user_part(text: &str) -> Option<String> {
    let text = with_current_markers(text);
    let (before, rest) = text.split_once(BEGIN)?;
    rest.split_once(END).map(|(_, after)| format!("{before}{after}"))
}

/// Returns whether the flags in an environment file have `--follow`.
pub(crate) fn follows(text: &str) -> bool {
    let options = text.lines().find_map(|line| line.strip_prefix("OPTIONS="));
    options.is_some_and(|options| options.trim_matches('"').split(' ').any(|word| word == "--follow"))
}

/// Adds `flag` to the flags in an environment file. Returns `None` unless they are on one line.
pub(crate) fn with_option(text: &str, flag: &str) -> Option<String> {
    let options =
        assignments(text).into_iter().rfind(|it| it.name == "OPTIONS" && !it.value.contains('\n'))?;
    let old = text.lines().nth(options.line - 1).filter(|line| !line.ends_with('\\'))?;
    Some(text.replacen(old, &format!("OPTIONS={}", env_value(&format!("{} {flag}", options.value))), 1))
}

/// Returns the environment file. With `expands_port`, the shell replaces `$PORT` in the command. It has a checksum of the user's
/// lines and of the text of the `variables`, by which the next `install` notices an edit.
pub(crate) fn env_file(
    command: &[String],
    expands_port: bool,
    options: &[String],
    user_part: &str,
    variables: &str,
) -> String {
    let command = command_text(command, expands_port);
    let options = join(options.iter().map(|word| quote(word, false)));
    let checksum = checksum_line(user_part, variables);
    format!(
        "{BEGIN}COMMAND={}\nOPTIONS={}\n{checksum}{END}{user_part}",
        env_value(&command),
        env_value(&options)
    )
}

/// Returns the value of `COMMAND`.
pub(crate) fn command_text(command: &[String], expands_port: bool) -> String {
    join(command.iter().map(|word| quote(word, expands_port)))
}

pub(crate) fn checksum_line(user_part: &str, variables: &str) -> String {
    let edited = Some([user_part, variables].concat()).filter(|text| !text.is_empty());
    edited.map(|text| format!("# Checksum of the variables: {}\n", secret::hash(&text))).unwrap_or_default()
}

/// Adds the supervisor's key to the result of [`env_file`].
pub(crate) fn with_digests(text: &str, setup: &Setup) -> String {
    text.replacen(END, &format!("{}={}\n{END}", digests::VARIABLE, env_value(&setup.text())), 1)
}

/// Adds the comment that [`other_flags`] reads to the result of [`env_file`].
pub(crate) fn with_other_flags(text: &str, json: &str) -> String {
    text.replacen(END, &format!("{OTHER_FLAGS}{json}\n{END}"), 1)
}

/// Returns the JSON of the flags that the supervisor does not get. Releases up to 0.1.5 did not record them.
pub(crate) fn other_flags(text: &str) -> Option<&str> {
    text.lines().find_map(|line| line.strip_prefix(OTHER_FLAGS))
}

/// Adds the comment that [`kept_settings`] reads, and the supervisor's variable, to the result of [`env_file`].
pub(crate) fn with_kept_settings(
    text: &str,
    kept: &KeptSettings,
    launches: &BTreeMap<String, KeptLaunch>,
) -> String {
    if kept.is_empty() {
        return text.to_owned();
    }
    let without_secrets = BTreeMap::from_iter(kept.iter().map(|(version, settings)| {
        (version, VersionSettings { variables: BTreeMap::new(), ..settings.clone() })
    }));
    let (comment, variable) = (serde_json::json!(without_secrets), serde_json::json!(launches).to_string());
    text.replacen(
        END,
        &format!("{KEPT_SETTINGS}{comment}\n{KEPT_VARIABLE}={}\n{END}", env_value(&variable)),
        1,
    )
}

/// Returns the settings that earlier versions keep, without their variables.
pub(crate) fn kept_settings(text: &str) -> KeptSettings {
    let json = text.lines().find_map(|line| line.strip_prefix(KEPT_SETTINGS));
    json.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
}

/// Returns `text` as a value in an environment file.
pub(crate) fn env_value(text: &str) -> String {
    quote(text, false)
}

fn join(words: impl Iterator<Item = String>) -> String {
    words.collect::<Vec<_>>().join(" ")
}

fn quote(word: &str, expands_port: bool) -> String {
    if !word.is_empty()
        && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-+:,@=".contains(&byte))
    {
        return word.to_owned();
    }
    let mut quoted = String::from('"');
    for (at, c) in word.char_indices() {
        if "\"\\$`".contains(c) && !(expands_port && port_reference(&word[at..]).is_some()) {
            quoted.push('\\');
        }
        quoted.push(c);
    }
    quoted + "\""
}

/// Returns the names of the services that `install` has set up.
pub(crate) fn installed(layout: &Layout) -> Result<Vec<String>, CliError> {
    let mut names = Vec::new();
    for file in layout.file_names(layout::SERVICES)? {
        if let Some(name) = file.strip_suffix(".env")
            && layout
                .read(&format!("{}/{file}", layout::SERVICES))?
                .is_some_and(|text| user_part(&text).is_some())
        {
            names.push(name.to_owned());
        }
    }
    Ok(names)
}
