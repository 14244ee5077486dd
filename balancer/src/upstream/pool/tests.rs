use std::io::Write;

use tokio::io::AsyncWriteExt;

use super::*;
use crate::net::socket::tests::check;
use crate::pool::Address;
use ConnectError::{Local, Other, Refused};

/// The runtime has not asked the kernel since: nobody but the kernel knows of it.
#[tokio::test]
async fn a_connection_that_rested_is_not_used_if_anything_has_come_by_then() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = Address::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
    let (endpoint, limits) = (Endpoint::new(1, "e", "s", address), Limits::default());
    let upstreams =
        ConnectionPool::new(&limits, BufferPool::new(limits.buffer_bytes_max), Default::default());
    for says in [&b""[..], b"HTTP/1.1 408 Request Timeout\r\n\r\n"] {
        let link = upstreams.connect(&endpoint).await.unwrap();
        let (mut other_end, _) = listener.accept().unwrap();
        upstreams.give_back(link);
        upstreams.kept.borrow_mut().get_mut(&1).unwrap()[0].since -= PEEK_AFTER_IDLE;
        other_end.write_all(says).unwrap();
        assert_eq!(upstreams.take(1, true).is_some(), says.is_empty());
    }
    let link = upstreams.connect(&endpoint).await.unwrap();
    upstreams.give_back(link);
    upstreams.kept.borrow_mut().get_mut(&1).unwrap()[0].since -= PEEK_AFTER_IDLE;
    drop(listener.accept().unwrap());
    assert!(upstreams.take(1, true).is_none(), "it is closed");
}

#[tokio::test]
async fn what_may_not_be_repeated_is_sent_at_once() {
    check(async |batch| {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = Address::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let upstreams = ConnectionPool::new(&Limits::default(), BufferPool::new(0), batch);
        upstreams.give_back(upstreams.connect(&Endpoint::new(1, "e", "s", address)).await.unwrap());
        for may_repeat in [true, false] {
            let mut link = upstreams.take(1, may_repeat).unwrap();
            link.stream.write_u8(1).await.unwrap();
            assert!(matches!(&link.stream, Either::Left(socket) if socket.is_queued() == may_repeat));
            link.stream.flush().await.unwrap();
            upstreams.give_back(link);
        }
    })
    .await;
}

#[test]
fn only_what_an_endpoint_did_is_held_against_it() {
    use nix::errno::Errno;
    let classified = |errno: Errno| classify(io::Error::from_raw_os_error(errno as i32));
    for ours in [Errno::EMFILE, Errno::ENFILE, Errno::EADDRNOTAVAIL] {
        assert!(matches!(classified(ours), Local(_)), "{ours}");
    }
    assert!(matches!(classified(Errno::ECONNREFUSED), Refused));
    assert!(matches!(classified(Errno::EHOSTUNREACH), Other(_)));
}
