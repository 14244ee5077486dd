//! Installs the package that `--package` has brought.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use flux_session::{CliError, Session};
use tokio::process::Command;
use tokio::time::timeout;

use crate::system::units;

const UPDATE_TIMEOUT: Duration = Duration::from_mins(2);

/// A new machine often installs its updates at first, so apt waits up to ten minutes for its lock. Edited files stay as they are.
const INSTALL: &str = "install --yes --reinstall --no-remove -o DPkg::Lock::Timeout=600 \
    -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold";

/// The number of lines of apt's output that an error shows.
const LINES_MAX: usize = 12;

pub(super) async fn install(
    session: &Session<'_>,
    package: &Path,
    updates_lists: bool,
) -> Result<(), CliError> {
    let version = units::query("dpkg-deb", &["--field", &package.to_string_lossy(), "Version"]).await;
    if is_installed(&version).await {
        session.log(&format!("the package of flux {version} is already installed"));
        return Ok(());
    }
    session.log(&format!("installing the package of flux {version}"));
    if updates_lists {
        // A new machine may have no lists, and so would not get keepalived. A machine without a mirror does without.
        let _ = timeout(UPDATE_TIMEOUT, apt_get("update").kill_on_drop(true).output()).await;
    }
    if try_install(package, None).await.is_ok() {
        return Ok(());
    }
    match try_install(package, Some("--no-install-recommends")).await {
        Ok(()) => {
            session.log(
                "warning: the recommended packages cannot be installed; a floating address needs keepalived, and a public address needs nftables",
            );
            Ok(())
        }
        Err(output) => {
            let lines = Vec::from_iter(output.lines());
            lines[lines.len().saturating_sub(LINES_MAX)..].iter().for_each(|line| session.log(line));
            Err(CliError::Other("apt-get cannot install the package".to_owned()))
        }
    }
}

/// Two builds can have one version, so the installed program must also be the one that runs here.
async fn is_installed(version: &str) -> bool {
    let state =
        units::query("dpkg-query", &["--show", "--showformat=${db:Status-Status} ${Version}", "flux"]).await;
    let mut compare = Command::new("cmp");
    compare.args(["-s", "/usr/bin/registryctl", &format!("/proc/{}/exe", std::process::id())]);
    state == format!("installed {version}") && compare.status().await.is_ok_and(|status| status.success())
}

/// Returns apt's output if it fails. apt's own limits apply, because killing it would leave packages half installed.
async fn try_install(package: &Path, recommends: Option<&str>) -> Result<(), String> {
    let output =
        apt_get(INSTALL).args(recommends).arg(package).output().await.map_err(|error| error.to_string())?;
    match output.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()),
    }
}

fn apt_get(arguments: &str) -> Command {
    let mut command = Command::new("apt-get");
    command.args(arguments.split(' ')).env("DEBIAN_FRONTEND", "noninteractive").stdin(Stdio::null());
    command
}
