//! Kept: in the end, the registry has every key that it has acknowledged.

use super::model::{PROPAGATION, caught_up, overlap};
use super::verdicts::Verdicts;
use crate::site_log::{Action, At, Command, Effect, Fault, Role, SiteLog, Write};

pub(super) fn check(log: &SiteLog, verdicts: &mut Verdicts) {
    // An incomplete survey violates Settled.
    let Some(survey) = log.survey.as_ref().filter(|survey| survey.error.is_none()) else { return };
    for write in log.writes.iter().filter(|write| write.is_acknowledged) {
        if !survey.keys.contains(&write.key) && !may_be_undone(log, write) {
            let what = format!(
                "the key {}, which was acknowledged at {}, is missing",
                write.key,
                At(write.during.end)
            );
            verdicts.report("Kept", None, what);
        }
    }
}

/// Returns whether the registry has returned to data from before the write.
fn may_be_undone(log: &SiteLog, write: &Write) -> bool {
    let rewinds = |fault: &Fault| {
        let Effect::Rewind { roles, copied } = &fault.effect else { return false };
        // One node is enough, if it was part of the majority that stored the write.
        roles.iter().any(|role| role.is_node()) && overlap(&(*copied..fault.during.end), &write.during)
    };
    let restores = |command: &Command| {
        let Action::Restore { saved } = command.action else { return false };
        let landed = match command.has_succeeded() {
            true => command.during.end,
            false => caught_up(log, &[Role::Operator], command.during.end, PROPAGATION),
        };
        command.has("--replace")
            && command.flag("--revert") == Some("keys")
            && overlap(&(saved..landed), &write.during)
    };
    log.faults.iter().any(rewinds) || log.commands.iter().any(restores)
}
