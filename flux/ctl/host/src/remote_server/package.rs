//! Installs the package that `--package` has brought, and those that it recommends.

use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use flux_session::{CliError, Session};
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use crate::system::units;

/// A new machine often installs its updates at first, and holds one of [`LOCKS`] meanwhile.
const LOCK_TIMEOUT: Duration = Duration::from_mins(10);
const LOCK_INTERVAL: Duration = Duration::from_secs(1);
/// apt can wait only for the first of these, and fails at once if another is held.
const LOCKS: [&str; 3] =
    ["/var/lib/dpkg/lock-frontend", "/var/lib/apt/lists/lock", "/var/cache/apt/archives/lock"];

/// The limit of one `apt-get update`.
const UPDATE_TIMEOUT: Duration = Duration::from_mins(2);

/// Edited files stay as they are.
const INSTALL: &str = "install --yes --no-remove -o DPkg::Lock::Timeout=60 \
    -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold";
/// The flags for the package of flux. `upgrade` has checked whether an older one may replace the installed one.
const REPLACE: [&str; 2] = ["--reinstall", "--allow-downgrades"];
const NO_RECOMMENDS: &str = "--no-install-recommends";

/// The packages that `cluster/Cargo.toml` recommends, each with what needs it.
const RECOMMENDED: [(&str, &str); 5] = [
    ("ca-certificates", "automatic certificates and heartbeats"),
    ("keepalived", "a floating address"),
    ("libnss-systemd", "the user of a service that `install` has not set up"),
    ("logrotate", "an access log or an audit log"),
    ("nftables", "a host with a public address"),
];

/// The number of lines of apt's output that an error shows.
const LINES_MAX: usize = 12;

/// Fails if apt could not install the package. It changes nothing but apt's lists.
pub(super) async fn check(session: &Session<'_>, package: &Path) -> Result<(), CliError> {
    let path = package.to_string_lossy();
    let flags = [&REPLACE[..], &["--simulate", NO_RECOMMENDS, &path]].concat();
    if try_install(session, &flags).await.is_ok() {
        return Ok(());
    }
    // A new machine may have no lists, and so would not find a dependency.
    update_lists(session).await;
    try_install(session, &flags).await.map_err(|output| {
        show(session, &output);
        CliError::Refused {
            what: "apt-get could not install the package on this machine".to_owned(),
            hint:
                "provide what it names; flux needs systemd 252 or later, as Debian 12 and Ubuntu 24.04 have"
                    .to_owned(),
        }
    })
}

pub(super) async fn install(session: &Session<'_>, package: &Path) -> Result<(), CliError> {
    let path = package.to_string_lossy();
    let version = units::query("dpkg-deb", &["--field", &path, "Version"]).await;
    if is_current(&version).await {
        session.log(&format!("the package of flux {version} is already installed"));
        return Ok(());
    }
    session.log(&format!("installing the package of flux {version}"));
    // An upgrade brings the packages that are newly recommended, if the mirror has them.
    let flags = [&REPLACE[..], &[&path]].concat();
    if try_install(session, &flags).await.is_err()
        && let Err(output) = try_install(session, &[&flags[..], &[NO_RECOMMENDS]].concat()).await
    {
        show(session, &output);
        return Err(CliError::Other("apt-get cannot install the package".to_owned()));
    }
    Ok(())
}

/// Installs the recommended packages that are missing, and warns of those that remain so. apt skips them silently if its lists lack
/// them, or if the machine's image has turned recommendations off.
pub(super) async fn install_recommended(session: &Session<'_>) {
    let mut missing = Vec::new();
    for (name, purpose) in RECOMMENDED {
        if !is_installed(name).await {
            missing.push((name, purpose));
        }
    }
    if missing.is_empty() {
        return;
    }
    session.log("installing the packages that flux recommends");
    update_lists(session).await;
    let warn = |(name, purpose): (&str, &str), output: &str| {
        let why = output.lines().last().unwrap_or_default();
        session.log(&format!("warning: cannot install {name}, which is needed for {purpose}: {why}"));
    };
    // One package that apt lacks would fail them all. They are fetched together, because a silent mirror delays each run.
    let mut available = Vec::new();
    for package in missing {
        match try_install(session, &["--simulate", NO_RECOMMENDS, package.0]).await {
            Ok(()) => available.push(package),
            Err(output) => warn(package, &output),
        }
    }
    let arguments = Vec::from_iter(available.iter().map(|(name, _)| *name).chain([NO_RECOMMENDS]));
    if !available.is_empty()
        && let Err(output) = try_install(session, &arguments).await
    {
        available.into_iter().for_each(|package| warn(package, &output));
    }
}

