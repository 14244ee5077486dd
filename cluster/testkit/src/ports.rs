//! Loopback addresses and ports that stay free while a server restarts.
//!
//! Outgoing connections use ports of 127.0.0.1, so they cannot take a port of any other loopback address.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU16, AtomicU32, Ordering};

/// Returns a new loopback address on each call.
pub fn own_address() -> Ipv4Addr {
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    // Each process gets 1024 addresses, in the half of 127.0.0.0/8 that `host` does not use.
    let number = (std::process::id() << 10).wrapping_add(GIVEN.fetch_add(1, Ordering::SeqCst));
    let [_, high, middle, low] = number.to_be_bytes();
    Ipv4Addr::new(127, 128 | high, middle, low)
}

/// Returns an [`own_address`] with port 0.
pub fn unique_address() -> SocketAddr {
    (own_address(), 0).into()
}

/// Returns an [`own_address`] with a free port.
pub fn free_address() -> SocketAddr {
    // The socket never listens, so a copy of it in a child process does not keep a server from binding the port.
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.set_reuseaddr(true).expect("a fresh socket");
    socket.bind(unique_address()).expect("a free port");
    socket.local_addr().expect("the socket is bound")
}

/// Listens on `address`. Returns the listener and the address with its port.
pub fn listen(address: SocketAddr) -> (tokio::net::TcpListener, SocketAddr) {
    let listener = TcpListener::bind(address).expect("a free port");
    listener.set_nonblocking(true).expect("a fresh socket");
    let address = listener.local_addr().expect("the listener is bound");
    (tokio::net::TcpListener::from_std(listener).expect("a runtime"), address)
}

/// Returns the loopback address that is unique to this test process.
pub fn host() -> Ipv4Addr {
    let [_, high, middle, low] = std::process::id().to_be_bytes(); // a PID has at most 22 bits
    Ipv4Addr::new(127, 64 + high, middle, low)
}

/// Returns ports on [`host`] that have not been returned before and have no listener.
///
/// # Why not bind port 0
/// The kernel could return the port of another test's node that is stopped or starting, and that node would then fail
/// to bind. The port also stays bound after the listener is dropped, because a child process that is being spawned
/// holds a copy of every open socket until it calls exec.
pub fn free_ports(count: usize) -> Vec<u16> {
    static NEXT: AtomicU16 = AtomicU16::new(10_000); // below the ephemeral port range
    let ports = std::iter::repeat_with(|| NEXT.fetch_add(1, Ordering::Relaxed));
    ports.filter(|port| TcpStream::connect((host(), *port)).is_err()).take(count).collect()
}

#[test]
fn ports_of_a_stopped_node_are_not_reused() {
    let (first, second) = (free_ports(2), free_ports(2));
    assert!(first.iter().all(|port| !second.contains(port)), "{first:?} {second:?}");
    // An outgoing connection takes its source port on 127.0.0.1, not on `host()`.
    let listener = TcpListener::bind((host(), 0)).expect("a free port");
    let connection = TcpStream::connect(listener.local_addr().expect("the listener is bound"))
        .expect("the connect should succeed");
    assert_eq!(connection.local_addr().expect("a local address").ip(), Ipv4Addr::LOCALHOST);
}
