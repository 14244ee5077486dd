//! The releases that `--upload` has put on this host.
//!
//! A release is unpacked beside its directory, and then renamed. A record lists the directories that were made in this way, and
//! no other is ever replaced or deleted.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use flux_client::{DeployPhase, check_version};
use flux_session::host::layout::{self, Layout};
use flux_session::{CliError, Session};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde::{Deserialize, Serialize};

use crate::config::record::is_name;
use crate::config::service_files::{installed, kept_settings};
use crate::installed::flag_words;
use crate::remote::archive;
use crate::remote::protocol::{Archive, Holding};
use crate::system::changes::write_file;
use crate::system::unit_syntax::{assignments, words};

const VERSION: &str = "{version}";

/// How many releases are kept in one place, besides those in use.
const KEPT: usize = 5;

/// The most files of variables that one upload can name.
const LEFT_OUT_MAX: usize = 64;

const IN_USE: &str = "has other files, and may be in use";

/// How long the sender may be silent during an upload.
const SILENCE_MAX_S: u32 = 120;

const RECORDS: &str = "var/lib/flux-releases";
/// The start of the name under which a release is unpacked or deleted. No version starts with a dot.
const SCRATCH: &str = ".flux-upload";

/// The releases in one place, which several services may share.
pub(crate) struct Releases<'a> {
    layout: &'a Layout,
    /// An absolute path whose last name has `{version}`.
    pattern: PathBuf,
}

/// One entry of the record, which has the oldest first.
#[derive(Clone, Serialize, Deserialize)]
struct Copied {
    pattern: PathBuf,
    version: String,
    sha256: String,
    /// The files of `--env-file` that no release in this place may have, as paths within a release.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    left_out: BTreeSet<PathBuf>,
}

struct InUse {
    /// The versions that a service of one place runs, or would return to.
    versions: BTreeSet<String>,
    /// The commands and flags of all services, which may name a release without `{version}`.
    commands: String,
}

/// Returns whether a release can be replaced or deleted.
fn is_unused(in_use: Option<&InUse>, version: &str, directory: &Path) -> bool {
    let is_named = |commands: &str| {
        let continues =
            |rest: &str| rest.starts_with(|c: char| c.is_ascii_alphanumeric() || "._-".contains(c));
        commands.split(&*directory.to_string_lossy()).skip(1).any(|rest| !continues(rest))
    };
    in_use.is_some_and(|it| !it.versions.contains(version) && !is_named(&it.commands))
}

/// An upload that holds the lock.
pub(crate) struct Upload<'a> {
    releases: Releases<'a>,
    record: Vec<Copied>,
    new: Copied,
    bytes: u64,
    _lock: File,
}

