//! Tests of the key store. Every step also checks the encodings, the events and the timers.

use super::{
    foreign::{consul, new_check, register, restarted, set_health},
    *,
};
use crate::keys::*;

/// A catalog, and what a watcher and the leader know of it from its batches.
#[derive(Default)]
struct World {
    catalog: Catalog,
    watched: BTreeMap<Key, Arc<Entry>>,
    timers: BTreeSet<Timer>,
    /// Every encoded proposal and outcome.
    encoded: Vec<Vec<u8>>,
}

impl World {
    /// Starts with the native sessions `a`, `b` and `c`, and the Consul session `k`, at revision 5.
    fn new() -> World {
        let mut world = World::default();
        world.apply(parse("level 7"));
        for id in ["a", "b", "c", "k"] {
            world.run(create(id));
        }
        world
    }

    fn apply(&mut self, proposal: Proposal) -> Outcome {
        let before = self.catalog.keys().revision();
        let Applied { outcome, keys: batch, .. } = self.catalog.apply(7, &proposal);
        let (command, result) = (encode_proposal(&proposal), encode_outcome(&outcome));
        assert!(command.len() < 28 << 10 && result.len() < 32 << 10);
        assert_eq!((decode_proposal(&command), decode_outcome(&result)), (Ok(proposal), Ok(outcome.clone())));
        self.encoded.extend([command, result]);
        let keys = self.catalog.keys();
        assert_eq!(
            batch.as_ref().map(|batch| batch.revision),
            Some(keys.revision()).filter(|now| *now > before)
        );
        let batch = batch.unwrap_or_default();
        for KeyEvent { key, entry, previous } in batch.events {
            assert_eq!(self.watched.remove(&key), previous);
            let fence = |entry: &Option<Arc<Entry>>| entry.as_ref().map_or(0, |entry| entry.meta.fence);
            assert!([0, fence(&previous), batch.revision].contains(&fence(&entry)));
            self.watched.extend(entry.map(|entry| (key, entry)));
        }
        self.timers.retain(|timer| !batch.ended.contains(timer));
        self.timers.extend(batch.started.into_iter().map(|(timer, _)| timer));
        assert!(keys.list("", None).eq(self.watched.values()));
        assert_eq!(self.timers, keys.timers().map(|(timer, _)| timer).collect::<BTreeSet<_>>());
        outcome
    }

    fn run_as(&mut self, identity: &str, seq: Option<u64>, command: KeyCommand) -> KeyResult {
        command.validate().expect("valid");
        let cause = Arc::new(Provenance { identity: identity.into(), ..Provenance::default() });
        let origin = seq.map(|seq| Origin { client: "client".into(), seq });
        match self.apply(Proposal { origin, ..Proposal::new(command.into(), cause) }) {
            Outcome::Keys(outcome) => outcome.result,
            other => panic!("{other:?}"),
        }
    }

    fn run(&mut self, command: KeyCommand) -> KeyResult {
        self.run_as("app", None, command)
    }

    fn holder(&self, key: &str) -> Option<&str> {
        self.catalog.keys().get(key)?.meta.session.as_deref()
    }

    /// Ends the lock delays and the wait, and returns their lengths in seconds.
    fn pass_delays(&mut self) -> Vec<u64> {
        let delays = self.catalog.keys().timers().filter(|(timer, _)| !matches!(timer, Timer::Session(_)));
        let (timers, lengths) = delays.map(|(timer, length)| (timer, length.as_secs())).unzip();
        self.run(KeyCommand::Expire { term: 7, timers });
        lengths
    }
}

fn session_spec(native: bool) -> SessionSpec {
    let lock_delay_ms = if native { 0 } else { 3_000 };
    SessionSpec { native, ttl_ms: 10_000, lock_delay_ms, delete_keys: native, ..SessionSpec::default() }
}

fn create(id: &str) -> KeyCommand {
    KeyCommand::CreateSession { id: id.into(), spec: session_spec(id != "k") }
}

fn end(id: &str, by_holder: bool, delay_ms: u32) -> KeyCommand {
    KeyCommand::EndSession { id: id.into(), by_holder, any_owner: false, delay_ms }
}

fn expire(id: &str) -> KeyCommand {
    KeyCommand::Expire { term: 7, timers: vec![Timer::Session(id.into())] }
}

fn lock(key: &str, id: &str) -> KeyCommand {
    let value = id.as_bytes().into();
    KeyCommand::Lock { key: key.into(), value, session: id.into(), queue: true, bytes_max: u64::MAX }
}

