//! Injects one fault into any file of a data directory. The store must recover its exact state, enter quarantine, or
//! fail with an error that names the directory, the problem and the remedy. It must never lose data silently.
//!
//! `CORRUPTION_CASES` sets the number of cases and `CORRUPTION_SEED` the first seed. A failing case prints its seed.

use registry_storage::NoMetrics;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fastrand::Rng;
use registry_storage::{Directory, Error, Purged, Recovered, Slot, Snapshot, Store, StoreKind};
use serde_json::json;
use tempfile::TempDir;

use super::node::{Cluster, TEST_TIMEOUT, turn};
use super::wire::call;

/// Default number of cases. CI runs more.
const CASES: u64 = 300;
/// One case in this many is also run with a real process. That is slow, and it adds only the handling of the result,
/// because the same code opens the store.
const PROCESS_ONE_IN: u64 = 25;
/// Minimum number of process cases, enough to see both outcomes with each log store.
const PROCESS_CASES_MIN: u64 = 32;

fn from_env(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")),
        Err(_) => default,
    }
}

// ---- faults ----

/// A fault to inject into a file.
#[derive(Debug, Clone, Copy)]
enum Fault {
    Flip {
        at: u64,
        bit: u8,
    },
    /// Zeroes one aligned 4 KiB page.
    Zero {
        at: u64,
    },
    Truncate {
        len: u64,
    },
    /// A torn write: the file has its full length, but the last bytes written are zeros.
    Torn {
        from: u64,
    },
    Missing,
}

const PAGE: u64 = 4_096;

/// The names of all faults.
const FAULTS: [&str; 5] = ["flip", "zero", "truncate", "torn", "missing"];

impl Fault {
    /// Returns the faults that apply to a file of length `len`.
    fn possible(len: u64) -> &'static [&'static str] {
        if len == 0 { &FAULTS[4..] } else { &FAULTS }
    }

    fn name(self) -> &'static str {
        match self {
            Fault::Flip { .. } => FAULTS[0],
            Fault::Zero { .. } => FAULTS[1],
            Fault::Truncate { .. } => FAULTS[2],
            Fault::Torn { .. } => FAULTS[3],
            Fault::Missing => FAULTS[4],
        }
    }

    fn draw(file: &Path, rng: &mut Rng) -> Fault {
        let possible = Fault::possible(fs::metadata(file).expect("the listed file should exist").len());
        Fault::at(possible[rng.usize(..possible.len())], file, rng)
    }

    /// Returns the fault `name` at a random position in the file. The fault must apply to the file.
    fn at(name: &str, file: &Path, rng: &mut Rng) -> Fault {
        let bytes = fs::read(file).expect("the listed file should exist");
        let len = bytes.len() as u64;
        // Aim half of the faults at the written part, because a new database is mostly holes.
        let written = bytes.iter().rposition(|byte| *byte != 0).map_or(1, |last| last as u64 + 1);
        let span = if rng.bool() { written } else { len.max(1) };
        let at = rng.u64(..span);
        match name {
            "flip" => Fault::Flip { at, bit: rng.u8(..8) },
            "zero" => Fault::Zero { at: at / PAGE * PAGE },
            "truncate" => Fault::Truncate { len: at },
            "torn" => Fault::Torn { from: written.saturating_sub(rng.u64(1..=PAGE)) },
            _ => Fault::Missing,
        }
    }

    fn inject(self, path: &Path) -> io::Result<()> {
        if matches!(self, Fault::Missing) {
            return fs::remove_file(path);
        }
        let file = File::options().read(true).write(true).open(path)?;
        let len = file.metadata()?.len();
        let zero = |from: u64, to: u64| file.write_all_at(&vec![0; (to - from) as usize], from);
        match self {
            Fault::Flip { at, bit } => {
                let mut byte = [0];
                file.read_exact_at(&mut byte, at)?;
                file.write_all_at(&[byte[0] ^ 1 << bit], at)
            }
            Fault::Zero { at } => zero(at, len.min(at + PAGE)),
            Fault::Truncate { len } => file.set_len(len),
            Fault::Torn { from } => zero(from, len),
            Fault::Missing => Ok(()),
        }
    }
}