impl<'a> Releases<'a> {
    /// Finds the place in `--directory`, or else in a path of the command.
    pub fn of_words(layout: &'a Layout, options: &[String], command: &[String]) -> Option<Releases<'a>> {
        let pattern = |word: &String, is_directory: bool| {
            let path = Path::new(word);
            let has_version =
                |it: &&Path| it.file_name().is_some_and(|name| name.to_string_lossy().contains(VERSION));
            let found = path.ancestors().filter(has_version).last().filter(|it| it.is_absolute())?;
            // `app-{version}.jar` is a file.
            (is_directory || found != path || word.trim_end_matches('/').ends_with(VERSION))
                .then(|| found.to_owned())
        };
        let directory = options.iter().skip_while(|word| *word != "--directory").nth(1);
        let has_image = options.iter().any(|word| word == "--image");
        let in_command = || command.iter().filter(|_| !has_image).find_map(|word| pattern(word, false));
        Some(Releases { layout, pattern: directory.and_then(|it| pattern(it, true)).or_else(in_command)? })
    }

    pub fn of_service(layout: &'a Layout, name: &str) -> Result<Option<Releases<'a>>, CliError> {
        let text =
            is_name(name).then(|| layout.read(&format!("{}/{name}.env", layout::SERVICES))).transpose()?;
        let found = assignments(&text.flatten().ok_or_else(|| CliError::NotFound {
            what: format!("the service {name} is not installed on this host"),
            hint: "--upload needs a service that `registryctl install` has set up".to_owned(),
        })?);
        let [options, command] = ["OPTIONS", "COMMAND"].map(|name| {
            found.iter().rfind(|it| it.name == name).map(|it| words(&it.value)).unwrap_or_default()
        });
        Ok(Releases::of_words(layout, &options, &command))
    }

    /// Like [`Releases::of_service`], for a version that may have settings of its own.
    pub fn of_version(
        layout: &'a Layout,
        name: &str,
        version: &str,
    ) -> Result<Option<Releases<'a>>, CliError> {
        let latest = Releases::of_service(layout, name)?;
        let text = layout.read(&format!("{}/{name}.env", layout::SERVICES))?.unwrap_or_default();
        Ok(kept_settings(&text).get(version).map_or(latest, |kept| {
            Releases::of_words(layout, &Vec::from_iter(kept.flags.iter().flat_map(flag_words)), &kept.command)
        }))
    }

    pub fn holding(&self, version: &str) -> Result<Holding, CliError> {
        if !self.directory(version)?.is_dir() {
            return Ok(Holding::Missing);
        }
        let copied =
            self.record()?.into_iter().find(|it| it.pattern == self.pattern && it.version == version);
        Ok(Holding::Present(copied.map(|copied| copied.sha256)))
    }

    pub fn directory(&self, version: &str) -> Result<PathBuf, CliError> {
        check_version(version).map_err(|flaw| CliError::Other(format!("invalid version: {flaw}")))?;
        Ok(self.pattern.to_string_lossy().replace(VERSION, version).into())
    }

    /// Finds what the host's services use. `None` if the registry does not say.
    async fn in_use(&self, session: &Session<'_>) -> Option<InUse> {
        let (mut versions, mut commands) = (BTreeSet::new(), String::new());
        for name in installed(self.layout).ok()? {
            let text = self.layout.read(&format!("{}/{name}.env", layout::SERVICES)).ok()??;
            commands += &text;
            if !text.contains(&*self.pattern.to_string_lossy())
                && Releases::of_service(self.layout, &name).ok()?.is_none_or(|it| it.pattern != self.pattern)
            {
                continue;
            }
            for service in Box::pin(session.client.deploys(Some(&name))).await.ok()?.value {
                let running = service.deploys.into_iter().filter(|it| it.phase != DeployPhase::Done);
                versions.extend(running.flat_map(|it| [it.from_version, it.to_version]));
                versions.extend([service.current_version, service.previous_version, service.standby_version]);
            }
            versions.extend(
                Box::pin(session.client.placements(Some(&name)))
                    .await
                    .ok()?
                    .value
                    .into_iter()
                    .map(|it| it.version),
            );
            versions.extend(
                Box::pin(session.client.list(Some(&name))).await.ok()?.value.into_iter().map(|it| it.version),
            );
        }
        Some(InUse { versions, commands })
    }

    fn record(&self) -> Result<Vec<Copied>, CliError> {
        let text = self.layout.read(&format!("{RECORDS}/copied.json"))?;
        Ok(text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default())
    }

    /// Returns whether an upload has created the release `version`, and nothing uses it.
    pub async fn is_replaceable(&self, session: &Session<'_>, version: &str) -> Result<bool, CliError> {
        let is_copied = self.record()?.iter().any(|it| it.pattern == self.pattern && it.version == version);
        Ok(is_copied && is_unused(self.in_use(session).await.as_ref(), version, &self.directory(version)?))
    }

    /// Returns `None` if this host has the release already.
    pub async fn begin(
        self,
        session: &Session<'_>,
        version: &str,
        archive: &Archive,
        left_out: Vec<PathBuf>,
    ) -> Result<Option<Upload<'a>>, CliError> {
        if archive.bytes > archive::BYTES_MAX {
            return Err(CliError::Other("the release exceeds the limit of 16 GiB".to_owned()));
        }
        let (directory, records) = (self.directory(version)?, self.layout.path(RECORDS));
        let lock = fs::create_dir_all(&records).and_then(|()| File::open(&records));
        let lock =
            lock.map_err(|error| CliError::Other(format!("cannot open {}: {error}", records.display())))?;
        // The holder is killed if its input stalls.
        lock.lock()
            .map_err(|error| CliError::Other(format!("cannot lock {}: {error}", records.display())))?;
        let mut record = self.record()?;
        let known = record.iter().filter(|it| it.pattern == self.pattern).flat_map(|it| it.left_out.clone());
        let left_out = known.chain(left_out.into_iter().take(LEFT_OUT_MAX)).collect::<BTreeSet<_>>();
        let position = record.iter().position(|it| it.pattern == self.pattern && it.version == version);
        let earlier = position.map(|at| record.remove(at));
        let obstacle = match earlier {
            _ if directory.symlink_metadata().is_err() => None,
            Some(earlier) if earlier.sha256 == archive.sha256 => return Ok(None),
            Some(_) if is_unused(self.in_use(session).await.as_ref(), version, &directory) => {
                written_file(&directory).map(|file| format!("has other files, and {file}"))
            }
            Some(_) => Some(IN_USE.to_owned()),
            None => Some("exists, and --upload did not create it".to_owned()),
        };
        if let Some(obstacle) = obstacle {
            let hint =
                "give the new files a new version, or deploy the existing ones without --upload".to_owned();
            return Err(CliError::Refused { what: format!("{} {obstacle}", directory.display()), hint });
        }
        let new = Copied {
            pattern: self.pattern.clone(),
            version: version.to_owned(),
            sha256: archive.sha256.clone(),
            left_out,
        };
        Ok(Some(Upload { releases: self, record, new, bytes: archive.bytes, _lock: lock }))
    }

