//! Tells a supervisor which process is the balancer: through a pid file, and through the protocol of sd_notify(3).

use std::ffi::OsStr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use anyhow::Context;
use tracing::warn;

/// How long a notification may block the control thread if the supervisor's queue is full.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(1);

/// The file of `--pid-file`. Dropping it removes the file, unless that names another process.
pub struct PidFile(pub PathBuf);

impl PidFile {
    /// Replaces the contents atomically, so that a reader always finds a pid.
    pub fn write(&self, pid: u32) -> anyhow::Result<()> {
        let temporary = self.0.with_added_extension(format!("{}.new", std::process::id()));
        let written = match fs::metadata(&self.0) {
            // A rename would replace a device such as /dev/null.
            Ok(metadata) if !metadata.is_file() => Err(io::Error::other("it is not a regular file")),
            _ => fs::write(&temporary, format!("{pid}\n")).and_then(|()| fs::rename(&temporary, &self.0)),
        };
        written.inspect_err(|_| drop(fs::remove_file(&temporary))).with_context(|| {
            format!("cannot write --pid-file {:?}; choose a file in a writable directory", self.0)
        })
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if fs::read_to_string(&self.0).is_ok_and(|text| text.trim().parse() == Ok(std::process::id())) {
            let _ = fs::remove_file(&self.0);
        }
    }
}

/// Sends `message` to the socket in `NOTIFY_SOCKET`, if that is set. A failure is logged.
pub fn notify(message: &str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty()) else { return };
    if let Err(error) = send(&socket, message) {
        warn!(%error, ?socket, notification = message, "cannot notify the supervisor");
    }
}

fn send(socket: &OsStr, message: &str) -> io::Result<()> {
    let address = match socket.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(NOTIFY_TIMEOUT))?;
    sender.send_to_addr(message.as_bytes(), &address).map(drop)
}
