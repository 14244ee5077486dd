//! Finds out which releases are running. Only the previous release works beside this one, and only if the nodes go first.

use std::fs::File;
use std::io;
use std::time::Duration;

use flux_client::internal::fetch;
use flux_client::{Error, Member};
use flux_session::{CliError, Session};
use futures_util::future::join_all;
use semver::Version;
use serde_json::Value;
use tokio::process::Command;
use tokio::time::timeout;

use crate::servers::running;
use crate::servers::turn::{Obstacle, wait};
use crate::service::NOBODY;
use crate::system::units;

/// The oldest release that can be upgraded while it runs.
const PREVIOUS: Version = Version::new(0, 1, 6);

/// How long a node or a program may take to name its release.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(30);

/// Fails if one of the `units`, each with its program, or a node that responds runs a release before the previous one.
pub(super) async fn require_previous(
    session: &Session<'_>,
    units: &[(String, &str)],
) -> Result<(), CliError> {
    let mut running = Vec::new();
    for (unit, program) in units {
        running.extend(of_unit(unit, program).await?.map(|release| (unit.clone(), release)));
    }
    // The later steps wait for the nodes that do not respond.
    for (node, release) in of_nodes(session).await.unwrap_or_default() {
        running.extend(release.ok().map(|release| (format!("the node {}", node.name), release)));
    }
    running.retain(|(_, release)| *release < PREVIOUS);
    if running.is_empty() {
        return Ok(());
    }
    let names = Vec::from_iter(running.iter().map(|(name, release)| format!("{name} runs {release}")));
    Err(CliError::Refused {
        what: format!("only {PREVIOUS} can be upgraded while it runs, and {}", names.join(", ")),
        hint: format!(
            "first install the package of {PREVIOUS} on every host, and run its `registryctl upgrade`; nothing was restarted"
        ),
    })
}

/// Fails if a node runs a later release than this program, because the cluster may then have a feature level that this one lacks.
pub(crate) async fn require_no_later_node(session: &Session<'_>) -> Result<(), CliError> {
    let own = own_release();
    for (node, release) in of_nodes(session).await.unwrap_or_default() {
        if let Some(release) = release.ok().filter(|release| *release > own) {
            return Err(CliError::Refused {
                what: format!(
                    "the package has {own}, and the node {} runs {release}; no host was changed",
                    node.name
                ),
                hint: "see \"Going back\" in /usr/share/doc/flux/docs/guides/upgrade.md".to_owned(),
            });
        }
    }
    Ok(())
}

fn own_release() -> Version {
    Version::parse(env!("CARGO_PKG_VERSION")).expect("Cargo has checked the version")
}

/// Returns the names of the nodes that must be upgraded before the `units` can be.
pub(super) async fn awaited_nodes(
    session: &Session<'_>,
    units: &[(String, &str)],
    limit: Duration,
) -> Result<Vec<String>, CliError> {
    let installed = own_release();
    let mut changes_release = false;
    for (unit, program) in units {
        changes_release |= of_unit(unit, program).await?.is_some_and(|release| release < installed);
    }
    if !changes_release {
        return Ok(Vec::new());
    }
    let survey = async || {
        let (mut older, mut silent) = (Vec::new(), None);
        for (node, release) in of_nodes(session).await? {
            match release {
                Ok(release) if release < installed => older.push(node.name),
                Ok(_) => {}
                Err(why) => silent = Some((node.name, why)),
            }
        }
        match silent {
            Some((name, why)) if older.is_empty() => Err(Obstacle::Wait(format!(
                "the node {name} to name its release: {why}; if it is gone for good, use `registryctl hosts remove`"
            ))),
            _ => Ok(older),
        }
    };
    wait(session, limit, survey).await
}

/// Returns each node with its release, or with the reason that this is unknown.
async fn of_nodes(session: &Session<'_>) -> Result<Vec<(Member, Result<Version, String>)>, Error> {
    let ask = async |node: Member| {
        let release = Box::pin(of_node(session, &node)).await;
        (node, release)
    };
    let members = Box::pin(session.client.members()).await?.value;
    Ok(join_all(members.into_iter().map(ask)).await)
}

async fn of_node(session: &Session<'_>, node: &Member) -> Result<Version, String> {
    // Unlike the node's status, this route needs no grant, and a host without a node has few.
    let info = async { fetch(&session.client.for_member(node, NODE_TIMEOUT)?, "/actuator/info").await };
    let info = info.await.map_err(|error| error.to_string())?;
    let info: Value = serde_json::from_slice(&info).map_err(|error| error.to_string())?;
    Version::parse(info["app"]["version"].as_str().unwrap_or_default()).map_err(|error| error.to_string())
}

/// Returns the release that `unit` runs, unless it is stopped, runs the installed file, or runs no program of flux.
async fn of_unit(unit: &str, program: &str) -> Result<Option<Version>, CliError> {
    let pid = units::query("systemctl", &["show", "--value", "--property=MainPID", unit]).await;
    let ask = async {
        if running::has_installed_file(&pid, program)? {
            return Ok(None);
        }
        // The package has deleted the file, so it is executed through a descriptor. The unit's user may have chosen it, so
        // it must not run as root.
        let mut command = Command::new("/proc/self/fd/0");
        command.stdin(File::open(format!("/proc/{pid}/exe"))?).arg0(program).arg("--version");
        command.uid(NOBODY).gid(NOBODY).env_clear().current_dir("/").kill_on_drop(true);
        let output = timeout(PROGRAM_TIMEOUT, command.output()).await??;
        let text = String::from_utf8_lossy(&output.stdout);
        Ok::<_, io::Error>(text.split_whitespace().nth(1).and_then(|word| Version::parse(word).ok()))
    };
    match ask.await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result
            .map_err(|error| CliError::Other(format!("cannot find out which release {unit} runs: {error}"))),
    }
}
