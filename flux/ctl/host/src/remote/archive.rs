//! Packs a release. Owners are left out, and symbolic links stay links.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use ring::digest::{Context, SHA256};
use tar::{Builder, EntryType, Header};

use super::protocol::Archive;

pub(crate) const BYTES_MAX: u64 = 16 << 30;

/// An archive in a temporary file that has no name.
pub(crate) struct Packed {
    pub file: File,
    pub archive: Archive,
    /// The files and directories that only their owner or group can read.
    pub private: Vec<PathBuf>,
    /// The excluded files that the directory has.
    pub left_out: Vec<PathBuf>,
}

struct Packer<'a> {
    root: &'a Path,
    /// The device and the inode of each file that is left out.
    excluded: Vec<(u64, u64)>,
    builder: Builder<BufWriter<File>>,
    digest: Context,
    private: Vec<PathBuf>,
    left_out: Vec<PathBuf>,
    bytes: u64,
}

/// Packs `directory` without its `.git` and the `excluded` files. It blocks.
pub(crate) fn pack(directory: &Path, excluded: &[PathBuf]) -> io::Result<Packed> {
    let mut packer = Packer {
        root: directory,
        excluded: excluded
            .iter()
            .filter_map(|path| fs::metadata(path).ok())
            .map(|it| (it.dev(), it.ino()))
            .collect(),
        builder: Builder::new(BufWriter::new(tempfile::tempfile()?)),
        digest: Context::new(&SHA256),
        private: Vec::new(),
        left_out: Vec::new(),
        bytes: 0,
    };
    let mut pending = packer.children(Path::new(""))?;
    pending.retain(|name| name != Path::new(".git"));
    if pending.is_empty() {
        return Err(io::Error::other("it is empty"));
    }
    while let Some(name) = pending.pop() {
        let below = packer
            .add(&name)
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", name.display())))?;
        pending.extend(below);
    }
    let mut file = packer.builder.into_inner()?.into_inner()?;
    let archive = Archive { bytes: file.stream_position()?, sha256: hex::encode(packer.digest.finish()) };
    file.rewind()?;
    Ok(Packed { file, archive, private: packer.private, left_out: packer.left_out })
}

impl Packer<'_> {
    /// Returns the paths in a directory, with the first name last.
    fn children(&self, name: &Path) -> io::Result<Vec<PathBuf>> {
        let entries = fs::read_dir(self.root.join(name))?.map(|entry| Ok(name.join(entry?.file_name())));
        let mut names = entries.collect::<io::Result<Vec<_>>>()?;
        names.sort_by(|a, b| b.cmp(a));
        Ok(names)
    }

    /// Adds one entry, and returns the paths in it.
    fn add(&mut self, name: &Path) -> io::Result<Vec<PathBuf>> {
        let (path, mut header) = (self.root.join(name), Header::new_gnu());
        let found = path.symlink_metadata()?;
        let (kind, mode) = match found.file_type() {
            _ if self.excluded.contains(&(found.dev(), found.ino())) => {
                self.left_out.push(name.to_owned());
                return Ok(Vec::new());
            }
            kind if kind.is_dir() => (EntryType::Directory, found.mode() & 0o755 | 0o700),
            kind if kind.is_symlink() => (EntryType::Symlink, 0o777),
            kind if kind.is_file() => (EntryType::Regular, found.mode() & 0o755),
            // A socket or a pipe is of no use on another machine.
            _ => return Ok(Vec::new()),
        };
        let size = if found.is_file() { found.len() } else { 0 };
        self.bytes += size + 512;
        if self.bytes > BYTES_MAX {
            return Err(io::Error::other("the release exceeds the limit of 16 GiB"));
        }
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_size(size);
        header.set_mtime(found.mtime().try_into().unwrap_or(0));
        header.set_uid(0);
        header.set_gid(0);
        self.digest.update(format!("{name:?} {kind:?} {mode} {size}\n").as_bytes());
        if found.is_dir() {
            self.private.extend((mode & 0o001 == 0).then(|| name.to_owned()));
            self.builder.append_data(&mut header, name, io::empty())?;
            return self.children(name);
        } else if found.is_symlink() {
            let target = fs::read_link(&path)?;
            self.digest.update(format!("{target:?}\n").as_bytes());
            self.builder.append_link(&mut header, name, target)?;
        } else {
            self.private.extend((mode & 0o004 == 0).then(|| name.to_owned()));
            let mut contents = Hashed { from: File::open(&path)?.take(size), digest: &mut self.digest };
            self.builder.append_data(&mut header, name, &mut contents)?;
            if contents.from.limit() > 0 {
                return Err(io::Error::other("it has changed while it was read"));
            }
        }
        Ok(Vec::new())
    }
}

struct Hashed<'a> {
    from: io::Take<File>,
    digest: &'a mut Context,
}

impl Read for Hashed<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.from.read(buffer).inspect(|count| self.digest.update(&buffer[..*count]))
    }
}
