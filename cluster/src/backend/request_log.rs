//! The log of received requests: one JSON line per request that has an id. Tests compare it with the clients' history.
//!
//! Each line is written with a single call before the response is sent, so the log is complete even if the backend is
//! killed.

use std::{
    fs::{File, OpenOptions},
    io::Write as _,
    path::Path,
};

use anyhow::{Context as _, Result};
use nix::time::{ClockId, clock_gettime};
use serde_json::json;
use tracing::error;

pub(super) struct RequestLog(File);

impl RequestLog {
    /// Opens the log for appending.
    pub(super) fn open(path: &Path) -> Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(path);
        Ok(Self(file.with_context(|| format!("cannot write {}", path.display()))?))
    }

    /// Records a request. `at_ns` is read from the system's monotonic clock, so other processes can compare it with
    /// theirs.
    pub(super) fn record(&self, method: &str, id: &str) {
        let at = clock_gettime(ClockId::CLOCK_MONOTONIC).expect("Linux has a monotonic clock");
        let at_ns = at.tv_sec() * 1_000_000_000 + at.tv_nsec();
        let line = format!("{}\n", json!({ "at_ns": at_ns, "method": method, "id": id }));
        if let Err(error) = (&self.0).write_all(line.as_bytes()) {
            error!(%error, "cannot write to the request log");
        }
    }
}
