use std::io::{PipeReader, Read, pipe};

use nix::fcntl::{FcntlArg, fcntl};

use super::*;

/// How many bytes a pipe takes: sixteen pages, however long those are.
fn size(pipe: impl AsFd) -> usize {
    fcntl(pipe, FcntlArg::F_GETPIPE_SZ).unwrap().try_into().unwrap()
}

/// Everything that is in the pipe. There must be something.
fn read(reader: &mut PipeReader) -> String {
    let mut bytes = vec![0; size(&*reader)];
    let count = reader.read(&mut bytes).unwrap();
    String::from_utf8(bytes[..count].to_vec()).unwrap()
}

#[test]
fn lines_that_nobody_reads_are_dropped_and_counted() {
    let (mut reader, writer) = pipe().unwrap();
    // More than it takes, of whatever length.
    let lines = size(&writer) / "line 0\n".len() + 1;
    let mut log = Lines::new(writer);
    for n in 0..lines {
        log.write_all(format!("line {n}\n").as_bytes()).unwrap();
    }
    let text = read(&mut reader);
    let kept = text.lines().count();
    assert!(kept < lines, "the pipe took everything");
    assert!(text.lines().enumerate().all(|(n, line)| line == format!("line {n}")), "{text}");
    log.write_all(b"one more\n").unwrap();
    let missing = lines - kept;
    assert_eq!(read(&mut reader), format!("lines missing here, for want of room: {missing}\none more\n"));
    log.write_all(b"and one\n").unwrap();
    assert_eq!(read(&mut reader), "and one\n");
}

#[test]
fn a_long_line_is_whole_or_ends_before_the_next() {
    let (mut reader, writer) = pipe().unwrap();
    let room = size(&writer);
    let mut log = Lines::new(writer);
    let long = "x".repeat(3 * AT_ONCE / 2) + "\n";
    log.write_all(long.as_bytes()).unwrap();
    assert_eq!(read(&mut reader), long);
    log.write_all("x".repeat(room + 1).as_bytes()).unwrap();
    log.write_all(b"dropped\n").unwrap();
    let cut = read(&mut reader).len();
    assert!((1..=room).contains(&cut), "{cut}");
    log.write_all(b"next\n").unwrap();
    assert_eq!(read(&mut reader), "\nlines missing here, for want of room: 2\nnext\n");
}