async fn is_installed(name: &str) -> bool {
    let states = units::query("dpkg-query", &["--show", "--showformat=${db:Status-Status}\n", name]).await;
    states.lines().any(|state| state == "installed")
}

/// Two builds can have one version, so the installed program must also be the one that runs here.
async fn is_current(version: &str) -> bool {
    let state =
        units::query("dpkg-query", &["--show", "--showformat=${db:Status-Status} ${Version}", "flux"]).await;
    let mut compare = Command::new("cmp");
    compare.args(["-s", "/usr/bin/registryctl", &format!("/proc/{}/exe", std::process::id())]);
    state == format!("installed {version}") && compare.status().await.is_ok_and(|status| status.success())
}

/// A machine without a mirror does without, so the result is ignored.
async fn update_lists(session: &Session<'_>) {
    let update = async || {
        let output = timeout(UPDATE_TIMEOUT, apt_get("update").kill_on_drop(true).output()).await;
        output.ok().and_then(Result::ok).filter(|output| output.status.success()).map(drop).ok_or(())
    };
    let _ = between_other_runs(session, update).await;
}

/// Returns apt's output if it fails. apt's own limits apply, because killing it would leave packages half installed.
async fn try_install(session: &Session<'_>, arguments: &[&str]) -> Result<(), String> {
    let install = async || {
        let output = apt_get(INSTALL).args(arguments).output().await.map_err(|error| error.to_string())?;
        match output.status.success() {
            true => Ok(()),
            false => Err(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()),
        }
    };
    between_other_runs(session, install).await
}

/// Runs `attempt` once no other apt runs, and again if one has started meanwhile and made it fail.
async fn between_other_runs<E>(
    session: &Session<'_>,
    attempt: impl AsyncFn() -> Result<(), E>,
) -> Result<(), E> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    let must_wait =
        || Instant::now() < deadline && !session.stop.is_cancelled() && LOCKS.into_iter().any(is_locked);
    loop {
        if must_wait() {
            session.log("waiting for another apt on this machine");
        }
        while must_wait() {
            sleep(LOCK_INTERVAL).await;
        }
        let result = attempt().await;
        if result.is_ok() || !must_wait() {
            return result;
        }
    }
}

/// Asks without taking the lock, which would make another apt fail.
fn is_locked(path: &str) -> bool {
    let mut lock = libc::flock { l_type: libc::F_WRLCK as _, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
    File::open(path).is_ok_and(|file| fcntl(&file, FcntlArg::F_GETLK(&mut lock)).is_ok())
        && i32::from(lock.l_type) != libc::F_UNLCK
}

fn show(session: &Session<'_>, output: &str) {
    let lines = Vec::from_iter(output.lines());
    lines[lines.len().saturating_sub(LINES_MAX)..].iter().for_each(|line| session.log(line));
}

fn apt_get(arguments: &str) -> Command {
    let mut command = Command::new("apt-get");
    command.args(arguments.split(' ')).env("DEBIAN_FRONTEND", "noninteractive").stdin(Stdio::null());
    command
}

#[cfg(test)]
mod tests {
    #[test]
    fn list_has_every_package_that_the_package_recommends() {
        let names = super::RECOMMENDED.map(|(name, _)| name).join(", ");
        let manifest = include_str!("../../../../../cluster/Cargo.toml");
        assert!(manifest.contains(&format!("\nrecommends = \"{names}\"\n")));
    }
}
