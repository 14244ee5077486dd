//! Records with drains, primaries, and hosts and balancers that come and go.

use std::ops::Range;

use super::{PAY, Site, WEB_1, WEB_2};
use crate::site_log::Service::{Pay, Web};
use crate::site_log::{
    Action, Client, Departure, Effect, Ending, Host, HostState, Kind, NEW_HOST, Page, Role, SECOND, Service,
    Setting, State,
};

/// The index of the primary in [`Site::with_primary`].
const PRIMARY: usize = 3;

impl Site {
    /// `pay` has a replica on the first host, and its primary on the second.
    fn with_primary() -> Self {
        let mut site = Self::new().copy(Pay, 2, "v1", 0);
        site.0.layout.placements[1].hosts = 2;
        site.0.layout.has_primary = true;
        site
    }

    fn set_host(self, at: u64, host: Host, state: HostState, line: &str) -> Self {
        self.command(at..at + 1, Action::SetHost(host, state), line)
    }

    fn drain_host(self, at: u64, host: Host, line: &str) -> Self {
        self.set_host(at, host, HostState::Drained, line)
    }

    /// Adds `up`, or a command that takes the copy out of rotation.
    fn set_status(self, at: u64, copy: usize, line: &str) -> Self {
        let copy = self.0.copies[copy].clone();
        let status = Setting::Status { host: copy.host, port: copy.port, is_up: line == "up" };
        self.command(at..at + 1, Action::Set(copy.service, status), line)
    }

    fn min_ready(self, service: Service) -> Self {
        self.set(5, service, Setting::MinReady(1))
    }

    fn connected(self, at: u64, copy: usize) -> Self {
        self.request(at, (Client::Local, Page::Internal), 200, Some(copy)).of_kind(Kind::BusyConnection)
    }

    fn not_connected(self, at: u64) -> Self {
        self.refused(at).of_kind(Kind::BusyConnection).such_that(|it| it.page = Page::Internal)
    }

    /// The first balancer exits one second after its signal.
    fn stopped(self, seconds: Range<u64>) -> Self {
        let exited = (seconds.start + 1) * SECOND;
        self.fault(seconds, Effect::Stop { host: 1, exited })
    }

    fn leave(self, seconds: Range<u64>, how: Departure) -> Self {
        self.fault(seconds, Effect::Leave { host: 2, has_node: false, how })
    }

    fn naming_balancer(self) -> Self {
        self.amend(|it| it.named = vec![Role::Balancer(1)])
    }
}

#[test]
fn only_an_order_may_take_the_last_copy() {
    let last = || Site::new().set_status(10, WEB_1, "maintenance").failed(22);
    last().drain_host(20, 2, "hosts drain").gives("Served");
    last().drain_host(20, 2, "hosts drain --force").gives("Ordered");
    last().set_status(20, WEB_2, "drain --wait").gives("Ordered");
    last().min_ready(Web).set_status(20, WEB_2, "drain --wait").gives("Served");
    last().min_ready(Web).set_status(20, WEB_2, "drain --wait --force").gives("Ordered");
    last().min_ready(Web).set_status(20, WEB_2, "drain").gives("Ordered");
    last().set_host(20, 2, HostState::Removed, "hosts remove").gives("Ordered");
    let spared = Site::new().drain_host(10, 2, "hosts drain").failed(22);
    spared.gives("Served");
    spared.set_status(20, WEB_1, "maintenance").gives("Ordered");
}

#[test]
fn crash_does_not_excuse_a_guarded_drain_of_the_survivor() {
    let killed = |at| Site::new().fault(at..40, Effect::Crash(vec![Role::Services(1)])).stop(WEB_1, at);
    let drained = |at, line| killed(at).served(19, WEB_2).drain_host(20, 2, line).failed(27).lasting(10);
    drained(10, "hosts drain").gives("Served");
    drained(10, "hosts drain --force").gives("CopyCrashed");
    drained(19, "hosts drain").gives("CopyCrashed");
    drained(22, "hosts drain").gives("CopyCrashed");
    drained(10, "hosts drain").crash(WEB_2, 19).gives("CopyCrashed");
    drained(10, "hosts drain").cut(5..15, Role::Balancer(2), Role::Node(1)).gives("CopyCrashed");
}