/// Returns the sorted relative paths of all files below `dir`.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![dir.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("readable") {
            let path = entry.expect("readable").path();
            match path.is_dir() {
                true => folders.push(path),
                false => found.push(path.strip_prefix(dir).expect("the path is below dir").to_path_buf()),
            }
        }
    }
    found.sort();
    found
}

/// Returns the kind of a file: its path with the sequence number replaced by `N`.
fn kind(file: &Path) -> String {
    let name = file.display().to_string();
    let numbered =
        ["snap.", "journal/", "blobs/"].into_iter().find_map(|kind| Some((name.split_once(kind)?.0, kind)));
    numbered.map_or(name.clone(), |(folder, kind)| format!("{folder}{kind}N"))
}

/// Copies the data directory of a stopped node.
pub fn copy(from: &Path, to: &Path) {
    for file in files(from) {
        let target = to.join(&file);
        fs::create_dir_all(target.parent().expect("a parent directory")).expect("writable");
        fs::copy(from.join(&file), target).expect("copied");
    }
    // sled also creates a directory for blobs, which may be empty.
    let _ = fs::create_dir_all(to.join("sled/blobs"));
}

// ---- stores ----

/// The acknowledged state of a store.
#[derive(Debug, Clone, Default)]
struct Expected {
    begin: u64,
    entries: Vec<Bytes>,
    vote: Option<Vec<u8>>,
    identity: Option<Vec<u8>>,
    purged: Option<Purged>,
    snapshot: Option<Snapshot>,
    /// Every commit index that was written. Recovering an older one is acceptable.
    committed: Vec<Vec<u8>>,
    /// The highest acknowledged end of the log. A quarantined node must catch up to it.
    floor: u64,
    quarantined: bool,
}

/// A store on a runtime that the test drives, so that `close` returns only after the store is closed.
struct TestStore {
    store: Store,
    runtime: tokio::runtime::Runtime,
    work: tokio::task::JoinHandle<()>,
}

impl TestStore {
    fn open(dir: &Path, log_store: Option<StoreKind>) -> Result<(TestStore, Recovered), Error> {
        let io = |source| Error::Io { dir: dir.into(), source };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().map_err(io)?;
        let medium = Directory::open(dir, log_store)?;
        // The failed operation also returns the error, so the callback can ignore it.
        let on_error = |_: &io::Error| ();
        let (store, found, work) =
            Store::in_task(medium, dir, &snapshot_covers_purged_log, Arc::new(NoMetrics), on_error, || {
                Duration::ZERO
            })?;
        let work = runtime.spawn(work);
        Ok((TestStore { store, runtime, work }, found))
    }

    fn close(self) {
        drop(self.store);
        self.runtime.block_on(self.work).expect("the storage task ends when its handles are dropped");
    }

    fn run<T>(&self, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        self.runtime.block_on(work)
    }

    fn append(&self, expected: &mut Expected, entries: Vec<Bytes>) -> io::Result<()> {
        let (reply, answer) = tokio::sync::oneshot::channel();
        let first = expected.begin + expected.entries.len() as u64;
        expected.entries.extend(entries.iter().cloned());
        expected.floor = expected.floor.max(expected.begin + expected.entries.len() as u64);
        self.run(async {
            self.store.append(first, entries, Box::new(move |result| drop(reply.send(result)))).await?;
            answer.await.map_err(io::Error::other)?
        })
    }
}

/// The invariant that Raft requires: the snapshot covers every purged entry.
fn snapshot_covers_purged_log(found: &Recovered) -> Result<(), String> {
    let reach = found.snapshot.as_ref().map_or(0, |snapshot| snapshot.index + 1);
    match &found.purged {
        Some(purged) if reach <= purged.index => {
            Err(format!("purged to {}, snapshot to {reach}", purged.index))
        }
        _ => Ok(()),
    }
}

