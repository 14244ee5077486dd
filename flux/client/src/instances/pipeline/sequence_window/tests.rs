use proptest::prelude::*;

use super::*;

proptest! {
    /// In any completion order, every unfinished write stays within its deduplication window.
    #[test]
    fn unfinished_writes_stay_within_the_window(completed in prop::collection::vec(0usize..64, 1..2_000)) {
        let mut windows = SequenceWindows::new("me".to_owned());
        let mut open: Vec<(SequenceSlot, String, u64)> = Vec::new();
        let mut newest = std::collections::BTreeMap::new();
        for pick in completed {
            if pick < open.len() {
                windows.release(open.swap_remove(pick).0);
            }
            if !windows.has_capacity() {
                continue;
            }
            let (mut client, mut seq) = (String::new(), 0);
            let slot = windows.assign(&mut client, &mut seq);
            let before = newest.insert(client.clone(), seq).unwrap_or(0);
            prop_assert_eq!(seq, before + 1, "sequence numbers increase by one");
            open.push((slot, client, seq));
            for (_, client, seq) in &open {
                prop_assert!(newest[client] - seq < WINDOW_SIZE);
            }
        }
    }
}

#[test]
fn windows_fill_in_order_up_to_the_limit() {
    let mut windows = SequenceWindows::new("me".to_owned());
    let mut slots = Vec::new();
    while windows.has_capacity() {
        let (mut client, mut seq) = (String::new(), 0);
        slots.push(windows.assign(&mut client, &mut seq));
        let window = (slots.len() - 1) / WINDOW_SIZE as usize;
        assert_eq!(client, format!("me.{window}"));
    }
    assert_eq!(slots.len(), WINDOW_COUNT * WINDOW_SIZE as usize);
    windows.release(slots[40]);
    assert!(!windows.has_capacity(), "the oldest write in that window is unfinished");
    windows.release(slots[32]);
    assert!(windows.has_capacity());
}
