//! Runs openraft's storage suite on the store, and tests the disk and wire encodings.

use std::{collections::BTreeSet, sync::Arc};

use openraft::{
    EntryPayload, StorageError,
    storage::RaftLogReader,
    testing::log::{StoreBuilder, Suite},
    vote::RaftLeaderId,
};
use proptest::prelude::*;
use registry_catalog::{Command, InstanceId, Proposal, Provenance};
use registry_storage::{NoMetrics, Store};

use super::{
    codec::{self, Identity},
    store::{log_store::LogStore, state_machine::StateMachine},
    types::{
        Address, Batch, EncodedProposal, Entry, LeaderId, LogId, Membership, SnapshotMeta, StoredMembership,
        Types, Vote,
    },
};
use crate::watch::WatchableStore;

mod founding;
mod stale_stream;

#[cfg(feature = "system-tests")]
mod channels;
#[cfg(feature = "system-tests")]
mod checks;
#[cfg(feature = "system-tests")]
mod conflicts;
#[cfg(feature = "system-tests")]
mod crash;
#[cfg(feature = "system-tests")]
mod disk_space;
#[cfg(feature = "system-tests")]
mod early_elections;
#[cfg(feature = "system-tests")]
mod elections;
#[cfg(feature = "system-tests")]
mod fan_out;
#[cfg(feature = "system-tests")]
mod feature_level;
#[cfg(feature = "system-tests")]
mod forwarding;
#[cfg(feature = "system-tests")]
mod heartbeats;
#[cfg(feature = "system-tests")]
mod keys;
#[cfg(feature = "system-tests")]
mod leases;
#[cfg(feature = "system-tests")]
mod lookups;
#[cfg(feature = "system-tests")]
mod malformed_messages;
#[cfg(feature = "system-tests")]
mod membership;
#[cfg(feature = "system-tests")]
mod min_drain;
#[cfg(feature = "system-tests")]
mod one_way_partition;
#[cfg(feature = "system-tests")]
mod packing;
#[cfg(feature = "system-tests")]
mod pipeline;
#[cfg(feature = "system-tests")]
mod progress;
#[cfg(feature = "system-tests")]
mod quarantine;
#[cfg(feature = "system-tests")]
mod rollback;
#[cfg(feature = "system-tests")]
mod slow_disk;
#[cfg(feature = "system-tests")]
mod snapshots;
#[cfg(feature = "system-tests")]
mod status;
#[cfg(feature = "system-tests")]
mod trio;

#[cfg(feature = "system-tests")]
use super::test_support::SingleNode;

struct OnDisk(registry_storage::StoreKind);

impl StoreBuilder<Types, LogStore, StateMachine, tempfile::TempDir> for OnDisk {
    async fn build(&self) -> Result<(tempfile::TempDir, LogStore, StateMachine), StorageError<Types>> {
        let dir = tempfile::tempdir().expect("a directory");
        let (store, found) =
            Store::open_as(dir.path(), Some(self.0), &super::verify, Arc::new(NoMetrics), |e| panic!("{e}"))
                .expect("an empty store");
        let log = LogStore::open(store.clone(), &found).await.expect("an empty log");
        let machine = StateMachine::open(WatchableStore::new(8), store, None).expect("no snapshot");
        Ok((dir, log, machine))
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
fn openrafts_storage_suite_passes() {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    for kind in registry_storage::StoreKind::ALL {
        runtime.block_on(Suite::test_all(OnDisk(kind))).expect("every test of the suite");
    }
}

fn id(term: u64, node: u64, index: u64) -> LogId {
    LogId { leader_id: LeaderId::new(term, node), index }
}

fn deregister(name: &str) -> EncodedProposal {
    let cause =
        Arc::new(Provenance { by: "me".into(), why: "because".into(), at_ms: 5, identity: "".into() });
    let command = Command::Deregister { id: InstanceId::new(name).expect("valid"), reg_rev: Some(7) };
    EncodedProposal::new(Proposal { command, cause, origin: None, guard: None })
}

fn membership() -> Membership {
    let address = |name: &str| Address {
        name: name.into(),
        peer: "http://p".into(),
        grpc: "http://g".into(),
        rest: "http://r".into(),
    };
    let nodes = [(1, address("a")), (2, address("b")), (3, address("c"))];
    Membership::new(
        vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 3])],
        std::collections::BTreeMap::from(nodes),
    )
    .expect("valid")
}

