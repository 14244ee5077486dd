//! Copies that keep running for a lost balancer.

use flux_records::LostBalancers;

use super::*;

fn keeping() -> Orders {
    Orders { keeps_copies: true, ..Orders::default() }
}

fn lost(are_all: bool) -> Orders {
    Orders { lost: Some(LostBalancers { names: "edge".to_owned(), are_all }), ..keeping() }
}

impl Host {
    /// Promotes `v{copy}`, which becomes that copy, and so drains the one before it.
    fn promote(&mut self, copy: usize) {
        let (old, new) = (format!("v{}", copy - 1), format!("v{copy}"));
        assert_eq!(self.order(&old, Some(&new), copy as u64, keeping()), format!("start {copy} {new}"));
        self.ready(copy);
        assert_eq!(self.order(&new, None, copy as u64, keeping()), format!("stop {}", copy - 1));
    }

    fn keep(&mut self, copy: usize) -> String {
        self.plan.kept(self.copies[copy - 1], "edge".to_owned());
        self.act()
    }
}

#[test]
fn later_deploy_keeps_its_copy_too() {
    let mut host = Host::serving(|_| {});
    host.promote(2);
    assert_eq!(host.keep(1), "");
    host.promote(3);
    assert_eq!(host.keep(2), "");
    assert_eq!(host.states(), "v1 Kept, v2 Kept, v3 Ready");
    assert!(!host.plan.is_at_rest());
}

#[test]
fn oldest_copies_stay_at_the_limit() {
    let mut host = Host::serving(|_| {});
    for copy in 1..=KEPT_MAX {
        host.promote(copy + 1);
        assert_eq!(host.keep(copy), "");
    }
    host.promote(KEPT_MAX + 2);
    assert_eq!(host.keep(KEPT_MAX + 1), format!("release {}", KEPT_MAX + 1));
    assert!(host.plan.report().notes[0].starts_with("stopped a copy that edge may use"));
}

#[test]
fn rollback_resumes_a_kept_copy() {
    let mut host = Host::serving(|_| {});
    host.promote(2);
    host.keep(1);
    let rollback = || Orders { is_rollback: true, ..keeping() };
    assert_eq!(host.order("v2", Some("v1"), 3, rollback()), "resume 1");
    host.ready(1);
    assert_eq!(host.order("v1", None, 3, rollback()), "stop 2");
    assert_eq!(host.keep(2), "");
    assert_eq!(host.states(), "v1 Ready, v2 Kept");
}

#[test]
fn copy_on_trial_is_kept_only_if_the_registry_has_lost_its_deploy() {
    // At a higher revision, the host has missed the rollback of the deploy.
    for (revision, actions) in [(4, ""), (6, "release 2")] {
        let mut host = Host::deploying();
        host.plan.assignment.revision = 5;
        let mut next = assignment("v1", None, 0, Some(keeping()));
        next.revision = revision;
        host.plan.assign(&next);
        assert_eq!(host.act(), "stop 2");
        assert_eq!(host.keep(2), actions, "revision {revision}");
        assert_eq!(host.states() == "v1 Ready, v2 Kept", revision == 4, "revision {revision}");
    }
}

#[test]
fn copy_is_released_if_it_has_failed_its_trial_or_cannot_stay() {
    let mut host = Host::deploying();
    assert_eq!(host.order("v1", None, 7, keeping()), "stop 2");
    assert_eq!(host.keep(2), "release 2");

    // Without `keeps_copies`, the leader waits for the copy to stop.
    let mut host = Host::deploying();
    assert_eq!(host.assign("v2", None, 7), "stop 1");
    assert_eq!(host.keep(1), "release 1");

    let mut host = Host::serving(|_| {});
    host.promote(2);
    host.keep(1);
    let stop = |may_stop| Orders { stops_old: true, may_stop, ..keeping() };
    assert_eq!(host.order("v2", None, 3, stop(false)), "");
    assert_eq!(host.order("v2", None, 3, stop(true)), "force 2, release 1");
}

#[test]
fn reload_ends_with_a_kept_copy() {
    let mut host = Host::serving(|_| {});
    host.order("v1", None, 0, lost(false));
    assert_eq!(host.reload(), "start 2 v1");
    assert_eq!(host.ready(2) + &host.wait(RELOAD_HOLD), "stop 1");
    assert_eq!(host.keep(1), "reloaded");
}

#[test]
fn reload_is_refused_once_unless_the_user_ignores_the_balancers() {
    for (are_all, stop_first, begins) in [(true, false, "start 2 v1"), (false, true, "prepare v1")] {
        let mut host = Host::serving(|it| it.profile.stop_first = stop_first);
        host.order("v1", None, 0, lost(are_all));
        assert_eq!(host.reload(), "not reloaded");
        host.plan.ignore_lost_balancers(true);
        assert_eq!(host.reload(), begins);
    }
}

#[test]
fn copies_do_not_stop_first_once_a_balancer_is_lost_during_the_pause() {
    let mut host = Host::serving(|it| it.profile.stop_first = true);
    assert_eq!(host.reload(), "prepare v1");
    assert_eq!(host.finish(), "");
    assert_eq!(host.order("v1", None, 0, Orders { may_stop: true, ..lost(false) }), "not reloaded");
    assert_eq!(host.states(), "v1 Ready");
}