fn entries(count: usize, bytes: usize, rng: &mut Rng) -> Vec<Bytes> {
    let entry = |rng: &mut Rng| (0..rng.usize(1..=bytes)).map(|_| rng.u8(..)).collect();
    (0..count).map(|_| entry(rng)).collect()
}

/// An undamaged store and its expected state.
struct Base {
    log_store: StoreKind,
    name: &'static str,
    dir: TempDir,
    expected: Expected,
}

/// Creates stores with different histories, for both log stores. Each has a vote and an identity, and all but "alone"
/// have other voters.
fn bases() -> Vec<Base> {
    let names = [
        "log",
        "alone",
        "two segments",
        "snapshot and purge",
        "truncated",
        "installed",
        "in quarantine",
        "fresh",
    ];
    names.into_iter().flat_map(|name| StoreKind::ALL.map(|log_store| base(name, log_store))).collect()
}

fn base(name: &'static str, log_store: StoreKind) -> Base {
    let dir = scratch();
    let mut rng = Rng::with_seed(7);
    let mut expected = Expected::default();
    let (mut store, _) = TestStore::open(dir.path(), Some(log_store)).expect("an empty directory");
    let put = |store: &TestStore, slot, value: &[u8]| {
        store.run(store.store.put(slot, value.to_vec())).expect("the write should succeed")
    };
    put(&store, Slot::Identity, b"cluster, node 3");
    expected.identity = Some(b"cluster, node 3".to_vec());
    store.run(store.store.alone(name == "alone")).expect("queued");
    let mut fill = |store: &TestStore, expected: &mut Expected, appends: usize, bytes: usize| {
        for _ in 0..appends {
            let entries = entries(rng.usize(1..8), bytes, &mut rng);
            store.append(expected, entries).expect("appended");
            let mark = (expected.begin + expected.entries.len() as u64 - 1).to_be_bytes().to_vec();
            expected.committed.push(mark.clone());
            store.store.note_committed(mark);
        }
    };
    if name != "fresh" {
        let (appends, bytes) = match (name, log_store) {
            ("two segments", StoreKind::Journal) => (300, 20_000),
            // The segments of sled are smaller.
            ("two segments", StoreKind::Sled) => (30, 20_000),
            _ => (20, 900),
        };
        fill(&store, &mut expected, appends, bytes);
    }
    put(&store, Slot::Vote, b"term 2");
    put(&store, Slot::Vote, b"term 3");
    expected.vote = Some(b"term 3".to_vec());
    let end = expected.begin + expected.entries.len() as u64;
    match name {
        "truncated" => {
            expected.entries.truncate(expected.entries.len() - 17);
            store.run(store.store.truncate_from(end - 17)).expect("truncated");
            expected.floor = end - 17;
            fill(&store, &mut expected, 3, 200);
        }
        "snapshot and purge" | "installed" => {
            let index = if name == "installed" { end + 40 } else { end - 5 };
            let chunks = entries(6, 60_000, &mut Rng::with_seed(9));
            let snapshot = Snapshot { index, meta: b"of it all".to_vec(), chunks };
            store.run(store.store.save_snapshot(snapshot.clone())).expect("saved");
            let purged = Purged { index, log_id: b"up to here".to_vec() };
            store.run(store.store.purge(purged.clone())).expect("purged");
            let gone = expected.entries.len().min((index + 1 - expected.begin) as usize);
            expected.entries.drain(..gone);
            (expected.begin, expected.snapshot, expected.purged) = (index + 1, Some(snapshot), Some(purged));
            expected.floor = expected.floor.max(index + 1);
            fill(&store, &mut expected, 5, 300);
        }
        "in quarantine" => {
            store.run(store.store.mark_corrupt("a test says so")).expect("durable");
            store.close();
            let found;
            (store, found) = open_when_unlocked(dir.path()).expect("set aside");
            assert_eq!(found.quarantine.map(|quarantine| quarantine.floor), Some(expected.floor));
            (expected.entries, expected.committed, expected.quarantined) = (Vec::new(), Vec::new(), true);
            fill(&store, &mut expected, 4, 300);
            expected.floor = end;
        }
        _ => {}
    }
    // This write waits for an fsync, which also makes the last commit index durable.
    put(&store, Slot::Identity, b"cluster, node 3");
    store.close();
    if !matches!(name, "log" | "fresh") {
        // sled writes additional files when it reopens a database.
        open_when_unlocked(dir.path()).expect("sound").0.close();
    }
    Base { log_store, name, dir, expected }
}