#[test]
fn drain_of_a_host_and_status_of_an_instance_are_separate() {
    let both = || Site::new().set_status(10, WEB_2, "maintenance").drain_host(12, 2, "hosts drain");
    let resumed = |site: Site| site.set_host(20, 2, HostState::InService, "hosts resume");
    resumed(both()).served(40, WEB_2).gives("True");
    both().set_status(20, WEB_2, "up").served(40, WEB_2).gives("True");
    resumed(both()).set_status(25, WEB_2, "up").served(40, WEB_2).gives("");
}

#[test]
fn next_copy_inherits_the_status() {
    let replaced =
        |at| Site::new().set_status(at, WEB_2, "maintenance").deployed("v2", "deploy").served(50, 4);
    replaced(10).gives("True");
    replaced(30).gives("True");
    replaced(10).set_status(45, 4, "up").gives("");
    let killed = Site::new().fault(20..28, Effect::Crash(vec![Role::Services(2)])).stop(WEB_2, 20);
    let restarted = killed.copy(Web, 2, "v1", 29).served(40, 3);
    restarted.gives("");
    restarted.set_status(22, WEB_2, "drain").gives("True");
}

#[test]
fn up_for_a_copy_on_trial_ends_the_drain_of_its_slot_only_with_a_promotion() {
    let is_drained = |site: Site| crate::checker::site::may_be_drained(&site.0, Web, 2, 70 * SECOND);
    let drained = || Site::new().set_status(10, WEB_2, "drain");
    let rolled_back = |site: Site| {
        let site = site.stop(WEB_2, 22).copy(Web, 2, "v2", 23).stop(3, 49).copy(Web, 2, "v1", 50);
        site.command(20..51, Action::Deploy(Web), "deploy v2 --stop-first")
            .amend(|it| (it.exit, it.deploy) = (Some(7), Some(Default::default())))
    };
    assert!(is_drained(rolled_back(drained()).set_status(30, 3, "up")));
    assert!(!is_drained(rolled_back(drained()).set_status(30, 3, "up").set_status(60, 4, "up")));
    assert!(!is_drained(rolled_back(Site::new()).set_status(25, 3, "drain").set_status(30, 3, "up")));
    assert!(!is_drained(drained().deployed("v2", "deploy").set_status(33, 4, "up")));
}

#[test]
fn up_for_a_copy_on_standby_does_not_end_the_drain_of_its_slot() {
    for has_standby in [false, true] {
        let site = Site::new()
            .copy(Web, 2, "v2", 31)
            .promote(30..40, Action::Deploy(Web), "deploy", ("v1", "v2"))
            .amend(|it| it.deploy.iter_mut().for_each(|deploy| deploy.has_standby = has_standby))
            .set_status(45, 3, "drain")
            .set_status(50, WEB_2, "up");
        assert_eq!(crate::checker::site::may_be_drained(&site.0, Web, 2, 70 * SECOND), has_standby);
    }
}

#[test]
fn up_for_its_successor_may_end_the_drain_of_a_copy() {
    let beside = |version| Site::new().set_status(10, WEB_2, "drain").copy(Web, 2, version, 20);
    beside("v2").served(40, WEB_2).gives("True");
    beside("v2").set_status(30, 3, "up").served(40, WEB_2).gives("");
    // A copy of the same release is a successor only if the host has no other slot.
    let mut same_release = beside("v1").set_status(30, 3, "up").served(40, WEB_2);
    same_release.gives("");
    same_release.0.layout.placements[0].copies = 2;
    same_release.gives("True");
}

#[test]
fn copy_on_trial_passes_on_only_the_status_that_it_has_inherited() {
    let rolled_back = |site: Site| {
        let site = site.stop(WEB_2, 22).copy(Web, 2, "v2-exits", 23).stop(3, 49).copy(Web, 2, "v1", 50);
        site.command(20..51, Action::Deploy(Web), "deploy v2-exits --stop-first")
            .amend(|it| it.exit = Some(7))
    };
    rolled_back(Site::new()).set_status(30, 3, "maintenance").served(60, 4).gives("");
    rolled_back(Site::new().set_status(10, WEB_2, "maintenance")).served(60, 4).gives("True");
}