fn unlock(key: &str, id: &str) -> KeyCommand {
    KeyCommand::Unlock { key: key.into(), session: id.into() }
}

fn txn(ops: impl Into<Vec<Op>>) -> KeyCommand {
    KeyCommand::Txn { ops: ops.into(), bytes_max: u64::MAX }
}

fn put(key: &str, bytes: usize, expected: Option<u64>) -> Op {
    Op::new(key, Action::Put { value: vec![7; bytes].into(), flags: 0, expected })
}

fn delete(key: &str) -> Op {
    Op::new(key, Action::Delete { expected: None })
}

fn acquire(key: &str, id: &str) -> Op {
    Op::new(key, Action::Acquire { value: Value::default(), flags: 1, session: id.into() })
}

fn release(key: &str, id: &str) -> Op {
    Op::new(key, Action::Release { value: Value::default(), flags: 1, session: id.into() })
}

fn failed(index: u32, failure: Failure) -> KeyResult {
    KeyResult::Failed(vec![(index, failure)])
}

#[test]
fn transaction_sees_its_own_writes_and_applies_all_or_nothing() {
    let mut world = World::new();
    world.run(txn([put("p/1", 1, Some(0)), put("p/2", 1, None), put("q", 1, None)]));
    let before = world.catalog.clone();
    assert_eq!(
        world.run(txn([delete("q"), put("p/1", 2, Some(5))])),
        failed(1, Failure::Revision { current: 6 })
    );
    world.run(txn([put("q", 1, Some(6)), delete("missing")]));
    assert_eq!(world.catalog, before, "an identical write takes no revision");
    let ops = [Op::new("p/", Action::DeletePrefix), put("p/2", 3, Some(0)), Op::new("", Action::List)];
    let KeyResult::Done(results) = world.run(txn(ops)) else { panic!("it succeeds") };
    assert_eq!(results[0], OpResult::Deleted(2));
    assert_eq!(results[2], OpResult::Entries(["p/2", "q"].map(|key| world.watched[key].clone()).into()));
    let count = |prefix, after| world.catalog.keys().list(prefix, Some(after)).count();
    assert_eq!([count("", "p/2"), count("q", "a"), count("p", "p/2"), count("p", "z")], [1, 1, 0, 0]);
}

#[test]
fn lock_passes_to_the_first_waiter_once_its_holder_cannot_rely_on_it() {
    for (holder, command, delays) in [
        ("a", unlock("l", "a"), &[][..]),
        ("a", end("a", true, 0), &[]),
        ("a", expire("a"), &[]),
        ("a", end("a", true, 60_000), &[60]),
        ("a", end("a", false, 0), &[10]),
        ("a", txn([delete("l")]), &[10]),
        ("a", txn([Op::new("", Action::DeletePrefix)]), &[10]),
        ("k", txn([release("l", "k")]), &[]),
        ("k", txn([delete("l")]), &[]),
        ("k", end("k", true, 0), &[3]),
        ("k", expire("k"), &[3]),
    ] {
        let mut world = World::new();
        assert_eq!(world.run(lock("l", holder)), KeyResult::Locked { fence: 6 });
        for waiter in ["c", "b", "c"] {
            assert_eq!(world.run(lock("l", waiter)), KeyResult::Queued);
        }
        world.run(command.clone());
        assert_eq!(world.holder("l"), delays.is_empty().then_some("c"), "{command:?}");
        assert_eq!(world.pass_delays(), delays, "{command:?}");
        assert_eq!(world.run(lock("l", "c")), KeyResult::Locked { fence: 7 + delays.len() as u64 });
    }
}

#[test]
fn native_lock_cannot_be_taken_from_its_holder() {
    let mut world = World::new();
    world.run(lock("l", "a"));
    assert_eq!(world.run(txn([delete("l"), acquire("l", "k")])), failed(1, Failure::LockDelay));
    world.run(txn([release("l", "a")]));
    world.run(txn([
        put("l", 1, None),
        Op::new("l", Action::Restore { value: None, flags: 0, replace: true }),
    ]));
    for command in [unlock("l", "a"), end("a", true, 0)] {
        assert_eq!(world.run_as("other", None, command), KeyResult::Refused(KeyRefusal::NotOwner));
    }
    assert_eq!(world.run_as("other", None, lock("m", "a")), failed(0, Failure::NotOwner));
    let late = world.catalog.apply(8, &Proposal::new(expire("a").into(), Arc::default()));
    assert_eq!(late.outcome, Outcome::Refused(Refusal::StaleTerm));
    assert_eq!(world.run(lock("l", "a")), KeyResult::Locked { fence: 6 });
}

