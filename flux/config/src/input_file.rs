//! Reads configuration files, with limits on size and time.

use std::fs::OpenOptions;
use std::io::{self, ErrorKind, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags, poll};

/// How long the writer of a pipe may take, as in `--config <(envsubst < template)`.
const PIPE_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether a pipe or device is acceptable. It can be read only once, and reading it may block.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Streams {
    /// Any file.
    Allow,
    /// Only a regular file.
    Refuse,
}

/// Reads at most `mebibytes_max` MiB from `path`.
pub fn read(path: &Path, mebibytes_max: u64, streams: Streams) -> io::Result<Vec<u8>> {
    // Without O_NONBLOCK, opening a FIFO waits for a writer.
    let file = OpenOptions::new().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(path)?;
    let metadata = file.metadata()?;
    if metadata.is_dir() {
        return Err(io::Error::other("it is a directory; give the path of a file"));
    }
    if !metadata.is_file() && streams == Streams::Refuse {
        return Err(io::Error::other("it is a pipe or device; give the path of a regular file"));
    }
    let bytes_max = mebibytes_max << 20;
    let too_large = || io::Error::other(format!("it is larger than the limit of {mebibytes_max} MiB"));
    if metadata.len() > bytes_max {
        return Err(too_large());
    }
    let (mut bytes, mut limited) = (Vec::new(), (&file).take(bytes_max + 1));
    let deadline = Instant::now() + PIPE_TIMEOUT;
    while let Err(error) = limited.read_to_end(&mut bytes) {
        if error.kind() != ErrorKind::WouldBlock {
            return Err(error);
        }
        if Instant::now() >= deadline {
            return Err(io::Error::other(format!("its writer did not finish within {PIPE_TIMEOUT:?}")));
        }
        poll(&mut [PollFd::new(file.as_fd(), PollFlags::POLLIN)], 100u8)?;
    }
    if bytes.is_empty() && metadata.file_type().is_fifo() {
        return Err(io::Error::other("it is a pipe to which nothing was written"));
    }
    if bytes.len() as u64 > bytes_max { Err(too_large()) } else { Ok(bytes) }
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which Windows PowerShell writes.
pub fn text(bytes: &[u8]) -> io::Result<String> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, odd) = rest.as_chunks::<2>();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        let text = String::from_utf16(&units).ok().filter(|_| odd.is_empty());
        text.ok_or_else(|| io::Error::other("it is not valid UTF-16; save the file as UTF-8"))
    };
    let not_text = |before: &[u8]| {
        let line = 1 + memchr::memchr_iter(b'\n', before).count();
        io::Error::other(format!("line {line} is not UTF-8 text; save the file as UTF-8"))
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        _ => str::from_utf8(bytes).map_err(|error| not_text(&bytes[..error.valid_up_to()]))?.to_owned(),
    };
    // A crash can leave NUL bytes in a file, and a parser may take the first one for the end.
    match text.find('\0') {
        Some(index) => Err(not_text(&text.as_bytes()[..index])),
        None => Ok(text),
    }
}