/// Returns a temporary directory, in memory if possible, because file system behaviour is not under test.
fn scratch() -> TempDir {
    let memory = Path::new("/dev/shm");
    let builder = tempfile::Builder::new();
    if memory.is_dir() { builder.tempdir_in(memory) } else { builder.tempdir() }.expect("a directory")
}

// ---- checking ----

/// The outcome of opening a damaged store.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    /// The state is unchanged.
    Exact,
    /// The store has its identity and vote, and is quarantined until repaired.
    Quarantined,
    /// Opening fails with an error that states the remedy.
    Refused,
    /// Any other outcome, with a description.
    Bad(String),
}

fn check_store(dir: &Path, expected: &Expected) -> Verdict {
    let (store, found) = match open_when_unlocked(dir) {
        Ok(opened) => opened,
        Err(error) => return refused(dir, &error),
    };
    if found.quarantine.is_some() && !expected.quarantined {
        let verdict = quarantined(dir, expected, &found);
        store.close();
        return verdict;
    }
    if let Err(lost) = exact(&store, expected, &found) {
        // A quarantined store that is damaged again starts empty, but must keep its identity, vote and floor.
        let verdict =
            if found.quarantine.is_some() { quarantined(dir, expected, &found) } else { Verdict::Bad(lost) };
        store.close();
        return verdict;
    }
    // The store must accept a new entry and recover it after reopening.
    let mut expected = expected.clone();
    let written = store.append(&mut expected, vec![Bytes::from_static(b"one more")]);
    store.close();
    if let Err(error) = written {
        // A process would exit on this error, so check the result of the next open.
        expected.entries.pop();
        return match open_when_unlocked(dir) {
            Ok((store, found)) => {
                let longer = found.log.end == expected.begin + expected.entries.len() as u64 + 1;
                if longer {
                    expected.entries.push(Bytes::from_static(b"one more"));
                }
                let same = exact(&store, &expected, &found);
                let verdict = match (same, found.quarantine.is_some()) {
                    (Ok(()), _) => Verdict::Exact,
                    (Err(_), true) => quarantined(dir, &expected, &found),
                    (Err(lost), false) => Verdict::Bad(format!("after {error}: {lost}")),
                };
                store.close();
                verdict
            }
            Err(error) => refused(dir, &error),
        };
    }
    match open_when_unlocked(dir) {
        Ok((store, found)) => {
            let verdict = match (exact(&store, &expected, &found), found.quarantine.is_some()) {
                (Ok(()), _) => Verdict::Exact,
                (Err(_), true) => quarantined(dir, &expected, &found),
                (Err(lost), false) => Verdict::Bad(format!("after reopening: {lost}")),
            };
            store.close();
            verdict
        }
        Err(error) => refused(dir, &error),
    }
}

/// Retries while the store is locked. The lock can outlive `close` briefly: sled's threads hold it, and so does a child
/// process that another test is spawning, until it calls exec.
fn open_when_unlocked(dir: &Path) -> Result<(TestStore, Recovered), Error> {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        match TestStore::open(dir, None) {
            Err(Error::Io { source, .. }) if is_locked(&source) && Instant::now() < deadline => {
                std::thread::yield_now()
            }
            opened => return opened,
        }
    }
}

fn is_locked(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::ResourceBusy
}

