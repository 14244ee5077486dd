//! The volumes that a service keeps in place of its containers' anonymous ones, which would be deleted with them.
//!
//! Each of `--copies` has its own set, named `flux.SERVICE.NUMBER.PATH`. Supervisors up to 0.1.3 have left the volumes
//! anonymous. Such a volume is *adopted* under its random name, because the engines cannot rename one: the file
//! `SERVICE.volumes` lists it, and a container that never starts keeps the old supervisor from deleting it.

use std::collections::BTreeSet;
use std::fs;

use flux_session::CliError;
use serde::{Deserialize, Serialize};

use super::engine::{CALL_TIMEOUT, Engine};
use super::inspect::Inspected;
use crate::settings::launch::Launch;
use crate::settings::mounts::{Source, normalised};
use crate::settings::words::Words;
use crate::state::files;

/// Marks the containers that mount the service's volumes, as `copy` or `command`.
pub(super) const USER_LABEL: &str = "flux.volumes";
pub(super) const COMMAND: &str = "command";

/// Marks the containers that keep adopted volumes. Its value is the [`prefix`] of the service.
const KEEPER_LABEL: &str = "flux.keeps";

const FILE: &str = "volumes";
const CONTENTS: &str = "the names of the service's volumes";

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Adopted {
    slot: u32,
    pub target: String,
    name: String,
}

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
    let adopted = if targets.is_empty() { Vec::new() } else { read(launch)? };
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

/// Adopts the anonymous volumes of those `containers` that an earlier release has started. Returns their paths.
/// Each container comes with its slot, if that is known.
pub(super) async fn adopt(
    engine: &Engine,
    containers: &[(&str, Option<u32>)],
) -> Result<BTreeSet<String>, CliError> {
    let (launch, mut targets) = (&engine.launch, BTreeSet::new());
    if launch.flags.discard_volumes {
        return Ok(targets);
    }
    let words = Words::of(&launch.flags, "")?;
    let is_given = |name: &str| words.mounts().iter().any(|it| it.source == Source::Lasting(name.to_owned()));
    let mut old = Inspected::all(engine, &Vec::from_iter(containers.iter().map(|(name, _)| *name))).await?;
    old.retain(|it| it.label(USER_LABEL).is_none() && !is_command(it, &words));
    for container in &mut old {
        container.mounts.retain(|mount| mount.is_anonymous() && !is_given(&mount.name));
    }
    old.retain(|it| !it.mounts.is_empty());
    if old.is_empty() {
        return Ok(targets);
    }
    let mut adopted = read(launch)?;
    for (slot, container) in
        assign_slots(old, containers, &files::last_ports(launch), &adopted, launch.flags.copies)
    {
        Box::pin(keep(engine, &container)).await?;
        for mount in container.mounts {
            let target = normalised(&mount.destination);
            adopted.retain(|it| it.name != mount.name && (it.slot != slot || it.target != target));
            targets.insert(target.clone());
            adopted.push(Adopted { slot, target, name: mount.name });
        }
    }
    files::write_lasting(launch, FILE, CONTENTS, &adopted)?;
    Ok(targets)
}

/// Returns whether `container` is known to run a single command. The service's own have these `words`.
pub(super) fn is_command(container: &Inspected, words: &Words) -> bool {
    // The container of `exec` has --rm, and the service's own only if the user has given it.
    let has_rm = words.flags.iter().any(|word| word.to_string_lossy().starts_with("--rm"));
    container.label(USER_LABEL) == Some(COMMAND) || container.host_config.auto_remove && !has_rm
}

/// Returns the slot whose volumes `container` has.
pub(super) fn slot_of(launch: &Launch, container: &Inspected) -> Result<Option<u32>, CliError> {
    let (adopted, prefix) = (read(launch)?, prefix(launch));
    let slot = |name: &str| match name.strip_prefix(&prefix) {
        Some(rest) => rest.split('.').next()?.parse::<u32>().ok()?.checked_sub(1),
        None => adopted.iter().find(|volume| volume.name == name).map(|volume| volume.slot),
    };
    Ok(container.mounts.iter().find_map(|mount| slot(&mount.name)))
}

