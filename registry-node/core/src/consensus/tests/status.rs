//! What a node says of itself, to whoever asks, from whichever thread.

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

/// Scrapes come from other threads than that on which the leader reports its state. It hung for good when it reported between
/// two looks of one scrape.
#[test]
fn a_leader_goes_on_while_others_look_at_it() {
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
        done.send(()).expect("it is waited for");
    });
    end.recv_timeout(Duration::from_secs(120)).expect("the leader hangs");
}

/// A node without consensus that stays is of no use to anybody, and nobody starts it anew.
#[tokio::test]
async fn a_panic_within_consensus_is_a_failure() {
    let SingleNode { consensus, dir: _dir, .. } = SingleNode::start(Config::default()).await;
    let failed = tokio::spawn({
        let consensus = consensus.clone();
        async move { consensus.failed().await }
    });
    let panics = consensus.0.raft.external_request(|_| panic!("on purpose"));
    panics.await.expect("it runs until then");
    tokio::time::timeout(Duration::from_secs(30), failed)
        .await
        .expect("it is noticed")
        .expect("no panic here");
}
