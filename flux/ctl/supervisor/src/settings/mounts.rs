//! The mounts that the engine's flags give a container.

use std::ffi::OsString;
use std::fmt;
use std::path::{Component, Path, PathBuf};

use super::words::Words;
use crate::settings::flags::Run;

const VOLUME: [&str; 2] = ["--volume", "-v"];
const MOUNT: [&str; 1] = ["--mount"];

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// A volume that the engine would create for the container alone.
    Anonymous,
    /// A named volume, or a path on the host.
    Lasting(String),
    /// Memory or an image.
    Other,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Mount {
    pub source: Source,
    /// The path in the container, in the form of [`normalised`].
    pub target: String,
    pub is_read_only: bool,
}

impl Mount {
    /// Reads `[SOURCE:]TARGET[:OPTIONS]`.
    fn of_volume(text: &str) -> Mount {
        let mut parts = text.split(':');
        let (source, target) = match (parts.next().unwrap_or_default(), parts.next()) {
            (target, None) | ("", Some(target)) => (Source::Anonymous, target),
            (source, Some(target)) => (Source::Lasting(source.to_owned()), target),
        };
        let is_read_only = parts.next().is_some_and(|options| options.split(',').any(|it| it == "ro"));
        Mount { source, target: normalised(target), is_read_only }
    }

    /// Reads `KEY=VALUE,...`.
    fn of_mount(text: &str) -> Mount {
        let field = |keys: &[&str]| {
            let mut fields = text.split(',').map(|field| field.split_once('=').unwrap_or((field, "true")));
            fields.find(|(key, _)| keys.contains(&key.to_ascii_lowercase().as_str())).map(|(_, value)| value)
        };
        let source = match (field(&["type"]).unwrap_or("volume"), field(&["source", "src"])) {
            ("volume", None) => Source::Anonymous,
            ("volume" | "bind", Some(source)) => Source::Lasting(source.to_owned()),
            _ => Source::Other,
        };
        Mount {
            source,
            target: normalised(field(&["target", "destination", "dst"]).unwrap_or_default()),
            is_read_only: field(&["readonly", "ro"]).is_some_and(|value| !["false", "0"].contains(&value)),
        }
    }
}

impl Words {
    /// Returns the mounts of `--volume`, `--mount` and `--tmpfs`.
    pub(crate) fn mounts(&self) -> Vec<Mount> {
        let in_memory = self.values(&["--tmpfs"]).map(|text| Mount {
            source: Source::Other,
            target: normalised(text.split(':').next().unwrap_or_default()),
            is_read_only: false,
        });
        let volumes = self.values(&VOLUME).map(Mount::of_volume);
        volumes.chain(self.values(&MOUNT).map(Mount::of_mount)).chain(in_memory).collect()
    }

    /// Returns the containers of `--volumes-from`, each with whether its volumes are read-only.
    pub(crate) fn volumes_from(&self) -> impl Iterator<Item = (&str, bool)> {
        self.values(&["--volumes-from"]).map(|text| match text.split_once(':') {
            Some((container, options)) => (container, options.split(',').any(|it| it == "ro")),
            None => (text, false),
        })
    }

    /// Returns the words with a named volume at each of the `targets`, in place of any anonymous one.
    pub(crate) fn with_volumes(&self, targets: &[(String, String)]) -> Words {
        let mut words = Words { flags: self.flags.clone(), command: self.command.clone(), pull: self.pull };
        for (target, name) in targets {
            let is_replaced = |mount: Mount| mount.source == Source::Anonymous && mount.target == *target;
            // `--mount` may have options for the volume's driver.
            let added = match words.values(&MOUNT).find(|text| is_replaced(Mount::of_mount(text))) {
                Some(text) => format!("--mount={text},source={name}"),
                None => format!("--volume={name}:{target}"),
            };
            words.flags =
                words.without_matching(&VOLUME, |text| is_replaced(Mount::of_volume(text))).collect();
            words.flags = words.without_matching(&MOUNT, |text| is_replaced(Mount::of_mount(text))).collect();
            words.flags.push(OsString::from(added));
        }
        words
    }
}

/// Storage in which every copy of a service can write.
#[derive(Debug, PartialEq, Eq)]
pub enum SharedVolume {
    /// A named volume, or a directory of the host.
    Named(String),
    /// The volumes of another container, from `--volumes-from`.
    OfContainer(String),
}

