//! A node's database: a journal for the log and the marks, which are written and synced all the time, and sled for the
//! snapshots.
//!
//! Up to format 2 sled held all of it. Such a database is taken over when it is opened, in steps that may be
//! interrupted anywhere:
//!
//! | `journal.new` | sled's format mark | `journal` | the next opening |
//! |---|---|---|---|
//! | perhaps, not whole | older, or none | – | begins anew with what sled holds |
//! | whole | 3 | – | gives it its name |
//! | – | 3 | there | reads it |
//!
//! The mark stays in sled: it is what an older program looks for, and refuses.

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

/// A database that only a newer program can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it has format {0}, and this program knows {FORMAT}: use the newer program")]
pub struct Newer(pub u32);

/// The journal and sled.
pub struct Database {
    journal: Journal,
    sled: Sled,
    /// Whether sled was written to since the last sync.
    unsynced: bool,
    /// Whether something was removed from the journal since.
    removed: bool,
}

impl Database {
    /// Opens or creates the database in `dir`. [`io::ErrorKind::InvalidData`] says that it is damaged.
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
                io::ErrorKind::NotFound => invalid_data("its journal is missing".into()),
                _ => error,
            })?;
            File::open(dir)?.sync_all()?;
        } else if format != Some(FORMAT) && damage == Damage::Refused {
            return Err(invalid_data("sled has lost what it held beside the journal".into()));
        }
        Ok(Self { journal: Journal::open(&journal, damage)?, sled, unsynced: false, removed: false })
    }
}

/// Copies the log and the marks out of sled. Once the format mark says so, the copy counts.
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
    /// Drops what the journal has taken over.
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
            // What was taken over has been found whole.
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

    /// Chunks first: the pointer to them lies in the journal. What a purge leaves empty goes now: on a full disk there may
    /// be no next write.
    fn sync(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.unsynced) {
            self.sled.sync()?;
        }
        self.journal.sync()?;
        if std::mem::take(&mut self.removed) { self.journal.delete_old_segments() } else { Ok(()) }
    }
}
