use std::future::poll_fn;
use std::io::Read;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use super::*;

/// Returns a wrapped socket and its non-blocking peer.
fn pair() -> (Coalescing<UnixStream>, std::os::unix::net::UnixStream) {
    let (near, far) = UnixStream::pair().unwrap();
    (Coalescing::new(near), far.into_std().unwrap())
}

fn received(mut far: &std::os::unix::net::UnixStream) -> String {
    let mut text = String::new();
    assert_eq!(far.read_to_string(&mut text).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    text
}

#[tokio::test]
async fn output_is_sent_without_further_input_whatever_the_number_of_streams() {
    let (mut near, far) = pair();
    for streams in [0, 1, 2, 100] {
        for frame in ["one ", "two"] {
            near.write_all(frame.as_bytes()).await.unwrap();
            near.flush().await.unwrap();
        }
        assert_eq!(received(&far), "");
        let sent = poll_fn(|cx| near.poll_send_batch(cx, streams));
        // The timeout is polled first, so that its wake-up cannot stand in for a missing one.
        tokio::select! {
            biased;
            () = tokio::time::sleep(Duration::from_secs(60)) => panic!("not sent with {streams} streams"),
            sent = sent => sent.unwrap(),
        }
        assert_eq!(received(&far), "one two");
    }
}

#[tokio::test]
async fn large_writes_and_shutdown_follow_the_buffered_output() {
    let (mut near, far) = pair();
    let writes = [vec![1; 10], vec![2; 100 * BUFFERED_BYTES_MAX], vec![3; BUFFERED_BYTES_MAX], vec![4; 10]];
    let write = async {
        for bytes in &writes {
            near.write_all(bytes).await.unwrap();
        }
        near.shutdown().await.unwrap();
    };
    let (mut far, mut bytes) = (UnixStream::from_std(far).unwrap(), Vec::new());
    tokio::join!(write, far.read_to_end(&mut bytes)).1.unwrap();
    assert!(bytes == writes.concat());
}