fn entries() -> Vec<Entry> {
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(Batch::new([deregister("a"), deregister("b")])),
        EntryPayload::Membership(membership()),
    ];
    payloads.into_iter().zip(1..).map(|(payload, index)| Entry { log_id: id(3, 1, index), payload }).collect()
}

#[test]
fn encoding_round_trips() {
    for entry in entries() {
        let back = codec::decode_entry(&codec::encode_entry(&entry)).expect("readable");
        assert_eq!(format!("{back:?}"), format!("{entry:?}"));
    }
    for vote in [Vote::new(4, 2), Vote::new_committed(4, 2)] {
        assert_eq!(codec::decode_vote(&codec::encode_vote(&vote)).expect("readable"), vote);
    }
    let stored = StoredMembership::new(Some(id(1, 1, 9)), membership());
    for meta in
        [SnapshotMeta::default(), SnapshotMeta { last_log_id: Some(id(1, 1, 12)), last_membership: stored }]
    {
        assert_eq!(codec::decode_snapshot_meta(&codec::encode_snapshot_meta(&meta)).expect("readable"), meta);
        let bytes = codec::encode_stored_membership(&meta.last_membership);
        assert_eq!(codec::decode_stored_membership(&bytes).expect("readable"), meta.last_membership);
    }
    let identity = Identity { cluster_id: "c".into(), node_id: 3 };
    assert_eq!(codec::decode_identity(&codec::encode_identity(&identity)).expect("readable"), identity);
}

/// The log and all followers share one encoded buffer, and a follower reuses the bytes that it received.
#[test]
fn an_entry_is_encoded_once() {
    let entry = &entries()[1];
    let bytes = codec::encode_entry(entry);
    assert_eq!(codec::encode_entry(&entry.clone()).as_ptr(), bytes.as_ptr());
    let taken = codec::decode_entry(&bytes).expect("readable");
    assert_eq!(codec::encode_entry(&taken).as_ptr(), bytes.as_ptr());
    // The same batch under a different log id is encoded again.
    let moved = Entry { log_id: id(3, 1, 9), ..taken };
    let back = codec::decode_entry(&codec::encode_entry(&moved)).expect("readable");
    assert_eq!(back.log_id, moved.log_id);
}

