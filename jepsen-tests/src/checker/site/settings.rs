//! True and Private for settings: every response agrees with a value that the setting may have at its balancer.

use std::collections::BTreeSet;

use super::drains::{Ancestor, ancestors, inherited};
use super::model::{Possible, View, overlap};
use super::verdicts::Verdicts;
use crate::site_log::{
    Access, Action, At, Client, Command, HostState, Page, Process, Request, Role, SECOND, Service, Setting,
    SiteLog, State,
};

/// A response that no possible value of a setting explains.
struct Contradiction<'a> {
    rule: &'static str,
    what: String,
    basis: Option<&'a Command>,
}

pub(super) fn check(log: &SiteLog, verdicts: &mut Verdicts) {
    let mut reported = BTreeSet::new();
    let ancestors = ancestors(log);
    for request in &log.requests {
        let copy = request.copy.map(|copy| &log.copies[copy]);
        let Some(service) = copy.map(|copy| copy.service).or(request.page.service()) else { continue };
        let observer = request.via;
        let view = View { log, service, observer, during: request.during.clone() };
        let found = match request.copy {
            Some(copy) => exposure(&view, request)
                .or_else(|| contradiction(&view, request, &log.copies[copy], &ancestors[copy])),
            None => refusal(&view, request),
        };
        let Some(Contradiction { rule, what, basis }) = found else { continue };
        if reported.insert((rule, observer, basis.map(|command| command.during.start))) {
            let despite = basis.map(|it| format!(", although {it} exited with 0 at {}", At(it.during.end)));
            let what =
                format!("at {}, {observer} {what}{}", At(request.during.start), despite.unwrap_or_default());
            verdicts.report(rule, None, what);
        }
    }
    for command in log.commands.iter().filter(|command| command.has_succeeded()) {
        if command.action == (Action::Save { is_written: false }) {
            let what = format!("at {}, {command} exited with 0, but wrote no file", At(command.during.end));
            verdicts.report("True", None, what);
        }
    }
}

/// Returns a contradiction unless one of the possible values is `acceptable`.
fn unless<'a, T>(
    possible: Possible<'a, T>,
    acceptable: impl Fn(&T) -> bool,
    rule: &'static str,
    what: impl FnOnce() -> String,
) -> Option<Contradiction<'a>> {
    (!possible.values.iter().any(acceptable)).then(|| Contradiction {
        rule,
        what: what(),
        basis: possible.basis,
    })
}

fn access(setting: Setting) -> Option<Access> {
    if let Setting::Access(access) = setting { Some(access) } else { None }
}

fn internal(setting: Setting) -> Option<bool> {
    if let Setting::Internal(is_internal) = setting { Some(is_internal) } else { None }
}

/// Checks Private for a request that reached a copy. A restore may open a route only with `--revert`.
fn exposure<'a>(view: &View<'a>, request: &Request) -> Option<Contradiction<'a>> {
    let what = || format!("let an outsider reach {} through {}", view.service, request.page);
    let reverts = |it: &Command| it.flag("--revert").is_some_and(|kinds| kinds.contains("routes"));
    match (request.client, request.page, view.service) {
        (Client::Allowed | Client::Local, ..)
        | (_, Page::Front | Page::Any, Service::Web | Service::Mail) => None,
        (_, Page::Guarded(service), _) if service == view.service => {
            let possible = view.possible_after(reverts, Access::NoRoute, access);
            unless(possible, |it| *it == Access::Public, "Private", what)
        }
        (_, Page::Any, _) => {
            unless(view.possible_after(|_| false, false, internal), |it| !it, "Private", what)
        }
        _ => Some(Contradiction { rule: "Private", what: what(), basis: None }),
    }
}

/// Checks True for a request that reached `copy`.
fn contradiction<'a>(
    view: &View<'a>,
    request: &Request,
    copy: &Process,
    ancestors: &[Ancestor],
) -> Option<Contradiction<'a>> {
    let what = || format!("sent a request for {} to {copy}", request.page);
    // An order belongs to the slot, which a copy shares with its successor.
    let may_share_slot = |port| {
        let on_host = view.log.copies.iter().filter(|it| (it.service, it.host) == (copy.service, copy.host));
        let mut later = on_host.skip_while(|it| it.port != copy.port);
        // With several copies on a host, one of the same release may be in another slot.
        let has_one_slot = view.log.layout.copies_per_host(copy.service) == 1;
        let is_other_release =
            |it: &Process| (&it.version, it.generation) != (&copy.version, copy.generation);
        later.any(|it| it.port == port && (has_one_slot || is_other_release(it)))
    };
    let status = |setting| match setting {
        Setting::Status { host, port, is_up } if host == copy.host => {
            (port == copy.port || is_up && may_share_slot(port)).then_some(is_up)
        }
        _ => None,
    };
    let drain = unless(view.possible(true, status), |is_up| *is_up, "True", what)
        .or_else(|| unless(inherited(view, copy, ancestors), |is_up| *is_up, "True", what))
        .or_else(|| unless(view.host_states(copy.host), |it| *it == HostState::InService, "True", what));
    // A route for all services does not belong to the paused one.
    let state = || {
        request.page.service().and_then(|_| unless(view.states(), |it| *it == State::Running, "True", what))
    };
    // Only balancers apply routes and limits.
    if request.via == Role::Caller {
        return drain.or_else(state);
    }
    if !view.log.layout.may_serve(copy.service, request.kind, copy.host) {
        let what = format!("sent a connection for the primary to {copy}");
        return Some(Contradiction { rule: "True", what, basis: None });
    }
    let route = || match request.page {
        Page::Guarded(_) => {
            unless(view.possible(Access::NoRoute, access), |it| *it != Access::NoRoute, "True", what)
        }
        Page::Internal => unless(view.possible(false, internal), |it| *it, "True", what),
        Page::Front | Page::Account | Page::Mail | Page::Any => None,
    };
    let limit = || {
        // A copy may still be working on a request that the balancer has given up.
        let recently = request.during.start.saturating_sub(30 * SECOND)..request.during.end;
        let mut faults = view.log.faults.iter().filter(|fault| overlap(&fault.during, &recently));
        let is_calm = !faults.any(|fault| fault.effect.roles().contains(&view.observer));
        let what = || format!("had {} requests in flight at {copy}", request.in_flight);
        unless(view.limits(), |limit| !is_calm || *limit == 0 || request.in_flight <= *limit, "True", what)
    };
    drain.or_else(route).or_else(state).or_else(limit)
}

/// Checks True for a request that the balancer answered itself. Served covers those of the allowed clients.
fn refusal<'a>(view: &View<'a>, request: &Request) -> Option<Contradiction<'a>> {
    if request.client != Client::Outsider || request.status != Some(403) {
        return None;
    }
    let what = || format!("applied the policy to {}", request.page);
    unless(view.possible(Access::NoRoute, access), |it| *it == Access::Protected, "True", what)
}
