//! Caps a node's memory at its current size, and opens connections that make it allocate.
//!
//! # Why not a control group
//! The cgroup version and permissions vary between machines, and the program that started the test may track its
//! processes by cgroup. `RLIMIT_AS` works on every Linux system without root.

use std::io;
use std::ops::RangeInclusive;

use cluster::Pid;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio_util::task::AbortOnDropHandle;

use crate::kernel;

#[cfg(test)]
mod tests;

/// The number of connections. A node serves one or two from memory that it has retained, but six need more.
pub(super) const CONNECTIONS: RangeInclusive<usize> = 1..=8;
/// The announced body size, just under a node's limit. The node allocates all of it at once.
const MESSAGE_BYTES: usize = 1_000_000;

/// A node under memory pressure. Drop closes the connections, and [`MemoryPressure::end`] lifts the limit.
#[derive(Debug)]
pub(super) struct MemoryPressure {
    pid: Pid,
    _connections: Vec<AbortOnDropHandle<io::Result<TcpStream>>>,
}

impl MemoryPressure {
    /// Caps the memory of `pid` and opens `clients` connections to its REST API at `address`.
    pub(super) fn begin(pid: Pid, address: &str, clients: usize) -> io::Result<Self> {
        kernel::limit_size(pid.pid, Some(size_of_process(pid)?))?;
        let client = |_| AbortOnDropHandle::new(tokio::spawn(announce(address.to_owned())));
        Ok(Self { pid, _connections: (0..clients).map(client).collect() })
    }

    /// Lifts the limit if the process is still running.
    pub(super) fn end(self) -> io::Result<()> {
        let given = if self.pid.is_running() { kernel::limit_size(self.pid.pid, None) } else { Ok(()) };
        given.or_else(|error| if self.pid.is_running() { Err(error) } else { Ok(()) })
    }
}

/// Sends the head of a large request without its body. Returns the connection, which must stay open.
async fn announce(address: String) -> io::Result<TcpStream> {
    let head = format!(
        "PUT /v1/instances/crowd HTTP/1.1\r\nhost: {address}\r\ncontent-length: {MESSAGE_BYTES}\r\n\r\n"
    );
    let mut stream = TcpStream::connect(&address).await?;
    stream.write_all(head.as_bytes()).await?;
    Ok(stream)
}

/// Returns the process's virtual size, which is what the limit applies to.
fn size_of_process(pid: Pid) -> io::Result<u64> {
    bytes_of(pid, "VmSize:")
}

/// Returns the memory field `name` of `/proc/PID/status` (proc(5)), in bytes.
pub(super) fn bytes_of(pid: Pid, name: &str) -> io::Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", pid.pid))?;
    let kib = |line: &str| line.strip_prefix(name)?.trim().strip_suffix(" kB")?.parse::<u64>().ok();
    let kib = status.lines().find_map(kib).ok_or(io::ErrorKind::InvalidData)?;
    Ok(kib << 10)
}
