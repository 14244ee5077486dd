//! `--upload`, which sends a release to the hosts before `deploy` or `install` uses it.

use std::io::{self, Seek};
use std::path::{Path, PathBuf};

use flux_input::command;
use flux_records::wording::some_of;
use flux_session::registry::host_list;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;

use super::archive::{self, Packed};
use super::protocol::{Archive, Inspection, Place, Request};
use super::ssh::{self, Connection, Scope};
use super::{OnHosts, choose, originals};

/// Sends `directory` as `version` to the hosts that have a placement and are not off, or to those of them that `on` names.
pub(crate) async fn for_deploy(
    session: &Session<'_>,
    service: &str,
    version: &str,
    directory: &Path,
    on: &[String],
    excluded: &[PathBuf],
) -> Result<(), CliError> {
    let placements = Box::pin(session.client.placements(Some(service))).await;
    let placements =
        placements.map_err(|error| CliError::call(format!("cannot list the hosts of {service}"), error))?;
    // A token that may only deploy cannot learn the hosts' names.
    let known = host_list::fetch_brief(session).await.unwrap_or_default();
    let mut all: Vec<_> =
        known.into_iter().filter(|host| host.installed.iter().any(|it| it == service)).collect();
    if all.is_empty() {
        all.extend(placements.value.iter().map(|placement| {
            let mut host = wire::Host::default();
            host.address.clone_from(&placement.host);
            host
        }));
    }
    if all.is_empty() {
        let hint = format!(
            "first run `{install}` with --on all and --upload",
            install = command!("registryctl install {}", service),
        );
        return Err(CliError::NotFound { what: format!("no host runs {service}"), hint });
    }
    let states = host_list::states(session).await;
    let is_off = |host: &wire::Host| match states.iter().find(|status| status.name == host.name) {
        Some(status) => status.state() == wire::host_status::State::Off,
        // The token may not list the hosts.
        None => placements.value.iter().any(|placement| placement.host == host.address && placement.off),
    };
    let everywhere = ["all".to_owned()];
    let chosen = choose(&all, if on.is_empty() { &everywhere } else { on }, |host| !is_off(host))?;
    if chosen.is_empty() {
        let what = format!("every host of {service} is drained and off");
        return Err(CliError::Refused { what, hint: "start one of them, and repeat the command".to_owned() });
    }
    for host in all.iter().filter(|host| is_off(host) && !chosen.contains(host)) {
        let name = if host.name.is_empty() { &host.address } else { &host.name };
        session.log(&format!("warning: {name} is drained and off, so it does not get {version}; repeat this command once it is back"));
    }
    let mut packed = pack(session, directory, excluded).await?;
    for mut connection in Box::pin(ssh::connect_all(session, &chosen, Scope::Uploads)).await? {
        store(session, &mut connection, Place::Service(service.to_owned()), version, &mut packed).await?;
        connection.close(session).await;
    }
    Ok(())
}

/// Gives the current and the previous release to each host that lacks them. They come from a host that has them. `directory` is
/// the current release until a service uses that, so a corrected build replaces one that has failed to start.
pub(super) async fn for_install(
    session: &Session<'_>,
    flags: &OnHosts,
    directory: &Path,
    connections: &mut [Connection],
    inspections: &[Inspection],
) -> Result<(), CliError> {
    let Inspection { version, given_version, .. } = &inspections[0];
    let place = Place::Install(flags.words.clone());
    if version.is_empty() || inspections.iter().any(|it| it.has_release.is_none()) {
        let hint = "add flags such as --version v1 --directory '/srv/web/{version}'".to_owned();
        return Err(CliError::Usage {
            what: "--upload needs --version, and a directory with `{version}`".to_owned(),
            hint,
        });
    }
    let has_current = Vec::from_iter(inspections.iter().map(|it| it.has_release == Some(true)));
    let is_first = version == given_version
        && inspections.iter().all(|it| it.has_release == Some(false) || it.is_replaceable);
    if !is_first && !has_current.contains(&true) {
        return Err(CliError::Refused {
            what: format!("the service's version is {version}, which none of these hosts has"),
            hint: format!(
                "add a host that has it to --on, or give {} and its files",
                command!("--version {}", version)
            ),
        });
    }
    let mut packed = if is_first { Some(pack(session, directory, &flags.env_file).await?) } else { None };
    if !flags.changes_hosts() {
        session.log(&match is_first {
            true => format!("--upload would send {} as {version}", directory.display()),
            false => format!("--upload would copy {version} to the hosts that lack it; `deploy --upload` sends a new release"),
        });
        return Ok(());
    }
    let left_out = left_out(directory, &flags.env_file);

    if let Some(previous) = inspections.iter().map(|it| &it.previous_version).find(|it| !it.is_empty()) {
        let has_it = Vec::from_iter(inspections.iter().map(|it| it.has_previous));
        Box::pin(spread(session, connections, &has_it, &place, previous, &left_out)).await?;
    }
    if let Some(packed) = &mut packed {
        for connection in connections {
            store(session, connection, place.clone(), version, packed).await?;
        }
    } else if has_current.contains(&false) {
        let has_it = Vec::from_iter(inspections.iter().map(|it| it.has_release));
        Box::pin(spread(session, connections, &has_it, &place, version, &left_out)).await?;
    } else {
        session
            .log(&format!("the hosts have the current release {version}; `deploy --upload` sends a new one"));
    }
    Ok(())
}

