use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use registry_core::{
    consensus::{self, StoreReport, test_support::example_store},
    metrics::Metrics,
};
use registry_storage::{self as storage, Database, Disk, Store, StoreKind, Tree, inspect_dir};
use serde_json::Value;

use super::{
    found,
    recover::{Plan, Step, beside, execute, was_interrupted},
    show,
};

/// Writes the store of node 3 in a cluster of three. The log registers a and b, deregisters a, and ends with an entry
/// that is not known to be committed.
fn store(dir: &Path, kind: StoreKind, snapshot: bool) {
    let created = Store::open_as(dir, Some(kind), &consensus::verify, Arc::new(Metrics::new()), |_| ());
    example_store::close(created.expect("create the store").0, dir);
    example_store::write_example(dir, snapshot);
}

fn report(dir: &Path) -> StoreReport {
    StoreReport::of(inspect_dir(dir).expect("inspect"))
}

fn corruptions(dir: &Path) -> Vec<String> {
    report(dir)
        .corruptions
        .iter()
        .map(|corruption| format!("{}: {}", corruption.location, corruption.what))
        .collect()
}

/// Returns every file with its contents, to check that nothing was modified.
fn bytes_of(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut files = Vec::new();
    let mut dirs = vec![dir.to_path_buf()];
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir).expect("readable") {
            let path = entry.expect("readable").path();
            if path.is_dir() {
                dirs.push(path);
            } else {
                let content = std::fs::read(&path).expect("readable");
                files.push((path, content));
            }
        }
    }
    files.sort();
    files
}