fn exact(store: &TestStore, expected: &Expected, found: &Recovered) -> Result<(), String> {
    let log = expected.begin..expected.begin + expected.entries.len() as u64;
    if found.log != log {
        return Err(format!("the log is {:?}, not {log:?}", found.log));
    }
    if (&found.vote, &found.identity) != (&expected.vote, &expected.identity) {
        return Err(format!("vote {:?}, identity {:?}", found.vote, found.identity));
    }
    if found.purged != expected.purged {
        return Err(format!("purged {:?}", found.purged));
    }
    if found.snapshot != expected.snapshot {
        return Err(format!(
            "the snapshot is {:?}",
            found.snapshot.as_ref().map(|s| (s.index, s.chunks.len()))
        ));
    }
    if found.committed.as_ref().is_some_and(|mark| !expected.committed.contains(mark)) {
        return Err(format!("recovered a commit index that was never written: {:?}", found.committed));
    }
    match store.run(store.store.read(log)) {
        Ok(read) if read == expected.entries => Ok(()),
        Ok(_) => Err("the entries differ from those written".into()),
        Err(error) => Err(format!("cannot read a recovered entry: {error}")),
    }
}

/// Checks that a quarantined store has its identity, its vote and the log index that its repair must reach, and has set the
/// damaged files aside.
fn quarantined(dir: &Path, expected: &Expected, found: &Recovered) -> Verdict {
    let Some(quarantine) = &found.quarantine else { return Verdict::Bad("no quarantine".into()) };
    let aside = fs::read_dir(dir).is_ok_and(|mut entries| {
        entries.any(|entry| entry.is_ok_and(|e| e.file_name().to_string_lossy().starts_with("sled.damaged-")))
    });
    let has_identity_and_vote = (&found.vote, &found.identity) == (&expected.vote, &expected.identity);
    if has_identity_and_vote && aside && quarantine.floor >= expected.floor && !quarantine.why.is_empty() {
        return Verdict::Quarantined;
    }
    Verdict::Bad(format!(
        "in quarantine with vote {:?}, identity {:?}, set aside {aside}, {quarantine:?}, and the floor was {}",
        found.vote, found.identity, expected.floor
    ))
}

fn refused(dir: &Path, error: &Error) -> Verdict {
    let text = error.to_string();
    let helps = text.contains("--join") || text.contains("Remove sled.damaged-");
    match error {
        Error::Damaged { .. } | Error::Foreign { .. } | Error::TooManyDamaged { .. }
            if helps && text.contains(&*dir.to_string_lossy()) =>
        {
            Verdict::Refused
        }
        other => Verdict::Bad(format!("the error lacks the directory or the remedy: {other}: {other:?}")),
    }
}

/// The result of one case, for the report.
struct Case {
    seed: u64,
    base: &'static str,
    kind: String,
    fault: Fault,
    verdict: Verdict,
}

/// A log store with a file kind, and a fault name.
type FaultTarget = (String, &'static str);

/// Maps each combination of file kind and fault to the stores and files that it applies to.
fn possible(bases: &[Base]) -> BTreeMap<FaultTarget, Vec<(usize, PathBuf)>> {
    let mut places: BTreeMap<FaultTarget, Vec<(usize, PathBuf)>> = BTreeMap::new();
    for (number, base) in bases.iter().enumerate() {
        for file in files(base.dir.path()) {
            let len = fs::metadata(base.dir.path().join(&file)).expect("the listed file should exist").len();
            for fault in Fault::possible(len) {
                places
                    .entry((format!("{}: {}", base.log_store, kind(&file)), fault))
                    .or_default()
                    .push((number, file.clone()));
            }
        }
    }
    places
}

/// Even seeds cycle through all combinations. Odd seeds damage the file that holds the log, in each store in turn.
fn run_case(seed: u64, bases: &[Base], places: &BTreeMap<FaultTarget, Vec<(usize, PathBuf)>>) -> Case {
    let mut rng = Rng::with_seed(seed);
    let nth = (seed / 2) as usize % places.len();
    let what = match seed % 4 {
        0 | 2 => places.keys().nth(nth).expect("the index is in range").clone(),
        1 => ("sled: sled/db".to_owned(), FAULTS[rng.usize(..FAULTS.len())]),
        _ => ("journal: sled/journal/N".to_owned(), FAULTS[rng.usize(..FAULTS.len())]),
    };
    let (base, file) = &places[&what][rng.usize(..places[&what].len())];
    let (base, (kind, fault)) = (&bases[*base], what);
    let dir = scratch();
    copy(base.dir.path(), dir.path());
    let file = dir.path().join(file);
    let fault = Fault::at(fault, &file, &mut rng);
    fault.inject(&file).expect("the fault should apply to the file");
    let judged = catch_unwind(AssertUnwindSafe(|| check_store(dir.path(), &base.expected)));
    let verdict = judged.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map_or("a panic", String::as_str).to_owned();
        Verdict::Bad(format!("panicked: {text}"))
    });
    Case { seed, base: base.name, kind, fault, verdict }
}

