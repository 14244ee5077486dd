use std::io;
use std::pin::Pin;
use std::task::Waker;

use super::*;
use crate::config::Limits;
use crate::net::buffer::BufferPool;
use crate::net::socket::Socket;
use crate::pool::{Address, Endpoint};
use crate::upstream::pool::ConnectionPool;

/// Accepts every write but can stall on flush, as TLS does when the socket's send buffer is full.
#[derive(Default)]
struct StallingWriter {
    taken: Vec<u8>,
    stuck: bool,
}

impl MaybePlain for StallingWriter {
    fn plain_socket(&mut self) -> Option<&mut Socket> {
        None
    }
}

impl AsyncWrite for StallingWriter {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.taken.extend_from_slice(buf);
        Poll::Ready(Ok(buf.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.stuck { Poll::Pending } else { Poll::Ready(Ok(())) }
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[tokio::test]
async fn first_poll_writes_the_head_even_if_a_flush_is_pending() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = Address::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
    let limits = Limits::default();
    let upstreams =
        ConnectionPool::new(&limits, BufferPool::new(limits.buffer_bytes_max), Default::default());
    let mut upstream = upstreams.connect(&Endpoint::new(1, "e", "s", address)).await.unwrap();
    let (mut output, mut stream) =
        (WriteBuffer::default(), StallingWriter { stuck: true, ..StallingWriter::default() });
    let mut download = Download::new(Framing::Empty);
    let mut writer = ResponseWriter::new(false);
    let mut cx = Context::from_waker(Waker::noop());
    assert!(
        writer
            .poll(&mut cx, &mut download, (&mut output, &mut stream), &mut upstream, b"first head")
            .is_pending()
    );
    stream.stuck = false;
    assert!(
        writer
            .poll(&mut cx, &mut download, (&mut output, &mut stream), &mut upstream, b"second head")
            .is_ready()
    );
    assert_eq!(String::from_utf8_lossy(&stream.taken), "first head");
}
