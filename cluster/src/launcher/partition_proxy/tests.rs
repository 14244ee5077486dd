use std::os::fd::AsFd as _;

use tokio::{net::TcpSocket, time::timeout};

use super::*;

fn args(text: &str) -> Vec<OsString> {
    text.split(' ').map(OsString::from).collect()
}

#[test]
fn peers_are_all_other_members() {
    let found = peers(&args("--id 2 --dir data --members 1=127.0.0.1:7,2=127.0.0.1:8,3=127.0.0.1:9"));
    assert_eq!(found, [([2, 1], "127.0.0.1:7".to_owned()), ([2, 3], "127.0.0.1:9".to_owned())]);
    assert_eq!(peers(&args("--id 1 --dir data")), []);
    assert_eq!(peers(&args("inspect data --log")), []);
}

#[test]
fn partition_blocks_only_traffic_between_its_sides() {
    let (sender, mut partition) = watch::channel(BTreeSet::from([1, 2]));
    let mut forwards =
        |ends| futures_util::FutureExt::now_or_never(wait_connected(&mut partition, ends)).is_some();
    assert_eq!([[1, 2], [3, 4], [1, 3], [4, 2]].map(&mut forwards), [true, true, false, false]);
    sender.send_replace(BTreeSet::new());
    assert!(forwards([1, 3]));
}

/// `accept` fails on a socket that is not listening, as it does when file descriptors run out.
#[tokio::test]
async fn proxy_survives_a_failed_accept() {
    let socket = TcpSocket::new_v4().expect("a socket");
    let listener = socket.as_fd().try_clone_to_owned().expect("a descriptor").into();
    let (_now, partition) = watch::channel(BTreeSet::new());
    let proxy = PeerProxy { ends: [1, 2], to: String::new(), listener };
    let ended = timeout(ACCEPT_PAUSE, serve(proxy, partition)).await;
    assert!(ended.is_err(), "{ended:?}");
}
