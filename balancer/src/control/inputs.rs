//! Waits for the control task's next input, and applies it to the state.

use std::sync::Arc;
use std::time::{Duration, Instant};

use flux_client::internal::Step;
use tokio::sync::oneshot;

use super::Control;
use super::resolver::AddressChange;
use super::state::{ProbeResult, ProbeTicket};
use crate::report::Report;
use crate::route::Routes;

/// Maximum reports handled before publishing, so that a burst of reports produces one table.
const REPORTS_PER_STEP: usize = 256;

pub(super) enum Input {
    Step(Box<Step>),
    Report(Report),
    Routes(Arc<Routes>),
    Probed(ProbeTicket, ProbeResult),
    Resolved(AddressChange),
    Idle(Arc<str>),
    Withdrawn(Vec<String>),
    SaveRequest(oneshot::Sender<()>),
    Saved(Option<Duration>),
    Time,
}

impl Control {
    pub(super) async fn next(&mut self) -> Input {
        let publish_at = match self.state.has_changes() {
            true => Some(self.table_due()),
            false => self.state.next_recount().into_iter().chain(self.pauses.next_recount()).min(),
        };
        // At the probe limit, a finishing probe wakes the loop, so the deadline is not needed.
        let due = if self.room_for_probes() > 0 { self.state.next_deadline() } else { None };
        let until = publish_at.into_iter().chain(due).min();
        tokio::select! {
            step = self.feed.next() => Input::Step(Box::new(step)),
            Some(report) = self.reports.recv() => Input::Report(report),
            Ok(()) = self.routes.changed() => Input::Routes(self.routes.borrow_and_update().clone()),
            Some(Ok((ticket, result))) = self.probes.join_next() => Input::Probed(ticket, result),
            change = self.resolver.next() => Input::Resolved(change),
            Some(id) = self.idle.recv() => Input::Idle(id),
            Some(ids) = self.withdrawn.join_next() => Input::Withdrawn(ids.unwrap_or_default()),
            Some(waiter) = self.save_requests.1.recv() => Input::SaveRequest(waiter),
            Some(took) = self.saving.join_next() => Input::Saved(took.ok().flatten()),
            () = sleep_until(until) => Input::Time,
        }
    }

    pub(super) fn handle(&mut self, input: Input) {
        let now = Instant::now();
        match input {
            Input::Step(step) => self.apply_step(*step, now),
            Input::Report(report) => {
                self.state.report(report, now);
                for _ in 1..REPORTS_PER_STEP {
                    let Ok(report) = self.reports.try_recv() else { break };
                    self.state.report(report, now);
                }
            }
            Input::Routes(routes) => self.set_routes(routes, now),
            Input::Probed(ticket, result) => {
                self.state.probed(&ticket, result, now, &mut self.rng);
                while let Some(Ok((ticket, result))) = self.probes.try_join_next() {
                    self.state.probed(&ticket, result, now, &mut self.rng);
                }
            }
            Input::Resolved(change) => {
                self.unsaved = true;
                self.state.addresses_changed(&change.name, change.is_move, now);
            }
            Input::Idle(id) => self.state.became_idle(&id),
            Input::Withdrawn(ids) => {
                ids.iter().for_each(|id| self.state.drop_expired(id, "it was drained or deregistered", now));
            }
            Input::SaveRequest(waiter) if self.can_save() => {
                (self.unsaved, self.is_save_urgent, self.save_waiter) = (true, true, Some(waiter));
            }
            Input::SaveRequest(waiter) => _ = waiter.send(()),
            Input::Saved(took) => self.saved(took, now),
            Input::Time => {}
        }
    }
}

/// Sleeps until `time`, or forever if it is `None`.
async fn sleep_until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time.into()).await,
        None => std::future::pending().await,
    }
}
