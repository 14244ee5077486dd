//! `--upload`, which sends a release to the hosts before `deploy` or `install` uses it.

use std::io::{self, Seek};
use std::path::{Path, PathBuf};

use flux_session::registry::host_list;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;

use super::archive::{self, Packed};
use super::protocol::{Archive, Inspection, Place, Request};
use super::ssh::{self, Connection, Scope};
use super::{OnHosts, choose, originals};

/// Sends `directory` as `version` to the hosts that have a placement, or to those of them that `on` names.
pub(crate) async fn for_deploy(
    session: &Session<'_>,
    service: &str,
    version: &str,
    directory: &Path,
    on: &[String],
) -> Result<(), CliError> {
    let placements = Box::pin(session.client.placements(Some(service))).await;
    let placements =
        placements.map_err(|error| CliError::call(format!("cannot list the hosts of {service}"), error))?;
    // A token that may only deploy cannot learn the hosts' names.
    let known = host_list::fetch_brief(session).await.unwrap_or_default();
    let mut all: Vec<_> =
        known.into_iter().filter(|host| host.installed.iter().any(|it| it == service)).collect();
    if all.is_empty() {
        all.extend(placements.value.into_iter().map(|placement| {
            let mut host = wire::Host::default();
            host.address = placement.host;
            host
        }));
    }
    if all.is_empty() {
        let hint = format!("first run `registryctl install {service}` with --on all and --upload");
        return Err(CliError::NotFound { what: format!("no host runs {service}"), hint });
    }
    let chosen = if on.is_empty() { all } else { choose(&all, on, |_| true)? };
    let mut packed = pack(session, directory, &[]).await?;
    for mut connection in Box::pin(ssh::connect_all(session, &chosen, Scope::Uploads)).await? {
        store(session, &mut connection, Place::Service(service.to_owned()), version, &mut packed).await?;
        connection.close(session).await;
    }
    Ok(())
}

/// Gives the current release to each host that lacks it. It comes from a host that has it, and otherwise from `directory`.
pub(super) async fn for_install(
    session: &Session<'_>,
    flags: &OnHosts,
    directory: &Path,
    connections: &mut [Connection],
    inspections: &[Inspection],
) -> Result<(), CliError> {
    let (Inspection { version, given_version, .. }, place) =
        (&inspections[0], Place::Install(flags.words.clone()));
    if version.is_empty() || inspections.iter().any(|it| it.has_release.is_none()) {
        let hint = "add flags such as --version v1 --directory '/srv/web/{version}'".to_owned();
        return Err(CliError::Usage {
            what: "--upload needs --version, and a directory with `{version}`".to_owned(),
            hint,
        });
    }
    let has_it = |inspection: &Inspection| inspection.has_release == Some(true);
    let mut packed = match inspections.iter().position(has_it) {
        _ if inspections.iter().all(has_it) => {
            session.log(&format!(
                "the hosts have the current release {version}; `deploy --upload` sends a new one"
            ));
            return Ok(());
        }
        Some(source) => fetch(session, &mut connections[source], place.clone(), version).await?,
        None if version == given_version => pack(session, directory, &flags.env_file).await?,
        None => {
            return Err(CliError::Refused {
                what: format!("the service's version is {version}, which none of these hosts has"),
                hint: format!("add a host that has it to --on, or give --version {version} and its files"),
            });
        }
    };
    for (connection, _) in connections.iter_mut().zip(inspections).filter(|(_, it)| !has_it(it)) {
        store(session, connection, place.clone(), version, &mut packed).await?;
    }
    Ok(())
}

async fn pack(session: &Session<'_>, directory: &Path, env_files: &[PathBuf]) -> Result<Packed, CliError> {
    let (path, excluded) = (directory.to_owned(), [env_files, &originals::files()].concat());
    let packed = tokio::task::spawn_blocking(move || archive::pack(&path, &excluded)).await;
    let packed = packed.unwrap_or_else(|error| Err(error.into())).map_err(|error| CliError::Usage {
        what: format!("cannot pack {}: {error}", directory.display()),
        hint: "--upload takes the directory with the release's files".to_owned(),
    })?;
    if let [first, others @ ..] = &packed.private[..] {
        let others = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        session.log(&format!(
            "warning: on the hosts, only root can read {}{others}; if the service must, run `chmod o+r` here",
            first.display()
        ));
    }
    Ok(packed)
}

async fn fetch(
    session: &Session<'_>,
    connection: &mut Connection,
    place: Place,
    version: &str,
) -> Result<Packed, CliError> {
    session.log(&format!("copying the current release {version} from {}", connection.host));
    let archive: Archive =
        connection.ask(session, &Request::Fetch { place, version: version.to_owned() }).await?;
    let file = tempfile::tempfile().map_err(temporary)?;
    let copy = tokio::fs::File::from_std(file.try_clone().map_err(temporary)?);
    connection.receive(session, archive.bytes.min(archive::BYTES_MAX), copy).await?;
    Ok(Packed { file, archive, private: Vec::new() })
}

async fn store(
    session: &Session<'_>,
    connection: &mut Connection,
    place: Place,
    version: &str,
    packed: &mut Packed,
) -> Result<(), CliError> {
    let offer = Request::Store { place, version: version.to_owned(), archive: packed.archive.clone() };
    if !connection.ask::<bool>(session, &offer).await? {
        session.log(&format!("{} already has {version}", connection.host));
        return Ok(());
    }
    session.console.progress(&format!(
        "sending {version} to {} ({:.1} MiB)",
        connection.host,
        packed.archive.bytes as f64 / f64::from(1 << 20)
    ));
    let file = packed.file.rewind().and_then(|()| packed.file.try_clone()).map_err(temporary)?;
    let directory: String = connection.send(session, tokio::fs::File::from_std(file)).await?;
    session.log(&format!("{}: stored {directory}", connection.host));
    Ok(())
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of map_err")]
fn temporary(error: io::Error) -> CliError {
    CliError::Other(format!("cannot use a temporary file: {error}"))
}
