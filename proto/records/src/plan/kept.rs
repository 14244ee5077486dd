//! Decides which drained copies keep running because a lost balancer may still send requests to them.

use super::{Action, Plan, Replica};

/// The maximum number of kept copies for each of `--copies`.
pub const KEPT_MAX: usize = 3;

/// Why a drained copy has not been stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptFor {
    /// Names the balancers that have not seen the drain.
    pub balancers: String,
    /// Whether one of them may have seen the copy's registration. If not, it may still know the address from an earlier one.
    pub is_known: bool,
}

/// Whether a copy that is stopping waits for a lost balancer.
pub(super) enum Keeping {
    NotAsked,
    For(KeptFor),
    /// It has been released, or has exited.
    Over,
}

impl Replica {
    pub(super) fn kept_for(&self) -> Option<&KeptFor> {
        match &self.keeping {
            Keeping::For(kept) => Some(kept),
            Keeping::NotAsked | Keeping::Over => None,
        }
    }
}

impl Plan {
    /// Notes that a drained copy waits for balancers. It does so until they have seen the drain, or until [`Action::Release`].
    pub fn kept(&mut self, id: u64, kept: KeptFor) {
        let waits = |copy: &&mut Replica| !copy.is_live() && !matches!(copy.keeping, Keeping::Over);
        if let Some(copy) = self.copies.iter_mut().find(|copy| copy.id == id).filter(waits) {
            copy.keeping = Keeping::For(kept);
        }
    }

    /// Releases the kept copies that no balancer needs or that cannot stay. `makes_room` is set if copies cannot overlap.
    pub(super) fn release_kept(&mut self, makes_room: bool) {
        for at in 0..self.copies.len() {
            // The copies are in the order of their starts.
            let (older, copy) = (&self.copies[..at], &self.copies[at]);
            let Some(kept) = copy.kept_for() else { continue };
            let is_substitute = |it: &Replica| {
                it.release != copy.release && !it.is_on_trial && (it.is_healthy() || it.kept_for().is_some())
            };
            // A balancer still knows the copies that one on trial was to replace, and returns to them once that has stopped.
            let has_served = copy.can_resume && !copy.is_on_trial;
            let is_needed = has_served && (kept.is_known || !older.iter().any(is_substitute));
            if is_needed && self.orders.keeps_copies && !makes_room {
                if older.iter().filter(|it| it.slot == copy.slot && it.kept_for().is_some()).count()
                    < KEPT_MAX
                {
                    continue;
                }
                self.note(format!(
                    "stopped a copy that {} may use, because {KEPT_MAX} older ones are kept",
                    kept.balancers
                ));
            }
            let copy = &mut self.copies[at];
            copy.keeping = Keeping::Over;
            copy.can_resume = false;
            self.actions.push(Action::Release(copy.id));
        }
    }
}