#[test]
fn native_lock_spares_an_existing_value() {
    let mut world = World::new();
    for command in [txn([put("config", 2, None)]), lock("config", "a"), lock("l", "a"), expire("a")] {
        world.run(command);
    }
    assert_eq!(
        (world.watched.len(), world.watched["config"].value.len(), world.holder("config")),
        (1, 2, None)
    );
}

#[test]
fn value_written_under_a_lock_outlasts_its_holders() {
    for ending in [unlock("l", "a"), end("a", true, 0), expire("a")] {
        let mut world = World::new();
        for command in [lock("l", "a"), lock("l", "b"), txn([put("l", 9, None)]), ending] {
            world.run(command);
        }
        world.pass_delays();
        assert_eq!(world.holder("l"), Some("b"));
        world.run(unlock("l", "b"));
        assert_eq!(world.watched["l"].value.len(), 9);
    }
}

#[test]
fn delay_ends_for_one_key() {
    let mut world = World::new();
    for command in [lock("l", "a"), lock("m", "a"), lock("l", "b"), end("a", true, 5_000)] {
        world.run(command);
    }
    for (key, found) in [("l", true), ("l", false), ("m", true)] {
        assert_eq!(world.run(KeyCommand::EndDelay { key: key.into() }), KeyResult::Ended { found });
        assert_eq!(world.catalog.keys(), restarted(&world.catalog).keys());
    }
    assert_eq!(world.holder("l"), Some("b"));
    assert!(world.pass_delays().is_empty());
    assert_eq!(
        hex(&registry_envelope::encode(&KeyCommand::EndDelay { key: "l".into() })),
        hex(&[10, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, b'l'])
    );
}

#[test]
fn session_ends_with_its_check() {
    for failure in [set_health("i", 1, "up", Health::Critical, ""), parse("deregister i")] {
        let mut world = World::new();
        world.apply(register(consul(
            "web",
            "i",
            vec![new_check("up", CheckKind::Reported, Health::Warning)],
        )));
        let spec = SessionSpec { checks: vec![(id("i"), "up".into())], ..SessionSpec::default() };
        let create = KeyCommand::CreateSession { id: "s".into(), spec };
        world.run(create.clone());
        world.run(lock("l", "s"));
        world.run(lock("l", "b"));
        world.catalog = restarted(&world.catalog);
        assert_eq!(world.holder("l"), Some("s"));
        world.apply(failure);
        assert_eq!(world.holder("l"), Some("b"));
        assert_eq!(world.run(create), KeyResult::Refused(KeyRefusal::CheckFailing { check: "up".into() }));
    }
}

#[test]
fn limits_are_named() {
    for (command, message) in [
        (txn([put("k", VALUE_BYTES_MAX + 1, None)]), "value has 524289 bytes; the limit is 524288"),
        (txn([delete(&"k".repeat(1_025))]), "the limit is 1024"),
        (txn(vec![delete("k"); 129]), "the limit is 128"),
        (txn(vec![put("k", VALUE_BYTES_MAX, None); 2]), "the limit is 655360"),
        (txn([delete("a\0b")]), "control character"),
        (
            KeyCommand::CreateSession {
                id: "s".into(),
                spec: SessionSpec { ttl_ms: 0, ..session_spec(true) },
            },
            "set a TTL",
        ),
    ] {
        let error = command.validate().expect_err(message).to_string();
        assert!(error.contains(message), "{error}");
    }
    let mut world = World::new();
    for (bytes, bytes_max, fits) in [(8, 200, false), (7, 200, true), (6, 100, true), (7, 100, false)] {
        let result = world.run(KeyCommand::Txn { ops: vec![put("k", bytes, None)], bytes_max });
        assert_eq!(result != KeyResult::Refused(KeyRefusal::StoreFull { bytes_max }), fits);
    }
    let result = world.run(txn([put("k", 17_000, None), Op::new("", Action::List)]));
    assert_eq!(result, KeyResult::Refused(KeyRefusal::ReadTooLarge { bytes_max: 16_384 }));
}