/// Suppresses the output of sled's panics, which it uses to report corruption. Only the returned error matters.
fn quiet_panics() {
    let before = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        let thread = std::thread::current();
        let ours = thread.name().is_some_and(|name| name == "corruption" || name.starts_with("sled"));
        if !ours {
            before(info);
        }
    }));
}

/// Runs the cases on a separate thread, so that a hang can be detected.
fn sweep(seeds: std::ops::Range<u64>, bases: Vec<Base>) -> (Vec<Case>, Vec<FaultTarget>) {
    let (sender, receiver) = mpsc::channel();
    let places = possible(&bases);
    let wanted = places.keys().cloned().collect();
    let count = seeds.end - seeds.start;
    let all = seeds.clone();
    let work = move || all.map(|seed| run_case(seed, &bases, &places)).all(|case| sender.send(case).is_ok());
    let worker = std::thread::Builder::new().name("corruption".into()).spawn(work).expect("a thread");
    let mut cases = Vec::new();
    while (cases.len() as u64) < count {
        match receiver.recv_timeout(4 * TEST_TIMEOUT) {
            Ok(case) => cases.push(case),
            Err(why) => panic!("CORRUPTION_SEED={}: no verdict: {why}", seeds.start + cases.len() as u64),
        }
    }
    // Joining the thread deletes the stores' directories, which occupy memory.
    worker.join().expect("the worker should not panic");
    (cases, wanted)
}

/// Covers every fault in every kind of file, across all kinds of store.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corruption_in_any_file_is_never_silent() {
    let _turn = turn().await;
    quiet_panics();
    let first = from_env("CORRUPTION_SEED", 1);
    let count = from_env("CORRUPTION_CASES", CASES);
    let (cases, wanted) = tokio::task::spawn_blocking(move || sweep(first..first + count, bases()))
        .await
        .expect("the sweep should not panic");
    let mut tally: BTreeMap<(String, String), usize> = BTreeMap::new();
    for case in &cases {
        let verdict =
            if let Verdict::Bad(_) = case.verdict { "BAD".to_owned() } else { format!("{:?}", case.verdict) };
        *tally.entry((case.kind.clone(), verdict)).or_default() += 1;
    }
    let mut report = format!("{count} cases from seed {first}\n");
    tally
        .iter()
        .for_each(|((kind, verdict), count)| report += &format!("  {kind:<36} {verdict:<12} {count}\n"));
    println!("{report}");
    let bad: Vec<_> = cases.iter().filter(|case| matches!(case.verdict, Verdict::Bad(_))).collect();
    let lines = bad.iter().map(|case| {
        format!(
            "CORRUPTION_SEED={} ({}, {}, {:?}): {:?}",
            case.seed, case.base, case.kind, case.fault, case.verdict
        )
    });
    assert!(bad.is_empty(), "{} cases failed:\n{report}{}", bad.len(), lines.collect::<Vec<_>>().join("\n"));
    if count >= CASES {
        let seen = |verdict: &Verdict| cases.iter().any(|case| case.verdict == *verdict);
        let all = seen(&Verdict::Exact) && seen(&Verdict::Quarantined) && seen(&Verdict::Refused);
        assert!(all, "too few cases to see every verdict: {report}");
        let tried: BTreeSet<FaultTarget> =
            cases.iter().map(|case| (case.kind.clone(), case.fault.name())).collect();
        let missed: Vec<&FaultTarget> = wanted.iter().filter(|what| !tried.contains(what)).collect();
        assert!(missed.is_empty(), "of {} combinations, these were not tried: {missed:?}", wanted.len());
    }
}

