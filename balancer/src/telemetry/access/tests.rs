use std::io::Read;
use std::os::fd::OwnedFd;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use testkit::wait::{TIMEOUT, eventually_blocking};

use super::*;

fn counter() -> IntCounter {
    IntCounter::new("dropped", "Lines dropped").expect("the metric name is valid")
}

fn content(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

#[tokio::test]
async fn all_lines_are_written_across_rotation_and_close() {
    let dir = tempfile::tempdir().unwrap();
    let (path, moved) = (dir.path().join("access.log"), dir.path().join("access.log.1"));
    let dropped = counter();
    let log = AccessLog::start(&Sink::File(path.clone()), dropped.clone()).unwrap();
    let mut handle = [log.handle().buffer(), log.handle().buffer()];
    for i in 0..1000 {
        handle[i % 2].write(format!("{{\"n\":{i}}}\n").as_bytes());
    }
    handle.iter_mut().for_each(LogBuffer::flush);
    eventually_blocking("the first lines are written", TIMEOUT, || content(&path).lines().count() == 1000);
    std::fs::rename(&path, &moved).unwrap();
    let reopen = log.reopener();
    reopen();
    eventually_blocking("the file is recreated", TIMEOUT, || path.exists());
    handle[0].write(b"{\"n\":1000}\n");
    drop((handle, reopen));
    log.close(Duration::from_secs(15)).await;
    assert_eq!(content(&path), "{\"n\":1000}\n");
    assert_eq!(content(&moved).lines().count(), 1000);
    assert_eq!(dropped.get(), 0);
}

/// Logs to a pipe that is not read.
#[tokio::test]
async fn blocked_sink_drops_lines_without_blocking() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("pipe");
    nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
    // Opening a FIFO blocks until both ends are open.
    let other_end = std::thread::spawn({
        let path = path.clone();
        move || File::open(path).expect("the pipe opens")
    });
    let dropped = counter();
    let log = AccessLog::start(&Sink::File(path), dropped.clone()).unwrap();
    let mut other_end = other_end.join().unwrap();
    let mut buffer = log.handle().buffer();
    let line = [b"x".repeat(1023), b"\n".to_vec()].concat();
    let mut written = 0u64;
    while dropped.get() == 0 {
        assert!(written < 100_000, "the queue is unbounded");
        buffer.write(&line);
        written += 1;
    }
    drop(buffer);
    log.close(Duration::from_millis(1)).await;
    // Reading the pipe lets the queued lines through. Together with the dropped ones, they account for every line.
    let mut taken = Vec::new();
    other_end.read_to_end(&mut taken).unwrap();
    assert_eq!(taken.len() as u64 / 1024 + dropped.get(), written);
    assert!(dropped.get() < written / 2, "{} of {written}", dropped.get());
}

/// A full pipe stands in for a disk that fills up and later has free space again.
#[test]
fn partial_line_is_terminated_before_the_next() {
    let (mut reader, pipe) = io::pipe().unwrap();
    for end in [reader.as_fd(), pipe.as_fd()] {
        fcntl(end, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).unwrap();
    }
    let to = Target { file: File::from(OwnedFd::from(pipe)), path: None, has_partial_line: false };
    let mut writer = Writer { to, reopen: Arc::default(), dropped: counter(), is_failing: false };
    let batch = |text: &str| Batch { bytes: text.into(), lines: 1, recycle: sync_channel(1).0 };
    let mut taken = Vec::new();
    // Write far more than the pipe holds, with no line ending at a page boundary.
    writer.write(batch(&format!("{}\n", "x".repeat(999)).repeat(1100)));
    reader.read_to_end(&mut taken).expect_err("the pipe is empty but still open");
    writer.write(batch("next\n"));
    writer.write(batch("last\n"));
    drop(writer);
    reader.read_to_end(&mut taken).unwrap();
    assert!(taken.ends_with(b"x\nnext\nlast\n"), "{}", String::from_utf8_lossy(&taken[taken.len() - 99..]));
}

#[test]
fn start_fails_if_file_cannot_be_opened() {
    assert!(AccessLog::start(&Sink::File("/nowhere/at/all.log".into()), counter()).is_err());
}