#[test]
fn deletion_of_too_many_keys_is_refused_as_a_whole() {
    let mut world = World::new();
    let puts = (0..32_768).map(|index| put(&format!("p/{index}"), 0, None)).chain([put("q", 0, None)]);
    for ops in Vec::from_iter(puts).chunks(128) {
        let command = KeyCommand::Txn { ops: ops.to_vec(), bytes_max: u64::MAX };
        world.catalog.apply(7, &Proposal::new(command.into(), Arc::new(Provenance::default())));
    }
    let result = |prefixes: &[&str]| {
        let ops = Vec::from_iter(prefixes.iter().map(|prefix| Op::new(*prefix, Action::DeletePrefix)));
        world.catalog.keys().evaluate(&ops, "", u64::MAX).result
    };
    assert_eq!(result(&[""]), KeyResult::Refused(KeyRefusal::TooManyDeletions));
    assert_eq!(result(&["p/", "q"]), KeyResult::Refused(KeyRefusal::TooManyDeletions));
    assert_eq!(result(&["p/"]), KeyResult::Done(vec![OpResult::Deleted(32_768)]));
}

#[test]
fn large_write_is_applied_once_and_only_whole() {
    let mut world = World::new();
    let mut attempt = |upload: u64, skipped: usize| {
        let (parts, last) = txn([put("big", 60_000, Some(0))]).split(upload);
        for part in parts.into_iter().skip(skipped).rev() {
            assert_eq!(world.run(part), KeyResult::Staged);
        }
        world.catalog = restarted(&world.catalog);
        (world.run_as("app", Some(1), last), world.catalog.hash())
    };
    assert_eq!(attempt(1, 1).0, KeyResult::Refused(KeyRefusal::UploadLost));
    assert_eq!(attempt(2, 0), attempt(3, 0));
    assert_eq!(*world.watched["big"].value, [7; 60_000]);
    assert!(world.catalog.chunks().all(|chunk| chunk.len() <= 2 << 10));
    let mut abandon = |uploads: std::ops::Range<u64>| {
        for upload in uploads {
            world.run(KeyCommand::Stage { upload, index: 0, bytes: Value::default() });
        }
        world.catalog.keys().encode_items().count()
    };
    assert_eq!(abandon(0..16), abandon(16..40));
}

#[test]
fn retry_is_recognised_among_many_clients_that_write_only_keys() {
    let mut world = World::new();
    for number in 0..sessions::CLIENTS_MAX {
        let origin = Some(Origin { client: format!("z{number}").into(), seq: 1 });
        world
            .catalog
            .apply(7, &Proposal { origin, ..Proposal::new(KeyCommand::EndWait.into(), Arc::default()) });
    }
    assert_eq!(world.run_as("app", Some(1), create("x")), world.run_as("app", Some(1), create("y")));
}

#[test]
fn new_cluster_waits_and_then_fences_above_the_old_one() {
    for (revision, now_us) in [(900, 50), (50, 900)] {
        let mut world = World::new();
        let resume = KeyCommand::Resume { revision, lifetime_ms: 30_000, now_us };
        world.run(resume.clone());
        assert_eq!(world.run(txn([acquire("l", "k")])), failed(0, Failure::RecoveryWait));
        world.run(lock("l", "a"));
        assert_eq!(world.pass_delays(), [30]);
        world.run(resume);
        assert_eq!((world.watched["l"].meta.fence, world.catalog.keys().revision()), (902, 902));

        world.run(lock("kept", "k"));
        world.run(lock("kept", "b"));
        world.catalog.recover_keys(5_000);
        let keys = restarted(&world.catalog).keys;
        assert_eq!((keys.revision(), keys.len(), keys.lock_count(), keys.session_count()), (5_001, 1, 0, 0));
        assert_eq!(keys.recovery_wait().map(|wait| wait.as_secs()), Some(30));
    }
}

