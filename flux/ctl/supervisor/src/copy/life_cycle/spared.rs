//! Leaves a hung copy running after its drain. It may only be busy with work that no request waits for, such as an import.

use flux_records::supervision::JOB_TIME_MAX;
use nix::unistd::Pid;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, sleep_until};

use super::server::Server;
use super::{CopyTask, Order};
use crate::copy::context::Event;
use crate::copy::machine::Program;

/// Returns once the copy responds, exits, has had its time since `dismissed_at`, or must stop for the plan.
pub(super) async fn wait(
    task: &CopyTask<'_, '_>,
    server: &mut Server<'_, '_>,
    running: &dyn Program,
    dismissed_at: Instant,
    orders: &mut UnboundedReceiver<Order>,
) {
    let limit = task.release.launch.flags.deadline().0.unwrap_or(JOB_TIME_MAX);
    if dismissed_at.elapsed() >= limit {
        return;
    }
    Box::pin(server.entry.announce_cut()).await;
    if let Some(rank) = &task.release.rank {
        rank.set_expendable(Pid::from_raw(running.pid()), true);
    }
    let limit_text = humantime::format_duration(limit);
    server
        .entry
        .log(&format!("may only be busy, so it keeps running until it responds, for up to {limit_text}"));
    task.context.send(Event::Spared);
    tokio::select! {
        biased;
        _ = running.wait() => {}
        _ = orders.recv() => {}
        () = Box::pin(server.check.response()) => server.entry.log("responds again, and is no longer needed"),
        () = sleep_until(dismissed_at + limit) => {}
    }
}
