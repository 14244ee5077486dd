//! Reads the file of `kv put` or `kv import`.

use std::io::{self, Read};
use std::path::Path;

use flux_client::internal::TokenSource;
use flux_input::file;
use flux_session::{CliError, Session};

/// Reads up to `bytes_max` bytes, which `limit` names. A pipe may take as long as its writer needs.
pub(super) async fn read(
    session: &Session<'_>,
    path: &Path,
    bytes_max: usize,
    limit: &str,
) -> Result<Vec<u8>, CliError> {
    let is_stdin = |path: &Path| file::is_dash(path) || path == Path::new("/dev/stdin");
    let name = if is_stdin(path) { "standard input".to_owned() } else { path.display().to_string() };
    let usage =
        |why: &str| CliError::Usage { what: format!("cannot read {name}: {why}"), hint: String::new() };
    if is_stdin(path) && matches!(&session.credentials.token, Some(TokenSource::File(it)) if is_stdin(it)) {
        return Err(usage("it already carries the token; name a file for one of them"));
    }
    let source = path.to_owned();
    // On another thread, so that a signal interrupts the command.
    let reading = tokio::task::spawn_blocking(move || read_limited(&source, bytes_max));
    match reading.await.unwrap_or_else(|error| Err(io::Error::other(error))) {
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
            Err(usage(&format!("it is larger than the limit of {limit}")))
        }
        // That usually means that the command before the pipe has failed.
        Ok(bytes) if bytes.is_empty() && file::is_stream(path) => Err(usage("nothing was written to it")),
        Ok(bytes) => Ok(bytes),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err(CliError::NotFound { what: format!("cannot read {name}: {error}"), hint: String::new() })
        }
        Err(error) => Err(usage(&error.to_string())),
    }
}

/// Checks the size of a regular file first, so that one above the limit takes no memory.
fn read_limited(path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
    let source = file::open(path)?;
    let size = source.metadata()?.len();
    if size > bytes_max as u64 {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(size as usize)?;
    if source.take(bytes_max as u64 + 1).read_to_end(&mut bytes)? > bytes_max {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(bytes)
}
