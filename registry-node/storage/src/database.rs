//! A node's database. With the sled log store, sled holds everything. With the journal log store, a journal holds the
//! log and the metadata, and sled holds the snapshots.
//!
//! The creation of a journal can be interrupted at any step:
//!
//! | `journal.new` | format marker in sled | `journal` | action at the next startup |
//! |---|---|---|---|
//! | absent or incomplete | absent | absent | create it again |
//! | complete | 3 | absent | rename it to `journal` |
//! | absent | 3 | present | read the journal |
//!
//! The marker in sled tells a journal that is lost from one that was never created.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use super::{
    FORMAT, StoreKind, defragment,
    disk::{Disk, Sled, Tree, invalid_data},
    journal::{Damage, Journal},
    pair::Pair,
    schema::{FORMAT_KEY, read_format, seal},
};

/// A database that only a newer binary can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the database has format {0}, but this binary supports only up to {FORMAT}: run the newer binary")]
pub struct Newer(pub u32);

/// The journal's directory within the database's.
pub const JOURNAL: &str = "journal";

const OPEN: &str = "a database is not used after an error";

/// sled, and the journal if the directory uses one.
pub struct Database {
    dir: PathBuf,
    journal: Option<Journal>,
    /// `None` only after a failed defragmentation.
    sled: Option<Sled>,
    /// Whether sled was written to since the last sync.
    unsynced: bool,
    /// Whether a key was removed from the journal since the last sync.
    removed: bool,
    /// Whether sled may have gained unused space since the last defragmentation.
    fragmented: bool,
}

impl Database {
    /// Opens or creates the database in `dir`. Returns [`io::ErrorKind::InvalidData`] if it is damaged. A database whose
    /// format marker names the sled log store gets no journal, whatever `kind` is.
    pub fn open(dir: &Path, kind: StoreKind, damage: Damage) -> io::Result<Self> {
        defragment::remove_copy(dir)?;
        let mut sled = Sled::open(dir)?;
        let format = read_format(&sled)?;
        if let Some(newer) = format.filter(|format| *format > FORMAT) {
            return Err(io::Error::other(Newer(newer)));
        }
        if let Some(older) = format.filter(|format| *format < StoreKind::Journal.format()) {
            return Err(invalid_data(format!("the format marker is {older}, which no release has written")));
        }
        let journal = match kind == StoreKind::Sled || format == Some(StoreKind::Sled.format()) {
            true => None,
            false => Some(open_journal(dir, &mut sled, format.is_some(), damage)?),
        };
        Ok(Self {
            dir: dir.into(),
            journal,
            sled: Some(sled),
            unsynced: false,
            removed: false,
            fragmented: true,
        })
    }

    /// The log store of this database.
    pub fn kind(&self) -> StoreKind {
        if self.journal.is_some() { StoreKind::Journal } else { StoreKind::Sled }
    }

    /// The part of the database that holds `tree`.
    fn part(&self, tree: Tree) -> &dyn Disk {
        match &self.journal {
            Some(journal) if tree != Tree::Snapshot => journal,
            _ => self.sled.as_ref().expect(OPEN),
        }
    }
}

/// Opens the journal, after creating it unless sled has the format marker.
fn open_journal(dir: &Path, sled: &mut Sled, is_marked: bool, damage: Damage) -> io::Result<Journal> {
    let (journal, unfinished) = (dir.join(JOURNAL), dir.join("journal.new"));
    if !journal.try_exists()? {
        if !is_marked {
            create_journal(sled, &unfinished)?;
        }
        fs::rename(unfinished, &journal).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => invalid_data("the journal is missing".into()),
            _ => error,
        })?;
        File::open(dir)?.sync_all()?;
    } else if !is_marked && damage == Damage::Refused {
        return Err(invalid_data("the journal exists, but sled has lost its data".into()));
    }
    Journal::open(&journal, damage)
}

/// Creates an empty journal. Writing the format marker commits it.
fn create_journal(sled: &mut Sled, unfinished: &Path) -> io::Result<()> {
    if unfinished.try_exists()? {
        fs::remove_dir_all(unfinished)?;
    }
    Journal::open(unfinished, Damage::Refused)?.sync()?;
    sled.put(Tree::Meta, FORMAT_KEY, &seal(&StoreKind::Journal.format()))?;
    sled.sync()
}

impl Disk for Database {
    fn put(&mut self, tree: Tree, key: &[u8], value: &[u8]) -> io::Result<()> {
        match &mut self.journal {
            Some(journal) if tree != Tree::Snapshot => journal.put(tree, key, value),
            _ => {
                self.unsynced = true;
                self.sled.as_mut().expect(OPEN).put(tree, key, value)
            }
        }
    }

    fn remove(&mut self, tree: Tree, key: &[u8]) -> io::Result<()> {
        match &mut self.journal {
            Some(journal) if tree != Tree::Snapshot => {
                self.removed = true;
                journal.remove(tree, key)
            }
            _ => {
                self.unsynced = true;
                self.fragmented = true;
                self.sled.as_mut().expect(OPEN).remove(tree, key)
            }
        }
    }

    fn get(&self, tree: Tree, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.part(tree).get(tree, key)
    }

    fn scan(&self, tree: Tree, prefix: &[u8]) -> Box<dyn Iterator<Item = io::Result<Pair>> + '_> {
        self.part(tree).scan(tree, prefix)
    }

    /// Syncs sled first, because the journal holds the pointer to its snapshot chunks. Deletes the journal segments that
    /// a purge has emptied right away, because on a full disk there may be no next write.
    fn sync(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.unsynced) {
            self.sled.as_mut().expect(OPEN).sync()?;
        }
        let Some(journal) = &mut self.journal else { return Ok(()) };
        journal.sync()?;
        if std::mem::take(&mut self.removed) { journal.delete_old_segments() } else { Ok(()) }
    }

    fn defragment(&mut self, live: u64, free: u64) -> io::Result<()> {
        if self.journal.is_none() && self.fragmented && defragment::is_worthwhile(&self.dir, live, free)? {
            self.fragmented = false;
            self.sled = Some(defragment::defragment(self.sled.take().expect(OPEN), &self.dir)?);
        }
        Ok(())
    }
}
