//! Keeps systemd informed of readiness and reloads, and feeds its watchdog.
//!
//! During an upgrade two processes share the notification socket. Only the one that accepts connections reports.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use flux_runtime::{reload_result, systemd};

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

/// Tells `systemctl reload` what was not applied. A second reload of the same file changes nothing, and has the same result.
pub async fn report_reloads(admin: Arc<Admin>) {
    let (questions, latest) = (reload_result::Listener::open(), admin.reloader.latest());
    let first_nodes = latest.borrow().registry.clone();
    loop {
        let question = questions.next().await;
        let result = admin.reload().await.map(|outcome| {
            // `registryctl hosts refresh` lists the current nodes, which a running balancer finds by itself.
            let is_same_cluster = latest.borrow().registry.iter().any(|url| first_nodes.contains(url));
            let keys = outcome.needs_restart.into_iter();
            keys.filter(|key| !(is_same_cluster && *key == "serviceRegistryURL")).map(str::to_owned).collect()
        });
        question.answer(result.map_err(|error| error.to_string()), crate::reload::RESTART_REMEDY).await;
    }
}
