//! A verified backup that can be read several times.

use std::io::{self, Read, Seek, Write};
use std::iter;
use std::os::unix::fs::FileExt;
use std::path::Path;

use flux_client::tables::Table;
use flux_session::CliError;
use flux_session::files::out_file::blocking;
use proto::backup::{self, Extras, Part, Reader, Summary};
use proto::registry::v1 as wire;
use tempfile::SpooledTempFile;

/// The size from which the contents of a pipe move from memory to an unnamed temporary file.
const SPOOL_BYTES: usize = 8 << 20;

trait Source: Read + Seek + Send {}

impl<T: Read + Seek + Send> Source for T {}

/// A backup of the registry that has been verified.
pub struct BackupFile {
    /// The name of the file in messages.
    pub name: String,
    /// What the verification has found.
    pub summary: Summary,
    /// The settings, the tokens and the names of the tables. It has no rows.
    pub extras: Extras,
    source: Box<dyn Source>,
}

impl BackupFile {
    /// Verifies all of the backup at `path`, which may be a pipe.
    pub async fn open(path: &Path) -> Result<BackupFile, CliError> {
        let (path, name) = (path.to_owned(), path.display().to_string());
        blocking(move || match flux_input::file::open(&path) {
            Ok(input) if is_host_backup(&input) => Err(CliError::Refused {
                what: format!("{name} is the encrypted backup of a host, not a snapshot"),
                hint: "unpack its registry.snapshot with `age -d -i backup.key FILE | tar -x registry.snapshot`; Debian's \
                       package `age` has that program"
                    .to_owned(),
            }),
            Ok(input) => BackupFile::verify(&name, input),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(CliError::NotFound {
                what: format!("{name}: {error}"),
                hint: "create a backup with `registryctl snapshot save FILE`".to_owned(),
            }),
            Err(error) => Err(unusable(&name, backup::Error::Io(error))),
        })
        .await
    }

    /// Reads all of `input`, and fails if it is not a usable backup.
    pub fn verify(name: &str, input: std::fs::File) -> Result<BackupFile, CliError> {
        BackupFile::read(name, input).map_err(|error| unusable(name, error))
    }

    fn read(name: &str, mut input: std::fs::File) -> Result<BackupFile, backup::Error> {
        let is_file = input.metadata().is_ok_and(|metadata| metadata.is_file());
        let ((summary, extras), source): (_, Box<dyn Source>) =
            if is_file && input.stream_position().is_ok_and(|at| at == 0) {
                (Reader::open(&mut input)?.finish()?, Box::new(input))
            } else {
                let mut tee = Tee { input, copy: spool() };
                (Reader::open(&mut tee)?.finish()?, Box::new(tee.copy))
            };
        Ok(BackupFile { name: name.to_owned(), summary, extras, source })
    }

    /// Returns whether the backup has rows of `table`.
    pub fn has(&self, table: Table) -> bool {
        self.has_named(table.as_str())
    }

    /// Returns whether the backup has the table with this name.
    pub fn has_named(&self, table: &str) -> bool {
        self.extras.tables.iter().any(|saved| saved.table == table)
    }

    /// Iterates over the frames of rows and of instances.
    pub fn parts(&mut self) -> Result<impl Iterator<Item = Result<Part, CliError>>, CliError> {
        let (name, source) = (&self.name, &mut self.source);
        source.rewind().map_err(|error| unusable(name, backup::Error::Io(error)))?;
        let mut reader = Reader::open(source).map_err(|error| unusable(name, error))?;
        if *reader.head() != self.summary.head {
            return Err(CliError::Other(format!("{name} has changed since it was verified")));
        }
        Ok(iter::from_fn(move || reader.next_part().map_err(|error| unusable(name, error)).transpose()))
    }

    /// Reads the saved rows of `table`.
    pub fn rows(
        &mut self,
        table: Table,
    ) -> Result<impl Iterator<Item = Result<wire::TableRow, CliError>>, CliError> {
        self.rows_named(table.as_str())
    }

    /// Reads the saved rows of the table with this name.
    pub fn rows_named(
        &mut self,
        table: &'static str,
    ) -> Result<impl Iterator<Item = Result<wire::TableRow, CliError>>, CliError> {
        Ok(self.parts()?.flat_map(move |part| match part {
            Ok(Part::Rows(saved)) if saved.table == table => saved.rows.into_iter().map(Ok).collect(),
            Ok(_) => Vec::new(),
            Err(error) => vec![Err(error)],
        }))
    }

    /// Reads the saved instances.
    pub fn instances(&mut self) -> Result<impl Iterator<Item = Result<wire::Instance, CliError>>, CliError> {
        Ok(self.parts()?.flat_map(|part| match part {
            Ok(Part::Instances(instances)) => instances.into_iter().map(Ok).collect(),
            Ok(_) => Vec::new(),
            Err(error) => vec![Err(error)],
        }))
    }
}

/// Returns a place for a backup that comes from a pipe, or goes to one.
pub(super) fn spool() -> SpooledTempFile {
    SpooledTempFile::new(SPOOL_BYTES)
}

/// Adds the remedy to an error of a [`spool`].
pub(super) fn spool_error(error: io::Error) -> io::Error {
    let dir = std::env::temp_dir();
    io::Error::other(format!(
        "cannot keep a temporary copy in {}: {error}; use a file instead of a pipe, or set TMPDIR",
        dir.display()
    ))
}

/// Keeps a copy of what it reads.
struct Tee {
    input: std::fs::File,
    copy: SpooledTempFile,
}

impl Read for Tee {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.copy.write_all(&buffer[..count]).map_err(spool_error)?;
        Ok(count)
    }
}

/// Returns false for a pipe, which cannot be read at an offset.
fn is_host_backup(file: &std::fs::File) -> bool {
    const SIGNATURE: &[u8] = b"age-encryption.org/";
    let mut start = [0; SIGNATURE.len()];
    file.read_exact_at(&mut start, 0).is_ok() && start == SIGNATURE
}

fn unusable(name: &str, error: backup::Error) -> CliError {
    match error {
        backup::Error::Io(error) => CliError::Other(format!("{name}: {error}")),
        damaged => CliError::Refused {
            what: format!("{name}: {damaged}"),
            hint: "the file is unusable; take a new backup or restore an older one".to_owned(),
        },
    }
}