// ---- whole processes ----

/// The process serves exactly the registered instances, or exits with code 78 and logs the remedy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_a_damaged_directory_serves_everything_or_exits_78() {
    for (log_store, log_file) in [("sled", "sled/db"), ("journal", "sled/journal/00000001")] {
        let mut cluster =
            Cluster::start(1, &["--snapshot-every", "20", "--log-keep", "5", "--log-store", log_store]).await;
        let rest = cluster.nodes[0].rest.clone();
        let mut registered = Vec::new();
        for number in 0..50 {
            let body = json!({ "service": "web", "url": "http://127.0.0.1:1", "ttlMs": 3_600_000, "version": "v".repeat(number) });
            let reply = call("PUT", &format!("{rest}/v1/instances/i{number:02}"), &body.to_string()).await;
            assert_eq!(reply.status, 201, "{}", reply.json());
            registered.push((format!("i{number:02}"), "v".repeat(number)));
        }
        cluster.nodes[0].kill();
        cluster.nodes[0].spawn();
        cluster.wait_ready().await;
        cluster.nodes[0].kill();
        let home = cluster.nodes[0].dir();
        let whole = scratch();
        copy(&home, whole.path());
        let first = from_env("CORRUPTION_SEED", 1);
        let mut outcomes: BTreeMap<&str, usize> = BTreeMap::new();
        let count = (from_env("CORRUPTION_CASES", CASES) / PROCESS_ONE_IN).max(PROCESS_CASES_MIN);
        for seed in first..first + count / 2 {
            fs::remove_dir_all(&home).expect("the data directory should exist");
            copy(whole.path(), &home);
            let mut rng = Rng::with_seed(seed);
            let files = files(&home);
            let file = match rng.bool() {
                true => home.join(log_file),
                false => home.join(&files[rng.usize(..files.len())]),
            };
            let fault = Fault::draw(&file, &mut rng);
            fault.inject(&file).expect("the fault should apply to the file");
            let what = format!("CORRUPTION_SEED={seed} ({}, {fault:?})", file.display());
            let logged = cluster.nodes[0].log().len();
            cluster.nodes[0].spawn();
            match cluster.nodes[0].ready_or_exit().await {
                None => {
                    assert_eq!(listed(&rest).await, registered, "{what}");
                    *outcomes.entry("exact").or_default() += 1;
                }
                Some(code) => {
                    let log = cluster.nodes[0].log()[logged..].to_owned();
                    let helps = log.contains("--join") && log.contains(&*home.to_string_lossy());
                    assert!(code == Some(78) && helps, "{what}: code {code:?}\n{log}");
                    *outcomes.entry("refused").or_default() += 1;
                }
            }
            cluster.nodes[0].kill();
        }
        println!("{outcomes:?}");
        assert_eq!(outcomes.len(), 2, "too few cases to see both outcomes: {outcomes:?}");
    }
}

async fn listed(rest: &str) -> Vec<(String, String)> {
    let list = call("GET", &format!("{rest}/v1/services/web"), "").await.json();
    let text = |one: &serde_json::Value, field: &str| one[field].as_str().unwrap_or_default().to_owned();
    let instances = list["instances"].as_array().cloned().unwrap_or_default();
    instances.iter().map(|one| (text(one, "id"), text(one, "version"))).collect()
}
