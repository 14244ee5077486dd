//! Reads the files that users name, with limits on size and time. `-` is standard input.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, IsTerminal, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, mpsc};
use std::time::{Duration, SystemTime};

/// How long a named pipe may be without a writer.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether a pipe, a device or standard input is acceptable. Reading one may block.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Streams {
    /// Any file. A writer may take 5 s, as in `--config <(envsubst < template)`.
    Allow,
    /// Any file. A writer may take 2 minutes, because it may fetch a secret or ask for a passphrase.
    AllowSlow,
    /// Only a regular file.
    Refuse,
}

/// Returns whether `path` is `-`, which stands for standard input or output.
pub fn is_dash(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Returns whether `path` is `-`, a pipe or a device, whose contents only this process has.
pub fn is_stream(path: &Path) -> bool {
    is_dash(path) || fs::metadata(path).is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir())
}

/// Opens `path`. A named pipe blocks until it has a writer.
pub fn open(path: &Path) -> io::Result<File> {
    // Opening /dev/stdin fails if it is a socket, or another user's pipe.
    if !is_dash(path) && (path != Path::new("/dev/stdin") || !is_stream(path)) {
        return File::open(path);
    }
    if is_dash(path) && io::stdin().is_terminal() {
        return Err(io::Error::other("standard input is a terminal; pipe the contents in, or name a file"));
    }
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

/// Reads at most `mebibytes_max` MiB from `path`. A pipe is read only once: later calls return the same result.
pub fn read(path: &Path, mebibytes_max: u64, streams: Streams) -> io::Result<Vec<u8>> {
    let metadata = if is_dash(path) { open(path)?.metadata()? } else { fs::metadata(path)? };
    if metadata.is_dir() {
        return Err(io::Error::other("it is a directory; give the path of a file"));
    }
    let timeout = match streams {
        _ if metadata.is_file() && !is_dash(path) => return read_limited(File::open(path)?, mebibytes_max),
        Streams::Allow => Duration::from_secs(5),
        Streams::AllowSlow => Duration::from_mins(2),
        Streams::Refuse => {
            return Err(io::Error::other("it is a pipe or device; give the path of a regular file"));
        }
    };
    let read = || match read_stream(path, mebibytes_max, timeout) {
        Ok(bytes) if bytes.is_empty() && metadata.file_type().is_fifo() => {
            Err("it is a pipe to which nothing was written, or which has already been read".to_owned())
        }
        result => result.map_err(|error| error.to_string()),
    };
    contents_of(&metadata).get_or_init(read).clone().map_err(io::Error::other)
}

type Contents = Arc<OnceLock<Result<Vec<u8>, String>>>;

/// Returns the place for the contents of a stream. Like the stream, it belongs to the whole process: a program reads a
/// file once to check it and again to use it, and one pipe may hold both a certificate and its key.
fn contents_of(stream: &Metadata) -> Contents {
    /// The device, the inode, and the creation time in case the inode is reused.
    type Identity = (u64, u64, Option<SystemTime>);
    static STREAMS: Mutex<BTreeMap<Identity, Contents>> = Mutex::new(BTreeMap::new());
    let mut streams = STREAMS.lock().unwrap_or_else(PoisonError::into_inner);
    streams.entry((stream.dev(), stream.ino(), stream.created().ok())).or_default().clone()
}

/// Reads on another thread, which is abandoned after a timeout.
fn read_stream(path: &Path, mebibytes_max: u64, timeout: Duration) -> io::Result<Vec<u8>> {
    let (path, (opened, has_opened), (done, result)) = (path.to_owned(), mpsc::channel(), mpsc::channel());
    std::thread::Builder::new().name("pipe-reader".into()).spawn(move || {
        let file = open(&path);
        let _ = opened.send(()); // the caller may have given up
        let _ = done.send(file.and_then(|file| read_limited(file, mebibytes_max)));
    })?;
    has_opened
        .recv_timeout(OPEN_TIMEOUT)
        .map_err(|_| io::Error::other("it is a pipe to which nothing was written; start its writer first"))?;
    let late = |_| io::Error::other(format!("its writer did not finish within {timeout:?}"));
    result.recv_timeout(timeout).map_err(late)?
}

fn read_limited(file: File, mebibytes_max: u64) -> io::Result<Vec<u8>> {
    let (mut bytes, bytes_max) = (Vec::new(), mebibytes_max << 20);
    if file.metadata()?.len() > bytes_max
        || file.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max
    {
        return Err(io::Error::other(format!("it is larger than the limit of {mebibytes_max} MiB")));
    }
    Ok(bytes)
}

/// Decodes UTF-8, or the encoding that a byte order mark names. Windows PowerShell writes UTF-16 with one.
pub fn text(bytes: &[u8]) -> io::Result<String> {
    let (text, is_malformed) = decode(bytes);
    // A crash can leave NUL bytes in a file, and a parser may take the first one for the end.
    match text.find(|c| c == '\0' || is_malformed && c == char::REPLACEMENT_CHARACTER) {
        Some(index) => {
            let line = text[..index].split('\n').count();
            Err(io::Error::other(format!("line {line} is not UTF-8 text; save the file as UTF-8")))
        }
        None => Ok(text),
    }
}

/// Like [`text`], for a format that is ASCII apart from its comments, which may be in any encoding.
pub fn ascii_text(bytes: &[u8]) -> io::Result<String> {
    text(text_lossy(bytes).as_bytes())
}

/// Like [`text`], but replaces the bytes that are malformed.
pub fn text_lossy(bytes: &[u8]) -> String {
    decode(bytes).0
}

/// Returns the text, and whether any bytes had to be replaced.
fn decode(bytes: &[u8]) -> (String, bool) {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // Converting a file that has a mark can add a second one.
    (text.trim_start_matches('\u{feff}').to_owned(), is_malformed)
}
