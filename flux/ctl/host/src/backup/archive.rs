//! The file of a backup: a tar archive, encrypted in the age format. It has `manifest.json`, then the host's files below
//! `files/`, and on a node `registry.snapshot`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::path::{Component, Path};

use age::x25519::{Identity, Recipient};
use age::{DecryptError, Decryptor, Encryptor};
use flux_session::CliError;
use serde::{Deserialize, Serialize};

use crate::config::record::{NODE, Record};
use crate::config::shared::Shared;
use crate::service::restore::SavedService;

pub(super) const FORMAT: u64 = 1;

/// The limits of the host's files, which are held in memory.
pub(super) const FILES_MAX: usize = 10_000;
pub(super) const FILES_BYTES_MAX: u64 = 16 << 20;
const MANIFEST_BYTES_MAX: u64 = 16 << 20;
/// The limit of the age header, which has room for 600 public keys. The library would read a header of any size.
const HEADER_BYTES_MAX: u64 = 64 << 10;

const MANIFEST: &str = "manifest.json";
const FILES: &str = "files/";
const SNAPSHOT: &str = "registry.snapshot";

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Manifest {
    pub format: u64,
    pub created_at_ms: u64,
    /// `/`, or the directory of `--root` with a final slash.
    pub root: String,
    pub host: Record,
    pub shared: Option<Shared>,
    pub services: Vec<SavedService>,
    /// By the path below the root.
    pub files: BTreeMap<String, Access>,
    /// What the backup should have and lacks, each with the reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub omissions: Vec<String>,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Access {
    pub mode: u32,
    /// The server's user that owns the file, or else root.
    pub user: Option<String>,
}

pub(super) struct Archive {
    pub manifest: Manifest,
    /// It has the keys of the manifest's `files`.
    pub contents: BTreeMap<String, Vec<u8>>,
    pub snapshot: Option<File>,
}

impl Archive {
    /// Returns an unnamed file, positioned at its start.
    pub fn encrypt(self, recipients: &[Recipient]) -> io::Result<File> {
        let encryptor = Encryptor::with_recipients(recipients.iter().map(|one| one as &dyn age::Recipient));
        let encryptor = encryptor.map_err(|_| io::Error::other("the public keys are unusable"))?;
        let mut builder = tar::Builder::new(encryptor.wrap_output(tempfile::tempfile()?)?);
        let mut add = |name: &str, size: u64, data: &mut dyn Read| {
            let mut header = tar::Header::new_gnu();
            header.set_size(size);
            header.set_mode(0o600);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(self.manifest.created_at_ms / 1000);
            builder.append_data(&mut header, name, data)
        };
        let manifest = serde_json::to_vec_pretty(&self.manifest)?;
        add(MANIFEST, manifest.len() as u64, &mut manifest.as_slice())?;
        for (path, bytes) in &self.contents {
            add(&format!("{FILES}{path}"), bytes.len() as u64, &mut bytes.as_slice())?;
        }
        if let Some(mut snapshot) = self.snapshot.as_ref() {
            snapshot.rewind()?;
            add(SNAPSHOT, snapshot.metadata()?.len(), &mut snapshot)?;
        }
        let mut file = builder.into_inner()?.finish()?;
        file.rewind()?;
        Ok(file)
    }