/// Gives each slot the container that is `known` to have it, that has its port, that has its `adopted` volumes, or else
/// the newest. Any others are on trial or on standby.
fn assign_slots(
    mut containers: Vec<Inspected>,
    known: &[(&str, Option<u32>)],
    ports: &[Option<u16>],
    adopted: &[Adopted],
    copies: u32,
) -> Vec<(u32, Inspected)> {
    type Fits<'a> = &'a dyn Fn(u32, &Inspected) -> bool;
    let evidence: [Fits<'_>; 3] = [
        &|slot, it| known.contains(&(it.name(), Some(slot))),
        &|slot, it| ports.get(slot as usize).copied().flatten().is_some_and(|port| it.has_port(port)),
        &|slot, it| {
            adopted.iter().any(|one| one.slot == slot && it.mounts.iter().any(|it| it.name == one.name))
        },
    ];
    containers.sort_by(|a, b| a.created.cmp(&b.created));
    let (mut assigned, mut open) = (Vec::new(), Vec::from_iter(0..copies));
    for fits in evidence {
        open.retain(|&slot| {
            let found = containers.iter().rposition(|it| fits(slot, it));
            assigned.extend(found.map(|at| (slot, containers.remove(at))));
            found.is_none()
        });
    }
    let newest = containers.split_off(containers.len().saturating_sub(open.len()));
    assigned.extend(open.into_iter().zip(newest));
    assigned
}

/// Creates a container with the volumes of `container`. The engines delete no volume that a container has.
async fn keep(engine: &Engine, container: &Inspected) -> Result<(), CliError> {
    let name = format!("{}-volumes", container.name());
    if engine.call(["container", "inspect", &name], CALL_TIMEOUT).await.is_ok() {
        return Ok(());
    }
    let label = format!("{KEEPER_LABEL}={}", prefix(&engine.launch));
    let mut line =
        ["create", "--name", &name, "--label", &label, "--network", "none"].map(String::from).to_vec();
    line.extend(container.mounts.iter().map(|it| format!("--volume={}:{}", it.name, it.destination)));
    line.extend(["--entrypoint", "true", &container.image].map(String::from));
    engine.require(line).await.map(drop)
}

/// Returns the names of the service's volumes that exist.
pub(super) async fn list(engine: &Engine) -> Result<Vec<String>, CliError> {
    let (adopted, prefix) = (read(&engine.launch)?, prefix(&engine.launch));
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
    if let Some(path) = files::path(&engine.launch, FILE).filter(|_| !names.is_empty()) {
        let _ = fs::remove_file(path); // most services have none
    }
    Ok(names)
}

pub(super) fn read(launch: &Launch) -> Result<Vec<Adopted>, CliError> {
    files::read_lasting(launch, FILE, CONTENTS)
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
    use serde_json::json;

    use super::*;

    #[test]
    fn name_of_a_volume_gives_its_path() {
        let name = format!("flux.db.2.var.{}", escaped("my_données.d"));
        assert_eq!(target_of("flux.db.", &name).unwrap(), "/var/my_données.d");
        assert_eq!(target_of("flux.web.", &name), None);
    }

    #[test]
    fn container_keeps_its_slot() {
        // The container `a` is the older. Each has a volume of its own name, and `b` has port 8000.
        let container = |name: &str| {
            let ports = json!({"80/tcp": [{"HostPort": if name == "b" { "8000" } else { "9000" }}]});
            let text = json!({"Name": name, "Created": name, "Mounts": [{"Name": name}], "HostConfig": {"PortBindings": ports}});
            Inspected::deserialize(text).unwrap()
        };
        let recorded = [Adopted { slot: 1, target: "/data".to_owned(), name: "b".to_owned() }];
        for (names, known, ports, adopted, copies, expected) in [
            ("a b", None, None, &[][..], 2, "0=a 1=b"),
            ("a b", None, None, &[], 1, "0=b"),
            ("a b", None, Some(9000), &[], 1, "0=a"),
            ("a b", None, Some(8000), &[], 2, "0=b 1=a"),
            ("b", None, None, &recorded, 2, "1=b"),
            ("a b", Some(0), None, &recorded, 2, "0=b 1=a"),
        ] {
            let containers = names.split(' ').map(container).collect();
            let assigned = assign_slots(containers, &[("b", known)], &[ports], adopted, copies);
            let found: BTreeSet<_> =
                assigned.iter().map(|(slot, it)| format!("{slot}={}", it.name())).collect();
            assert_eq!(Vec::from_iter(found).join(" "), expected);
        }
    }
}
