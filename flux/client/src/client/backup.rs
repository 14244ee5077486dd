//! A streaming backup download.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use tokio_stream::StreamExt;

use crate::nodes::transport::ByteStream;
use crate::{Code, Error};

/// A backup download, started by [`Client::backup`](crate::Client::backup).
///
/// Concatenate the chunks to get the backup file. The stream can end early without an error, so verify the file with
/// [`proto::backup::read`].
pub struct Backup {
    pub(super) chunks: ByteStream,
    /// The timeout for each chunk.
    pub(super) limit: Duration,
}

impl Backup {
    /// Returns the next chunk, or `None` at the end of the stream.
    ///
    /// # Errors
    ///
    /// [`Code::Timeout`] if no data arrives within the client's call timeout, or [`Code::Unavailable`] if the
    /// connection fails.
    pub async fn next(&mut self) -> Option<Result<Bytes, Error>> {
        match tokio::time::timeout(self.limit, self.chunks.next()).await {
            Ok(chunk) => chunk,
            Err(_) => {
                Some(Err(Error::new(Code::Timeout, format!("no backup data received for {:?}", self.limit))))
            }
        }
    }
}

impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backup").field("limit", &self.limit).finish_non_exhaustive()
    }
}
