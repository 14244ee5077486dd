use std::os::fd::AsFd as _;

use tokio::{net::TcpSocket, time::timeout};

use super::*;

fn args(text: &str) -> Vec<OsString> {
    text.split(' ').map(OsString::from).collect()
}

#[test]
fn a_node_talks_to_all_members_but_itself() {
    let found = peers(&args("--id 2 --dir data --members 1=127.0.0.1:7,2=127.0.0.1:8,3=127.0.0.1:9"));
    assert_eq!(found, [([2, 1], "127.0.0.1:7".to_owned()), ([2, 3], "127.0.0.1:9".to_owned())]);
    assert_eq!(peers(&args("--id 1 --dir data")), []);
    assert_eq!(peers(&args("inspect data --log")), []);
}

#[test]
fn wires_between_two_sides_are_cut_and_those_within_one_are_not() {
    let (now, mut cuts) = watch::channel(BTreeSet::from([1, 2]));
    let mut carries = |ends| futures_util::FutureExt::now_or_never(whole(&mut cuts, ends)).is_some();
    assert_eq!([[1, 2], [3, 4], [1, 3], [4, 2]].map(&mut carries), [true, true, false, false]);
    now.send_replace(BTreeSet::new());
    assert!(carries([1, 3]));
}

/// A socket that does not listen lets nobody in, as one of a process that has no descriptor left.
#[tokio::test]
async fn a_wire_outlives_a_failed_accept() {
    let socket = TcpSocket::new_v4().expect("a socket");
    let listener = socket.as_fd().try_clone_to_owned().expect("a descriptor").into();
    let (_now, cuts) = watch::channel(BTreeSet::new());
    let wire = Wire { ends: [1, 2], to: String::new(), listener };
    let ended = timeout(ACCEPT_PAUSE, serve(wire, cuts)).await;
    assert!(ended.is_err(), "{ended:?}");
}
