use flux_records::supervision::HealthReport;

use super::*;
use crate::hangs::{ATTEMPT_PAUSES, SUBSTITUTE_HOLD};

const HANG: Duration = Duration::from_secs(30);
const SECOND: Duration = Duration::from_secs(1);

pub(super) fn health(id: &str, silent_since: Option<Instant>) -> Health {
    let report = HealthReport { id: id.to_owned(), failure: silent_since.map(|_| "no response".to_owned()) };
    Health { report, silent_since }
}

fn stalled(copies: &[&str]) -> Orders {
    Orders { stalled: copies.iter().map(ToString::to_string).collect(), ..Orders::default() }
}

impl Host {
    /// Copy 1 has just fallen silent, and completes no requests.
    fn silent(change: impl FnOnce(&mut Settings)) -> Host {
        let mut host = Host::serving(|settings| {
            settings.hang_policy = Some(HangPolicy { after: HANG, is_explicit: false });
            change(settings);
        });
        assert_eq!(host.check(1, true) + &host.order("v1", None, 0, stalled(&["1"])), "");
        host
    }

    /// Copy 2 is starting as its substitute.
    fn substituting() -> Host {
        let mut host = Host::silent(|_| {});
        assert_eq!(host.wait(HANG - SECOND), "");
        assert_eq!(host.wait(SECOND), "start 2 v1");
        host
    }

    fn check(&mut self, copy: usize, is_silent: bool) -> String {
        self.plan.checked(self.copies[copy - 1], health(&copy.to_string(), is_silent.then_some(self.now)));
        self.act()
    }
}

#[test]
fn hung_copy_drains_only_after_its_substitute_has_served() {
    let mut host = Host::substituting();
    assert_eq!(host.wait(HANG * 6) + &host.ready(2), "");
    assert!(!host.plan.is_at_rest());
    assert_eq!(host.wait(SUBSTITUTE_HOLD), "Hung 1");
    assert_eq!(host.end(1), "");
    assert_eq!((host.states().as_str(), host.plan.report().hung_copies), ("v1 Ready", 1));
    assert_eq!(host.loads, [Cause::Start], "the variables are not read again");
}

#[test]
fn any_sign_of_life_cancels_the_attempt() {
    assert_eq!(Host::substituting().check(1, false), "Unneeded 2");
    // It has answered one check, and owes the next response already.
    assert_eq!(Host::substituting().check(1, true), "Unneeded 2");
    let working = Orders { working: vec!["1".to_owned()], ..Orders::default() };
    assert_eq!(Host::substituting().order("v1", None, 0, working), "Unneeded 2");
}

#[test]
fn copy_stays_if_its_substitute_falls_silent_too() {
    let mut host = Host::substituting();
    assert_eq!(host.ready(2) + &host.check(2, true) + &host.wait(SUBSTITUTE_HOLD), "");
    assert_eq!(host.wait(HANG), "AlsoSilent 2");
    assert_eq!(host.wait(HANG), "", "a host runs one extra copy at most");
    assert_eq!(host.end(2), "start 3 v1");
}

#[test]
fn failed_substitutes_end_no_supervisor_and_the_pauses_grow() {
    let mut host = Host::substituting();
    for (copy, pause) in [(2, ATTEMPT_PAUSES.0), (3, ATTEMPT_PAUSES.0 * 2), (4, ATTEMPT_PAUSES.0 * 4)] {
        assert_eq!(host.crash(copy) + &host.wait(pause - SECOND), "");
        assert_eq!(host.wait(SECOND), format!("start {} v1", copy + 1));
    }
    assert_eq!(host.crash(1) + &host.ready(5), "");
    assert_eq!(host.states(), "v1 Ready");
}

