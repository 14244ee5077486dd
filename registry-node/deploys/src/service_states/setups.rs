//! Finds the hosts that run a service with other flags or variables than the rest.

use std::collections::BTreeMap;

use flux_input::command;
use flux_records::wording::some_of;
use flux_records::{Digests, Placement};

use super::{Cause, Problem, State, Subject};

pub(super) fn problems(Subject { service, copies, .. }: &Subject<'_>) -> Vec<Problem> {
    let placements = Vec::from_iter(copies.iter().map(|host| &host.placement));
    // Only the digests with the key that most hosts have are compared.
    let Some(&(key, _)) = groups(&placements, |digests| Some(digests.key)).last() else { return Vec::new() };
    let difference = |what: &str, digest: fn(Digests) -> u32| {
        let groups = groups(&placements, |digests| (digests.key == key).then(|| digest(digests)));
        let groups = Vec::from_iter(groups.into_iter().map(|(_, hosts)| some_of(hosts)));
        (groups.len() > 1).then(|| format!("it has other {what} on {}", groups.join(" than on ")))
    };
    let ready = placements.iter().filter(|placement| placement.installed && placement.ready > 0);
    let others = ready.filter(|placement| placement.digests.is_none_or(|own| own.key != key));
    let others =
        Some(some_of(others.map(|placement| placement.host.as_str()))).filter(|names| !names.is_empty());
    let messages = [
        difference("flags", |digests| digests.flags),
        difference("variables", |digests| digests.variables),
        others.map(|names| {
            format!("its flags and variables on {names} cannot be compared with the other hosts'")
        }),
    ];
    let problem = |message| {
        let remedy = format!(
            "`{describe}` shows each host's flags and variables; unless the difference is intended, repeat `{install}` with \
             --on all, and with --unset-env for a variable that only some hosts have",
            describe = command!("registryctl describe {} --on all", service),
            install = command!("registryctl install {}", service),
        );
        Problem::new(Cause::DifferentSetup, State::Warning, message, remedy)
    };
    messages.into_iter().flatten().map(problem).collect()
}

/// Groups the hosts by a part of their digests. The largest group is the last.
fn groups<'a>(
    placements: &[&'a Placement],
    part: impl Fn(Digests) -> Option<u32>,
) -> Vec<(u32, Vec<&'a str>)> {
    let mut groups = BTreeMap::<u32, Vec<&str>>::new();
    for placement in placements {
        if let Some(value) = placement.digests.and_then(&part) {
            groups.entry(value).or_default().push(&placement.host);
        }
    }
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|(_, hosts)| (hosts.len(), hosts[0]));
    groups
}