#[test]
fn tcp_port_depends_only_on_the_primary() {
    let site = Site::with_primary;
    site().connected(20, PRIMARY).gives("");
    site().connected(20, PAY).gives("True");
    site().drain_host(20, 2, "hosts drain").not_connected(22).gives("Served");
    site().drain_host(20, 2, "hosts drain --force").not_connected(22).gives("Ordered");
    site().min_ready(Pay).set_status(20, PRIMARY, "drain --wait").not_connected(22).gives("Served");
    let ordered = || site().min_ready(Pay).set_status(10, PRIMARY, "maintenance");
    ordered().set_status(40, PRIMARY, "drain --wait").not_connected(60).gives("Ordered");
    let restored = ordered().set_status(20, PRIMARY, "up");
    restored.set_status(40, PRIMARY, "drain --wait").not_connected(60).gives("Served");
    site().crash(PAY, 20).not_connected(25).gives("Served");
    site().crash(PRIMARY, 20).not_connected(25).gives("Served");
    site().crash(PRIMARY, 20).not_connected(35).gives("CopyCrashed");
    site().cut(10..40, Role::Services(2), Role::Node(1)).not_connected(25).gives("LeaseExpired");
    site().cut(10..40, Role::Services(2), Role::Node(1)).not_connected(12).gives("Served");
    site().cut(10..40, Role::Services(1), Role::Node(1)).not_connected(25).gives("Served");
    site().fault(10..40, Effect::Crash(vec![Role::Node(1)])).not_connected(25).gives("Served");
}

#[test]
fn balancer_that_has_missed_a_new_primary_closes_connections_only_on_its_return() {
    let closed = |replaced, at| {
        let site = Site::with_primary().cut(10..50, Role::Balancer(1), Role::Node(1));
        let site = site.copy(Pay, 2, "v1", 18).stop(replaced, 20);
        site.not_connected(at).such_that(|it| it.ending = Ending::Broken)
    };
    closed(PRIMARY, 51).gives("DrainMissed");
    closed(PRIMARY, 30).gives("Served");
    closed(PRIMARY, 80).gives("Served");
    closed(PAY, 51).gives("Served");
}

#[test]
fn only_host_may_be_killed_between_two_copies() {
    let killed = |host| {
        Site::with_primary().stop(PRIMARY, 18).fault(20..40, Effect::Crash(vec![Role::Services(host)]))
    };
    killed(2).not_connected(35).gives("CopyCrashed");
    killed(2).not_connected(19).gives("Served");
    killed(2).not_connected(90).gives("Served");
    killed(2).copy(Pay, 2, "v1", 19).not_connected(35).gives("Served");
    killed(2).copy(Pay, 2, "v1", 41).connected(43, PRIMARY + 1).not_connected(45).gives("Served");
    killed(1).not_connected(35).gives("Served");
}

#[test]
fn doctor_notices_a_port_without_its_primary() {
    let drained = Site::with_primary().set_status(20, PRIMARY, "maintenance");
    let unserved = (22..35).fold(drained, Site::not_connected);
    unserved.clone().doctor(24, &[]).doctor(30, &["routes"]).gives("Ordered");
    unserved.doctor(30, &[]).gives("Diagnosed Ordered");
}

#[test]
fn another_program_gets_requests_only_until_the_lease_ends() {
    let answered = |at| {
        let site = Site::new().fault(20..45, Effect::ReusePorts(1)).stop(WEB_1, 20);
        site.request(at, (Client::Allowed, Page::Front), 200, None)
            .such_that(|it| it.ending = Ending::Foreign)
    };
    answered(28).gives("PortReused");
    answered(40).gives("Whole");
    answered(40).cut(25..42, Role::Node(1), Role::Balancer(1)).gives("PortReused");
    answered(40).cut(25..42, Role::Node(1), Role::Balancer(2)).gives("Whole");
    let reused = Site::new().fault(20..45, Effect::ReusePorts(1));
    reused.clone().failed(30).lasting(15).gives("PortReused");
    reused.clone().failed(30).gives("Served");
    reused.failed(44).lasting(1).gives("Served");
}

