//! The choice of a directory's log store, and the behaviour that is specific to sled.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;

use super::{append, entry, open, open_here, run};
use crate::{
    Disk, Error, NoMetrics, Purged, Recovered, Slot, Snapshot, Space, Store, StoreKind, Tree, await_release,
    inspect_dir, memory::Memory,
};

fn open_dir(dir: &Path, kind: Option<StoreKind>) -> Result<(Store, Recovered), Error> {
    Store::open_as(dir, kind, &|_| Ok(()), Arc::new(NoMetrics), |error| panic!("{error}"))
}

fn close(store: Store, dir: &Path) {
    drop(store);
    await_release(dir).expect("closed");
}

/// Every file below `dir`, with its contents.
fn files(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("readable") {
        let path = entry.expect("readable").path();
        match path.is_dir() {
            true => found.extend(files(&path)),
            false => found.push((path.clone(), fs::read(path).expect("readable"))),
        }
    }
    found.sort();
    found
}

/// Writes the store of a node that has other voters, with entries 0 to 9.
fn write(dir: &Path, kind: Option<StoreKind>) {
    let (store, _) = open_dir(dir, kind).expect("created");
    run(async {
        store.alone(false).await.expect("queued");
        store.put(Slot::Identity, b"us".to_vec()).await.expect("stored");
        append(&store, 0..10).await.expect("appended");
    });
    close(store, dir);
}

#[test]
fn new_directory_uses_sled_by_default() {
    let dir = tempfile::tempdir().expect("tempdir");
    write(dir.path(), None);
    assert!(!dir.path().join("sled/journal").exists());
    let found = inspect_dir(dir.path()).expect("readable");
    assert_eq!((found.log_store, found.format, found.entries.len()), (Some(StoreKind::Sled), Some(4), 10));
}

#[test]
fn directory_keeps_its_log_store() {
    for (kind, other) in [(StoreKind::Sled, StoreKind::Journal), (StoreKind::Journal, StoreKind::Sled)] {
        let dir = tempfile::tempdir().expect("tempdir");
        let dir = dir.path();
        write(dir, Some(kind));
        let before = files(dir);
        let error = open_dir(dir, Some(other)).expect_err("the other store").to_string();
        assert!(error.contains(&format!("--log-store is {other}, but")), "{error}");
        assert!(error.contains(&format!("uses the {kind} log store")), "{error}");
        assert!(files(dir) == before, "{kind}: a refused start changed the directory");
        for requested in [None, Some(kind)] {
            let (store, found) = open_dir(dir, requested).expect("open");
            assert_eq!((store.kind(), found.log), (kind, 0..10));
            close(store, dir);
        }

        // The database that replaces a lost one has the same store.
        fs::remove_dir_all(dir.join("sled")).expect("exists");
        let (store, found) = open_dir(dir, None).expect("quarantined");
        assert_eq!((store.kind(), found.quarantine.map(|quarantine| quarantine.floor)), (kind, Some(10)));
        close(store, dir);
        assert_eq!(dir.join("sled/journal").exists(), kind == StoreKind::Journal);
        assert_eq!(inspect_dir(dir).expect("readable").format, Some(kind.format()));
    }
}

#[test]
fn sled_directory_without_its_manifest_is_refused() {
    let dir = tempfile::tempdir().expect("tempdir");
    let dir = dir.path();
    write(dir, None);
    fs::remove_file(dir.join("sidecar")).expect("exists");
    for requested in [None, Some(StoreKind::Sled), Some(StoreKind::Journal)] {
        let error = open_dir(dir, requested).expect_err("no manifest").to_string();
        assert!(error.contains("the manifest is missing"), "{requested:?}: {error}");
        await_release(dir).expect("closed");
    }
    let found = inspect_dir(dir).expect("readable");
    assert_eq!((found.log_store, found.entries.len()), (Some(StoreKind::Sled), 10));
}