/// Copies `version` from a host that has it to those that lack it.
async fn spread(
    session: &Session<'_>,
    connections: &mut [Connection],
    has_it: &[Option<bool>],
    place: &Place,
    version: &str,
    left_out: &[PathBuf],
) -> Result<(), CliError> {
    let Some(source) = has_it.iter().position(|it| *it == Some(true)) else { return Ok(()) };
    if !has_it.contains(&Some(false)) {
        return Ok(());
    }
    let mut packed = fetch(session, &mut connections[source], place.clone(), version).await?;
    packed.left_out = left_out.to_vec();
    for (connection, _) in connections.iter_mut().zip(has_it).filter(|(_, it)| **it == Some(false)) {
        store(session, connection, place.clone(), version, &mut packed).await?;
    }
    Ok(())
}

/// Returns the paths within `directory` of those `env_files` that it has.
fn left_out(directory: &Path, env_files: &[PathBuf]) -> Vec<PathBuf> {
    let within = |file: &PathBuf| {
        Some(file.canonicalize().ok()?.strip_prefix(directory.canonicalize().ok()?).ok()?.into())
    };
    env_files.iter().filter_map(within).collect()
}

pub(crate) async fn pack(
    session: &Session<'_>,
    directory: &Path,
    env_files: &[PathBuf],
) -> Result<Packed, CliError> {
    let (path, excluded) = (directory.to_owned(), [env_files, &originals::files()].concat());
    let packed = tokio::task::spawn_blocking(move || archive::pack(&path, &excluded)).await;
    let packed = packed.unwrap_or_else(|error| Err(error.into())).map_err(|error| CliError::Usage {
        what: format!("cannot pack {}: {error}", directory.display()),
        hint: "--upload takes the directory with the release's files".to_owned(),
    })?;
    if !packed.private.is_empty() {
        let named = some_of(packed.private.iter().map(|path| path.display()));
        session.log(&format!(
            "warning: on the hosts, only root can read {named}; if the service must, run `chmod -R o+rX PATH` here"
        ));
    }
    Ok(packed)
}

pub(crate) async fn fetch(
    session: &Session<'_>,
    connection: &mut Connection,
    place: Place,
    version: &str,
) -> Result<Packed, CliError> {
    session.log(&format!("copying the release {version} from {}", connection.host));
    let archive: Archive =
        connection.ask(session, &Request::Fetch { place, version: version.to_owned() }).await?;
    let file = tempfile::tempfile().map_err(temporary)?;
    let copy = tokio::fs::File::from_std(file.try_clone().map_err(temporary)?);
    connection.receive(session, archive.bytes.min(archive::BYTES_MAX), copy).await?;
    Ok(Packed { file, archive, private: Vec::new(), left_out: Vec::new() })
}

pub(crate) async fn store(
    session: &Session<'_>,
    connection: &mut Connection,
    place: Place,
    version: &str,
    packed: &mut Packed,
) -> Result<(), CliError> {
    let offer = Request::Store {
        place,
        version: version.to_owned(),
        archive: packed.archive.clone(),
        left_out: packed.left_out.clone(),
    };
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