    fn scratch(&self) -> PathBuf {
        self.pattern.with_file_name(SCRATCH)
    }
}

impl Upload<'_> {
    /// Unpacks the archive from `input`, puts it in place, and deletes old releases. Returns the directory.
    pub async fn finish(mut self, session: &Session<'_>, input: impl Read) -> Result<String, CliError> {
        let (directory, scratch) = (self.releases.directory(&self.new.version)?, self.releases.scratch());
        let unpacked = self.unpack(session, Impatient(input), &scratch);
        // A deploy may have begun during the transfer.
        let in_use = self.releases.in_use(session).await;
        let placed = unpacked.and_then(|()| {
            match directory.symlink_metadata().is_err()
                || is_unused(in_use.as_ref(), &self.new.version, &directory)
            {
                true => self.place(&scratch, &directory),
                false => Err(io::Error::other(format!("it {IN_USE}"))),
            }
        });
        let _ = remove(&scratch); // the next upload tries again
        placed.map_err(|error| {
            // The tar crate keeps the cause, such as a full disk, in the source.
            let causes = std::iter::successors(Some::<&dyn std::error::Error>(&error), |it| it.source());
            let cause = causes.last().map(ToString::to_string).unwrap_or_default();
            CliError::Other(format!("cannot store {}: {cause}; nothing was changed", directory.display()))
        })?;
        let own = self.record.iter().rev().filter(|it| it.pattern == self.new.pattern).skip(KEPT);
        for version in Vec::from_iter(own.map(|it| it.version.clone())) {
            let old = self.releases.directory(&version)?;
            if !is_unused(in_use.as_ref(), &version, &old) {
                continue;
            }
            if let Some(file) = written_file(&old) {
                session.log(&format!(
                    "warning: kept the old release {}, because {file}; move what you need, and delete the directory",
                    old.display()
                ));
                continue;
            }
            match self.delete(&version, &old, &scratch) {
                Ok(()) => session.log(&format!("deleted the old release {}", old.display())),
                Err(error) => {
                    session.log(&format!("warning: cannot delete the old release {}: {error}", old.display()))
                }
            }
        }
        Ok(directory.display().to_string())
    }

    fn unpack(&self, session: &Session<'_>, input: impl Read, scratch: &Path) -> io::Result<()> {
        nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
        remove(scratch)?;
        fs::create_dir_all(scratch)?;
        // The archive may have files that must be left out.
        fs::set_permissions(scratch, Permissions::from_mode(0o700))?;
        let mut archive = tar::Archive::new(input.take(self.bytes));
        archive.set_mask(0o022);
        let unpacked = archive.unpack(scratch);
        let mut rest = archive.into_inner();
        unpacked.and_then(|()| io::copy(&mut rest, &mut io::sink()))?;
        if rest.limit() > 0 {
            return Err(io::Error::other("the upload was interrupted"));
        }
        for name in &self.new.left_out {
            if remove_within(scratch, name)? {
                session.log(&format!(
                    "left out {}, because `install` has read it with --env-file",
                    name.display()
                ));
            }
        }
        fs::set_permissions(scratch, Permissions::from_mode(0o755))?;
        Ok(rustix::fs::syncfs(File::open(scratch)?)?)
    }

    fn place(&mut self, scratch: &Path, directory: &Path) -> io::Result<()> {
        // Until the files are in place, the entry matches no archive.
        self.record.push(Copied { sha256: String::new(), ..self.new.clone() });
        self.save()?;
        match directory.symlink_metadata() {
            Ok(_) => renameat_with(CWD, scratch, CWD, directory, RenameFlags::EXCHANGE)?,
            Err(_) => fs::rename(scratch, directory)?,
        }
        File::open(directory.parent().unwrap_or(directory))?.sync_all()?;
        *self.record.last_mut().expect("it was just added") = self.new.clone();
        self.save()
    }

    fn delete(&mut self, version: &str, directory: &Path, scratch: &Path) -> io::Result<()> {
        if directory.symlink_metadata().is_ok() {
            require_no_mount(directory)?;
            fs::rename(directory, scratch)?;
        }
        self.record.retain(|it| it.pattern != self.new.pattern || it.version != version);
        self.save().and_then(|()| remove(scratch))
    }

    fn save(&self) -> io::Result<()> {
        let path = self.releases.layout.path(RECORDS).join("copied.json");
        write_file(&path, &serde_json::to_vec_pretty(&self.record)?, 0o644, None)
    }
}

