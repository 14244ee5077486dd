//! A node's database: a journal for the log and the metadata, which are written and synced constantly, and sled for the
//! snapshots.
//!
//! Up to format 2, sled held everything. Such a database is migrated when it is opened. The migration can be
//! interrupted at any step:
//!
//! | `journal.new` | format marker in sled | `journal` | action at the next startup |
//! |---|---|---|---|
//! | absent or incomplete | older or absent | absent | restart the copy from sled |
//! | complete | 3 | absent | rename it to `journal` |
//! | absent | 3 | present | read the journal |
//!
//! The format marker stays in sled, because an older binary reads it there and then refuses the directory.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use super::{
    FORMAT,
    disk::{Disk, Pair, Sled, Tree, invalid_data},
    journal::{Damage, Journal},
    schema::{FORMAT_KEY, read_format, seal},
};

/// A database that only a newer binary can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the database has format {0}, but this binary supports only up to {FORMAT}: run the newer binary")]
pub struct Newer(pub u32);

/// The journal and sled.
pub struct Database {
    journal: Journal,
    sled: Sled,
    /// Whether sled was written to since the last sync.
    unsynced: bool,
    /// Whether a key was removed from the journal since the last sync.
    removed: bool,
}

impl Database {
    /// Opens or creates the database in `dir`. Returns [`io::ErrorKind::InvalidData`] if it is damaged.
    pub fn open(dir: &Path, damage: Damage) -> io::Result<Self> {
        let mut sled = Sled::open(dir)?;
        let format = read_format(&sled)?;
        if let Some(newer) = format.filter(|format| *format > FORMAT) {
            return Err(io::Error::other(Newer(newer)));
        }
        let (journal, unfinished) = (dir.join("journal"), dir.join("journal.new"));
        if !journal.try_exists()? {
            if format != Some(FORMAT) {
                migrate(&mut sled, &unfinished)?;
            }
            fs::rename(unfinished, &journal).map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => invalid_data("the journal is missing".into()),
                _ => error,
            })?;
            File::open(dir)?.sync_all()?;
        } else if format != Some(FORMAT) && damage == Damage::Refused {
            return Err(invalid_data("the journal exists, but sled has lost its data".into()));
        }
        Ok(Self { journal: Journal::open(&journal, damage)?, sled, unsynced: false, removed: false })
    }
}

/// Copies the log and the metadata from sled to a new journal. Updating the format marker commits the copy.
fn migrate(sled: &mut Sled, unfinished: &Path) -> io::Result<()> {
    if unfinished.try_exists()? {
        fs::remove_dir_all(unfinished)?;
    }
    let mut journal = Journal::open(unfinished, Damage::Refused)?;
    for tree in [Tree::Log, Tree::Meta] {
        for pair in sled.scan(tree, &[]) {
            let (key, value) = pair?;
            journal.put(tree, &key, &value)?;
        }
    }
    journal.sync()?;
    sled.put(Tree::Meta, FORMAT_KEY, &seal(&FORMAT))?;
    sled.sync()
}

impl Database {
    /// Removes the migrated keys from sled.
    fn clear_sled(&mut self) -> io::Result<()> {
        for tree in [Tree::Log, Tree::Meta] {
            let keys: io::Result<Vec<_>> = self.sled.scan(tree, &[]).map(|pair| Ok(pair?.0)).collect();
            for key in keys?.iter().filter(|key| *key != FORMAT_KEY) {
                self.unsynced = true;
                self.sled.remove(tree, key)?;
            }
        }
        Ok(())
    }
}

impl Disk for Database {
    fn put(&mut self, tree: Tree, key: &[u8], value: &[u8]) -> io::Result<()> {
        if tree == Tree::Snapshot {
            self.unsynced = true;
            return self.sled.put(tree, key, value);
        }
        if key == FORMAT_KEY {
            // The migrated data has been verified, so sled's copy is no longer needed.
            self.clear_sled()?;
        }
        self.journal.put(tree, key, value)
    }

    fn remove(&mut self, tree: Tree, key: &[u8]) -> io::Result<()> {
        match tree {
            Tree::Snapshot => {
                self.unsynced = true;
                self.sled.remove(tree, key)
            }
            Tree::Log | Tree::Meta => {
                self.removed = true;
                self.journal.remove(tree, key)
            }
        }
    }

    fn get(&self, tree: Tree, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        match tree {
            Tree::Snapshot => self.sled.get(tree, key),
            Tree::Log | Tree::Meta => self.journal.get(tree, key),
        }
    }

    fn scan(&self, tree: Tree, prefix: &[u8]) -> Box<dyn Iterator<Item = io::Result<Pair>> + '_> {
        match tree {
            Tree::Snapshot => self.sled.scan(tree, prefix),
            Tree::Log | Tree::Meta => self.journal.scan(tree, prefix),
        }
    }

    /// Syncs snapshot chunks first, because the journal holds the pointer to them. Deletes the segments that a purge
    /// has emptied right away, because on a full disk there may be no next write.
    fn sync(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.unsynced) {
            self.sled.sync()?;
        }
        self.journal.sync()?;
        if std::mem::take(&mut self.removed) { self.journal.delete_old_segments() } else { Ok(()) }
    }
}