#[test]
fn stored_bytes_of_level_7_are_read() {
    let mut world = World::new();
    let actions = [
        Action::Get { required: true },
        Action::List,
        Action::CheckRevision(6),
        Action::CheckSession("k".into()),
        Action::CheckFence(6),
        Action::Restore { value: None, flags: 2, replace: true },
    ];
    for command in [
        txn([put("p", 2, Some(0)), acquire("l", "k")]),
        txn(actions.map(|action| Op::new("l", action))),
        txn([release("l", "a"), acquire("l", "a"), acquire("l", "z"), put("p", 1, Some(1))]),
        txn([delete("p"), Op::new("p", Action::DeletePrefix)]),
        lock("l", "a"),
        lock("m", "b"),
        unlock("m", "b"),
        end("b", true, 1),
        expire("k"),
        KeyCommand::EndWait,
        KeyCommand::Resume { revision: 40, lifetime_ms: 2, now_us: 3 },
        KeyCommand::Stage { upload: 1, index: 2, bytes: vec![3].into() },
        KeyCommand::Commit { upload: 2, digest: 3 },
    ] {
        world.run(command);
    }
    world.run_as("app", Some(1), txn([put("q", 1, None)]));
    world.encoded.extend(restarted(&world.catalog).chunks());
    let frozen: Vec<String> = world.encoded.iter().map(|bytes| hex(bytes)).collect();
    assert_same_as_stored(include_str!("../golden_level_7.txt"), &frozen);
}

#[test]
fn remaining_time_lasts_until_its_removal_or_the_end_of_its_timer() {
    let mut world = World::new();
    world.apply(parse("level 8"));
    world.run(lock("l", "a"));
    world.run(end("a", false, 0));
    let [session, other, ended] = ["b", "c", "a"].map(|id| Timer::Session(id.into()));
    let delay = world.timers.last().cloned().expect("the lock is delayed");
    let timers = [session.clone(), other.clone(), ended, delay];
    let set = |term, timers: &[Timer], ms| KeyCommand::SetRemaining {
        term,
        timers: timers.iter().map(|timer| (timer.clone(), ms)).collect(),
    };
    let recorded = |world: &World| {
        let keys = restarted(&world.catalog).keys;
        timers.each_ref().map(|timer| keys.remaining(timer).map(|left| left.as_millis()))
    };
    let (hash, revision) = (world.catalog.keys().hash(), world.catalog.keys().revision());
    let stale = Proposal::new(set(6, &timers, Some(1)).into(), Arc::default());
    assert_eq!(world.apply(stale), Outcome::Refused(Refusal::StaleTerm));

    world.encoded.clear();
    world.run(set(7, &timers, Some(900)));
    assert_eq!(recorded(&world), [Some(900), Some(900), None, Some(900)]);
    assert!(world.catalog.keys().hash() != hash && world.catalog.keys().revision() == revision);
    world.run(set(7, &[session], None));
    let items = world.catalog.keys().encode_items();
    let frozen = Vec::from_iter(world.encoded.iter().cloned().chain(items).map(|bytes| hex(&bytes)));
    assert_same_as_stored(include_str!("../golden_remaining_times.txt"), &frozen);
    assert_eq!(recorded(&world), [None, Some(900), None, Some(900)]);
    world.run(KeyCommand::Expire { term: 7, timers: vec![other] });
    world.pass_delays();
    assert_eq!(recorded(&world), [None; 4]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn random_commands_keep_the_store_consistent(steps in prop::collection::vec((0..13, 0..6usize, 0..4usize), 80)) {
        const KEYS: [&str; 6] = ["p", "p/1", "p/2", "q", "q/1", "r"];
        let mut world = World::new();
        for (kind, key, session) in steps {
            let (key, session, before) = (KEYS[key], ["a", "b", "c", "k"][session], world.catalog.keys().clone());
            world.run(match kind {
                0 => create(session),
                1 => end(session, key < "q", 0),
                2 => KeyCommand::Expire { term: 7, timers: world.timers.last().cloned().into_iter().collect() },
                3 => unlock(key, session),
                4 => txn([put(key, 1, None)]),
                5 => txn([delete(key)]),
                6 => txn([Op::new(key, Action::DeletePrefix), put(key, 2, None)]),
                7 => txn([acquire(key, session), delete("r")]),
                8 => txn([release(key, "k"), acquire(key, session)]),
                _ => lock(key, session),
            });
            let keys = restarted(&world.catalog).keys;
            for key in KEYS {
                let has_changed = keys.list(key, None).ne(before.list(key, None));
                prop_assert!(keys.prefix_revision(key) >= before.prefix_revision(key) + u64::from(has_changed));
                match world.holder(key) {
                    Some(holder) => prop_assert!(keys.session(holder).is_some() && !keys.is_delayed(key)),
                    None => prop_assert!(keys.is_delayed(key) || keys.waiters(key).next().is_none()),
                }
                prop_assert!(keys.waiters(key).all(|id| keys.session(id).is_some() && world.holder(key) != Some(&**id)));
            }
        }
    }
}
