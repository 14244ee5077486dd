//! Calls the `docker` or `podman` command, which brings the user's credentials and settings.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::process::Stdio;
use std::rc::Rc;
use std::time::Duration;

use flux_input::shell;
use flux_session::CliError;
use tokio::process::Command;
use tokio::time::timeout;

use crate::process::family::Family;
use crate::settings::launch::Launch;

/// How long a call may take, apart from a pull and the grace period of a stop.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The most characters of a service's name in that of a container.
const SERVICE_CHARS_MAX: usize = 40;

pub(super) struct Engine {
    pub program: OsString,
    pub launch: Rc<Launch>,
    /// The service's name, as a part of a container's.
    pub service: String,
    /// Marks the containers of this service and this network namespace, in which their claims are visible.
    pub label: String,
    pub family: Rc<Family>,
}

impl Engine {
    pub fn new(family: &Rc<Family>, launch: &Rc<Launch>) -> Engine {
        let plain = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
        let service: String =
            launch.flags.instance.service.chars().take(SERVICE_CHARS_MAX).map(plain).collect();
        let network = std::fs::metadata("/proc/self/ns/net").map_or(0, |found| found.ino());
        let label = format!("flux.run={service}.{network}");
        Engine { program: program(launch), launch: launch.clone(), service, label, family: family.clone() }
    }

    /// Returns whether a container with this value of the label `flux.run` is the service's.
    pub fn owns(&self, value: Option<&str>) -> bool {
        self.label.split_once('=').map(|(_, own)| own) == value
    }

    /// Returns the names of the containers with the label, one on each line.
    pub async fn containers(&self) -> Result<String, CliError> {
        let (filter, program) = (format!("label={}", self.label), self.program.display());
        let list = ["ps", "--all", "--filter", &filter, "--format", "{{.Names}}"];
        self.call(list, CALL_TIMEOUT).await.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => CliError::NotStarted {
                what: format!("cannot start {program}: {error}; install Docker or Podman, or give --engine"),
                is_missing: true,
            },
            _ => CliError::Other(format!("{program} cannot list containers: {error}")),
        })
    }

    /// Makes a call whose failure ends the command.
    pub async fn require(
        &self,
        arguments: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<String, CliError> {
        let arguments: Vec<String> = arguments.into_iter().map(|word| word.as_ref().to_owned()).collect();
        self.call(&arguments, CALL_TIMEOUT).await.map_err(|error| {
            CliError::Other(format!(
                "`{} {}` failed: {error}",
                self.program.display(),
                shell::line(&arguments)
            ))
        })
    }

    /// Returns the standard output of the engine's command, or the last line of its errors.
    pub async fn call(
        &self,
        arguments: impl IntoIterator<Item = impl AsRef<OsStr>>,
        limit: Duration,
    ) -> io::Result<String> {
        let mut command = Command::new(&self.program);
        command.args(arguments).env_clear().envs(self.launch.environment.iter().cloned());
        if let Some(directory) = self.launch.directory().filter(|directory| directory.is_dir()) {
            command.current_dir(directory);
        }
        let late = |_| {
            io::Error::new(
                io::ErrorKind::TimedOut,
                format!("no result after {}", humantime::format_duration(limit)),
            )
        };
        let output = timeout(limit, Box::pin(self.family.run_helper(command, Stdio::null())))
            .await
            .map_err(late)??;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let errors = String::from_utf8_lossy(&output.stderr);
        let last = errors.lines().map(str::trim).rfind(|line| !line.is_empty());
        Err(io::Error::other(last.map_or_else(|| output.status.to_string(), str::to_owned)))
    }
}

pub(super) fn program(launch: &Launch) -> OsString {
    let path = launch.variable("PATH").unwrap_or_default();
    let is_installed = |name: &&str| std::env::split_paths(path).any(|dir| dir.join(name).is_file());
    let found = || ["docker", "podman"].into_iter().find(is_installed).unwrap_or("docker").into();
    launch.flags.engine.clone().unwrap_or_else(found)
}
