//! Restarts, moved tags and reloads: new copies of the version that already runs.

use super::*;

fn release(generation: u64) -> ReleaseId {
    ReleaseId { generation, image: None }
}

fn trying() -> Orders {
    Orders { renews: true, next: Some(release(5)), ..Orders::default() }
}

fn recorded(generation: u64) -> Orders {
    Orders { recorded: release(generation), ..Orders::default() }
}

fn image(digit: &str) -> Option<PinnedImage> {
    PinnedImage::parse(&format!("shop:v1@sha256:{}", digit.repeat(64)))
}

#[test]
fn old_copies_stay_until_the_verdict() {
    for is_fixed in [false, true] {
        for (generation, expected) in [(5, "stop 1"), (0, "stop 2")] {
            let mut host = Host::serving(|it| it.profile.fixed = is_fixed);
            assert_eq!([host.order("v1", None, 7, trying()), host.ready(2)], ["start 2 v1", ""]);
            // It may miss the assignments between the verdict and the end of the deploy.
            assert_eq!(host.order("v1", None, 0, recorded(generation)), expected);
        }
    }
}

#[test]
fn host_that_missed_a_renewal_catches_up_and_one_that_starts_later_does_not() {
    let mut host = Host::serving(|_| {});
    assert_eq!(
        [host.order("v1", None, 0, recorded(5)), host.ready(2), host.end(1)],
        ["start 2 v1", "stop 1", ""]
    );
    assert_eq!(host.loads, [Cause::Start, Cause::CatchUp]);
    // The registry was rolled back.
    assert_eq!(host.order("v1", None, 0, recorded(0)), "");

    let mut host = Host::new("v1", |_| {});
    assert_eq!([host.act(), host.ready(1), host.order("v1", None, 0, recorded(5))], ["first 1 v1", "", ""]);
}

#[test]
fn host_that_started_without_the_registry_catches_up_if_the_generation_has_risen() {
    for (generation, expected) in [(5, ""), (6, "start 2 v1")] {
        let mut host = Host::new("v1", |_| {});
        host.plan.assume_generation(5);
        assert_eq!([host.act(), host.ready(1)], ["first 1 v1", ""]);
        assert_eq!(host.order("v1", None, 0, recorded(generation)), expected);
    }

    // The registry has responded before the start, so the copy has the present variables.
    let mut host = Host::new("v1", |_| {});
    host.plan.assume_generation(5);
    assert_eq!([host.order("v1", None, 0, recorded(6)), host.ready(1)], ["first 1 v1", ""]);
    assert_eq!(host.loads, [Cause::Start]);
}

#[test]
fn host_with_another_image_changes_to_the_recorded_one() {
    for (own, expected) in [(image("a"), "start 2 v1"), (image("b"), ""), (None, "")] {
        let mut host = Host::serving(|_| {});
        host.plan.set_image(host.plan.wanted().unwrap(), own);
        let orders = Orders { recorded: ReleaseId { generation: 0, image: image("b") }, ..Orders::default() };
        assert_eq!(host.order("v1", None, 0, orders), expected);
        assert_eq!(host.plan.pinned_image(host.plan.wanted().unwrap()), image("b").as_ref());
    }
}

#[test]
fn host_that_has_fallen_back_on_another_image_serves_before_it_catches_up() {
    let mut host = Host::new("v1", |_| {});
    let orders = Orders { recorded: ReleaseId { generation: 0, image: image("b") }, ..Orders::default() };
    assert_eq!(host.order("v1", None, 0, orders), "first 1 v1");
    host.plan.set_image(host.plan.wanted().unwrap(), image("a"));
    assert_eq!([host.act(), host.ready(1)], ["", "start 2 v1"]);
}

#[test]
fn candidate_that_cannot_overlap_stops_the_old_copy_and_is_undone_in_the_same_way() {
    let mut host = Host::serving(|it| it.profile.stop_first = true);
    assert_eq!([host.order("v1", None, 7, trying()), host.finish()], ["prepare v1", "force 1"]);
    assert!(host.plan.report().is_between_copies);
    assert_eq!([host.end(1), host.ready(2), host.order("v1", None, 7, trying())], ["start 2 v1", "", ""]);
    assert!(!host.plan.report().is_between_copies);

    assert_eq!(host.assign("v1", None, 7), "force 2");
    assert!(host.plan.report().is_between_copies);
    assert_eq!([host.end(2), host.ready(3)], ["first 3 v1", ""]);
    assert!(!host.plan.report().is_between_copies);
    assert_eq!(host.loads, [Cause::Start, Cause::Renewal(7)], "the old release keeps its variables");
}

#[test]
fn reload_fails_if_a_copy_exits_during_the_hold() {
    let mut host = Host::serving(|_| {});
    assert_eq!([host.reload(), host.ready(2), host.wait(RELOAD_HOLD / 2)], ["start 2 v1", "", ""]);
    assert_eq!([host.crash(2), host.states()], ["not reloaded", "v1 Ready"]);
}

#[test]
fn reload_ends_the_standby_and_a_rollback_reads_the_variables_again() {
    let standby = || Orders { standby: Some("v1".to_owned()), ..Orders::default() };
    let mut host = Host::deploying();
    assert_eq!(host.order("v2", None, 0, standby()), "");
    host.plan.reload(host.plan.settings.clone(), "v2");
    assert_eq!([host.act(), host.ready(3), host.wait(RELOAD_HOLD)], ["start 3 v2", "", "stop 1, stop 2"]);
    assert_eq!(host.order("v2", Some("v1"), 8, Orders { is_rollback: true, ..standby() }), "start 4 v1");
}

#[test]
fn command_is_aborted_once_and_only_for_its_own_task() {
    let mut host = Host::serving(|it| it.profile.before_deploy = true);
    assert_eq!(host.order("v1", None, 7, task(TaskKind::BeforeDeploy, "v2")), "migrate v2");
    let aborts = |aborted_task| Orders { aborted_task, ..Orders::default() };
    assert_eq!([2, 1, 1].map(|id| host.order("v1", None, 0, aborts(id))), ["", "abort", ""]);
}

#[test]
fn restarts_are_counted_for_ten_minutes() {
    let mut host = Host::serving(|it| it.restarts = true);
    assert_eq!([host.crash(1), host.wait(RETRY_PAUSES.0), host.ready(2)], ["", "first 2 v1", ""]);
    assert_eq!(host.plan.report().restarts, 1);
    host.wait(RESTARTS_PERIOD);
    assert_eq!(host.plan.report().restarts, 0);
}

#[test]
fn restarts_include_failed_starts_and_end_with_their_release() {
    let mut host = Host::serving(|it| it.restarts = true);
    assert_eq!([host.crash(1), host.wait(RETRY_PAUSES.0), host.crash(2)], ["", "first 2 v1", ""]);
    assert_eq!(host.plan.report().restarts, 2);
    host.assign("v2", None, 0);
    assert_eq!(host.plan.report().restarts, 0);
}
