//! The host names of the containers that [own their data](super::Image::owns_data). A program such as RabbitMQ finds its data only
//! under the name that it had before, and the engines give each container a random one.
//!
//! The name is `SERVICE-NUMBER`, unless the slot has had another. The file `SERVICE.hostnames` lists those, and
//! outlasts `uninstall`, as the volumes do.

use std::collections::BTreeMap;

use flux_session::CliError;

use super::engine::Engine;
use super::inspect::Inspected;
use super::volumes;
use crate::settings::words::Words;
use crate::state::files;

const FILE: &str = "hostnames";
const CONTENTS: &str = "the host names of the service's containers";

const FLAG: [&str; 2] = ["--hostname", "-h"];

/// The names by slot.
type Names = BTreeMap<u32, String>;

/// Returns the name to give the container of `slot`, or `None` if the user's flags decide it. A name that the user gives is
/// stored, so that it outlasts the flag.
pub(super) fn for_slot(engine: &Engine, words: &Words, slot: u32) -> Result<Option<String>, CliError> {
    if shares_name(words) {
        return Ok(None);
    }
    if let Some(given) = words.value(&FLAG) {
        // The flag works without the file.
        let _ = store(engine, [(slot, given.to_owned())].into());
        return Ok(None);
    }
    let mut stored: Names = files::read_lasting(&engine.launch, FILE, CONTENTS)?;
    let service = engine.service.trim_start_matches('-').to_ascii_lowercase();
    Ok(Some(stored.remove(&slot).unwrap_or_else(|| format!("{service}-{}", slot + 1))))
}

/// Stores the names of those `containers` that have data, and that the engine or the user has named. Each container comes with
/// its slot, if that is known.
pub(super) async fn adopt(engine: &Engine, containers: &[(&str, Option<u32>)]) -> Result<(), CliError> {
    let words = Words::of(&engine.launch.flags, "")?;
    let mut found = Inspected::all(engine, &Vec::from_iter(containers.iter().map(|(name, _)| *name))).await?;
    found.retain(|container| {
        (container.has_random_host_name() || words.value(&FLAG) == Some(container.host_name()))
            && container.mounts.iter().any(|mount| mount.is_writable)
            && !volumes::is_command(container, &words)
    });
    // The newest container of a slot counts.
    found.sort_by(|a, b| a.created.cmp(&b.created));
    let mut names = Names::new();
    for container in found {
        let known = containers.iter().find(|(name, _)| *name == container.name()).and_then(|(_, slot)| *slot);
        let only = (engine.launch.flags.copies == 1).then_some(0);
        if let Some(slot) = known.or(volumes::slot_of(&engine.launch, &container)?).or(only) {
            names.insert(slot, container.host_name().to_owned());
        }
    }
    if names.is_empty() { Ok(()) } else { store(engine, names) }
}

fn store(engine: &Engine, names: Names) -> Result<(), CliError> {
    let old: Names = files::read_lasting(&engine.launch, FILE, CONTENTS)?;
    let mut new = old.clone();
    new.extend(names);
    if new == old { Ok(()) } else { files::write_lasting(&engine.launch, FILE, CONTENTS, &new) }
}

/// Returns whether the container has the name of the host, a pod or another container.
fn shares_name(words: &Words) -> bool {
    words.has_host_network()
        || words.network().is_some_and(|network| network.starts_with("container:"))
        || words.value(&["--uts"]).is_some_and(|mode| mode != "private")
        || words.value(&["--pod"]).is_some()
}