#[test]
fn rollback_cuts_only_the_open_requests_of_a_lost_balancer() {
    let rolled_back = |copy| {
        let site = Site::new().copy(Web, 1, "v2-fails", 31).stop(copy, 39);
        let site = site.promote(30..40, Action::Deploy(Web), "deploy v2-fails", ("v1", "v2-fails"));
        let site = site.amend(|it| (it.exit, it.deploy.as_mut().unwrap().promoted) = (Some(7), None));
        site.ended(37..39, Kind::LongAnswer, Ending::Broken).such_that(|request| request.copy = Some(copy))
    };
    let lost = |site: Site| site.cut(10..60, Role::Node(1), Role::Balancer(1));
    lost(rolled_back(3)).gives("DrainMissed");
    rolled_back(3).gives("Whole");
}

#[test]
fn stopped_balancer_reaches_the_copies_of_a_deploy_that_it_has_missed() {
    let stopped = || Site::new().stopped(10..50);
    stopped().refused(40).gives("BalancerRestarted");
    let returned = || stopped().cut(49..70, Role::Balancer(1), Role::Node(1)).failed(60);
    returned().deployed("v2", "deploy").naming_balancer().gives("Served");
    returned().deployed("v2", "deploy --stop-first").naming_balancer().gives("DrainMissed");
    returned().drain_host(5, 1, "hosts drain").deployed("v2", "deploy").gives("Served");
}

#[test]
fn deploy_names_a_stopped_balancer_and_keeps_no_copy_for_it() {
    let deployed = || Site::new().stopped(10..90).deployed("v2", "deploy");
    deployed().gives("True");
    deployed().naming_balancer().gives("");
    deployed().naming_balancer().stop(WEB_1, 95).gives("True");
}

#[test]
fn drain_hides_failed_requests_from_doctor_only_at_a_silent_balancer() {
    let failing =
        || (20..60).fold(Site::new(), Site::failed).cut(20..60, Role::Balancer(1), Role::Services(1));
    let drained = || failing().drain_host(50, 1, "hosts drain").naming_balancer();
    let silenced = |site: Site| site.cut(20..60, Role::Balancer(1), Role::Node(1));
    drained().doctor(55, &[]).gives("Diagnosed CopyUnreachable");
    silenced(failing()).doctor(55, &[]).gives("Diagnosed CopyUnreachable");
    silenced(drained()).doctor(55, &[]).gives("CopyUnreachable");
}

#[test]
fn removal_hides_failed_requests_from_doctor_until_the_balancer_can_join_again() {
    let cut_off_from = |start| {
        let site = (20..60).fold(Site::new(), Site::failed).cut(20..60, Role::Balancer(1), Role::Services(1));
        let site = site.fault(2..10, Effect::Wipe { host: 1, is_removed: true });
        site.cut(start..60, Role::Balancer(1), Role::Node(1)).doctor(55, &[])
    };
    cut_off_from(8).gives("BalancerCrashed");
    cut_off_from(20).gives("Diagnosed BalancerCrashed");
}

#[test]
fn stopped_balancer_delays_nothing_and_fails_doctor() {
    let stopped = || Site::new().stopped(10..50);
    stopped()
        .command(30..40, Action::Deploy(Web), "deploy v2")
        .amend(|it| it.exit = Some(4))
        .gives("Promoted");
    stopped().doctor(12, &[]).doctor(30, &["balancers"]).gives("");
    stopped().doctor(30, &[]).gives("Diagnosed");
    stopped().drain_host(5, 1, "hosts drain").doctor(30, &[]).gives("");
    let killed = || Site::new().fault(10..70, Effect::Wipe { host: 1, is_removed: true });
    killed().doctor(16, &[]).doctor(45, &[]).gives("");
    killed().doctor(30, &[]).gives("Diagnosed");
    let missed = stopped().cut(49..70, Role::Balancer(1), Role::Node(1));
    let missed = missed.set(30, Web, Setting::State(State::Stopped)).naming_balancer();
    missed.clone().served(60, WEB_1).gives("");
    missed.served(95, WEB_1).gives("True");
}