#[test]
fn replacement_in_one_slot_does_not_delay_the_next_slot() {
    let mut host = Host::serving(|settings| {
        settings.hang_policy = Some(HangPolicy { after: HANG, is_explicit: false });
    });
    host.plan.settings.profile.copies = 3;
    assert_eq!(host.act() + &host.ready(2) + &host.ready(3), "first 2 v1, first 3 v1");
    for copy in 1..=3 {
        host.check(copy, true);
    }
    assert_eq!(host.order("v1", None, 0, stalled(&["1", "2", "3"])) + &host.wait(HANG), "start 4 v1");
    for (hung, next) in [(1, "start 5 v1"), (2, "start 6 v1"), (3, "")] {
        assert_eq!(host.ready(hung + 3) + &host.wait(SUBSTITUTE_HOLD), format!("Hung {hung}"));
        assert_eq!(host.end(hung), next);
    }
}

#[test]
fn attempt_needs_the_registry_and_its_consent_and_no_deploy() {
    let obstacles: [fn(&mut Host); 4] = [
        |host| host.plan.set_lost_registry(true),
        |host| _ = host.assign("v1", None, 0),
        |host| _ = host.order("v1", None, 7, stalled(&["1"])),
        |host| host.plan.settings.hang_policy = None,
    ];
    for obstacle in obstacles {
        let mut host = Host::silent(|_| {});
        obstacle(&mut host);
        assert_eq!(host.wait(HANG * 2), "");
    }
}

#[test]
fn deploy_ends_the_attempt_and_keeps_the_copy_that_serves() {
    assert_eq!(Host::substituting().assign("v1", Some("v2"), 7), "Unneeded 2, start 3 v2");
    let mut host = Host::substituting();
    host.ready(2);
    assert_eq!(host.assign("v1", Some("v2"), 7), "Hung 1, start 3 v2");
    let mut host = Host::substituting();
    assert_eq!(
        host.ready(2) + &host.check(2, true) + &host.assign("v1", Some("v2"), 7),
        "Unneeded 2, start 3 v2"
    );
}

#[test]
fn copies_that_cannot_overlap_are_replaced_only_on_request() {
    let limits: [fn(&mut Settings); 2] =
        [|settings| settings.has_fixed_port = true, |settings| settings.profile.stop_first = true];
    for limit in limits {
        let mut host = Host::silent(limit);
        assert_eq!(host.wait(HANG * 2), "");
        host.plan.settings.hang_policy = Some(HangPolicy { after: HANG, is_explicit: true });
        assert_eq!(host.act(), "Hung 1");
        assert_eq!(host.end(1), "first 2 v1");
    }
}

impl Host {
    /// Copy 1 is spared, and its substitute serves.
    fn sparing() -> Host {
        let mut host = Host::substituting();
        assert_eq!(host.ready(2) + &host.wait(SUBSTITUTE_HOLD), "Hung 1");
        assert_eq!(host.spare(1), "");
        host
    }

    fn spare(&mut self, copy: usize) -> String {
        self.plan.spared(self.copies[copy - 1]);
        self.act()
    }
}

#[test]
fn slot_spares_only_its_oldest_hung_copy() {
    let mut host = Host::sparing();
    assert_eq!(host.check(2, true) + &host.order("v1", None, 0, stalled(&["2"])), "");
    assert_eq!(host.wait(HANG), "start 3 v1");
    assert_eq!(host.ready(3) + &host.wait(SUBSTITUTE_HOLD), "Hung 2");
    assert_eq!(host.spare(2), "release 2");
}

#[test]
fn spared_copy_outlasts_a_deploy_and_a_reload_unless_copies_cannot_overlap() {
    let mut host = Host::sparing();
    assert_eq!(host.assign("v1", Some("v2"), 7) + &host.ready(3), "start 3 v2");
    assert_eq!(host.assign("v2", None, 7) + &host.end(2), "stop 2");
    assert_eq!(host.states(), "v2 Ready");

    let mut host = Host::sparing();
    assert_eq!(host.reload() + &host.ready(3), "start 3 v1");
    assert_eq!(host.wait(RELOAD_HOLD), "stop 2");
    assert_eq!(host.end(2), "reloaded");

    let mut host = Host::sparing();
    let actions = host.order("v1", None, 7, Orders { stops_old: true, ..Orders::default() });
    assert_eq!(actions, "force 2, release 1");
    assert_eq!(host.states(), "v1 Stopping, v1 Stopping");
}
