//! Keeps systemd informed of readiness and reloads, and feeds its watchdog.
//!
//! During an upgrade two processes share the notification socket. Only the one that accepts connections reports.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use flux_runtime::systemd;

use crate::admin::Admin;
use crate::server::Liveness;

/// Feeds the watchdog for as long as this process is the balancer. It runs on the control thread and waits for every
/// worker, so it stops if any of them hangs.
pub async fn feed_watchdog(admin: Arc<Admin>, workers: Liveness) {
    admin.open.cancelled().await;
    admin.replaced.run_until_cancelled(systemd::run_watchdog(|| workers.check())).await;
}

/// Reloads the configuration for a SIGHUP. systemd is told when that has ended, whatever the result.
pub async fn reload(admin: Arc<Admin>) {
    // At any other time, READY=1 would be wrong.
    let is_running = || {
        admin.open.is_cancelled() && !admin.replaced.is_cancelled() && !admin.draining.load(Ordering::Relaxed)
    };
    let was_running = is_running();
    if was_running {
        systemd::reloading();
    }
    // `reload` logs its own errors.
    let _ = admin.reload().await;
    if was_running && is_running() {
        systemd::ready();
    }
}
