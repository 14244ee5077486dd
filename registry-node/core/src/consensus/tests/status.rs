//! Status and failure reporting, including from other threads.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};

use super::{SingleNode, trio::Trio};
use crate::config::Config;

/// Metrics scrapes run on other threads. A state update by the leader between two reads of one scrape must not
/// deadlock.
#[test]
fn concurrent_status_reads_do_not_block_leader() {
    let (done, end) = mpsc::channel();
    thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
        runtime.expect("a runtime").block_on(async {
            let trio = Trio::start().await;
            let leader = trio.leader().await;
            let enough = Arc::<AtomicBool>::default();
            let look = || {
                let (consensus, enough) = (leader.consensus.clone(), enough.clone());
                let runtime = tokio::runtime::Handle::current();
                thread::spawn(move || {
                    let _clock = runtime.enter();
                    while !enough.load(Ordering::Relaxed) {
                        consensus.status();
                    }
                })
            };
            let looking = [look(), look()];
            for number in 0..500 {
                leader.register(&format!("i{number}")).await.expect("a quorum");
            }
            enough.store(true, Ordering::Relaxed);
            looking.into_iter().for_each(|one| one.join().expect("no panic"));
        });
        done.send(()).expect("the test is waiting");
    });
    end.recv_timeout(Duration::from_secs(120)).expect("the leader hangs");
}

/// The node must exit if consensus panics. Otherwise it would serve nothing and never be restarted.
#[tokio::test]
async fn a_panic_within_consensus_is_a_failure() {
    let SingleNode { consensus, dir: _dir, .. } = SingleNode::start(Config::default()).await;
    let failed = tokio::spawn({
        let consensus = consensus.clone();
        async move { consensus.failed().await }
    });
    let panics = consensus.0.node.raft().external_request(|_| panic!("on purpose"));
    panics.await.expect("consensus is running");
    tokio::time::timeout(Duration::from_secs(30), failed)
        .await
        .expect("the failure is reported")
        .expect("no panic here");
}
