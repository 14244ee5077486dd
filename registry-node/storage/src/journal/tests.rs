//! Journal tests on real files, with the last writes torn as by a power failure.

use std::ops::Range;

use proptest::prelude::*;
use tempfile::TempDir;

use super::*;

/// The journal's logical contents.
type Model = BTreeMap<(Tree, Vec<u8>), Vec<u8>>;

fn open(dir: &Path) -> Journal {
    Journal::open(dir, Damage::Refused).expect("open")
}

fn held(journal: &Journal) -> Model {
    let pairs = [Tree::Log, Tree::Meta].map(|tree| {
        journal.scan(tree, &[]).map(move |pair| {
            let (key, value) = pair.expect("readable");
            ((tree, key), value)
        })
    });
    pairs.into_iter().flatten().collect()
}

/// A power failure keeps an arbitrary subset of the unsynced sectors.
const SECTOR: usize = 512;

#[derive(Debug, Clone)]
enum Step {
    Put(Tree, u8, usize),
    Remove(Tree, u8),
    Sync,
    /// A process restart, which loses unsynced records.
    Reopen,
    /// A power failure during a sync. The seed selects the sectors that are kept.
    Cut(u64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let tree = || prop_oneof![3 => Just(Tree::Log), 1 => Just(Tree::Meta)];
    let step = prop_oneof![
        12 => (tree(), 0u8..12, 0usize..9_000).prop_map(|(tree, key, length)| Step::Put(tree, key, length)),
        6 => (tree(), 0u8..12).prop_map(|(tree, key)| Step::Remove(tree, key)),
        8 => Just(Step::Sync),
        1 => Just(Step::Reopen),
        2 => any::<u64>().prop_map(Step::Cut),
    ];
    proptest::collection::vec(step, 1..200)
}

/// Zeroes random sectors of the last write, as if they had never reached the disk.
fn tear(path: &Path, written: Range<u64>, seed: u64) {
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut bytes = fs::read(path).expect("readable");
    let (from, to) = (written.start as usize, written.end as usize);
    let mut at = from;
    while at < to {
        let next = (at / SECTOR + 1) * SECTOR;
        if rng.bool() {
            bytes[at..next.min(to)].fill(0);
        }
        at = next;
    }
    fs::write(path, bytes).expect("writable");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    /// Across segments and restarts, the journal keeps all synced records. After a power failure it also keeps a prefix
    /// of the unsynced ones.
    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
    fn synced_records_survive(steps in steps()) {
        let dir = tempfile::tempdir().expect("tempdir");
        let mut journal = open(dir.path());
        let mut synced = Model::new();
        // The contents after each step since the last sync.
        let mut since = vec![Model::new()];
        for (number, step) in steps.into_iter().enumerate() {
            let mut now = since.last().expect("never empty").clone();
            match step {
                Step::Put(tree, key, length) => {
                    let value = vec![number as u8; length];
                    journal.put(tree, &[key], &value).expect("written");
                    now.insert((tree, vec![key]), value);
                }
                Step::Remove(tree, key) => {
                    journal.remove(tree, &[key]).expect("written");
                    now.remove(&(tree, vec![key]));
                }
                Step::Sync => journal.sync().expect("synced"),
                Step::Reopen => {
                    drop(journal);
                    journal = open(dir.path());
                    now = synced.clone();
                }
                Step::Cut(seed) => {
                    let from = journal.end;
                    journal.sync().expect("synced");
                    if let Some(last) = journal.segments.keys().next_back() {
                        tear(&journal.path(*last), from..journal.end, seed);
                    }
                    drop(journal);
                    journal = open(dir.path());
                    now = held(&journal);
                    prop_assert!(since.contains(&now), "not a prefix of the writes");
                }
            }
            prop_assert_eq!(&held(&journal), &now);
            if journal.batch.is_empty() {
                synced = now.clone();
                since.clear();
            }
            since.push(now);
        }
    }

    /// Corruption yields either a prefix of the writes or an error.
    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
    fn bit_flip_yields_prefix_or_error(at in any::<prop::sample::Index>(), bit in 0u8..8) {
        let (dir, states) = long_lived();
        let mut files: Vec<PathBuf> = fs::read_dir(dir.path()).expect("readable").map(|e| e.expect("readable").path()).collect();
        files.sort();
        let lengths: Vec<usize> = files.iter().map(|path| fs::read(path).expect("readable").len()).collect();
        let mut at = at.index(lengths.iter().sum());
        let file = lengths.iter().position(|length| if at < *length { true } else { at -= length; false }).expect("below their sum");
        let mut bytes = fs::read(&files[file]).expect("readable");
        bytes[at] ^= 1 << bit;
        fs::write(&files[file], bytes).expect("writable");
        match Journal::open(dir.path(), Damage::Refused) {
            Ok(journal) => prop_assert!(states.contains(&held(&journal))),
            Err(error) => {
                prop_assert_eq!(error.kind(), io::ErrorKind::InvalidData);
                prop_assert!(file + 1 < files.len(), "corruption in the last segment must count as a torn write: {}", error);
            }
        }
    }
}

/// Returns a journal with several segments, and its contents after each record.
fn long_lived() -> (TempDir, Vec<Model>) {
    let dir = tempfile::tempdir().expect("tempdir");
    let mut journal = open(dir.path());
    let mut states = vec![Model::new()];
    for number in 0..60u8 {
        journal.put(Tree::Log, &[number], &[number; 5_000]).expect("written");
        states.push(held(&journal));
        journal.put(Tree::Meta, b"mark", &[number]).expect("written");
        states.push(held(&journal));
        journal.sync().expect("synced");
    }
    assert!(journal.segments.len() > 3, "{} segments", journal.segments.len());
    (dir, states)
}

#[test]
fn record_encoding_is_stable() {
    let hex =
        |record: Record<'_>| record.encode().iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let put = Record { number: 7, tree: Tree::Meta, key: b"key", value: Some(b"value") };
    let removal = Record { number: 8, tree: Tree::Log, key: &5u64.to_be_bytes(), value: None };
    assert_eq!(Record::read(&put.encode()), Some(put.clone()));
    assert_eq!(Record::read(&removal.encode()), Some(removal.clone()));
    expect_test::expect!["464c55580b000100140000002c6c8cd50700000000000000010003006b657976616c7565"]
        .assert_eq(&hex(put));
    expect_test::expect!["464c55580b00010014000000357ca1070800000000000000000108000000000000000005"]
        .assert_eq(&hex(removal));
}

/// Purging frees disk space, and old metadata values do not keep a segment alive.
#[test]
fn segments_without_live_values_are_deleted() {
    let dir = tempfile::tempdir().expect("tempdir");
    let mut journal = open(dir.path());
    journal.put(Tree::Meta, b"identity", b"us").expect("written");
    for number in 0..2_000u32 {
        journal.put(Tree::Log, &number.to_be_bytes(), &[1; 1_000]).expect("written");
        if let Some(old) = number.checked_sub(20) {
            journal.remove(Tree::Log, &old.to_be_bytes()).expect("written");
        }
        journal.sync().expect("synced");
        let files = fs::read_dir(dir.path()).expect("readable").count();
        assert!(files <= 3, "{files} files for 20 values");
    }
    drop(journal);
    let journal = open(dir.path());
    assert_eq!(journal.get(Tree::Meta, b"identity").expect("readable").as_deref(), Some(&b"us"[..]));
    assert_eq!(journal.scan(Tree::Log, &[]).count(), 20);
}

/// The power fails while a segment is being created. Whichever sectors reach the disk, no data is lost and later writes
/// persist.
#[test]
fn torn_new_segment_loses_no_data() {
    let dir = tempfile::tempdir().expect("tempdir");
    let mut journal = open(dir.path());
    for mark in 0..3u8 {
        journal.put(Tree::Meta, &[mark], &[mark + 1; 700]).expect("written");
    }
    let mut before = Model::new();
    for number in 0u8.. {
        journal.put(Tree::Log, &[number], &[number; 5_000]).expect("written");
        if journal.segments.len() > 1 {
            break; // the segment's metadata copy is on disk, but this value is not
        }
        journal.sync().expect("synced");
        before = held(&journal);
    }
    let [old, begun] = [1, 2].map(|segment| fs::read(journal.path(segment)).expect("exists"));
    let sectors = begun.len() / SECTOR;
    assert!(sectors >= 4, "{} bytes", begun.len());
    // Cases: each prefix of the sectors, zero-padded or truncated, and each single sector missing.
    let torn = (0..=sectors).flat_map(|kept| {
        let (mut longer, shorter) = (begun.clone(), begun[..kept * SECTOR].to_vec());
        longer[kept * SECTOR..].fill(0);
        [longer, shorter]
    });
    let holes = (0..sectors).map(|lost| {
        let mut bytes = begun.clone();
        bytes[lost * SECTOR..][..SECTOR].fill(0);
        bytes
    });
    for (case, begun) in torn.chain(holes).enumerate() {
        let dir = tempfile::tempdir().expect("tempdir");
        fs::write(dir.path().join("00000001"), &old).expect("written");
        fs::write(dir.path().join("00000002"), &begun).expect("written");
        let mut journal = open(dir.path());
        assert!(held(&journal) == before, "case {case}: contents changed");
        journal.put(Tree::Log, b"next", b"value").and_then(|()| journal.sync()).expect("written");
        let now = held(&journal);
        drop(journal);
        assert!(
            now.len() == before.len() + 1 && held(&open(dir.path())) == now,
            "case {case}: a later write was lost"
        );
    }
}

#[test]
fn gap_is_reported_and_can_be_skipped() {
    let (dir, _) = long_lived();
    let second = dir.path().join("00000002");
    let bytes = fs::read(&second).expect("exists");
    for damage in [None, Some(&bytes[..bytes.len() / 2])] {
        match damage {
            None => fs::remove_file(&second).expect("removed"),
            Some(half) => fs::write(&second, half).expect("written"),
        }
        let error = Journal::open(dir.path(), Damage::Refused).err().expect("a gap");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert!(error.to_string().contains("is missing: segment 00000003 continues with"), "{error}");
        let journal = Journal::open(dir.path(), Damage::Skipped).expect("readable");
        let left = journal.scan(Tree::Log, &[]).count();
        assert!((40..60).contains(&left), "{left} of 60");
    }
}
