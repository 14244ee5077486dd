//! The file system backend: a node's directory with the database, the manifest and any damaged databases.

use std::{
    ffi::OsString,
    fs::{self, File, TryLockError},
    io::{self, Write},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use failpoints::Bug;

use super::{
    Error, StoreKind,
    database::Database,
    disk::{Backend, in_use, inject_io_error, make_private},
    journal::Damage,
    manifest::Manifest,
};

/// The name of the database's directory.
pub const DATABASE: &str = "sled";
/// The file name of the manifest.
pub const MANIFEST_FILE: &str = "sidecar";
/// The ballast's name in the node's directory.
pub const BALLAST: &str = "ballast";
const LOCK_FILE: &str = "lock";

/// A node's directory: `sled/`, the manifest `sidecar`, `sled.damaged-N/`, and a `lock` that a running node holds.
pub struct Directory {
    dir: PathBuf,
    kind: StoreKind,
    manifest: Option<File>,
    _lock: File,
}

impl Directory {
    /// Creates the directory if necessary and locks it against other processes. `requested` selects the log store of a
    /// new directory, and must match that of an existing one.
    pub fn open(dir: &Path, requested: Option<StoreKind>) -> Result<Self, Error> {
        let io = |source| Error::Io { dir: dir.into(), source };
        let directory = Self::lock(dir).map_err(io)?;
        let kind = match (directory.recorded_kind().map_err(io)?, requested) {
            (Some(recorded), Some(requested)) if recorded != requested => {
                return Err(Error::OtherLogStore { dir: dir.into(), recorded, requested });
            }
            (Some(kind), _) | (None, Some(kind)) => kind,
            (None, None) => StoreKind::default(),
        };
        Ok(Self { kind, ..directory })
    }

    /// The log store that the manifest names. Recovery reports a manifest that is missing or unreadable.
    fn recorded_kind(&self) -> io::Result<Option<StoreKind>> {
        Ok(self.read_manifest()?.and_then(|bytes| Manifest::read(&bytes).ok()).map(|manifest| manifest.kind))
    }

    fn lock(dir: &Path) -> io::Result<Self> {
        create_dir(dir)?;
        let lock = File::options().create(true).append(true).open(dir.join(LOCK_FILE))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => in_use(),
            TryLockError::Error(error) => error,
        })?;
        let manifest = match File::options().read(true).write(true).open(dir.join(MANIFEST_FILE)) {
            Ok(file) => Some(file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        Ok(Self { dir: dir.into(), kind: StoreKind::default(), manifest, _lock: lock })
    }

    fn damaged_path(&self, number: u32) -> PathBuf {
        self.dir.join(format!("{DATABASE}.damaged-{number}"))
    }

    fn manifest(&self) -> io::Result<&File> {
        self.manifest.as_ref().ok_or_else(|| io::Error::other("the manifest does not exist"))
    }

    fn sync_names(&self) -> io::Result<()> {
        inject_io_error(File::open(&self.dir)?.sync_all())
    }
}

impl Backend for Directory {
    type Disk = Database;

    fn kind(&self) -> StoreKind {
        self.kind
    }

    fn has_database(&self) -> io::Result<bool> {
        match fs::read_dir(self.dir.join(DATABASE)) {
            Ok(mut entries) => Ok(entries.next().transpose()?.is_some()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn open(&mut self) -> io::Result<Database> {
        Database::open(&self.dir.join(DATABASE), self.kind, Damage::Refused)
    }

    fn discard(&mut self) -> io::Result<()> {
        if self.has_database()? {
            fs::remove_dir_all(self.dir.join(DATABASE))?;
        }
        self.sync_names()
    }

    fn is_aside(&self, number: u32) -> io::Result<bool> {
        self.damaged_path(number).try_exists()
    }

    fn set_aside(&mut self, number: u32) -> io::Result<()> {
        match fs::rename(self.dir.join(DATABASE), self.damaged_path(number)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => self.sync_names(),
        }
    }

    fn read_manifest(&self) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.dir.join(MANIFEST_FILE)) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn create_manifest(&mut self, bytes: &[u8]) -> io::Result<()> {
        let (unfinished, path) = (self.dir.join("sidecar.new"), self.dir.join(MANIFEST_FILE));
        let file = File::options().create(true).truncate(true).read(true).write(true).open(&unfinished);
        let mut file = inject_io_error(file)?;
        inject_io_error(file.write_all(bytes))?;
        inject_io_error(file.sync_all())?;
        inject_io_error(fs::rename(&unfinished, &path))?;
        self.sync_names()?;
        self.manifest = Some(file);
        Ok(())
    }

    fn write_manifest(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        inject_io_error(self.manifest()?.write_all_at(bytes, offset))
    }

    fn sync_manifest(&mut self) -> io::Result<()> {
        if failpoints::is(Bug::SkipFdatasync) {
            return Ok(());
        }
        inject_io_error(self.manifest()?.sync_data())
    }
}

/// Creates a node's directory if necessary and syncs its parent. A directory lost in a power failure would look like a
/// wiped one. Only the node's user may enter it, unless it also has the files of other programs.
pub(super) fn create_dir(dir: &Path) -> io::Result<()> {
    if !dir.is_dir() {
        fs::create_dir_all(dir)?;
        let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(parent.unwrap_or(Path::new(".")))?.sync_all()?;
    }
    let names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    let own = [DATABASE, MANIFEST_FILE, LOCK_FILE, BALLAST, "lost+found"];
    let is_own =
        |name: &OsString| Path::new(name).file_stem().is_some_and(|stem| own.iter().any(|own| stem == *own));
    if names.iter().all(is_own) {
        make_private(dir)?;
    }
    Ok(())
}
