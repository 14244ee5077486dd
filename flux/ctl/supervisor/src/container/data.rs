//! Finds the data of the last release that a new release would start without.

use std::{fmt, fs, io};

use flux_input::command;
use flux_session::CliError;
use serde::{Deserialize, Serialize};

use super::engine::{CALL_TIMEOUT, Engine};
use super::inspect::Inspected;
use super::volumes::{self, volume_prefix};
use crate::settings::flags::Run;
use crate::settings::launch::Launch;
use crate::settings::mounts::{Source, normalised, written};
use crate::settings::words::Words;

/// Where the copies of one release keep their data.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Storage {
    version: String,
    volumes: Vec<Volume>,
    /// The sources of all mounts that the user has named, including the read-only ones.
    mounted: Vec<String>,
    /// The paths of the image's `VOLUME` lines.
    declared: Vec<String>,
}

/// A named volume or a directory of the host, to which a container can write.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Volume {
    target: String,
    source: String,
}

/// The volumes with data that a release would not use. There is at least one.
pub(crate) struct Unused {
    volumes: Vec<Volume>,
    /// Whether `--abandon-volume` names them all. Otherwise, it names none of them.
    is_abandoned: bool,
}

impl Storage {
    /// `kept` has the paths at which each copy gets a volume of its own.
    pub fn of(
        launch: &Launch,
        words: &Words,
        version: &str,
        kept: &[String],
        declared: &[String],
    ) -> Result<Storage, CliError> {
        let mut all = written(words);
        for slot in 0..launch.flags.copies {
            all.extend(volumes::names(launch, kept, slot)?);
        }
        let clean = |source: String| if source.starts_with('/') { normalised(&source) } else { source };
        let mounted = words.mounts().into_iter().filter_map(|mount| match mount.source {
            Source::Lasting(source) => Some(clean(source)),
            Source::Anonymous | Source::Other => None,
        });
        Ok(Storage {
            version: version.to_owned(),
            volumes: all
                .into_iter()
                .map(|(target, source)| Volume { target, source: clean(source) })
                .collect(),
            mounted: mounted.collect(),
            declared: declared.iter().map(|path| normalised(path)).collect(),
        })
    }

    /// Returns the service's own volumes that its containers have, or all if it has no container. It stands in for the
    /// record of the last release, which needs a state directory and release 0.1.6, and which `uninstall` deletes.
    pub async fn of_containers(engine: &Engine) -> Result<Storage, CliError> {
        let names = engine.containers().await?;
        let containers = Inspected::all(engine, &Vec::from_iter(names.split_whitespace())).await?;
        let prefix = volume_prefix(&engine.launch.flags.instance.service);
        if names.trim().is_empty() {
            let kept =
                |source: String| Some(Volume { target: volumes::target_of(&prefix, &source)?, source });
            let volumes = volumes::list(engine).await?.into_iter().filter_map(kept).collect();
            return Ok(Storage { volumes, ..Storage::default() });
        }
        let own = containers
            .into_iter()
            .flat_map(|container| container.mounts)
            .filter(|mount| mount.name.starts_with(&prefix));
        let volumes = own.map(|mount| Volume { target: normalised(&mount.destination), source: mount.name });
        Ok(Storage { volumes: volumes.collect(), ..Storage::default() })
    }

    pub fn is_empty(&self) -> bool {
        self.volumes.is_empty()
    }

    /// Returns the volumes with data that `next`, which has `flags`, would not use.
    pub async fn unused_by(&self, engine: &Engine, next: &Storage, flags: &Run) -> Option<Unused> {
        let mut volumes = Vec::new();
        for volume in self.volumes.iter().filter(|volume| !self.is_used(volume, next)) {
            if Box::pin(may_have_data(engine, &volume.source)).await {
                volumes.push(volume.clone());
            }
        }
        let is_named =
            |volume: &Volume| flags.abandon_volume.iter().any(|path| normalised(path) == volume.target);
        let is_abandoned = volumes.iter().all(is_named);
        volumes.retain(|volume| is_named(volume) == is_abandoned);
        (!volumes.is_empty()).then_some(Unused { volumes, is_abandoned })
    }