impl fmt::Display for SharedVolume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SharedVolume::Named(name) => f.write_str(name),
            SharedVolume::OfContainer(container) => write!(f, "the volumes of {container}"),
        }
    }
}

/// Returns the named volumes and the host's directories in which every copy can write, unless `--overlap` allows that.
pub fn shared_volumes(run: &Run) -> Vec<SharedVolume> {
    let words = Words::of(run, &run.instance.version).ok().filter(|_| run.image.is_some() && !run.overlap);
    let Some(words) = words else { return Vec::new() };
    // `install --writable` means a shared directory. It stores this spelling after the id of a group, before the user's flags.
    let is_added = |word: &&str| {
        ["--group-add=", "--user=", "--memory=", "--volume="].iter().any(|it| word.starts_with(it))
    };
    let added: Vec<&str> = words.flags.iter().filter_map(|word| word.to_str()).take_while(is_added).collect();
    let has_group = added
        .first()
        .and_then(|it| it.strip_prefix("--group-add="))
        .is_some_and(|id| id.parse::<u32>().is_ok());
    let is_writable_flag =
        |source: &str| has_group && added.contains(&format!("--volume={source}:{source}").as_str());
    let others = words.volumes_from().filter(|(_, is_read_only)| !is_read_only);
    let own =
        written(&words).into_iter().map(|(_, source)| source).filter(|source| !is_writable_flag(source));
    let others = others.map(|(container, _)| SharedVolume::OfContainer(container.to_owned()));
    own.map(SharedVolume::Named).chain(others).collect()
}

/// Returns the target and the source of each named volume and directory that the user has mounted for writing.
pub(crate) fn written(words: &Words) -> Vec<(String, String)> {
    // A socket or a configuration file is often mounted without `:ro`.
    let is_file =
        |source: &str| source.contains('/') && std::fs::metadata(source).is_ok_and(|it| !it.is_dir());
    let sources = words.mounts().into_iter().filter_map(|mount| match mount.source {
        Source::Lasting(source) if !mount.is_read_only => Some((mount.target, source)),
        _ => None,
    });
    sources.filter(|(_, source)| !is_file(source)).collect()
}

/// Returns an absolute path without `.`, repeated slashes and a final slash. The engines compare targets in that form.
pub(crate) fn normalised(target: &str) -> String {
    let parts = Path::new(target).components().filter(|part| *part != Component::CurDir);
    Path::new("/").join(parts.collect::<PathBuf>()).to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Words {
        Words {
            flags: line.split_whitespace().map(OsString::from).collect(),
            command: Vec::new(),
            pull: None,
        }
    }

    #[test]
    fn each_spelling_of_a_mount_is_read() {
        let lasting = |name: &str| Source::Lasting(name.to_owned());
        for (line, source, is_read_only) in [
            ("-v /data/", Source::Anonymous, false),
            ("-vdb:/data", lasting("db"), false),
            ("--volume=/srv/db://data:z,ro", lasting("/srv/db"), true),
            ("--mount dst=/data", Source::Anonymous, false),
            ("--mount type=volume,src=db,target=/data,readonly", lasting("db"), true),
            ("--mount=type=bind,Source=/srv/db,destination=/data,ro=false", lasting("/srv/db"), false),
            ("--mount type=tmpfs,dst=/data", Source::Other, false),
            ("--tmpfs /data:size=1m --volume-driver local", Source::Other, false),
        ] {
            assert_eq!(
                words(line).mounts(),
                [Mount { source, target: "/data".to_owned(), is_read_only }],
                "{line}"
            );
        }
    }

    #[test]
    fn named_volume_replaces_only_the_anonymous_one() {
        for (line, expected) in [
            ("--init", "--init --volume=own:/data"),
            ("-v /data -v logs:/logs", "-v logs:/logs --volume=own:/data"),
            ("--mount dst=/data,volume-driver=nfs", "--mount=dst=/data,volume-driver=nfs,source=own"),
        ] {
            let named = words(line).with_volumes(&[("/data".to_owned(), "own".to_owned())]);
            assert_eq!(named.flags, words(expected).flags, "{line}");
        }
    }
}
