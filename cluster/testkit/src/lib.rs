//! Helpers that the test suites share. They depend on neither server nor on the SDK, and panic to fail a test.

pub mod docs;
pub mod http;
pub mod middlebox;
pub mod pki;
pub mod ports;
pub mod registry;
pub mod wait;

use std::io::{PipeReader, PipeWriter, Write};

use nix::fcntl::{FcntlArg, fcntl};

/// Returns a full pipe, so that writes block until it is read.
pub fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    let size = fcntl(&writer, FcntlArg::F_GETPIPE_SZ).expect("the descriptor is a pipe");
    writer.write_all(&vec![b'\n'; size as usize]).expect("the bytes fit in the pipe");
    (reader, writer)
}
