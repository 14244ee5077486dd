//! Drains a copy, and keeps it running while a balancer knows it but has not seen the drain. The plan may release it earlier.

use std::time::Duration;

use flux_client::internal::{call, out_of_rotation_since};
use flux_client::{Client, Code, Error, ParticipantState, Status};
use flux_records::LostBalancers;
use proto::registry::v1::ListAbsentBalancersRequest;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::copy::context::{Context, Event};
use crate::copy::registration::{CopyRegistration, Cut, Drain, Drained, PassedOver};

/// How long a copy is kept. The registry forgets a lost balancer after the same time.
const KEEP_MAX: Duration = Duration::from_hours(24);

/// The pause between two readings of the roster.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Stands in for the names while the registry cannot say which balancers have seen the drain.
const UNKNOWN: &str = "balancers whose state is unknown";

/// Returns once the copy may stop, and describes the requests that this will cut. A forced drain keeps no copy.
pub(super) async fn drain(
    entry: &mut CopyRegistration<'_, '_>,
    context: &Context<'_, '_>,
    drain: Drain,
    released: &CancellationToken,
) -> Option<Cut> {
    let end = Instant::now() + KEEP_MAX;
    let mut wait = Wait {
        context,
        is_confirmed: false,
        passed_over: PassedOver::default(),
        drained_at: None,
        kept: None,
    };
    loop {
        wait.is_confirmed = false;
        wait.passed_over = PassedOver::default();
        let force = drain.force || wait.kept.is_some();
        let awaits_registry = drain.awaits_registry && !released.is_cancelled() && Instant::now() < end;
        let drained = entry.drain(Drain { force, awaits_registry, ..drain }).await;
        if let Drained::Without(_, count @ 1..) = drained {
            context.send(Event::CutByBalancers(count));
        }
        let cut = match drained {
            Drained::NotYet => {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            Drained::Unregistered => return None,
            Drained::Without(..) if drain.force => return None,
            Drained::Without(passed_over, _) => {
                wait.is_confirmed = passed_over.lost.is_empty();
                wait.passed_over = passed_over;
                None
            }
            Drained::Partly(cut) if drain.force => return cut,
            Drained::Partly(cut) => cut,
        };
        match released.run_until_cancelled(timeout_at(end, Box::pin(wait.run(entry)))).await {
            Some(Ok(true)) => {}
            Some(Ok(false)) => return cut,
            None | Some(Err(_)) => {
                if let Some(balancers) = wait.kept {
                    entry.log(&format!("stopping without the confirmation of {balancers}"));
                }
                return cut;
            }
        }
    }
}

/// The wait of one copy for the balancers.
struct Wait<'c, 'a, 's> {
    context: &'c Context<'a, 's>,
    /// Whether every balancer that runs has confirmed the last drain.
    is_confirmed: bool,
    /// The participants for which the last drain has not waited.
    passed_over: PassedOver,
    /// A revision at which the instance was no longer up.
    drained_at: Option<u64>,
    /// The names of the balancers that the plan was last told.
    kept: Option<String>,
}

/// Whether a balancer may still send new requests to the copy.
enum Users {
    None,
    /// None does, but one has returned since the drain, and may have open requests.
    Returned,
    Some(String),
    /// The retirement has not reached the registry, so it must be sent again.
    All,
}

impl Wait<'_, '_, '_> {
    /// Waits while balancers may send new requests. Returns whether the drain must be repeated.
    async fn run(&mut self, entry: &CopyRegistration<'_, '_>) -> bool {
        let mut has_waited = false;
        loop {
            let (kept, is_up) = match self.users(&self.context.session.client, entry).await {
                Ok(Users::None) => return has_waited,
                Ok(Users::Returned) => return true,
                Ok(Users::Some(kept)) => (kept, false),
                Ok(Users::All) => (UNKNOWN.to_owned(), true),
                Err(_) => (self.kept.clone().unwrap_or_else(|| UNKNOWN.to_owned()), false),
            };
            let (is_first, balancers) = (self.kept.is_none(), kept.clone());
            if self.kept.replace(kept.clone()).as_ref() != Some(&kept) {
                self.context.send(Event::Kept(kept));
            }
            sleep(POLL_INTERVAL).await;
            // The plan would have released it by now.
            if is_first {
                entry.log(&format!("keeps running for {balancers}, until the drain is confirmed"));
            }
            if is_up {
                return true;
            }
            has_waited = true;
        }
    }

    async fn users(&mut self, client: &Client, entry: &CopyRegistration<'_, '_>) -> Result<Users, Error> {
        let PassedOver { lost, stopped } = &self.passed_over;
        let mut absent = match Box::pin(call(client, ListAbsentBalancersRequest::default())).await {
            // The drain holds, and a fault of the registry must not keep every copy.
            Err(_) if self.is_confirmed && self.kept.is_none() && stopped.is_empty() => Vec::new(),
            answer => answer?.value.balancers,
        };
        if stopped.iter().any(|name| !absent.iter().any(|it| it.stopped && it.name == *name)) {
            return Ok(Users::Returned);
        }
        let unaware: Vec<_> =
            absent.extract_if(.., |it| !it.keeps_copies || !entry.was_known_at(it.revision)).collect();
        let stopped = absent.iter().filter(|it| it.stopped).map(|it| it.name.as_str());
        if self.is_confirmed && self.kept.is_none() && stopped.clone().next().is_none() {
            return Ok(Users::None);
        }
        let roster = Box::pin(client.participants()).await?;
        if self.drained_at.is_none() {
            self.drained_at = Some(match Box::pin(client.get(&entry.instance.id)).await {
                Ok(found) if found.value.status != Status::Up => out_of_rotation_since(&found.value),
                Ok(found) if Some(found.value.reg_rev) == entry.reg_rev() => return Ok(Users::All),
                Err(error) if error.code() != Code::NotFound => return Err(error),
                _ => roster.revision,
            });
        }
        // A leader has the revision 0 for a balancer that has not reported to it.
        let behind =
            roster.value.iter().filter(|it| it.service.is_empty() && Some(it.revision) < self.drained_at);
        let behind =
            behind.filter(|it| unaware.iter().all(|other| other.id != it.id)).map(|it| it.name.as_str());
        let names = LostBalancers::among(behind.chain(stopped).map(|name| (name, true)));
        let mut connected = roster.value.iter().filter(|one| one.state == ParticipantState::Connected);
        Ok(match names {
            Some(lost) => Users::Some(lost.names),
            None if connected.any(|one| lost.contains(&one.id)) => Users::Returned,
            None => Users::None,
        })
    }
}
