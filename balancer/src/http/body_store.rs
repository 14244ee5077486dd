//! Stores buffered request bodies: a small body in memory, and a larger one in a file.
//!
//! A file has no name, so the kernel frees it when it is closed, even after a crash. Creating, writing, reading and
//! closing it can all block, so none of them runs on a worker's thread. If the file cannot be written, the rest of the body
//! stays in memory, so that a full disk does not fail the uploads of a healthy service.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use prometheus::IntGauge;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinHandle, spawn_blocking};
use tracing::warn;

use crate::config::RequestBuffering;

/// The largest body that stays in memory, as in nginx. A larger one is written whenever more than this has arrived.
const MEMORY_BYTES_MAX: usize = 16 * 1024;

/// The most memory for all the bodies whose files cannot be written.
const FALLBACK_BYTES_MAX: usize = 64 << 20;

/// The size of one read from a file. A request holds this much while its endpoint is not reading.
const READ_BYTES: u64 = 64 * 1024;

/// The most file operations at once. Each occupies a thread, and a slow disk would otherwise start hundreds.
const OPERATIONS_MAX: usize = 8;

/// A file operation fails after this time, so that a hung disk does not hold requests indefinitely.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(30);

/// The least time between two warnings. A full disk affects every upload.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

const DIRECTORY_REMEDY: &str = "check the directory and its free space, or set requestBuffering.dir, which under systemd must be \
                                in the unit's ReadWritePaths=";

/// Why a body cannot be stored or read back.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// All bodies together have reached their limit.
    #[error("the buffered bodies have reached their limit; raise requestBuffering.maxTotalBytes")]
    Full,
    /// A file operation failed.
    #[error("{0}; {DIRECTORY_REMEDY}")]
    File(#[from] io::Error),
    /// The bodies whose files cannot be written have reached their limit in memory.
    #[error("the body does not fit in memory either; {DIRECTORY_REMEDY}")]
    FallbackFull,
}

/// The space for bodies, which all workers share.
pub struct BodyStore {
    /// The directory and the limits.
    pub settings: RequestBuffering,
    used_bytes: AtomicU64,
    gauge: IntGauge,
    operations: Arc<Semaphore>,
    /// One permit for each byte of [`FALLBACK_BYTES_MAX`].
    fallback_bytes: Arc<Semaphore>,
    last_warning: Mutex<Option<Instant>>,
}

impl BodyStore {
    /// Creates an empty store that reports its size to `gauge`.
    pub fn new(settings: RequestBuffering, gauge: IntGauge) -> Arc<BodyStore> {
        Arc::new(BodyStore {
            settings,
            used_bytes: AtomicU64::new(0),
            gauge,
            operations: Arc::new(Semaphore::new(OPERATIONS_MAX)),
            fallback_bytes: Arc::new(Semaphore::new(FALLBACK_BYTES_MAX)),
            last_warning: Mutex::default(),
        })
    }

    /// Returns how many more bytes fit at present.
    pub fn free_bytes(&self) -> u64 {
        self.settings.total_bytes_max - self.used_bytes.load(Ordering::Relaxed)
    }

    /// Logs `error`, unless another was logged recently.
    pub fn warn(&self, error: &StoreError) {
        let mut last = self.last_warning.lock().unwrap_or_else(PoisonError::into_inner);
        if last.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *last = Some(Instant::now());
            warn!(dir = %self.settings.dir.display(), %error, "cannot store a request body on disk");
        }
    }

    fn reserve(&self, bytes: u64) -> Result<(), StoreError> {
        let add = |used: u64| Some(used + bytes).filter(|sum| *sum <= self.settings.total_bytes_max);
        self.used_bytes
            .try_update(Ordering::Relaxed, Ordering::Relaxed, add)
            .map_err(|_| StoreError::Full)?;
        self.gauge.add(bytes as i64);
        Ok(())
    }

    fn reserve_fallback(&self, bytes: usize) -> Result<OwnedSemaphorePermit, StoreError> {
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.fallback_bytes.clone().try_acquire_many_owned(permits).map_err(|_| StoreError::FallbackFull)
    }

    fn release(&self, bytes: u64) {
        self.used_bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.gauge.sub(bytes as i64);
    }

    /// Starts `operation` on a blocking thread. It has its own task, so that a request which stops polling it cannot keep
    /// a permit.
    fn spawn<T: Send + 'static>(
        &self,
        operation: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> JoinHandle<io::Result<T>> {
        let operations = self.operations.clone();
        tokio::spawn(async move {
            let _permit = operations.acquire().await;
            spawn_blocking(operation).await?
        })
    }

    /// Runs `operation` on a blocking thread, and waits for it up to [`OPERATION_TIMEOUT`].
    fn run<T, F>(&self, operation: F) -> impl Future<Output = io::Result<T>> + use<T, F>
    where
        T: Send + 'static,
        F: FnOnce() -> io::Result<T> + Send + 'static,
    {
        let task = self.spawn(operation);
        async move { tokio::time::timeout(OPERATION_TIMEOUT, task).await?? }
    }
}

