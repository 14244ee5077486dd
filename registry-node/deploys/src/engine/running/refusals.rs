//! Counts the requests that the balancers refuse during a deploy. They reach no instance, so no other count has them.

use std::collections::BTreeMap;

use crate::engine::fleet::Fleet;

#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// The last total of each balancer.
    totals: BTreeMap<String, u64>,
    /// The refusals in the current stage.
    pub in_stage: u64,
}

impl Refusals {
    pub fn update(&mut self, fleet: Fleet<'_>) {
        for (balancer, total) in fleet.tracker.refused(fleet.service) {
            match self.totals.get_mut(balancer) {
                // A lower total has started again.
                Some(last) => {
                    self.in_stage += total.checked_sub(std::mem::replace(last, total)).unwrap_or(total)
                }
                None => drop(self.totals.insert(balancer.to_owned(), total)),
            }
        }
    }
}
