use std::io::{BufReader, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use super::{NAMESPACES, Network, address, can_make, host_of, is_left_over};
use crate::plan::links::Rule;

/// A generous timeout for delivery or retransmission on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Creates a network of two nodes. Without the prerequisites, returns `None`, or panics in CI.
fn network(label: &str) -> Option<Network> {
    if let Err(error) = can_make() {
        assert!(std::env::var_os("CI").is_none(), "{error:#}");
        eprintln!("NOT RUN: {error:#}");
        return None;
    }
    Some(Network::make(1, label, 2).expect("a network"))
}

/// Connects node 1 to node 2. Returns the sending stream and a channel of the received bytes.
fn connect(network: &Network) -> (TcpStream, mpsc::Receiver<u8>) {
    let at = SocketAddr::from((address(2), 80));
    let listener = network.on(2, || TcpListener::bind(at)).expect("enter the namespace").expect("binds");
    let stream = network.on(1, || TcpStream::connect_timeout(&at, TIMEOUT)).expect("enter the namespace");
    let stream = stream.expect("connects");
    stream.set_nodelay(true).expect("a TCP socket");
    let (peer, from) = listener.accept().expect("the connection is there");
    assert_eq!(from.ip(), address(1));
    let (sender, arrives) = mpsc::channel();
    std::thread::spawn(move || {
        BufReader::new(peer).bytes().map_while(Result::ok).try_for_each(|byte| sender.send(byte))
    });
    (stream, arrives)
}

#[test]
fn a_cut_stops_a_connection_and_a_heal_revives_it() {
    let Some(network) = network("cut") else { return };
    let (mut stream, arrives) = connect(&network);
    stream.write_all(&[1]).expect("writes");
    assert_eq!(arrives.recv_timeout(TIMEOUT), Ok(1));

    network.set([((1, 2), Rule::CUT)]);
    let before = network.dropped();
    stream.write_all(&[2]).expect("the kernel buffers the write");
    let deadline = Instant::now() + TIMEOUT;
    // Wait until the segment and two retransmissions have been dropped.
    while network.dropped() < before + 3 {
        assert!(Instant::now() < deadline, "nothing was dropped");
        assert_eq!(arrives.recv_timeout(Duration::from_millis(20)), Err(mpsc::RecvTimeoutError::Timeout));
    }

    network.set([((1, 2), Rule::default())]);
    assert_eq!(arrives.recv_timeout(TIMEOUT), Ok(2));
}

#[test]
fn tcp_survives_a_bad_link_unharmed() {
    let Some(network) = network("bad") else { return };
    let (mut stream, arrives) = connect(&network);
    let bad = Rule {
        delay: Duration::from_millis(5),
        jitter: Duration::from_millis(5),
        loss: 5,
        duplicate: 10,
        reorder: 20,
        corrupt: 5,
        ..Rule::default()
    };
    network.set([((1, 2), bad), ((2, 1), bad)]);
    let sent: Vec<u8> = (0..60_000_u32).map(|number| (number % 251) as u8).collect();
    let copy = sent.clone();
    let writer = std::thread::spawn(move || stream.write_all(&copy));
    let got: Vec<u8> =
        sent.iter().map(|_| arrives.recv_timeout(TIMEOUT).expect("every byte arrives")).collect();
    assert!(got == sent, "corrupted data reached the reader");
    writer.join().expect("no panic").expect("writes");
    assert!(network.dropped() > 0);
}

#[test]
fn a_reset_breaks_a_connection_at_both_ends() {
    let Some(network) = network("reset") else { return };
    let (mut stream, arrives) = connect(&network);
    network.set([((1, 2), Rule { reset: 100, ..Rule::default() })]);
    stream.write_all(&[1]).expect("the kernel buffers the write");
    assert_eq!(arrives.recv_timeout(TIMEOUT), Err(mpsc::RecvTimeoutError::Disconnected));

    // The sender retransmits to a peer that has already closed the connection.
    network.set([((1, 2), Rule::default())]);
    stream.set_read_timeout(Some(TIMEOUT)).expect("a TCP socket");
    let broken = stream.read(&mut [0]).expect_err("the peer reset the connection");
    assert_eq!(broken.kind(), ErrorKind::ConnectionReset);
}

#[test]
fn hosts_are_isolated_and_removed_on_drop() {
    let Some(network) = network("alone") else { return };
    let outside = network.on(1, || TcpStream::connect_timeout(&([192, 0, 2, 1], 80).into(), TIMEOUT));
    let refused = outside.expect("enter the namespace").expect_err("there is no route out of the network");
    assert_eq!(refused.kind(), ErrorKind::NetworkUnreachable);
    let name = network.host(1).netns.expect("a namespace");
    assert!(Path::new(NAMESPACES).join(&name).exists());
    assert!(!is_left_over(&name), "the owner is still running");
    drop(network);
    assert!(!Path::new(NAMESPACES).join(&name).exists());
}

#[test]
fn a_panic_leaves_no_host_behind() {
    let Some(network) = network("panic") else { return };
    let names = [1, 2].map(|host| Path::new(NAMESPACES).join(network.host(host).netns.expect("a namespace")));
    assert!(names.iter().all(|name| name.exists()));
    let run = std::panic::AssertUnwindSafe(move || {
        let network = network;
        let _open = connect(&network);
        panic!("in the middle of a run");
    });
    assert!(std::panic::catch_unwind(run).is_err());
    assert!(!names.iter().any(|name| name.exists()));
}

#[test]
fn only_namespaces_of_exited_runs_are_swept() {
    for (name, left_over) in [
        ("flux-net-1-0-run-node-1", true), // only the idle process has start time 0
        ("flux-net-x-0-run-node-1", false),
        ("flux-net-", false),
        ("flux-net-1", false),
        ("blue", false),
    ] {
        assert_eq!(is_left_over(name), left_over, "{name}");
    }
}

#[test]
fn an_address_has_a_host() {
    assert_eq!(host_of(address(2).octets(), 3), Some(2));
    assert_eq!(host_of(address(3).octets(), 3), None);
    assert_eq!(host_of([10, 88, 0, 0], 3), None);
    assert_eq!(host_of([10, 88, 1, 1], 3), None);
}
