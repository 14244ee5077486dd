//! Notifies systemd through `$NOTIFY_SOCKET`. See sd_notify(3).

use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

/// Reports that the service has started or finished reloading.
pub(super) fn ready() {
    notify("READY=1");
}

/// Reports that a replacement has started. [`ready`] ends it.
pub(super) fn reloading() {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC).map(Duration::from).unwrap_or_default();
    notify(&format!("RELOADING=1\nMONOTONIC_USEC={}", now.as_micros()));
}

/// Reports that the service is stopping, and needs up to `time` more.
pub(super) fn stopping(time: Duration) {
    notify(&format!("STOPPING=1\nEXTEND_TIMEOUT_USEC={}", time.as_micros()));
}

/// Sends one message. A failure is ignored: systemd then applies its own timeout.
fn notify(message: &str) {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else { return };
    let address = match path.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name),
        _ => SocketAddr::from_pathname(&path),
    };
    let _ = address.and_then(|address| {
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        socket.send_to_addr(message.as_bytes(), &address)
    });
}