type PendingRead = Pin<Box<dyn Future<Output = io::Result<Bytes>>>>;

/// One body or its start, without framing. It is written once, and then read for each attempt.
pub struct StoredBody {
    store: Arc<BodyStore>,
    /// The number of bytes that have been appended.
    length: u64,
    /// How many of them are reserved in the store, which is all but those of a failed append.
    reserved_bytes: u64,
    /// The bytes that follow those in the file.
    memory: Vec<u8>,
    file: Option<Arc<File>>,
    /// Set once a write has failed. It has one permit for each byte in memory.
    fallback: Option<OwnedSemaphorePermit>,
    read_bytes: u64,
    pending_read: Option<PendingRead>,
}

impl StoredBody {
    /// Creates an empty body.
    pub fn new(store: Arc<BodyStore>) -> StoredBody {
        StoredBody {
            store,
            length: 0,
            reserved_bytes: 0,
            memory: Vec::new(),
            file: None,
            fallback: None,
            read_bytes: 0,
            pending_read: None,
        }
    }

    /// Returns the number of bytes.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns the whole body if it is small, and therefore in memory.
    pub fn in_memory(&self) -> Option<&[u8]> {
        (self.length <= MEMORY_BYTES_MAX as u64).then_some(&self.memory)
    }

    /// Appends `data`. After an error, the body still has `data` and can be read, but nothing more may be appended.
    pub async fn append(&mut self, data: Vec<u8>, is_last: bool) -> Result<(), StoreError> {
        self.length += data.len() as u64;
        if self.memory.is_empty() {
            self.memory = data;
        } else {
            self.memory.extend(data);
        }
        self.store.reserve(self.length - self.reserved_bytes)?;
        self.reserved_bytes = self.length;
        let is_write_due = self.memory.len() > MEMORY_BYTES_MAX || (is_last && self.file.is_some());
        if let Some(permits) = &mut self.fallback {
            permits.merge(self.store.reserve_fallback(self.memory.len() - permits.num_permits())?);
        } else if is_write_due && let Err(error) = self.move_to_file().await {
            self.store.warn(&error.into());
            self.fallback = Some(self.store.reserve_fallback(self.memory.len())?);
        }
        Ok(())
    }

    /// Leaves the bytes in memory if it fails.
    async fn move_to_file(&mut self) -> io::Result<()> {
        let file = match &self.file {
            Some(file) => file.clone(),
            None => {
                let dir = self.store.settings.dir.clone();
                let file = self.store.run(move || tempfile::tempfile_in(dir)).await?;
                self.file.insert(Arc::new(file)).clone()
            }
        };
        let offset = self.file_bytes();
        let data = Bytes::from(std::mem::take(&mut self.memory));
        let shared = data.clone();
        let written = self.store.run(move || file.write_all_at(&shared, offset)).await;
        if written.is_err() {
            self.memory = data.into();
        }
        written
    }

    fn file_bytes(&self) -> u64 {
        self.length - self.memory.len() as u64
    }

    /// Makes the next read start at the beginning.
    pub fn rewind(&mut self) {
        self.read_bytes = 0;
        self.pending_read = None;
    }

    /// Returns whether all bytes have been read.
    pub fn is_at_end(&self) -> bool {
        self.read_bytes == self.length
    }

    /// Returns the next part, once nothing more is appended. Logs a failure.
    pub fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, StoreError>> {
        let offset = self.read_bytes;
        let file_bytes = self.file_bytes();
        let file = match &self.file {
            Some(file) if offset < file_bytes => file,
            _ => {
                let rest = &self.memory[(offset - file_bytes) as usize..];
                let part = &rest[..rest.len().min(READ_BYTES as usize)];
                self.read_bytes += part.len() as u64;
                return Poll::Ready(Ok(Bytes::copy_from_slice(part)));
            }
        };
        let read = self.pending_read.get_or_insert_with(|| {
            let file = file.clone();
            let length = READ_BYTES.min(file_bytes - offset) as usize;
            Box::pin(self.store.run(move || {
                let mut data = vec![0; length];
                file.read_exact_at(&mut data, offset)?;
                Ok(Bytes::from(data))
            }))
        });
        let result = ready!(read.as_mut().poll(cx)).map_err(StoreError::File);
        self.pending_read = None;
        match &result {
            Ok(data) => self.read_bytes += data.len() as u64,
            Err(error) => self.store.warn(error),
        }
        Poll::Ready(result)
    }
}

impl Drop for StoredBody {
    fn drop(&mut self) {
        // The space is released before the file is closed. Otherwise, when the store is full, the other uploads would fail
        // together with the one that makes room for them.
        self.store.release(self.reserved_bytes);
        // A worker that is exiting has no runtime, and closes the file itself.
        if let Some(file) = self.file.take()
            && Handle::try_current().is_ok()
        {
            self.store.spawn(move || {
                drop(file);
                Ok(())
            });
        }
    }
}
