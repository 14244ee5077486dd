//! True: once a balancer has returned without its state, no result names its dead predecessor as lost.

use super::model::{PROPAGATION, is_only_fault};
use super::verdicts::Verdicts;
use crate::site_log::{At, Command, Effect, Role, SiteLog};

/// The time for a balancer to start, and to replace the silent entry of its host.
const REPLACEMENT: u64 = 2 * PROPAGATION;

pub(super) fn check(log: &SiteLog, verdicts: &mut Verdicts) {
    for fault in &log.faults {
        let Effect::Wipe { host, .. } = fault.effect else { continue };
        let returned = fault.during.end;
        let names_as_lost = |command: &&Command| {
            command.has_succeeded()
                && command.during.start > returned + REPLACEMENT
                && command.message.contains(&format!("host-{host} is lost"))
                && is_only_fault(log, fault, host, command.during.end)
        };
        if let Some(command) = log.commands.iter().find(names_as_lost) {
            let what = format!(
                "at {}, {command} named {} as lost, although it had returned at {}",
                At(command.during.end),
                Role::Balancer(host),
                At(returned)
            );
            verdicts.report("True", Some(returned..command.during.end), what);
        }
    }
}