/// The version 1 encoding must never change, so that existing data directories stay readable.
#[test]
fn version_1_encoding_is_stable() {
    let hex = |bytes: Vec<u8>| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
    let mut lines = vec![
        format!("vote {}", hex(codec::encode_vote(&Vote::new_committed(4, 2)))),
        format!("log id {}", hex(codec::encode_log_id(&id(4, 2, 9)))),
        format!("identity {}", hex(codec::encode_identity(&Identity { cluster_id: "c".into(), node_id: 3 }))),
    ];
    let stored = StoredMembership::new(Some(id(1, 1, 9)), membership());
    let meta = SnapshotMeta { last_log_id: Some(id(1, 1, 12)), last_membership: stored.clone() };
    lines.push(format!("membership {}", hex(codec::encode_stored_membership(&stored))));
    lines.push(format!("snapshot meta {}", hex(codec::encode_snapshot_meta(&meta))));
    lines.extend(entries().iter().map(|entry| format!("entry {}", hex(codec::encode_entry(entry).into()))));
    expect_test::expect![[r#"
        vote 464c55580600010011000000240bf0340400000000000000020000000000000001
        log id 464c555808000100180000009f69f678040000000000000002000000000000000900000000000000
        identity 464c55580800010011000000b08f5f670100000000000000630300000000000000
        membership 464c5558070001001c0100002c5e8336010100000000000000010000000000000009000000000000000200000000000000020000000000000001000000000000000200000000000000020000000000000002000000000000000300000000000000030000000000000001000000000000000100000000000000610800000000000000687474703a2f2f700800000000000000687474703a2f2f670800000000000000687474703a2f2f7202000000000000000100000000000000620800000000000000687474703a2f2f700800000000000000687474703a2f2f670800000000000000687474703a2f2f7203000000000000000100000000000000630800000000000000687474703a2f2f700800000000000000687474703a2f2f670800000000000000687474703a2f2f72
        snapshot meta 464c55580400010035010000ba28ef1c01010000000000000001000000000000000c00000000000000010100000000000000010000000000000009000000000000000200000000000000020000000000000001000000000000000200000000000000020000000000000002000000000000000300000000000000030000000000000001000000000000000100000000000000610800000000000000687474703a2f2f700800000000000000687474703a2f2f670800000000000000687474703a2f2f7202000000000000000100000000000000620800000000000000687474703a2f2f700800000000000000687474703a2f2f670800000000000000687474703a2f2f7203000000000000000100000000000000630800000000000000687474703a2f2f700800000000000000687474703a2f2f670800000000000000687474703a2f2f72
        entry 464c5558020001001c0000007d36b3cc03000000000000000100000000000000010000000000000000000000
        entry 464c555802000100d80000000094a9ba0300000000000000010000000000000002000000000000000100000002000000000000005200000000000000464c555801000b0042000000f5244c0e0100000001000000000000006101070000000000000002000000000000006d65070000000000000062656361757365050000000000000000000000000000000000005200000000000000464c555801000b00420000000eff7a110100000001000000000000006201070000000000000002000000000000006d6507000000000000006265636175736505000000000000000000000000000000000000
        entry 464c5558020001001f010000808c3edc030000000000000001000000000000000300000000000000020000000200000000000000020000000000000001000000000000000200000000000000020000000000000002000000000000000300000000000000030000000000000001000000000000000100000000000000610800000000000000687474703a2f2f700800000000000000687474703a2f2f670800000000000000687474703a2f2f7202000000000000000100000000000000620800000000000000687474703a2f2f700800000000000000687474703a2f2f670800000000000000687474703a2f2f7203000000000000000100000000000000630800000000000000687474703a2f2f700800000000000000687474703a2f2f670800000000000000687474703a2f2f72"#]].assert_eq(&lines.join("\n"));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// Decoding a truncated or corrupted entry returns an error and does not panic.
    #[test]
    fn damaged_bytes_are_refused(which in 0usize..3, at in any::<prop::sample::Index>(), bit in 0u8..8, cut in any::<bool>()) {
        let mut bytes = Vec::from(codec::encode_entry(&entries()[which]));
        let at = at.index(bytes.len());
        if cut { bytes.truncate(at) } else { bytes[at] ^= 1 << bit }
        prop_assert!(codec::decode_entry(&bytes.into()).is_err());
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
fn entries_older_than_the_tail_are_read_from_disk() {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let dir = tempfile::tempdir().expect("a directory");
        let (store, found) = Store::open(dir.path(), &super::verify, Arc::new(NoMetrics), |e| panic!("{e}"))
            .expect("an empty store");
        let mut log = LogStore::open(store.clone(), &found).await.expect("an empty log");
        // Each entry is 64 KiB, so the oldest of the 600 are evicted from the 16 MiB cache.
        let big = "x".repeat(200);
        for index in 0..600 {
            let batch: Vec<EncodedProposal> =
                (0..180).map(|n| deregister(&format!("{index}-{n}-{big}"))).collect();
            let entry = Entry { log_id: id(1, 1, index), payload: EntryPayload::Normal(Batch::new(batch)) };
            openraft::storage::RaftLogStorageExt::blocking_append(&mut log, [entry]).await.expect("appended");
        }
        let read = log.try_get_log_entries(5..600).await.expect("readable");
        assert_eq!(
            read.iter().map(|entry| entry.log_id.index).collect::<Vec<_>>(),
            (5..600).collect::<Vec<_>>()
        );
    });
}

/// A node still serves requests after consensus stops. Waiting for a leader must not become a busy loop then.
#[tokio::test]
async fn closed_leader_channel_waits_until_deadline() {
    let (sender, mut lead) = crate::ordered_watch::channel(super::LeaderState::Nowhere);
    drop(sender);
    let until = tokio::time::Instant::now() + std::time::Duration::from_millis(20);
    super::node::changed_or(until, &mut lead).await;
    assert!(tokio::time::Instant::now() >= until);
}
