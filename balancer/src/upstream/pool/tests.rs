use std::io::Write;

use tokio::io::AsyncWriteExt;

use super::*;
use crate::net::socket::tests::check;
use crate::pool::Address;
use ConnectError::{Local, Other, Refused};

/// The runtime has not polled in between, so only the kernel has seen the data or the close.
#[tokio::test]
async fn idle_connection_with_data_or_close_is_not_reused() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = Address::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
    let (endpoint, limits) = (Endpoint::new(1, "e", "s", address), Limits::default());
    let upstreams =
        ConnectionPool::new(&limits, BufferPool::new(limits.buffer_bytes_max), Default::default());
    for unsolicited in [&b""[..], b"HTTP/1.1 408 Request Timeout\r\n\r\n"] {
        let link = upstreams.connect(&endpoint).await.unwrap();
        let (mut other_end, _) = listener.accept().unwrap();
        upstreams.give_back(link);
        upstreams.pooled.borrow_mut().get_mut(&1).unwrap()[0].since -= PEEK_AFTER_IDLE;
        other_end.write_all(unsolicited).unwrap();
        assert_eq!(upstreams.take(1, true).is_some(), unsolicited.is_empty());
    }
    let link = upstreams.connect(&endpoint).await.unwrap();
    upstreams.give_back(link);
    upstreams.pooled.borrow_mut().get_mut(&1).unwrap()[0].since -= PEEK_AFTER_IDLE;
    drop(listener.accept().unwrap());
    assert!(upstreams.take(1, true).is_none(), "a closed connection was reused");
}

#[tokio::test]
async fn non_retryable_request_is_not_batched() {
    check(async |batch| {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = Address::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let upstreams = ConnectionPool::new(&Limits::default(), BufferPool::new(0), batch);
        upstreams.give_back(upstreams.connect(&Endpoint::new(1, "e", "s", address)).await.unwrap());
        for may_repeat in [true, false] {
            let mut link = upstreams.take(1, may_repeat).unwrap();
            link.stream.write_u8(1).await.unwrap();
            assert!(
                matches!(&link.stream, Either::Left(Either::Left(socket)) if socket.is_queued() == may_repeat)
            );
            link.stream.flush().await.unwrap();
            upstreams.give_back(link);
        }
    })
    .await;
}

#[test]
fn local_errors_do_not_count_against_endpoint() {
    use nix::errno::Errno;
    let classified = |errno: Errno| classify(io::Error::from_raw_os_error(errno as i32));
    for ours in [Errno::EMFILE, Errno::ENFILE, Errno::EADDRNOTAVAIL] {
        assert!(matches!(classified(ours), Local(_)), "{ours}");
    }
    assert!(matches!(classified(Errno::ECONNREFUSED), Refused));
    assert!(matches!(classified(Errno::EHOSTUNREACH), Other(_)));
}