#[tokio::test(start_paused = true)]
async fn purged_frames_are_removed_between_appends() {
    let disk = Memory::default();
    let (store, _work) = open_here(&disk);
    for index in 0..50 {
        append(&store, index..index + 1).await.expect("appended");
    }
    let frames = || disk.scan(Tree::Log, &[]).count();
    // After the installation of a snapshot, the log continues beyond its old end.
    store.purge(Purged { index: 99, log_id: b"mark".to_vec() }).await.expect("purged");
    append(&store, 100..101).await.expect("appended");
    assert!(frames() > 25, "the append waited for the removal: {} frames are left", frames());

    let killed = disk.killed();
    let (reopened, found) = open(&killed).expect("open with purged frames left");
    assert_eq!((found.log, found.quarantine), (100..101, None));
    assert_eq!(killed.scan(Tree::Log, &[]).count(), 1);
    drop(reopened);

    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(frames(), 1, "an idle store finishes the removal");
    assert_eq!(store.read(100..101).await.expect("readable"), [entry(100)]);
}

/// Unsplit entries of this size would fill blob files, and sled would leak a third of them.
#[test]
fn sled_reuses_the_space_of_purged_entries() {
    let dir = tempfile::tempdir().expect("tempdir");
    let (store, _) = open_dir(dir.path(), None).expect("created");
    // 32 rounds of 0.9 MB.
    let entries = vec![Bytes::from(vec![7; 30_000]); 30];
    run(async {
        for first in (1..).step_by(entries.len()).take(32) {
            store.purge(Purged { index: first - 1, log_id: Vec::new() }).await.expect("purged");
            store.append(first, entries.clone(), Box::new(drop)).await.expect("queued");
        }
    });
    close(store, dir.path());
    assert_eq!(files(&dir.path().join("sled/blobs")).len(), 0);
    let bytes = fs::metadata(dir.path().join("sled/db")).expect("exists").len();
    println!("BYTES {bytes}");
    assert!(bytes < 14 << 20, "{bytes} bytes");
}

#[test]
fn sled_is_defragmented_only_on_a_full_disk_with_room_for_the_copy() {
    const MIB: u64 = 1 << 20;
    let dir = tempfile::tempdir().expect("tempdir");
    let space = Space::simulated(64 * MIB);
    let store = open_dir(dir.path(), None).expect("created").0.within(space.clone());
    let snapshot = Snapshot { index: 999, meta: vec![1], chunks: vec![entry(1), entry(2)] };
    run(async {
        store.put(Slot::Vote, b"vote".to_vec()).await.expect("stored");
        store.append(0, vec![Bytes::from(vec![7; 5_000]); 1_000], Box::new(drop)).await.expect("queued");
        append(&store, 1_000..1_010).await.expect("appended");
        store.save_snapshot(snapshot.clone()).await.expect("saved");
        store.purge(Purged { index: 999, log_id: Vec::new() }).await.expect("purged");
    });
    close(store, dir.path());

    // A restart removes the rest of the purged frames.
    let store = open_dir(dir.path(), None).expect("open").0.within(space.clone());
    let database = dir.path().join("sled/db");
    for (next, (free, shrinks)) in (1_010..).zip([(64 * MIB, false), (MIB, false), (32 * MIB, true)]) {
        space.leave(free);
        run(async {
            store.defragment_if_full().await.expect("queued");
            append(&store, next..next + 1).await.expect("appended");
        });
        let bytes = fs::metadata(&database).expect("exists").len();
        assert_eq!(bytes < 2 * MIB, shrinks, "{bytes} bytes with {free} free");
    }
    close(store, dir.path());
    let (store, found) = open_dir(dir.path(), None).expect("open");
    assert_eq!((found.vote.as_deref(), found.snapshot), (Some(&b"vote"[..]), Some(snapshot)));
    assert_eq!(run(store.read(found.log)).expect("readable"), (1_000..1_013).map(entry).collect::<Vec<_>>());
}