    /// Decrypts and verifies all of the file at `path`, which may be a pipe.
    pub fn open(path: &Path, keys: &[Identity]) -> Result<Archive, CliError> {
        let refused = |flaw: &str, hint: &str| CliError::Refused {
            what: format!("{} {flaw}", path.display()),
            hint: format!("nothing was changed; {hint}"),
        };
        let damaged = || refused("is truncated or altered", "copy it again, or restore an older backup");
        let newer =
            || refused("has a newer format than this registryctl reads", "install the release that made it");
        let mut input = flux_input::file::open(path).map_err(|error| unreadable(path, &error))?;
        let decrypted = read_header(&mut input)
            .and_then(|start| Decryptor::new_buffered(BufReader::new(io::Cursor::new(start).chain(input))))
            .and_then(|it| it.decrypt(keys.iter().map(|one| one as &dyn age::Identity)));
        let reader = decrypted.map_err(|error| match error {
            DecryptError::NoMatchingKeys => refused(
                "was not encrypted for this --backup-key",
                "give the backup.key of the cluster that made it, or for a copy from `backup reencrypt`, the key beside it",
            ),
            DecryptError::UnknownFormat => newer(),
            DecryptError::InvalidHeader => refused(
                "does not come from `registryctl backup`, or its start is altered",
                "for a file of `snapshot save`, use `registryctl snapshot restore`",
            ),
            DecryptError::Io(error) if error.raw_os_error().is_some() => unreadable(path, &error),
            _ => damaged(),
        })?;
        let spool = tempfile::tempfile().map_err(no_room)?;
        Archive::read(reader, spool).map_err(|error| match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => {
                no_room(error)
            }
            _ if error.raw_os_error().is_some() => unreadable(path, &error),
            io::ErrorKind::Unsupported => newer(),
            _ => damaged(),
        })
    }

    fn read(reader: impl Read, mut spool: File) -> io::Result<Archive> {
        let invalid = || io::Error::from(io::ErrorKind::InvalidData);
        let mut archive = tar::Archive::new(reader);
        let (mut manifest, mut contents, mut room, mut has_snapshot) =
            (None, BTreeMap::new(), FILES_BYTES_MAX, false);
        for entry in archive.entries()? {
            let mut entry = entry?;
            let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            if name == MANIFEST {
                manifest = Some(read_manifest(entry)?);
            } else if name == SNAPSHOT {
                io::copy(&mut entry, &mut spool)?;
                has_snapshot = true;
            } else if !entry.header().entry_type().is_dir() {
                let path =
                    name.strip_prefix(FILES).filter(|path| is_below_root(path) && contents.len() < FILES_MAX);
                room = room.checked_sub(entry.size()).ok_or_else(invalid)?;
                let mut bytes = Vec::new();
                entry.read_to_end(&mut bytes)?;
                contents.insert(path.ok_or_else(invalid)?.to_owned(), bytes);
            }
        }
        // Only the last chunk proves that the file is whole.
        io::copy(&mut archive.into_inner(), &mut io::sink())?;
        let manifest = manifest.ok_or_else(invalid)?;
        let may_lack_snapshot = !has_snapshot && !manifest.omissions.is_empty();
        let has_right_parts = manifest.host.has(NODE) == has_snapshot || may_lack_snapshot;
        if !manifest.files.keys().eq(contents.keys()) || !has_right_parts {
            return Err(invalid());
        }
        spool.rewind()?;
        Ok(Archive { manifest, contents, snapshot: has_snapshot.then_some(spool) })
    }

    pub fn text(&self, path: &str) -> Option<String> {
        self.contents.get(path).map(|bytes| flux_input::file::text_lossy(bytes))
    }
}

/// Reads the start of `input`, and fails unless the header or the input ends within it.
fn read_header(input: impl Read) -> Result<Vec<u8>, DecryptError> {
    let mut start = Vec::new();
    input.take(HEADER_BYTES_MAX).read_to_end(&mut start).map_err(DecryptError::Io)?;
    let is_last_line = |line: &[u8]| line.starts_with(b"--- ") && line.ends_with(b"\n");
    let has_end = start.split_inclusive(|byte| *byte == b'\n').any(is_last_line);
    if has_end || (start.len() as u64) < HEADER_BYTES_MAX {
        Ok(start)
    } else {
        Err(DecryptError::InvalidHeader)
    }
}

fn read_manifest(entry: impl Read) -> io::Result<Manifest> {
    let value: serde_json::Value = serde_json::from_reader(BufReader::new(entry.take(MANIFEST_BYTES_MAX)))?;
    if value["format"].as_u64().is_some_and(|format| format > FORMAT) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    Ok(serde_json::from_value(value)?)
}

fn is_below_root(path: &str) -> bool {
    !path.is_empty() && Path::new(path).components().all(|part| matches!(part, Component::Normal(_)))
}

pub(super) fn unreadable(path: &Path, error: &io::Error) -> CliError {
    let what = format!("cannot read {}: {error}", path.display());
    match error.kind() {
        io::ErrorKind::NotFound => CliError::NotFound { what, hint: String::new() },
        _ => CliError::Other(what),
    }
}

/// Describes the failure of an unnamed file.
pub(super) fn no_room(error: io::Error) -> CliError {
    let directory = std::env::temp_dir();
    CliError::Other(format!(
        "cannot write a temporary file in {}: {error}; free some space, or set TMPDIR",
        directory.display()
    ))
}