#[test]
fn inspect_reports_intact_store_without_modifying_it() {
    for kind in StoreKind::ALL {
        let dir = tempfile::tempdir().expect("tempdir");
        store(dir.path(), kind, false);
        let before = bytes_of(dir.path());
        let found = found(dir.path()).expect("inspect");
        assert_eq!(found.report.corruptions, []);
        let lines: Vec<Value> = show::log_lines(&found.report).collect();
        let brief: Vec<String> = lines
            .iter()
            .map(|line| {
                format!(
                    "{} t{} {} rev={} {} by={} seq={} committed={}",
                    line["index"],
                    line["term"],
                    line["command"]["do"].as_str().unwrap_or_default(),
                    line["revision"],
                    line["outcome"],
                    line["by"],
                    line["seq"],
                    line["committed"],
                )
            })
            .collect();
        expect_test::expect![[r#"
        0 t0 members rev=null null by=null seq=null committed=true
        1 t1 blank rev=null null by=null seq=null committed=true
        2 t1 register rev=1 "registered" by="test" seq=7 committed=true
        2 t1 register rev=2 "registered" by="test" seq=null committed=true
        3 t1 deregister rev=3 "deregistered" by="test" seq=null committed=true
        4 t2 register rev=4 "registered" by="test" seq=null committed=false"#]]
        .assert_eq(&brief.join("\n"));
        assert_eq!(before, bytes_of(dir.path()), "inspecting changes nothing");
    }
}

#[test]
fn inspect_rejects_locked_or_missing_store() {
    for kind in StoreKind::ALL {
        let dir = tempfile::tempdir().expect("tempdir");
        inspect_dir(dir.path()).expect_err("no store exists");
        store(dir.path(), kind, false);
        let (held, _) = example_store::open(dir.path());
        let error = inspect_dir(dir.path()).expect_err("the store is locked").to_string();
        assert!(error.contains("a running node holds"), "{error}");
        example_store::close(held, dir.path());
        inspect_dir(dir.path()).expect("the store is unlocked");
    }
}

/// Damages one value, found by tree and key.
fn damage(dir: &Path, kind: StoreKind, tree: Tree, key: &[u8]) {
    let mut disk = Database::open(&dir.join("sled"), kind, storage::Damage::Refused).expect("open");
    let mut value = disk.get(tree, key).expect("readable").expect("exists");
    let middle = value.len() / 2;
    value[middle] ^= 1;
    disk.put(tree, key, &value).and_then(|()| disk.sync()).expect("writable");
    close(disk, dir);
}

/// sled's threads can hold the lock for a moment after the database is dropped.
fn close(disk: Database, dir: &Path) {
    drop(disk);
    storage::await_release(dir).expect("the lock is released");
}

#[test]
fn corrupt_frame_is_reported_and_other_frames_are_read() {
    for kind in StoreKind::ALL {
        let dir = tempfile::tempdir().expect("tempdir");
        store(dir.path(), kind, false);
        damage(dir.path(), kind, Tree::Log, &3_u64.to_be_bytes());
        let corruptions = corruptions(dir.path());
        assert!(
            corruptions
                .iter()
                .any(|corruption| corruption.starts_with("sled/log frame 3: frame 3 is damaged")),
            "{corruptions:?}"
        );
        assert!(
            corruptions.iter().any(|corruption| corruption.contains("entries 3 to 3 are missing")),
            "{corruptions:?}"
        );
        let report = report(dir.path());
        let kept: Vec<u64> = report.log.iter().map(|entry| entry.entry_id.index).collect();
        assert_eq!(kept, [0, 1, 2, 4], "intact entries are listed");
        let (at, catalog) = report.catalog.as_ref().expect("catalog up to the corrupt frame");
        assert_eq!((at.map(|at| at.index), catalog.revision()), (Some(2), 2));
        let last = show::log_lines(&report).last().expect("entry 4");
        assert_eq!(
            (&last["index"], &last["revision"]),
            (&Value::from(4), &Value::Null),
            "the revision after a gap is unknown"
        );
    }
}

/// A torn frame after the durable end is not corruption. Without the manifest, the same bytes are.
#[test]
fn manifest_distinguishes_torn_write_from_corruption() {
    for kind in StoreKind::ALL {
        let dir = tempfile::tempdir().expect("tempdir");
        store(dir.path(), kind, false);
        let mut disk =
            Database::open(&dir.path().join("sled"), kind, storage::Damage::Refused).expect("open");
        disk.put(Tree::Log, &5_u64.to_be_bytes(), b"half a frame")
            .and_then(|()| disk.sync())
            .expect("writable");
        close(disk, dir.path());
        let read = report(dir.path());
        assert_eq!(
            (read.corruptions.len(), read.notes.len(), read.promised),
            (0, 1, Some(5)),
            "{:?}",
            read.corruptions
        );
        std::fs::remove_file(dir.path().join("sidecar")).expect("exists");
        let corruptions = corruptions(dir.path());
        assert!(
            corruptions.iter().any(|corruption| corruption.starts_with("sidecar: the manifest is missing")),
            "{corruptions:?}"
        );
        assert!(
            corruptions.iter().any(|corruption| corruption.starts_with("sled/log frame 5")),
            "{corruptions:?}"
        );
    }
}

/// The database alone cannot detect this: the end of the log is lost, and all remaining data is intact.
#[test]
fn lost_log_tail_and_vote_are_detected() {
    for kind in StoreKind::ALL {
        let dir = tempfile::tempdir().expect("tempdir");
        store(dir.path(), kind, false);
        let mut disk =
            Database::open(&dir.path().join("sled"), kind, storage::Damage::Refused).expect("open");
        disk.remove(Tree::Log, &4_u64.to_be_bytes()).expect("writable");
        disk.remove(Tree::Meta, b"ballot").and_then(|()| disk.sync()).expect("writable");
        close(disk, dir.path());
        let corruptions = corruptions(dir.path());
        assert!(
            corruptions
                .iter()
                .any(|corruption| corruption.contains("frame that ends before index 5 is missing")),
            "{corruptions:?}"
        );
        assert!(
            corruptions.iter().any(
                |corruption| corruption.contains("the newest vote is number 0, but number 1 was durable")
            ),
            "{corruptions:?}"
        );
        let vote = report(dir.path()).vote.expect("the manifest has the vote");
        assert_eq!((vote.term, vote.node), (2, 1));
    }
}

#[test]
fn corrupt_snapshot_is_reported() {
    for kind in StoreKind::ALL {
        let dir = tempfile::tempdir().expect("tempdir");
        store(dir.path(), kind, true);
        assert_eq!(corruptions(dir.path()), Vec::<String>::new());
        let mut key = 1_u64.to_be_bytes().to_vec();
        key.extend(0_u32.to_be_bytes());
        damage(dir.path(), kind, Tree::Snapshot, &key);
        let corruptions = corruptions(dir.path());
        assert!(
            corruptions
                .iter()
                .any(|corruption| corruption.starts_with("sled/snapshot generation 1: the checksum")),
            "{corruptions:?}"
        );
        let why = Plan::of(&report(dir.path()), None).expect_err("recovery is impossible");
        assert!(why.contains("the snapshot is damaged"), "{why}");
    }
}

/// A node stops reading at the corruption, but `inspect` also reads the records after it.
#[test]
fn inspect_reads_past_journal_corruption() {
    let dir = tempfile::tempdir().expect("tempdir");
    store(dir.path(), StoreKind::Journal, false);
    let journal = dir.path().join("sled/journal/00000001");
    let mut bytes = std::fs::read(&journal).expect("exists");
    // Find the record by its key length and key, then flip a bit in its value.
    let frame = [&[8, 0], &3_u64.to_be_bytes()[..]].concat();
    let frame = bytes.windows(frame.len()).position(|bytes| bytes == frame).expect("exists");
    bytes[frame + 30] ^= 1;
    std::fs::write(&journal, bytes).expect("writable");
    let report = report(dir.path());
    let kept: Vec<u64> = report.log.iter().map(|entry| entry.entry_id.index).collect();
    assert_eq!((kept, report.vote.is_some()), (vec![0, 1, 2, 4], true));
    let corruptions = corruptions(dir.path());
    assert!(
        corruptions.iter().any(|corruption| corruption.contains("frame that ends before index 5 is missing")),
        "{corruptions:?}"
    );
    assert!(
        corruptions.iter().any(|corruption| corruption.contains("entries 3 to 3 are missing")),
        "{corruptions:?}"
    );
}

#[test]
fn unopenable_database_is_reported() {
    let dir = tempfile::tempdir().expect("tempdir");
    store(dir.path(), StoreKind::Journal, false);
    std::fs::write(dir.path().join("sled/db"), "").expect("writable");
    // The second open left an index of the data file, which is lost with it.
    for file in std::fs::read_dir(dir.path().join("sled")).expect("readable").flatten() {
        if file.file_name().to_string_lossy().starts_with("snap.") {
            std::fs::remove_file(file.path()).expect("writable");
        }
    }
    let corruptions = corruptions(dir.path());
    assert!(
        corruptions.iter().any(|corruption| corruption.contains("the database cannot be opened")),
        "{corruptions:?}"
    );
    assert_eq!(report(dir.path()).log.len(), 5, "the journal is intact");
}

/// sled opens an emptied database as a new one, so only the manifest shows the loss.
#[test]
fn emptied_sled_database_is_reported() {
    let dir = tempfile::tempdir().expect("tempdir");
    store(dir.path(), StoreKind::Sled, false);
    std::fs::write(dir.path().join("sled/db"), "").expect("writable");
    let found = found(dir.path()).expect("inspect");
    assert_eq!((found.log_store, found.report.log.len()), (Some(StoreKind::Sled), 0));
    assert_ne!(found.report.corruptions, []);
}

#[test]
fn plan_lists_kept_and_lost_entries() {
    let dir = tempfile::tempdir().expect("tempdir");
    store(dir.path(), StoreKind::Sled, false);
    let told = Plan::of(&report(dir.path()), None).expect("recovery plan").told(Path::new("/data"));
    for expected in [
        "node 3 of cluster old",
        "all 2 instances",
        "after entry 4 (term 2)",
        "entries 4 to 4, which are not known to be committed",
        "acknowledged by nodes 1, 2 without this node, after entry 4",
        "/data.before-recover-N",
    ] {
        assert!(told.contains(expected), "{expected:?} is not in:\n{told}");
    }
}

/// After a crash at any step, the directory holds the complete old or new store, and a second run finishes the
/// recovery.
#[test]
fn a_crash_after_any_step_leaves_a_usable_directory() {
    for (kind, with_snapshot) in StoreKind::ALL.into_iter().flat_map(|kind| [(kind, false), (kind, true)]) {
        for crash in [Step::Marked, Step::Built, Step::Swapped, Step::Finished, Step::Kept] {
            let parent = tempfile::tempdir().expect("tempdir");
            let dir = parent.path().join("data");
            store(&dir, kind, with_snapshot);
            let plan = Plan::of(&report(&dir), None).expect("recovery plan");
            let mut stop = |step| if step == crash { Err(io::Error::other("crash")) } else { Ok(()) };
            execute(&dir, &plan, kind, "first", &mut stop).expect_err("injected crash");
            let swapped = !matches!(crash, Step::Marked | Step::Built);
            assert_usable(&dir, if swapped { "first" } else { "old" }, crash);
            assert_eq!(
                was_interrupted(&dir).expect("readable"),
                matches!(crash, Step::Swapped | Step::Finished)
            );

            let args = crate::cli::RecoverArgs { dir: dir.clone(), id: None, yes: true };
            if crash != Step::Kept {
                assert_eq!(
                    format!("{:?}", super::recover(&args)),
                    format!("{:?}", std::process::ExitCode::SUCCESS)
                );
            }
            assert!(!beside(&dir, "recovering").exists(), "after {crash:?}");
            let kept = beside(&dir, "before-recover-1");
            assert_usable(&kept, "old", crash);
            assert_ne!(cluster_of(&dir), "old", "after {crash:?}");
            assert_eq!(found(&dir).expect("inspect").log_store, Some(kind), "after {crash:?}");
        }
    }
}

fn cluster_of(dir: &Path) -> String {
    report(dir).identity.expect("exists").cluster_id
}

#[track_caller]
fn assert_usable(dir: &Path, cluster: &str, crash: Step) {
    let report = report(dir);
    assert_eq!(report.corruptions, [], "after {crash:?}");
    assert_eq!(report.identity.as_ref().expect("exists").cluster_id, cluster, "after {crash:?}");
    let (at, catalog) = report.catalog.as_ref().expect("exists");
    assert_eq!((at.map(|at| at.index), catalog.len()), (Some(4), 2), "after {crash:?}");
    if cluster != "old" {
        assert_eq!(catalog.revision(), 4 + registry_catalog::lineage::REVISION_GAP);
        assert_eq!(report.members.iter().map(|peer| (peer.id, peer.voter)).collect::<Vec<_>>(), [(3, true)]);
    }
    // A running node would open it too.
    let (store, recovered) =
        Store::open(dir, &consensus::verify, Arc::new(Metrics::new()), |_| ()).expect("open as a node");
    assert!(recovered.vote.is_some(), "the vote must be kept to prevent a second vote in the term");
    example_store::close(store, dir);
}

#[test]
fn recover_accepts_new_node_id() {
    let kind = StoreKind::Sled;
    let parent = tempfile::tempdir().expect("tempdir");
    let dir = parent.path().join("data");
    store(&dir, kind, true);
    let plan = Plan::of(&report(&dir), Some(9)).expect("recovery plan");
    execute(&dir, &plan, kind, "new", &mut |_| Ok(())).expect("recover");
    let report = report(&dir);
    assert_eq!(report.identity.expect("exists").node_id, 9);
    assert_eq!(report.members.iter().map(|peer| peer.id).collect::<Vec<_>>(), [9]);
}
