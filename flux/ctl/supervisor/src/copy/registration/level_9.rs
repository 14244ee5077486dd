//! What a copy's registration needs while the registry does not store its orders: below feature level 10, and after a
//! handover from a supervisor of 0.1.5 or earlier.

use std::time::Duration;

use flux_client::internal::{call, own_status, within};
use flux_client::{Error, Instance, Registration, Status, WriteOptions};
use flux_records::drain::{MAINTENANCE_KEY, MaintenanceOwner};
use flux_records::slot::CLAIM_KEY;
use flux_records::{KEY_SEPARATOR, Table};
use proto::registry::v1::ReadRowsRequest;

use super::{CopyRegistration, Cut, QUIET_TIME, Relation};

/// How long a change of the status or the weight may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a copy is drained before it stops regardless of its status.
const DRAINS_MAX: usize = 3;

/// Returns the status with which a copy registers again after it has lost its lease. The registry keeps an id in maintenance
/// by itself, and an operator may end that while the supervisor cannot see it.
fn renewed_status(given: &Instance, inherited: Status) -> Status {
    match (inherited, given.status) {
        (Status::Maintenance, Status::Up | Status::Draining) => given.status,
        _ => inherited,
    }
}

impl CopyRegistration<'_, '_> {
    /// Returns whether the instance is registered, and makes later registrations keep what an operator has set.
    pub async fn confirm_adoption(&self) -> bool {
        let Some(registration) = self.registration() else { return false };
        registration.adopt(renewed_status(&self.instance, self.inherited.0), self.inherited.1).await;
        true
    }

    /// Takes over the slot's inferred order. Returns the status and the weight for a registration after a lost lease.
    pub(super) fn inherit_inferred(&mut self) -> (Status, u32) {
        let (status, weight) = self.slot.inference.inherited(&self.instance);
        if self.stored_slot().is_none() {
            self.note_inherited(status, weight);
        }
        (renewed_status(&self.instance, status), weight)
    }

    /// Tells the inference of a new registration.
    pub(super) fn update_inference(&self) {
        match self.stored_slot() {
            Some(_) => self.slot.inference.end(),
            None => self.slot.inference.offer(self.release, &self.instance, self.reg_rev().unwrap_or(0)),
        }
    }

    /// Hands the copy's order to the registry if that can store it, and otherwise follows the slot's holder. The next call
    /// repeats a change that has failed.
    pub async fn infer_orders(&mut self) {
        if self.stored_slot().is_some() || self.registration().is_none() {
            return;
        }
        match within(&self.session.client, CHANGE_TIMEOUT, Box::pin(self.claim_slot())).await {
            Some(Ok(Some(registration))) => self.own(registration),
            Some(Ok(None)) => Box::pin(self.follow_holder()).await,
            // The inference must learn that it is out of date.
            Some(Err(_)) | None => self.slot.inference.refresh(&self.session.client).await,
        }
    }

    /// Registers the copy in its slot, with the status and the weight of its record. Returns `None` if that is not possible.
    async fn claim_slot(&self) -> Result<Option<Registration>, Error> {
        let client = &self.session.client;
        let mut claim = self.slot.registration(&self.instance);
        let mut probe = ReadRowsRequest::default();
        probe.table = Table::Orders.as_str().to_owned();
        probe.prefix = format!("{}{KEY_SEPARATOR}", self.instance.service);
        match call(client, probe).await {
            Ok(_) if claim.metadata.contains_key(CLAIM_KEY) => {}
            Err(error) if error.is_retryable() || error.is_access_error() => return Err(error),
            _ => return Ok(None),
        }
        let record = client.get(&self.instance.id).await?.value;
        if Some(record.reg_rev) != self.reg_rev() {
            return Ok(None);
        }
        claim.metadata.insert(MAINTENANCE_KEY.to_owned(), MaintenanceOwner::Operator.label().to_owned());
        let claim = claim.status(own_status(&record)).weight(record.weight);
        let options = WriteOptions { expected_revision: Some(record.mod_rev), ..WriteOptions::default() };
        let stored = client.because("the registry stores the orders").put(&claim, options).await?.value;
        Ok(Some(client.resume_registration(stored)))
    }

    /// Applies what an operator has done to the slot's holder, and takes its place if it is time.
    async fn follow_holder(&mut self) {
        let Relation::Own(registration) = &mut self.relation else { return };
        let client = &self.session.client;
        let inference = &self.slot.inference;
        inference.refresh(client).await;
        let (status, weight) = inference.inherited(&self.instance);
        if (status, weight) != self.inherited {
            let is_holder = inference.is_held_by(&self.instance.id);
            let write = async {
                if !is_holder && status != self.inherited.0 {
                    registration.set_status(status).await?;
                }
                if !is_holder && weight != self.inherited.1 {
                    *registration = client.register(self.slot.registration(&self.instance)).await?;
                }
                Ok::<_, Error>(())
            };
            let Some(Ok(())) = within(client, CHANGE_TIMEOUT, Box::pin(write)).await else { return };
            registration.adopt(renewed_status(&self.instance, status), weight).await;
            self.note_inherited(status, weight);
        }
        self.update_inference();
    }

    /// Calls `drain`, and again if an operator has set the instance to up after its barrier has held.
    pub async fn repeat_if_undone(&mut self, drain: impl AsyncFn(&mut Self) -> Option<Cut>) -> Option<Cut> {
        for _ in 0..DRAINS_MAX {
            let cut = Box::pin(drain(self)).await;
            if cut.is_some() || self.stored_slot().is_some() || !self.is_up().await {
                return cut;
            }
        }
        Some(Cut::Unknown(format!(
            "may have cut requests at {}, because it was repeatedly set to up",
            self.instance.id
        )))
    }

    /// Returns whether the registry has this registration as up. Without a response, it has not.
    async fn is_up(&self) -> bool {
        let Some(reg_rev) = self.reg_rev() else { return false };
        let client = &self.session.client;
        match within(client, QUIET_TIME, Box::pin(client.get(&self.instance.id))).await {
            Some(Ok(record)) => record.value.reg_rev == reg_rev && record.value.status == Status::Up,
            _ => false,
        }
    }
}
