use super::*;
use crate::frame::FRAME_BYTES_MAX;

fn frame(bytes: usize) -> Vec<u8> {
    (0..bytes).map(|at| (at % 251) as u8).collect()
}

fn frames(tree: &Tree) -> Vec<Pair> {
    scan(tree, &[]).collect::<Result<_>>().expect("readable")
}

#[test]
fn frame_of_any_size_replaces_any_other() {
    let tree = sled::Config::new().temporary(true).open().expect("created");
    let [before, key, after] = [1, 2, 3].map(|index| u64::to_be_bytes(index).to_vec());
    let neighbours = [before, after].map(|key| (key, frame(PART_BYTES + 7)));
    neighbours.iter().for_each(|(key, frame)| put(&tree, key, frame).expect("written"));
    for bytes in [FRAME_BYTES_MAX, PART_BYTES + 1, PART_BYTES, 0, 2 * PART_BYTES] {
        put(&tree, &key, &frame(bytes)).expect("written");
        assert!(frames(&tree) == [neighbours[0].clone(), (key.clone(), frame(bytes)), neighbours[1].clone()]);
        assert!(tree.iter().values().all(|part| part.expect("readable").len() <= PART_BYTES));
    }
    assert_eq!(remove(&tree, &key).expect("removed"), 2 * PART_BYTES);
    assert!(frames(&tree) == neighbours && tree.len() == 4);
}

#[test]
fn parts_left_by_an_interrupted_removal_are_ignored() {
    let tree = sled::Config::new().temporary(true).open().expect("created");
    let [kept, key] = [1, 2].map(|index| u64::to_be_bytes(index).to_vec());
    put(&tree, &kept, &frame(PART_BYTES)).expect("written");
    put(&tree, &key, &frame(3 * PART_BYTES)).expect("written");
    tree.remove(&key).expect("removed");
    assert!(frames(&tree) == [(kept, frame(PART_BYTES))]);
    put(&tree, &key, &frame(10)).expect("written");
    assert_eq!(frames(&tree)[1], (key, frame(10)));
}