/// Ends this process with SIGALRM if a read stalls. The next upload removes what it leaves.
struct Impatient<R>(R);

impl<R: Read> Read for Impatient<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        nix::unistd::alarm::set(SILENCE_MAX_S);
        let result = self.0.read(buffer);
        nix::unistd::alarm::cancel();
        result
    }
}

/// Removes the file `name` of a release, unless a link leads out of the release. Returns whether there was one.
fn remove_within(release: &Path, name: &Path) -> io::Result<bool> {
    let path = release.join(name);
    let Some(Ok(parent)) = path.parent().map(Path::canonicalize) else { return Ok(false) };
    if !parent.starts_with(release.canonicalize()?) || !path.symlink_metadata().is_ok_and(|it| it.is_file()) {
        return Ok(false);
    }
    fs::remove_file(path).map(|()| true)
}

/// Names a file that was written in a release after its upload, and so exists nowhere else. The uploaded files have the
/// directory's owner, and were changed before the directory was created.
fn written_file(release: &Path) -> Option<String> {
    /// Python, Rails, Next.js and others write to these directories in every release, and need nothing of that later.
    const CACHES: [&str; 5] = ["__pycache__", "tmp", ".next", "cache", ".cache"];
    let top = release.symlink_metadata().ok()?;
    let mut pending = vec![release.to_owned()];
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let Ok(found) = entry.metadata() else { continue };
            let is_later = matches!((found.modified(), top.created()), (Ok(changed), Ok(uploaded)) if changed > uploaded);
            if found.is_dir() && !CACHES.iter().any(|name| entry.file_name() == *name) {
                pending.push(entry.path());
            } else if found.is_file() && (is_later || found.uid() != top.uid()) {
                return Some(format!("{} was written after the upload", entry.path().display()));
            }
        }
    }
    None
}

fn remove(directory: &Path) -> io::Result<()> {
    match require_no_mount(directory).and_then(|()| fs::remove_dir_all(directory)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// The files of a mount are not the release's.
fn require_no_mount(directory: &Path) -> io::Result<()> {
    let (real, mounts) = (directory.canonicalize()?, fs::read_to_string("/proc/self/mounts")?);
    let mut points = mounts.lines().filter_map(|line| line.split(' ').nth(1));
    match points.find(|point| Path::new(&point.replace("\\040", " ")).starts_with(&real)) {
        Some(point) => Err(io::Error::other(format!("{point} is a mount point"))),
        None => Ok(()),
    }
}