#[test]
fn command_must_name_a_restarted_balancer_that_it_has_not_reached() {
    let restarted = || Site::new().fault(10..15, Effect::Restart(1));
    let stop = |site: Site| site.set(30, Web, Setting::State(State::Stopped));
    stop(restarted()).served(40, WEB_1).gives("True");
    let missed = stop(restarted().cut(12..70, Role::Balancer(1), Role::Node(1)));
    missed.clone().served(40, WEB_1).gives("True");
    let missed = missed.naming_balancer();
    missed.clone().served(40, WEB_1).gives("");
    missed.served(95, WEB_1).gives("True");
}

#[test]
fn balancer_without_state_replaces_its_predecessor() {
    let named = |at| {
        let wiped = Site::new().fault(10..15, Effect::Wipe { host: 1, is_removed: false });
        wiped.set(at, Web, Setting::Limit(1)).amend(|it| it.message = "host-1 is lost".to_owned())
    };
    named(16).gives("");
    named(30).gives("True");
    named(30).cut(12..40, Role::Balancer(1), Role::Node(1)).gives("");
}

#[test]
fn balancer_without_state_cannot_know_expired_instances() {
    let cut_off = || Site::new().cut(10..90, Role::Services(1), Role::Node(1)).failed(70);
    cut_off().gives("Served");
    cut_off().fault(30..35, Effect::Wipe { host: 1, is_removed: false }).gives("LeaseExpired");
    cut_off().fault(30..35, Effect::Wipe { host: 2, is_removed: false }).gives("Served");
}

#[test]
fn expired_instance_that_was_down_is_not_kept() {
    let cut_off = |link| {
        let site = Site::new().cut(link, Role::Balancer(1), Role::Services(1));
        site.cut(30..90, Role::Services(1), Role::Node(1))
    };
    cut_off(24..38).failed(70).gives("LeaseExpired");
    cut_off(10..20).failed(70).gives("Served");
    cut_off(24..38).failed(115).gives("Served");
}

#[test]
fn balancer_without_state_needs_the_registry_for_stored_routes() {
    let started = |effect| {
        let site = Site::new().fault(10..60, Effect::Crash(vec![Role::Node(1)])).fault(20..25, effect);
        site.request(30, (Client::Outsider, Page::Any), 200, Some(WEB_1))
    };
    let wiped = || started(Effect::Wipe { host: 1, is_removed: false });
    let not_found = |site: Site, at| site.request(at, (Client::Allowed, Page::Front), 404, None);
    not_found(wiped(), 40).gives("BalancerCrashed");
    not_found(wiped(), 85).gives("Served");
    not_found(wiped().served(35, WEB_1), 40).gives("Served");
    not_found(started(Effect::Crash(vec![Role::Balancer(1)])), 40).gives("Served");
}

#[test]
fn drained_host_leaves_without_a_failed_request() {
    let left = |how| Site::new().leave(20..25, how).stop(WEB_2, 20).failed(20).of_kind(Kind::Post);
    left(Departure::Drained).gives("Served");
    left(Departure::Dead).gives("CopyCrashed");
}

#[test]
fn removed_host_gets_no_request() {
    let removed =
        Site::new().leave(10..50, Departure::CutOff).set_host(30, 2, HostState::Removed, "hosts remove");
    removed.clone().served(29, WEB_2).served(40, WEB_1).gives("");
    removed.served(40, WEB_2).gives("True");
}

#[test]
fn only_the_present_hosts_run_copies_in_the_end() {
    let left = Site::new().leave(20..25, Departure::Dead).stop(WEB_2, 20);
    left.clone().surveyed(|_| ()).gives("Settled");
    let forgotten = left.surveyed(|survey| {
        survey.instances.remove(WEB_2);
        survey.balancers[0].instances.remove(WEB_2);
    });
    forgotten.gives("");
    forgotten.fault(30..35, Effect::Join { has_node: false }).gives("Settled");
}

#[test]
fn deploy_covers_the_hosts_that_were_present_throughout() {
    let joined =
        |at| Site::new().fault(at..at + 1, Effect::Join { has_node: false }).copy(Web, NEW_HOST, "v1", at);
    joined(5).deployed("v2", "deploy").gives("True True");
    joined(35).deployed("v2", "deploy").gives("");
}
