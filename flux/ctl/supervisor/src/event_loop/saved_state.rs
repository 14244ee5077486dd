//! Saves the loop's state for a handover, and continues from it afterwards.

use std::any::Any;
use std::rc::Rc;
use std::time::Instant;

use flux_client::Assignment;
use flux_records::supervision::Orders;
use flux_session::CliError;
use futures_util::future::LocalBoxFuture;
use prost::Message;

use super::Supervisor;
use super::actions::Handle;
use crate::copy::running::Running;
use crate::event_loop::control::Reply;
use crate::event_loop::handover::{self, Prepared, Refusal};
use crate::release::Release;
use crate::settings::flags::Run;
use crate::state::inheritance::{self, Inheritance, Process};

/// The stages of a handover.
pub(super) enum Handover<'a> {
    Preparing(Reply, LocalBoxFuture<'a, Result<Prepared, Refusal>>),
    /// In the new program, until it has checked each copy.
    Adopting(Reply),
}

/// Waits for the end of the preparation. It is cancel-safe.
pub(super) async fn prepared(handover: &mut Option<Handover<'_>>) -> Result<Prepared, Refusal> {
    match handover {
        Some(Handover::Preparing(_, task)) => task.await,
        _ => std::future::pending().await,
    }
}

fn busy() -> Refusal {
    Refusal::Busy(" with a deploy, a reload, a job's run or a copy that is not ready".to_owned())
}

impl Supervisor<'_, '_> {
    pub(super) fn accept_handover(&mut self, reply: Reply) {
        let Some(inheritance) = self.save(&reply) else { return reply.send(Err(busy().to_string())) };
        let family = self.context.family.clone();
        let task = Box::pin(async move { handover::prepare(&family, &inheritance).await });
        self.handover = Some(Handover::Preparing(reply, task));
    }

    /// Returns only if this program stays. Waiting requests would be lost, so they prevent the handover.
    pub(super) fn hand_over(&mut self, prepared: Result<Prepared, Refusal>, has_requests: bool) {
        let Some(Handover::Preparing(reply, _)) = self.handover.take() else { return };
        let Err(why) = prepared.and_then(|prepared| {
            // No copy has asked for a run since the preparation began.
            let has_run = self.copies.values().any(|copy| copy.duty.has_claim.get());
            let inheritance = self.save(&reply).filter(|_| !has_requests && !has_run).ok_or_else(busy)?;
            handover::execute(&inheritance, prepared)
                .map_err(|error| Refusal::Rejected(format!("cannot execute the new program: {error}")))
        });
        self.context.session.log(&format!("the supervisor was not replaced: {why}"));
        reply.send(Err(why.to_string()));
    }

    /// Returns `None` unless the plan and all copies are at rest.
    fn save(&self, reply: &Reply) -> Option<Inheritance> {
        if !self.plan.is_at_rest() {
            return None;
        }
        let mut releases = Vec::new();
        for (id, loaded) in &self.releases {
            // The copy of a job has no process between its runs.
            let is_job = loaded.release.as_ref()?.launch.flags.is_job();
            let copies = self.copies.values().filter(|copy| copy.release == *id && !is_job);
            let copies = copies.map(|copy| self.save_copy(copy)).collect::<Option<_>>()?;
            releases.push(loaded.release.as_ref()?.save(self.plan.wanted() == Some(*id), copies));
        }
        Some(Inheritance {
            process: Process { generation: self.process.generation + 1, ..self.process },
            reply: reply.descriptor(),
            host: self.context.host.to_owned(),
            supervisor_id: self.supervision.id().to_owned(),
            assignment: self.assignment.as_ref().map(|it| inheritance::Assignment {
                version: it.version.clone(),
                revision: it.revision,
                has_orders: it.orders.is_some(),
                standby: it.orders.as_ref().and_then(|orders| orders.standby.clone()),
                recorded: it.orders.as_ref().map(|orders| orders.recorded.clone()).unwrap_or_default(),
            }),
            launch: self.launch.save(),
            slots: self.slots.iter().map(|slot| slot.save()).collect(),
            releases,
            output: self.context.family.capture.save(),
        })
    }

    fn save_copy(&self, copy: &Handle) -> Option<inheritance::SavedCopy> {
        let identity = copy.identity.as_ref()?;
        let program: Rc<dyn Any> = identity.running.upgrade()?;
        let (child, container) = program.downcast_ref::<Running>()?.save()?;
        Some(inheritance::SavedCopy {
            name: identity.name.clone(),
            slot: self.slots.iter().position(|slot| Rc::ptr_eq(slot, &copy.slot))? as u32,
            record: identity.record.as_ref().map(|record| record.borrow().encode_to_vec()),
            child,
            container,
        })
    }

    /// Continues with the copies of the previous program. `own` has the flags of the process.
    pub(super) fn adopt(&mut self, inheritance: &Inheritance, own: &Run) -> Result<(), CliError> {
        for saved in &inheritance.releases {
            let release =
                Rc::new(Release::restore(&self.context.family, saved, own, &inheritance.supervisor_id)?);
            let mut slots: Vec<_> = saved.copies.iter().map(|copy| copy.slot).collect();
            slots.extend(release.launch.flags.is_job().then_some(0));
            let profile = self.plan.profile();
            let version = if profile.fixed { &profile.version } else { &saved.version }.clone();
            let starts = self.plan.adopt(&version, saved.is_wanted, &slots, Instant::now());
            for (index, start) in starts.into_iter().enumerate() {
                self.plan.set_image(start.release, release.pinned_image());
                self.releases.entry(start.release).or_default().release = Some(release.clone());
                let (task, orders) = self.add_copy(start);
                self.tasks.push(match saved.copies.get(index) {
                    Some(copy) => task.adopt(copy, orders)?,
                    None => Box::pin(task.run(orders)),
                });
            }
        }
        if let Some(saved) = &inheritance.assignment {
            let mut assignment = Assignment::default();
            (assignment.version, assignment.revision) = (saved.version.clone(), saved.revision);
            assignment.orders = saved.has_orders.then(|| Orders {
                standby: saved.standby.clone(),
                recorded: saved.recorded.clone(),
                ..Orders::default()
            });
            self.assign(assignment);
        }
        self.handover = Some(Handover::Adopting(Reply::inherit(inheritance.reply)));
        Ok(())
    }

    /// Sends the outcome if it is time.
    pub(super) fn end_handover(&mut self) {
        let is_over = self.copies.values().all(|copy| copy.identity.is_some());
        let ended = self.handover.take_if(|it| is_over && matches!(it, Handover::Adopting(_)));
        if let Some(Handover::Adopting(reply)) = ended {
            let text = format!("registryctl {} has taken over", flux_runtime::version());
            self.context.session.log(&text);
            reply.send(Ok(text));
        }
    }
}
