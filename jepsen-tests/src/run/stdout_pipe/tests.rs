use std::time::Duration;

use tokio::task::yield_now;
use tokio::time::timeout;

use super::*;

/// A generous timeout for reading a few pages on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn blocked_pipe_is_full_and_keeps_earlier_output() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (path, log) = (dir.path().join("pipe"), dir.path().join("node.log"));
    let stdout_pipe = StdoutPipe::create(&path, &log).expect("a pipe");
    let mut node = OpenOptions::new();
    let mut node =
        node.write(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(&path).expect("the path exists");
    node.write_all(b"before\n").expect("the pipe has space");

    stdout_pipe.block().await.expect("fill the pipe");
    let full = node.write_all(b"meanwhile\n").expect_err("the pipe is full");
    assert_eq!(full.kind(), ErrorKind::WouldBlock);

    stdout_pipe.unblock();
    let says_more = async {
        while node.write_all(b"after\n").is_err() {
            yield_now().await;
        }
    };
    timeout(TIMEOUT, says_more).await.expect("the pipe has space again");
    drop(node);
    stdout_pipe.end().await.expect("drain the pipe");
    assert_eq!(std::fs::read_to_string(log).expect("text"), "before\nafter\n");
}
