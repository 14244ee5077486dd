use registry_catalog::{
    Catalog, Proposal,
    keys::{Action, KeyCommand, Meta, Op, VALUE_BYTES_MAX},
};

use super::*;

#[test]
fn lists_and_changes_match_every_earlier_state() {
    let (mut catalog, mut history, mut rng) =
        (Catalog::default(), KeyHistory::default(), fastrand::Rng::with_seed(1));
    let mut states = Vec::new();
    for round in 0..100_u8 {
        states.push(catalog.keys().clone());
        let mut op = || {
            let put = Action::Put { value: vec![round].into(), flags: 0, expected: None };
            let key = ["a", "b", "b/1", "b/2", "b/3", "c"][rng.usize(..6)];
            Op::new(key, if rng.u8(..4) == 0 { Action::DeletePrefix } else { put })
        };
        let command = KeyCommand::Txn { ops: vec![op(), op()], bytes_max: u64::MAX };
        let batch = catalog.apply(1, &Proposal::new(command.into(), Arc::default())).keys.unwrap_or_default();
        batch.events.into_iter().for_each(|event| history.push(batch.revision, event));
    }
    let keys = catalog.keys();
    for old in states {
        for after in ["", "b", "b/2", "c"] {
            let expected = Vec::from_iter(old.list("b", Some(after)).take(2).cloned());
            assert_eq!(history.list_at(keys, old.revision(), "b", after, 2), Some(expected));
        }
        let mut copy =
            BTreeMap::from_iter(old.list("b", None).map(|entry| (entry.key.clone(), Some(entry.clone()))));
        for (_, event) in
            history.changes(keys, &KeySelector::Prefix("b".into()), old.revision(), |_| true).events
        {
            assert_eq!(copy.insert(event.key, event.entry).flatten(), event.previous);
        }
        assert!(copy.values().flatten().eq(keys.list("b", None)));
    }
}

#[test]
fn large_values_displace_only_each_other() {
    let event = |key: &str, bytes: usize| {
        let entry = Entry { key: key.into(), value: vec![0; bytes].into(), meta: Meta::default() };
        KeyEvent { key: key.into(), entry: Some(Arc::new(entry)), previous: None }
    };
    let read = |history: &KeyHistory, key: &str, after: u64| {
        history.changes(&Keys::default(), &KeySelector::Key(key.into()), after, |_| true)
    };
    let (mut history, small, large) =
        (KeyHistory::default(), event("small", SMALL_BYTES_MAX), event("large", VALUE_BYTES_MAX));
    history.push(1, small.clone());
    (2..50).for_each(|revision| history.push(revision, large.clone()));
    assert_eq!(read(&history, "small", 0).events.len(), 1);
    assert!(read(&history, "large", 0).compacted);
    let page = read(&history, "large", 40);
    assert_eq!((page.revision, page.events.len()), (42, 2));
    assert!(history.list_at(&Keys::default(), 1, "", "", 1).is_none());

    (50..600).for_each(|revision| history.push(revision, small.clone()));
    assert!(read(&history, "small", 0).compacted && history.bytes() <= BYTES_MAX);
}
