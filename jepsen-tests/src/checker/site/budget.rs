//! P2: drains with `--wait` leave `minReady` copies of `web` in rotation.
//!
//! A copy that is not ready may drain at once, so this holds only in the preset `deploys`. There, no fault touches the
//! copies of `web`, and no command replaces them during the drains.

use super::model::View;
use super::verdicts::Verdicts;
use crate::site_log::{Action, At, Command, Preset, Role, Service, Setting, SiteLog};

pub(super) fn check(log: &SiteLog, verdicts: &mut Verdicts) {
    if log.layout.preset != Some(Preset::Deploys) {
        return;
    }
    for drain in confirmed_drains(log) {
        let at = drain.during.end;
        let view = View { log, service: Service::Web, observer: Role::Operator, during: at..at };
        let count = |setting| if let Setting::MinReady(count) = setting { Some(count) } else { None };
        let min_ready = view.possible(0, count).values.into_iter().min().unwrap_or_default() as usize;
        let copies = log.copies.iter().filter(|copy| copy.service == Service::Web && copy.runs_at(at));
        let left = copies.filter(|copy| {
            let is_up = |setting| match setting {
                Setting::Status { host, port, is_up } if (host, port) == (copy.host, copy.port) => {
                    Some(is_up)
                }
                _ => None,
            };
            view.possible(true, is_up).values.contains(&true)
        });
        let left = left.count();
        if left < min_ready {
            let what = format!("at {}, {drain} left {left} copies up, but minReady is {min_ready}", At(at));
            verdicts.report("P2", None, what);
        }
    }
}

/// The commands that have waited for the drain of a copy of `web`, and have succeeded.
pub(super) fn confirmed_drains(log: &SiteLog) -> impl Iterator<Item = &Command> {
    log.commands.iter().filter(|command| {
        matches!(command.action, Action::Set(Service::Web, Setting::Status { is_up: false, .. }))
            && command.has("--wait")
            && command.has_succeeded()
    })
}
