//! The volumes that a service keeps in place of its containers' anonymous ones, which would be deleted with them.
//!
//! Each of `--copies` has its own set, named `flux.SERVICE.NUMBER.PATH`. An [adopted](AdoptedVolume) volume has
//! a random name instead.

use std::collections::BTreeSet;
use std::fs;

use flux_session::CliError;

use super::engine::Engine;
use super::inspect::Inspected;
use crate::settings::launch::Launch;
use crate::settings::mounts::{Source, normalised};
use crate::settings::words::Words;
use crate::state::files;
use crate::state::migrate::{AdoptedVolume, VOLUMES_FILE};

/// Marks the containers that mount the service's volumes, as `copy` or `command`.
pub(super) const USER_LABEL: &str = "flux.volumes";
pub(super) const COMMAND: &str = "command";

/// Marks the containers that an earlier release has created to keep adopted volumes. Its value is the [`prefix`] of the service.
const KEEPER_LABEL: &str = "flux.keeps";

/// Returns the paths that would get anonymous volumes. `declared` has those of the image.
pub(super) async fn targets(
    engine: &Engine,
    words: &Words,
    declared: Vec<String>,
) -> Result<Vec<String>, CliError> {
    if engine.launch.flags.discard_volumes {
        return Ok(Vec::new());
    }
    let mut targets: BTreeSet<String> = declared.iter().map(|path| normalised(path)).collect();
    for (name, _) in words.volumes_from() {
        for mount in Inspected::all(engine, &[name]).await?.into_iter().flat_map(|it| it.mounts) {
            targets.remove(&normalised(&mount.destination));
        }
    }
    for mount in words.mounts() {
        match mount.source {
            Source::Anonymous => targets.insert(mount.target),
            Source::Lasting(_) | Source::Other => targets.remove(&mount.target),
        };
    }
    Ok(targets.into_iter().collect())
}

/// Returns each of the `targets` with its volume for the copy in `slot`.
pub(super) fn names(
    launch: &Launch,
    targets: &[String],
    slot: u32,
) -> Result<Vec<(String, String)>, CliError> {
    let adopted = if targets.is_empty() { Vec::new() } else { adopted(launch)? };
    let name = |target: &String| match adopted.iter().find(|it| it.slot == slot && it.target == *target) {
        Some(found) => found.name.clone(),
        None => {
            let parts: Vec<String> = target.split('/').skip(1).map(escaped).collect();
            format!("{}{}.{}", prefix(launch), slot + 1, parts.join("."))
        }
    };
    Ok(targets.iter().map(|target| (target.clone(), name(target))).collect())
}

/// Fails if another copy has the volume `name`, as one of a second `run` of the service does.
pub(super) async fn require_unused(engine: &Engine, name: &str) -> Result<(), CliError> {
    let format = "{{.Names}}";
    let users = engine.require(["ps", "--filter", &format!("volume={name}"), "--format", format]).await?;
    let users = Inspected::all(engine, &users.split_whitespace().collect::<Vec<_>>()).await?;
    match users.iter().find(|it| engine.owns(it.label("flux.run")) && it.label(USER_LABEL) != Some(COMMAND)) {
        Some(user) => Err(CliError::Refused {
            what: format!("the container {} is using the volume {name}", user.name()),
            hint: "stop it first, or use --copies, which gives each copy its own volumes".to_owned(),
        }),
        None => Ok(()),
    }
}

/// Returns whether `container` is known to run a single command. The service's own have these `words`.
pub(super) fn is_command(container: &Inspected, words: &Words) -> bool {
    // The container of `exec` has --rm, and the service's own only if the user has given it.
    let has_rm = words.flags.iter().any(|word| word.to_string_lossy().starts_with("--rm"));
    container.label(USER_LABEL) == Some(COMMAND) || container.host_config.auto_remove && !has_rm
}

/// Returns the slot whose volumes `container` has.
pub(super) fn slot_of(launch: &Launch, container: &Inspected) -> Result<Option<u32>, CliError> {
    let (adopted, prefix) = (adopted(launch)?, prefix(launch));
    let slot = |name: &str| match name.strip_prefix(&prefix) {
        Some(rest) => rest.split('.').next()?.parse::<u32>().ok()?.checked_sub(1),
        None => adopted.iter().find(|volume| volume.name == name).map(|volume| volume.slot),
    };
    Ok(container.mounts.iter().find_map(|mount| slot(&mount.name)))
}

/// Returns the names of the service's volumes that exist.
pub(super) async fn list(engine: &Engine) -> Result<Vec<String>, CliError> {
    let (adopted, prefix) = (adopted(&engine.launch)?, prefix(&engine.launch));
    let is_own = |name: &&str| name.starts_with(&prefix) || adopted.iter().any(|it| it.name == *name);
    let all = engine.require(["volume", "ls", "--quiet"]).await?;
    Ok(all.split_whitespace().filter(is_own).map(str::to_owned).collect())
}

/// Deletes the service's volumes, and returns their names. It fails for one that a running container has.
pub(super) async fn delete(engine: &Engine) -> Result<Vec<String>, CliError> {
    let names = list(engine).await?;
    let filter = format!("label={KEEPER_LABEL}={}", prefix(&engine.launch));
    for keeper in engine.require(["ps", "--all", "--quiet", "--filter", &filter]).await?.split_whitespace() {
        engine.require(["rm", keeper]).await?;
    }
    for name in &names {
        engine.require(["volume", "rm", name]).await?;
    }
    if let Some(path) = files::path(&engine.launch, VOLUMES_FILE).filter(|_| !names.is_empty()) {
        let _ = fs::remove_file(path); // most services have none
    }
    Ok(names)
}

fn adopted(launch: &Launch) -> Result<Vec<AdoptedVolume>, CliError> {
    files::read_lasting(launch, VOLUMES_FILE, "the names of the service's volumes")
}

/// Returns the start of the names of a service's volumes. No other service's names have it.
pub fn volume_prefix(service: &str) -> String {
    format!("flux.{}.", escaped(service))
}

fn prefix(launch: &Launch) -> String {
    volume_prefix(&launch.flags.instance.service)
}

/// Returns `text` in the characters that a volume's name may have, without a dot. Different texts stay different.
fn escaped(text: &str) -> String {
    let escape = |byte: u8| match byte.is_ascii_alphanumeric() || byte == b'-' {
        true => char::from(byte).to_string(),
        false => format!("_{byte:02x}"),
    };
    text.bytes().map(escape).collect()
}

/// Returns the path for which [`names`] gives `name`.
pub(super) fn target_of(prefix: &str, name: &str) -> Option<String> {
    let path = name.strip_prefix(prefix)?.split_once('.')?.1.replace('.', "/");
    let mut parts = path.split('_');
    let mut bytes = format!("/{}", parts.next()?).into_bytes();
    for part in parts {
        let (code, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(code, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn name_of_a_volume_gives_its_path() {
        let name = format!("flux.db.2.var.{}", escaped("my_données.d"));
        assert_eq!(target_of("flux.db.", &name).unwrap(), "/var/my_données.d");
        assert_eq!(target_of("flux.web.", &name), None);
    }
}
