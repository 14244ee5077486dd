//! Reads by a replication stream that openraft has closed, and whose entries have since left the log. openraft discards
//! the result of such a read, but an error would stop the node.

use openraft::{
    EntryPayload,
    storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt},
    testing::log::StoreBuilder,
};

use super::{super::types::Entry, OnDisk, id};

#[tokio::test]
async fn missing_entries_do_not_fail_a_read() {
    let (_dir, mut log, _) = OnDisk(Default::default()).build().await.expect("an empty store");
    let entries = (0..10).map(|index| Entry { log_id: id(1, 1, index), payload: EntryPayload::Blank });
    log.blocking_append(entries).await.expect("the disk works");
    log.purge(id(1, 1, 3)).await.expect("the disk works");
    log.truncate_after(Some(id(1, 1, 7))).await.expect("the disk works");
    for (start, end, found) in [(4, 10, 4), (1, 3, 0), (2, 6, 2), (8, 10, 0)] {
        let entries = log.limited_get_log_entries(start, end).await.expect("an error would stop the node");
        assert_eq!(entries.len(), found, "{start}..{end}");
    }
}
