//! Decides which drained copies keep running because a lost balancer may still send requests to them.

use super::{Action, Plan, PlannedCopy};

/// The maximum number of kept copies for each of `--copies`.
pub const KEPT_MAX: usize = 3;

/// Whether a copy that has drained keeps running.
pub(super) enum Keeping {
    NotAsked,
    /// Names the balancers that have not confirmed the drain.
    For(String),
    /// It hangs, but may only be busy. See [`Plan::spared`].
    Spared,
    /// It has been released, or has exited.
    Over,
}

impl PlannedCopy {
    pub(super) fn kept_for(&self) -> Option<&str> {
        match &self.keeping {
            Keeping::For(balancers) => Some(balancers),
            Keeping::NotAsked | Keeping::Spared | Keeping::Over => None,
        }
    }
}

impl Plan {
    /// Notes that a drained copy waits for balancers. It does so until they have seen the drain, or until [`Action::Release`].
    pub fn kept(&mut self, id: u64, balancers: String) {
        let waits = |copy: &&mut PlannedCopy| !copy.is_live() && !matches!(copy.keeping, Keeping::Over);
        if let Some(copy) = self.copies.iter_mut().find(|copy| copy.id == id).filter(waits) {
            copy.keeping = Keeping::For(balancers);
        }
    }

    /// Releases the kept copies that no balancer needs or that cannot stay. `makes_room` is set if copies cannot overlap.
    pub(super) fn release_kept(&mut self, makes_room: bool) {
        for at in 0..self.copies.len() {
            // The copies are in the order of their starts.
            let (older, copy) = (&self.copies[..at], &self.copies[at]);
            let Some(balancers) = copy.kept_for() else { continue };
            // Only its end takes a broken copy away from a balancer that is cut off, which then returns to the old ones.
            let is_usable = copy.can_resume && (!copy.is_on_trial || copy.has_lost_trial);
            if is_usable && self.orders.keeps_copies && !makes_room {
                if older.iter().filter(|it| it.slot == copy.slot && it.kept_for().is_some()).count()
                    < KEPT_MAX
                {
                    continue;
                }
                self.note(format!(
                    "stopped a copy that {balancers} may use, because {KEPT_MAX} older ones are kept"
                ));
            }
            let copy = &mut self.copies[at];
            copy.keeping = Keeping::Over;
            copy.can_resume = false;
            self.actions.push(Action::Release(copy.id));
        }
    }
}
