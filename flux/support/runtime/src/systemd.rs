//! Notifications to systemd and its watchdog. See sd_notify(3). Without `NOTIFY_SOCKET`, these functions do nothing.

use std::ffi::OsStr;
use std::io;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use tracing::warn;

/// How long a notification may block if the supervisor's queue is full.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(1);

/// The time that [`keep_waiting`] asks for each time.
pub const EXTENSION: Duration = Duration::from_secs(30);

/// How often [`keep_waiting`] asks.
const EXTENSION_INTERVAL: Duration = Duration::from_secs(2);

/// Reports that the service has started or finished reloading.
pub fn ready() {
    notify("READY=1");
}

/// Reports that a reload has started. [`ready`] ends it.
pub fn reloading() {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC).map(Duration::from).unwrap_or_default();
    notify(&format!("RELOADING=1\nMONOTONIC_USEC={}", now.as_micros()));
}

/// Reports that the service is stopping, and needs up to `time` more.
pub fn stopping(time: Duration) {
    notify(&format!("STOPPING=1\nEXTEND_TIMEOUT_USEC={}", time.as_micros()));
}

/// Extends the timeout of the reload or the stop in progress, for as long as it is polled.
pub async fn keep_waiting() -> ! {
    loop {
        tokio::time::sleep(EXTENSION_INTERVAL).await;
        notify(&format!("EXTEND_TIMEOUT_USEC={}", EXTENSION.as_micros()));
    }
}

/// Sets the line that `systemctl status` shows.
pub fn status(text: &str) {
    // systemd drops a message of more than 4096 bytes, and a newline would start another assignment.
    let line: String = text.chars().filter(|c| !c.is_control()).take(1000).collect();
    notify(&format!("STATUS={line}"));
}

/// Sends `message`. A failure is logged, and systemd then applies its own timeout.
pub fn notify(message: &str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty()) else { return };
    if let Err(error) = send(&socket, message) {
        warn!(%error, ?socket, notification = message, "cannot notify the supervisor");
    }
}

/// Returns how often to send `WATCHDOG=1`: a third of `WatchdogSec`. Returns `None` if the watchdog is off, or is meant
/// for another process.
pub fn watchdog_interval() -> Option<Duration> {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let is_ours = number("WATCHDOG_PID").is_none_or(|pid| pid == u64::from(std::process::id()));
    number("WATCHDOG_USEC").filter(|usec| *usec >= 3 && is_ours).map(|usec| Duration::from_micros(usec / 3))
}

/// Sends `WATCHDOG=1` each time that `is_alive` completes, at the watchdog's interval. If `is_alive` hangs, systemd
/// restarts the service. Returns at once if the watchdog is off, and otherwise never.
pub async fn run_watchdog<F: Future<Output = ()>>(mut is_alive: impl FnMut() -> F) {
    let Some(interval) = watchdog_interval() else { return };
    loop {
        is_alive().await;
        notify("WATCHDOG=1");
        tokio::time::sleep(interval).await;
    }
}

fn send(socket: &OsStr, message: &str) -> io::Result<()> {
    let address = match socket.as_encoded_bytes().strip_prefix(b"@") {
        #[cfg(target_os = "linux")]
        Some(name) => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(NOTIFY_TIMEOUT))?;
    sender.send_to_addr(message.as_bytes(), &address).map(drop)
}
