//! Runs `balancer check` on a temporary copy of the settings, with the user and the environment of the running balancer.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use flux_config::yaml::{self, Location, Node};
use flux_session::CliError;
use flux_session::host::layout::{self, BALANCER_USER, Layout};
use nix::unistd::User;
use serde_json::{Map, Value};
use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::timeout;

use super::{Invalid, named_files};
use crate::config::applied;
use crate::servers::balancer;
use crate::system::changes::write_file;

const CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// The balancer's exit code for an invalid configuration.
const EXIT_CONFIG: i32 = 78;

/// Checks `keys`. `files` has the contents that they expect in [`applied::FILES`], and `given_names` their names for messages. Returns the
/// warnings about valid settings.
pub(super) async fn run(
    layout: &Layout,
    keys: &Map<String, Value>,
    files: &BTreeMap<String, Vec<u8>>,
    given_names: &BTreeMap<String, String>,
) -> Result<Result<Vec<String>, Invalid>, CliError> {
    let failed = |error: io::Error| CliError::Other(format!("cannot run `balancer check`: {error}"));
    let copy = Copy::new(balancer_user(layout)?).map_err(failed)?;
    let mut keys = keys.clone();
    named_files::for_each(&mut keys, |_, _, name| {
        if let Some(stored) =
            given_names.keys().find(|stored| layout.path(applied::FILES).join(stored) == *name)
        {
            *name = copy.directory.path().join(stored).display().to_string();
        }
    });
    let text = serde_json::to_string_pretty(&keys).expect("the keys are valid JSON");
    for (path, bytes) in files {
        copy.write(path, bytes).map_err(failed)?;
    }
    copy.write("balancer.yaml", text.as_bytes()).map_err(failed)?;

    let file = copy.directory.path().join("balancer.yaml");
    let mut command = command(layout).await.map_err(failed)?;
    // Other relative paths start beside the real file.
    command.arg("check").arg(&file).current_dir(layout.path(layout::ETC));
    let output = timeout(CHECK_TIMEOUT, command.stdin(Stdio::null()).kill_on_drop(true).output()).await;
    let output = output.unwrap_or_else(|late| Err(late.into())).map_err(failed)?;
    let [summary, errors] = [&output.stdout, &output.stderr].map(|bytes| {
        given_names.iter().fold(String::from_utf8_lossy(bytes).into_owned(), |text, (stored, given)| {
            text.replace(&copy.directory.path().join(stored).display().to_string(), given)
        })
    });
    match output.status.code() {
        Some(0) => {
            let warnings = summary.lines().filter_map(|line| line.strip_prefix("warning "));
            Ok(Ok(warnings.map(|warning| locate(warning.trim(), &file, &text).message).collect()))
        }
        Some(EXIT_CONFIG) => Ok(Err(locate(errors.trim().trim_start_matches("error: "), &file, &text))),
        _ => Err(failed(io::Error::other(format!("{}: {}", output.status, errors.trim())))),
    }
}

/// Returns `None` with `--root`, where files keep their creator as the owner.
pub(super) fn balancer_user(layout: &Layout) -> Result<Option<User>, CliError> {
    let missing = || CliError::Other(format!("the user {BALANCER_USER} does not exist; install the package"));
    layout.is_system.then(|| User::from_name(BALANCER_USER).ok().flatten().ok_or_else(missing)).transpose()
}

/// A directory that only root can change, and whose files only the balancer can read.
struct Copy {
    directory: TempDir,
    reader: Option<User>,
}

impl Copy {
    fn new(reader: Option<User>) -> io::Result<Copy> {
        let mut builder = tempfile::Builder::new();
        builder.prefix("flux-check-").permissions(Permissions::from_mode(0o700));
        let directory = match &reader {
            // It is in memory, so what a killed command leaves there does not last.
            Some(reader) => {
                let directory = builder.tempdir_in("/run")?;
                chown(directory.path(), None, Some(reader.gid.as_raw()))?;
                fs::set_permissions(directory.path(), Permissions::from_mode(0o750))?;
                directory
            }
            None => builder.tempdir()?,
        };
        Ok(Copy { directory, reader })
    }

    fn write(&self, relative: &str, bytes: &[u8]) -> io::Result<()> {
        let path = self.directory.path().join(relative);
        if let Some(parent) = path.parent().filter(|parent| !parent.exists()) {
            fs::create_dir(parent)?;
            fs::set_permissions(parent, Permissions::from_mode(0o755))?;
        }
        let owner = self.reader.as_ref().map(|user| (user.uid.as_raw(), user.gid.as_raw()));
        write_file(&path, bytes, 0o600, owner)
    }
}

/// Returns the balancer without arguments.
async fn command(layout: &Layout) -> io::Result<Command> {
    if !layout.is_system {
        // The shipped executable is the program that it is called as. Cargo also builds them apart, side by side.
        let own = std::env::current_exe()?;
        let is_apart = own.ends_with("registryctl");
        let mut command = Command::new(if is_apart { own.with_file_name(balancer::PROGRAM) } else { own });
        command.arg0(balancer::PROGRAM).env_clear();
        return Ok(command);
    }
    let mut command = Command::new("/usr/bin/setpriv");
    command.args(["--reuid", BALANCER_USER, "--regid", BALANCER_USER, "--init-groups"]);
    // The unit has this capability too.
    command.args(["--inh-caps=+net_bind_service", "--ambient-caps=+net_bind_service"]);
    command.arg(format!("/usr/bin/{}", balancer::PROGRAM)).env_clear().envs(balancer::environment().await);
    Ok(command)
}

/// A fault that is found after the parsing, such as a file that cannot be opened, starts with its key instead of a position.
fn unplaced(message: &str) -> Invalid {
    let key = message.split_once(": ").map(|(key, _)| key).filter(|key| !key.contains(' '));
    Invalid::at(&Vec::from_iter(key.into_iter().flat_map(|key| key.split('.'))), message)
}

/// Replaces the `FILE:LINE:COLUMN:` before a message by the keys at that place of `text`.
fn locate(message: &str, file: &Path, text: &str) -> Invalid {
    let Some(rest) = message.strip_prefix(&format!("{}:", file.display())) else {
        return unplaced(message);
    };
    let place = || {
        let (line, rest) = rest.split_once(':')?;
        let (column, rest) = rest.split_once(':')?;
        Some((Location { line: line.parse().ok()?, column: column.parse().ok()? }, rest))
    };
    match (place(), yaml::parse(text)) {
        (Some((at, message)), Ok(Some(root))) => {
            Invalid { key: keys_at(&root, at), message: message.trim().to_owned() }
        }
        _ => unplaced(rest.trim()),
    }
}

fn keys_at(node: &Node, at: Location) -> Vec<String> {
    let yaml::Value::Map(entries) = &*node.value else { return Vec::new() };
    let Some(entry) = entries.iter().rfind(|entry| entry.at <= at) else { return Vec::new() };
    [vec![entry.key.to_string()], keys_at(&entry.value, at)].concat()
}
