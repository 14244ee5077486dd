//! Reads by a replication stream whose next entry has left the log.

use std::{io::ErrorKind, time::Duration};

use futures_util::{StreamExt, stream};
use openraft::{
    EntryPayload, RaftNetworkFactory, RaftNetworkV2,
    errors::RPCError,
    network::RPCOption,
    raft::AppendEntriesRequest,
    storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt},
    testing::log::StoreBuilder,
};

use super::{
    super::{
        over_tcp,
        peer::{clients::Peers, network::Network},
        types::{Address, Entry, Vote},
    },
    OnDisk, id,
};
use crate::config::Config;

#[tokio::test]
async fn missing_entry_fails_the_stream_instead_of_reading_nothing() {
    let (_dir, mut log, _) = OnDisk(Default::default()).build().await.expect("an empty store");
    let entries = (0..10).map(|index| Entry { log_id: id(1, 1, index), payload: EntryPayload::Blank });
    log.blocking_append(entries).await.expect("the disk works");
    log.purge(id(1, 1, 3)).await.expect("the disk works");
    log.truncate_after(Some(id(1, 1, 7))).await.expect("the disk works");
    assert_eq!(log.limited_get_log_entries(4, 10).await.expect("the entries are present").len(), 4);

    let config = Config::default();
    let mut network = Network::new(&config, Peers::new(&config, "ours".into(), over_tcp()));
    for (start, end) in [(1, 3), (2, 6), (8, 10)] {
        let error = log.limited_get_log_entries(start, end).await.expect_err("the first entry is missing");
        assert_eq!(error.kind(), ErrorKind::NotFound);

        let mut reader = log.clone();
        let requests = stream::once(async move {
            let entries =
                reader.limited_get_log_entries(start, end).await.expect("an error would stop the node");
            AppendEntriesRequest {
                vote: Vote::new_committed(1, 1),
                prev_log_id: None,
                entries,
                leader_commit: None,
            }
        });
        let mut link = network.new_client(2, &Address::default()).await;
        let results = link.stream_append(requests.boxed(), RPCOption::new(Duration::from_secs(1))).await;
        let results: Vec<_> = results.expect("the stream opens").collect().await;
        let [Err(RPCError::Network(error))] = &results[..] else { panic!("{results:?}") };
        assert!(error.to_string().contains("no longer in the log"), "{error}");
    }
}