    fn is_used(&self, volume: &Volume, next: &Storage) -> bool {
        // A source with `{version}` in it belongs to one release.
        let counterpart = volume.source.replace(&self.version, &next.version);
        let is_mounted = next.volumes.iter().any(|other| other.source == volume.source)
            || next.mounted.iter().any(|source| *source == volume.source || *source == counterpart);
        // An image that moves its `VOLUME` no longer looks at the old path, even if the user still mounts it.
        let is_new = |other: &Volume| next.declared.contains(&other.target) && !self.volumes.contains(other);
        let has_moved = next.volumes.contains(volume)
            && self.declared.contains(&volume.target)
            && !next.declared.contains(&volume.target)
            && next.volumes.iter().any(is_new);
        let mut at_path = next.volumes.iter().filter(|other| other.target == volume.target).peekable();
        let is_displaced = at_path.peek().is_some()
            && at_path.all(|other| other.source != volume.source && other.source != counterpart);
        is_mounted && !has_moved && !is_displaced
    }
}

/// Returns false only if the volume or the directory is known to be missing or empty.
async fn may_have_data(engine: &Engine, source: &str) -> bool {
    let is_empty = |directory: &str| fs::read_dir(directory).map(|mut entries| entries.next().is_none());
    if source.starts_with('/') {
        return !is_empty(source).unwrap_or_else(|error| error.kind() == io::ErrorKind::NotFound);
    }
    let text = match engine.call(["volume", "inspect", source], CALL_TIMEOUT).await {
        Ok(text) => text,
        Err(error) => return !error.to_string().to_lowercase().contains("no such volume"),
    };
    let volume = &serde_json::from_str::<serde_json::Value>(&text).unwrap_or_default()[0];
    // Any other volume is mounted there only while a container uses it.
    let is_plain =
        volume["Driver"] == "local" && volume["Options"].as_object().is_none_or(serde_json::Map::is_empty);
    !(is_plain && volume["Mountpoint"].as_str().is_some_and(|path| is_empty(path).unwrap_or(false)))
}

impl Unused {
    /// Fails unless the data is abandoned. The error has no separate hint, because a deploy reports only one short text.
    pub fn require_consent(&self) -> Result<(), CliError> {
        if self.is_abandoned {
            return Ok(());
        }
        let target = &self.volumes[0].target;
        let what = format!(
            "{self}; if that is intended, add `{abandon_volume}` to `install` or `run`",
            abandon_volume = command!("--abandon-volume {}", target),
        );
        Err(CliError::Refused { what, hint: String::new() })
    }
}

impl fmt::Display for Unused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Volume { target, source } = &self.volumes[0];
        write!(f, "this release does not use the data at {target} (in {source})")?;
        if self.volumes.len() > 1 { write!(f, " and {} more", self.volumes.len() - 1) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a version, followed by declared paths and by mounts of the form `SOURCE:TARGET`.
    fn storage(text: &str) -> Storage {
        let (version, words) = text.split_once(' ').unwrap();
        let mut storage = Storage { version: version.to_owned(), ..Storage::default() };
        for word in words.split(' ') {
            match word.split_once(':') {
                Some((source, target)) => {
                    storage.mounted.push(source.to_owned());
                    storage.volumes.push(Volume { target: target.to_owned(), source: source.to_owned() });
                }
                None => storage.declared.push(word.to_owned()),
            }
        }
        storage
    }

    #[test]
    fn volume_is_used_while_the_image_finds_it() {
        for (old, new, is_used) in [
            ("7 /data db:/data", "8 db:/data", true),
            ("7 /data db:/data", "7 /data other:/data", false),
            ("7 /data db:/data", "8 /data /logs db:/data own:/logs", true),
            ("17 /pg/data db:/pg/data", "18 /pg db:/pg/data own:/pg", false),
            ("7 /data db:/data", "7 /data db:/typo own:/data", false),
            ("17 /pg/data db:/pg/data", "18 /pg db:/pg", true),
            ("v1 /srv/v1/tmp:/tmp", "v2 /srv/v2/tmp:/tmp", true),
        ] {
            let last = storage(old);
            assert_eq!(last.is_used(&last.volumes[0], &storage(new)), is_used, "{old} -> {new}");
        }
    }
}
