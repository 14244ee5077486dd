//! The `exec` command. It takes on what systemd gives the service's supervisor, and leaves the rest to the supervisor's code.
//! It gives up root before it reads a file that the service can write.

use std::collections::BTreeMap;
use std::ffi::{CString, OsString};
use std::fs::File;
use std::io;
use std::path::Path;
use std::process::Command;

use clap::Args;
use flux_session::host::layout::{CLIENT_ENV, Layout};
use flux_session::{CliError, Session};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::stat::{Mode, umask};
use nix::unistd::{self, Uid};

use super::Service;
use super::account::find_user;
use crate::service::run_flags::of_unit;
use crate::system::unit_syntax::{assignments, is_variable, words};
use crate::system::units;

pub(crate) const HELP: &str = "Examples:
  registryctl exec web -- ./manage.py createsuperuser
  registryctl exec web --version v2 -- bin/rails db:migrate:status
  registryctl exec web --on host-1 -- ./manage.py shell

The command gets this terminal, and its exit code is that of registryctl. `{version}` in it is replaced.";

/// The caller's variables that the command gets.
const TERMINAL_VARIABLES: [&str; 2] = ["TERM", "COLORTERM"];

/// Makes the directory `$1` reachable below `/var/lib/private`, which only root may enter, as systemd does for a running unit.
const REVEAL: &str = r#"mount --make-rslave /; cd "$1"; mount -t tmpfs -o mode=755 tmpfs /var/lib/private
mkdir -p "$1"; mount --no-canonicalize --bind . "$1""#;

#[derive(Debug, Args)]
pub struct Exec {
    /// Service name.
    service: String,
    /// The version in which to run the command [default: the one that serves on this host].
    #[arg(long)]
    version: Option<String>,
    #[command(flatten)]
    _on: crate::remote::On,
    /// The program and its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

pub(crate) async fn run(session: &Session<'_>, layout: &Layout, flags: &Exec) -> Result<(), CliError> {
    let service = Service::new(layout, &flags.service)?;
    if !layout.has(&service.token) || !layout.has(&service.env) {
        return Err(CliError::NotFound {
            what: format!("the service {} is not installed on this host", service.name),
            hint: "add --on with a host that has it; `registryctl hosts` lists them".to_owned(),
        });
    }
    let environment = Box::pin(service.environment()).await?;
    let run = of_unit(service.name, &environment)?;
    let directory = match layout.is_system {
        true => service.property("WorkingDirectory").await,
        false => environment.get("STATE_DIRECTORY").map_or(".", String::as_str).to_owned(),
    };
    let failed = |error: io::Error| CliError::Refused {
        what: format!("cannot take on the user and the directory of {}: {error}", service.unit),
        hint: format!("run `systemctl start {}` first", service.unit),
    };
    if layout.is_system {
        if let Some(version) = &flags.version {
            let warnings = Box::pin(service.open_release(version)).await?;
            warnings.iter().for_each(|text| session.log(&format!("warning: {text}")));
        }
        Box::pin(service.enter(&service.user_name().await?)).await.map_err(failed)?;
    }
    // `!` marks a directory that may be missing.
    std::env::set_current_dir(
        Some(directory.trim_start_matches('!')).filter(|it| !it.is_empty()).unwrap_or("/"),
    )
    .map_err(failed)?;
    let environment = environment.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
    Box::pin(flux_supervisor::exec(session, run, environment, flags.version.as_deref(), &flags.command)).await
}

impl Service<'_> {
    /// Returns the variables with which systemd would start the unit now.
    pub(super) async fn environment(&self) -> Result<BTreeMap<String, String>, CliError> {
        let own = |name: &&str| Some(format!("{name}={}", std::env::var(name).ok()?));
        let mut lines: Vec<String> = TERMINAL_VARIABLES.iter().filter_map(own).collect();
        let mut files = vec![CLIENT_ENV.to_owned(), self.env.clone()];
        if self.layout.has(&self.state) {
            lines.push(format!("STATE_DIRECTORY={}", self.layout.shown(&self.state)));
        }
        if self.layout.is_system {
            let name = self.user_name().await?;
            lines.extend(words(&units::query("systemctl", &["show-environment"]).await));
            lines.extend([
                format!("USER={name}"),
                format!("LOGNAME={name}"),
                format!("RUNTIME_DIRECTORY=/run/flux-run/{}", self.name),
            ]);
            if self.property("DynamicUser").await == "no" {
                lines.extend(find_user(&name).map(|user| format!("HOME={}", user.dir.display())));
            }
            lines.extend(words(&self.property("Environment").await));
            let listed = self.property("EnvironmentFiles").await;
            files = listed.lines().filter_map(|line| Some(line.rsplit_once(" (")?.0.to_owned())).collect();
        } else {
            lines.extend(["PATH", "HOME"].iter().filter_map(own));
        }
        let pairs = lines.iter().filter_map(|line| line.split_once('='));
        let mut all: BTreeMap<_, _> =
            pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        for file in files {
            let found = assignments(&self.layout.read(&file)?.unwrap_or_default());
            all.extend(found.into_iter().filter(|it| is_variable(&it.name)).map(|it| (it.name, it.value)));
        }
        Ok(all)
    }

    /// Takes on the unit's view of the files if it runs, and then its user, which is called `name`.
    async fn enter(&self, name: &str) -> io::Result<()> {
        let supervisor = self.supervisor().await;
        let is_confined = self.property("NoNewPrivileges").await == "yes";
        umask(Mode::from_bits_truncate(0o022));
        let (user, group, groups) = if let Some(supervisor) = supervisor {
            // A thread that shares its working directory cannot change its mount namespace.
            unshare(CloneFlags::CLONE_FS)?;
            setns(File::open(format!("/proc/{}/ns/mnt", supervisor.pid))?, CloneFlags::CLONE_NEWNS)?;
            (supervisor.user, supervisor.group, supervisor.groups)
        } else {
            let user =
                find_user(name).ok_or_else(|| io::Error::other("its user exists only while it runs"))?;
            reveal(&self.layout.path(&self.state), user.uid)?;
            (user.uid, user.gid, unistd::getgrouplist(&CString::new(user.name)?, user.gid)?)
        };
        unistd::setgroups(&groups)?;
        unistd::setgid(group)?;
        unistd::setuid(user)?;
        Ok(is_confined.then(nix::sys::prctl::set_no_new_privs).unwrap_or(Ok(()))?)
    }
}

/// Lets `user` reach the `state` directory, in a new mount namespace.
fn reveal(state: &Path, user: Uid) -> io::Result<()> {
    let real = state.canonicalize()?;
    if user.is_root() || !real.starts_with("/var/lib/private") {
        return Ok(());
    }
    unshare(CloneFlags::CLONE_NEWNS)?;
    let status = Command::new("/bin/sh").args(["-ec", REVEAL, "sh"]).arg(real).status()?;
    status.success().then_some(()).ok_or_else(|| io::Error::other("mount has failed"))
}
