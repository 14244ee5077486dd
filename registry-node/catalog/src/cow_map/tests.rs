use std::{collections::BTreeMap, ops::Bound};

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Step {
    Insert(String, u32),
    Increment(String),
    IncrementOrInsert(String),
    IncrementAll,
    Remove(String),
    Clone,
}

fn keys() -> Vec<String> {
    (0..40).map(|number| format!("{}{number}", ["i", "instance-"][number % 2])).collect()
}

fn step() -> impl Strategy<Value = Step> {
    let key = || prop::sample::select(keys());
    prop_oneof![
        8 => (key(), 0u32..100).prop_map(|(key, value)| Step::Insert(key, value)),
        2 => key().prop_map(Step::Increment),
        2 => key().prop_map(Step::IncrementOrInsert),
        1 => Just(Step::IncrementAll),
        10 => key().prop_map(Step::Remove),
        1 => Just(Step::Clone),
    ]
}

proptest! {
    #[test]
    fn compare_matches_the_order_of_strings(prefix in "[aé]{0,20}", one in "[\\x00aé]{0,10}", other in "[\\x00aé]{0,10}") {
        let (one, other) = (format!("{prefix}{one}"), format!("{prefix}{other}"));
        prop_assert_eq!(compare(one.as_bytes(), other.as_bytes()), one.cmp(&other));
    }

    /// The map and each earlier clone of it must match a `BTreeMap` that was cloned at the same step.
    #[test]
    fn map_and_its_clones_match_a_btree_map(steps in prop::collection::vec(step(), 0..300)) {
        let (mut map, mut model) = (CowMap::default(), BTreeMap::new());
        let mut clones = Vec::new();
        for step in steps {
            match step {
                Step::Insert(key, value) => prop_assert_eq!(map.insert(key.clone(), value), model.insert(key, value)),
                Step::Increment(key) => {
                    map.get_mut(&key).into_iter().chain(model.get_mut(&key)).for_each(|value| *value += 1);
                }
                Step::IncrementOrInsert(key) => {
                    *map.get_or_insert_with(&key, || 7) += 1;
                    *model.entry(key).or_insert(7) += 1;
                }
                Step::IncrementAll => map.values_mut().chain(model.values_mut()).for_each(|value| *value += 1),
                Step::Remove(key) => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                Step::Clone => clones.push((map.clone(), model.clone())),
            }
            prop_assert!(map.pages.iter().all(|page| (1..=PAGE_ENTRIES_MAX).contains(&page.entries.len())));
        }
        clones.push((map, model));
        for (map, model) in clones {
            prop_assert_eq!(map.len(), model.len());
            prop_assert!(map.iter_after(None).eq(&model));
            for key in keys() {
                prop_assert_eq!(map.get(&key), model.get(&key));
                prop_assert!(map.iter_after(Some(&key)).eq(model.range::<String, _>((Bound::Excluded(&key), Bound::Unbounded))));
            }
        }
    }
}

#[test]
fn write_after_a_clone_copies_one_page() {
    let (mut map, value) = (CowMap::default(), Arc::new(()));
    (0..1_000).for_each(|key: u32| drop(map.insert(key.to_string(), value.clone())));
    let before = Arc::strong_count(&value);
    let _clone = map.clone();
    assert_eq!(Arc::strong_count(&value), before);
    map.insert("500".to_owned(), value.clone());
    assert!(Arc::strong_count(&value) <= before + PAGE_ENTRIES_MAX);
}
