mod hangs;
mod random;
mod renewals;

use flux_records::ReleaseId;
use flux_records::supervision::{Task, TaskKind};

use super::*;

/// A plan whose loads succeed at once. Copies are numbered from 1, in the order of their starts.
struct Host {
    plan: Plan,
    now: Instant,
    copies: Vec<u64>,
    loads: Vec<Cause>,
    /// The release of the last work.
    working: u64,
}

fn settings(change: impl FnOnce(&mut Settings)) -> Settings {
    let mut settings =
        Settings { profile: Profile { copies: 1, ..Profile::default() }, ..Settings::default() };
    change(&mut settings);
    settings
}

fn task(kind: TaskKind, version: &str) -> Orders {
    Orders { task: Some(Task { id: 1, kind, version: version.to_owned() }), ..Orders::default() }
}

fn assignment(version: &str, candidate: Option<&str>, deploy_id: u64, orders: Option<Orders>) -> Assignment {
    let mut it = Assignment::default();
    (it.version, it.candidate) = (version.to_owned(), candidate.map(str::to_owned));
    (it.deploy_id, it.orders) = (deploy_id, orders);
    it
}

impl Host {
    fn new(version: &str, change: impl FnOnce(&mut Settings)) -> Host {
        let plan = Plan::new(settings(change), version);
        Host { plan, now: Instant::now(), copies: Vec::new(), loads: Vec::new(), working: 0 }
    }

    /// Copy 1 serves v1.
    fn serving(change: impl FnOnce(&mut Settings)) -> Host {
        let mut host = Host::new("v1", change);
        assert_eq!(host.assign("v1", None, 0), "first 1 v1");
        assert_eq!(host.ready(1), "");
        host
    }

    /// Copy 2 serves the candidate v2 beside it.
    fn deploying() -> Host {
        let mut host = Host::serving(|_| {});
        assert_eq!(host.assign("v1", Some("v2"), 7), "start 2 v2");
        assert_eq!(host.ready(2), "");
        host
    }

    /// Returns the actions as text, such as `start 2 v2, stop 1`.
    fn act(&mut self) -> String {
        let (mut texts, mut has_loaded) = (Vec::new(), true);
        while std::mem::take(&mut has_loaded) {
            for action in self.plan.actions(self.now) {
                let number = |id| self.copies.iter().position(|it| *it == id).unwrap() + 1;
                texts.push(match action {
                    Action::Work { release, work: Work::Load(cause), .. } => {
                        self.loads.push(cause);
                        self.plan.finished(release, true);
                        has_loaded = true;
                        continue;
                    }
                    Action::Work { release, version, work } => {
                        self.working = release;
                        format!(
                            "{} {version}",
                            if work == Work::BeforeDeploy { "migrate" } else { "prepare" }
                        )
                    }
                    Action::Start(Start { id, version, role, .. }) => {
                        self.copies.push(id);
                        format!(
                            "{} {} {version}",
                            if role == Role::First { "first" } else { "start" },
                            self.copies.len()
                        )
                    }
                    Action::Stop { id, force } => {
                        format!("{} {}", if force { "force" } else { "stop" }, number(id))
                    }
                    Action::Dismiss { id, why } => format!("{why:?} {}", number(id)),
                    Action::Resume(id) => format!("resume {}", number(id)),
                    Action::Release(id) => format!("release {}", number(id)),
                    Action::Reloaded(result) => result.map_or("not reloaded", |()| "reloaded").to_owned(),
                    Action::AbortCommand => "abort".to_owned(),
                    Action::Exit(_) => "exit".to_owned(),
                });
            }
        }
        texts.join(", ")
    }

    fn assign(&mut self, version: &str, candidate: Option<&str>, deploy_id: u64) -> String {
        self.order(version, candidate, deploy_id, Orders::default())
    }

    fn order(&mut self, version: &str, candidate: Option<&str>, deploy_id: u64, orders: Orders) -> String {
        self.plan.assign(&assignment(version, candidate, deploy_id, Some(orders)));
        self.act()
    }

    fn ready(&mut self, copy: usize) -> String {
        self.plan.healthy(self.copies[copy - 1], self.now);
        self.plan.ready(self.copies[copy - 1]);
        self.act()
    }

    fn fail(&mut self, copy: usize) -> String {
        self.plan.failed(self.copies[copy - 1], Failure::new("exited with 3"), self.now);
        self.act()
    }

    fn end(&mut self, copy: usize) -> String {
        self.plan.ended(self.copies[copy - 1]);
        self.act()
    }

    fn crash(&mut self, copy: usize) -> String {
        self.plan.failed(self.copies[copy - 1], Failure::new("exited with 3"), self.now);
        self.end(copy)
    }

    fn finish(&mut self) -> String {
        self.plan.finished(self.working, false);
        self.act()
    }

    fn wait(&mut self, time: Duration) -> String {
        self.now += time;
        self.act()
    }

    fn reload(&mut self) -> String {
        assert!(self.plan.can_reload());
        self.plan.reload(self.plan.settings.clone(), "v1");
        self.act()
    }

    fn states(&self) -> String {
        let text = |copy: CopyReport| format!("{} {:?}", copy.version, copy.state);
        self.plan.report().copies.into_iter().map(text).collect::<Vec<_>>().join(", ")
    }

    fn task(&self) -> Option<TaskState> {
        self.plan.report().task.map(|task| task.state)
    }
}

#[test]
fn end_of_a_deploy_stops_the_losing_version() {
    for (recorded, expected) in [("v2", "stop 1"), ("v1", "stop 2")] {
        let mut host = Host::deploying();
        assert_eq!(host.assign(recorded, None, 7), expected);
        assert_eq!(host.plan.serving(), Some(recorded));
    }
}

#[test]
fn candidate_does_not_wait_for_a_version_that_was_unready_before_the_deploy() {
    let mut host = Host::new("v1", |_| {});
    assert_eq!(host.assign("v1", None, 0), "first 1 v1");
    assert_eq!(host.assign("v1", Some("v2"), 7), "start 2 v2");
    host.ready(2);
    assert_eq!(host.assign("v2", None, 7), "stop 1");
}

#[test]
fn host_without_a_version_starts_the_candidate() {
    assert_eq!(Host::new("", |_| {}).assign("", Some("v2"), 7), "start 1 v2");
}

#[test]
fn host_that_starts_during_a_deploy_tries_the_old_version_first() {
    for outcome in [Host::ready, Host::fail] {
        let mut host = Host::new("v1", |_| {});
        assert_eq!(host.assign("v1", Some("v2"), 7), "first 1 v1");
        assert_eq!(outcome(&mut host, 1), "start 2 v2");
        assert_eq!(host.assign("v2", None, 7), "");
        host.ready(2);
        assert_eq!(host.states(), "v1 Stopping, v2 Ready");
    }
}

#[test]
fn failed_candidate_is_reported_and_started_again_only_by_another_deploy() {
    let mut host = Host::deploying();
    assert_eq!([host.fail(2), host.states()], ["", "v1 Ready, v2 Stopping, v2 Failed"]);
    assert_eq!([host.end(2), host.wait(RETRY_PAUSES.1)], ["", ""]);
    assert_eq!([host.assign("v1", Some("v2"), 8), host.states()], ["start 3 v2", "v1 Ready, v2 Starting"]);
}

#[test]
fn without_restarts_a_crash_ends_the_supervisor_unless_a_deploy_is_running() {
    assert_eq!(Host::serving(|_| {}).fail(1), "exit");
    let mut fixed = Host::serving(|it| it.profile.fixed = true);
    assert_eq!([fixed.reload(), fixed.fail(1)], ["start 2 v1", "exit"]);
    let mut host = Host::deploying();
    assert_eq!(
        [host.crash(1), host.assign("v1", None, 7), host.wait(RETRY_PAUSES.0)],
        ["", "stop 2", "first 3 v1"]
    );
}

#[test]
fn crashes_back_off_to_ten_seconds_and_load_nothing_again() {
    let mut host = Host::serving(|it| it.restarts = true);
    let pauses = [0, 0, 0, 0, 0, 0, 0, 9, 10].map(|lifetime_s| {
        let copy = host.copies.len();
        host.wait(Duration::from_secs(lifetime_s));
        assert_eq!([host.crash(copy), host.states()], ["", "v1 Failed"]);
        let pause = host.plan.wake_at(host.now).unwrap() - host.now;
        host.wait(pause);
        host.ready(copy + 1);
        pause.as_millis()
    });
    assert_eq!(pauses, [250, 500, 1_000, 2_000, 4_000, 8_000, 10_000, 10_000, 250]);
    assert_eq!(host.loads, [Cause::Start]);
}

#[test]
fn host_that_cannot_start_the_recorded_version_keeps_its_copy_and_retries() {
    let mut host = Host::serving(|_| {});
    assert_eq!(
        [host.assign("v2", None, 0), host.crash(2), host.states()],
        ["start 2 v2", "", "v1 Ready, v2 Failed"]
    );
    assert_eq!([host.wait(RETRY_PAUSES.0), host.ready(3)], ["start 3 v2", "stop 1"]);
    assert_eq!(host.loads, [Cause::Start, Cause::Deploy, Cause::Start]);
}

#[test]
fn reload_waits_for_a_deploy_and_is_undone_if_it_fails() {
    assert!(!Host::deploying().plan.can_reload());
    let mut host = Host::serving(|_| {});
    assert_eq!([host.reload(), host.assign("v1", Some("v2"), 7)], ["start 2 v1", ""]);
    assert_eq!([host.fail(2), host.end(2)], ["start 3 v2", "not reloaded"]);
    assert_eq!(host.states(), "v1 Ready, v2 Starting");
}

#[test]
fn reload_for_other_versions_keeps_the_copies_once() {
    let (mut host, next) = (Host::serving(|_| {}), settings(|it| it.profile.before_deploy = true));
    assert!(!host.plan.reload_in_place(&next));
    host.plan.set_waivers(vec![Waiver::OldCopies]);
    assert!(host.plan.reload_in_place(&next) && host.plan.profile().before_deploy);
    assert_eq!([host.act(), host.states()], ["", "v1 Ready"]);
    assert!(!host.plan.reload_in_place(&next));
}

#[test]
fn one_copy_starts_first_and_the_old_ones_stop_when_all_are_ready() {
    let mut host = Host::serving(|_| {});
    host.plan.reload(settings(|it| it.profile.copies = 3), "v1");
    assert_eq!([host.act(), host.ready(2)], ["start 2 v1", "start 3 v1, start 4 v1"]);
    assert_eq!(
        [host.ready(3), host.ready(4), host.wait(RELOAD_HOLD), host.end(1)],
        ["", "", "stop 1", "reloaded"]
    );
}

#[test]
fn rollback_takes_a_copy_that_is_on_standby_or_draining() {
    for (standby, expected) in [(Some("v1".to_owned()), ["", ""]), (None, ["stop 1", "resume 1"])] {
        let mut host = Host::deploying();
        let promoted = host.order("v2", None, 7, Orders { standby, ..Orders::default() });
        let returned = host.order("v2", Some("v1"), 8, Orders { is_rollback: true, ..Orders::default() });
        assert_eq!([promoted, returned], expected);
        assert_eq!([host.ready(1), host.assign("v1", None, 8)], ["", "stop 2"]);
    }
}

#[test]
fn reload_that_stops_first_is_between_copies_until_one_serves() {
    let mut host = Host::serving(|it| it.profile.stop_first = true);
    assert_eq!([host.reload(), host.finish()], ["prepare v1", "force 1"]);
    assert_eq!([host.end(1), host.fail(2), host.end(2)], ["start 2 v1", "", "first 3 v1"]);
    assert!(host.plan.report().is_between_copies);
    assert_eq!(host.ready(3), "not reloaded");
    assert!(!host.plan.report().is_between_copies);
}

#[test]
fn renewal_with_the_image_that_serves_is_unchanged() {
    let load = Orders { next: Some(ReleaseId { generation: 5, image: None }), ..task(TaskKind::Load, "v1") };
    let mut host = Host::serving(|it| it.restarts = true);
    assert_eq!(host.order("v1", None, 7, load), "");
    assert_eq!(host.task(), Some(TaskState::Unchanged));
}

#[test]
fn command_before_a_deploy_outlasts_a_rollback_and_shares_its_release_with_the_candidate() {
    let migrating = || {
        let mut host = Host::serving(|it| it.profile.before_deploy = true);
        assert_eq!(host.order("v1", None, 7, task(TaskKind::BeforeDeploy, "v2")), "migrate v2");
        host
    };
    let mut host = migrating();
    assert_eq!([host.finish(), host.assign("v1", Some("v2"), 7)], ["", "start 2 v2"]);
    assert_eq!(host.loads, [Cause::Start, Cause::Deploy]);
    let mut host = migrating();
    host.assign("v1", None, 0);
    assert!(host.task() == Some(TaskState::Running) && host.plan.uses(host.working));
}

#[test]
fn first_start_waits_for_the_command_and_asks_again_after_a_failure() {
    let mut host = Host::new("v1", |it| it.restarts = true);
    let delayed = |orders| Orders { delays_start: true, ..orders };
    assert_eq!(host.order("", None, 0, delayed(task(TaskKind::BeforeDeploy, ""))), "migrate v1");
    host.plan.failed(host.working, Failure::new("exited with 1"), host.now);
    assert_eq!((host.wait(RETRY_PAUSES.1), host.task()), (String::new(), Some(TaskState::Failed)));
    assert_eq!((host.order("", None, 0, delayed(Orders::default())), host.task()), (String::new(), None));
    assert_eq!(host.order("", None, 0, delayed(task(TaskKind::BeforeDeploy, ""))), "migrate v1");
    assert_eq!([host.finish(), host.assign("", None, 0)], ["", "first 1 v1"]);
}

#[test]
fn task_id_that_a_rolled_back_registry_issues_again_is_a_new_task() {
    let mut host = Host::serving(|it| it.profile.before_deploy = true);
    for _ in 0..2 {
        let mut later = assignment("", None, 7, Some(task(TaskKind::BeforeDeploy, "v2")));
        later.revision = 9;
        host.plan.assign(&later);
        assert_eq!([host.act(), host.finish()], ["migrate v2", ""]);
        assert_eq!(host.task(), Some(TaskState::Done));
        host.assign("v1", None, 0);
        assert_eq!(host.task(), None);
    }
}

#[test]
fn task_of_a_deploy_that_has_ended_is_not_begun() {
    for kind in [TaskKind::Load, TaskKind::BeforeDeploy] {
        let mut host = Host::serving(|_| {});
        assert_eq!([host.order("v1", None, 0, task(kind, "v1")), host.states()], ["", "v1 Ready"]);
    }
}

#[test]
fn copies_make_room_outside_a_deploy() {
    // Without the flag, the registry orders the stop.
    for has_flag in [true, false] {
        let mut host = Host::serving(|it| it.profile.stop_first = has_flag);
        assert_eq!(
            host.order("v0", None, 0, Orders { stops_old: !has_flag, ..Orders::default() }),
            "force 1"
        );
        assert_eq!(host.end(1) + &host.assign("v0", None, 0), "first 2 v0");
    }
}

#[test]
fn reload_waits_until_a_missed_deploy_has_stopped_the_old_copies() {
    let mut host = Host::serving(|_| {});
    assert_eq!(host.order("v2", None, 0, Orders { stops_old: true, ..Orders::default() }), "force 1");
    assert!(!host.plan.can_reload());
    assert_eq!(host.end(1) + &host.assign("v2", None, 0), "first 2 v2");
    assert!(host.plan.can_reload());
}

#[test]
fn old_ports_lead_to_a_copy_on_trial_only_if_it_runs_alone() {
    let mut host = Host::deploying();
    assert_eq!(host.plan.current_copy(0), Some(host.copies[0]));
    assert_eq!(host.assign("v2", None, 7), "stop 1");
    assert_eq!([host.plan.current_copy(0), host.plan.current_copy(1)], [Some(host.copies[1]), None]);

    let mut host = Host::serving(|_| {});
    assert_eq!(host.order("v1", Some("v2"), 7, Orders { stops_old: true, ..Orders::default() }), "force 1");
    assert_eq!((host.end(1), host.plan.current_copy(0)), ("start 2 v2".to_owned(), None));
    host.ready(2);
    assert_eq!(host.plan.current_copy(0), Some(host.copies[1]));
}

#[test]
fn deploy_that_the_registry_repeats_keeps_its_copies() {
    let mut host = Host::deploying();
    assert_eq!(host.assign("v2", None, 7) + &host.end(1) + &host.assign("v2", None, 0), "stop 1");
    assert_eq!(host.order("v1", Some("v2"), 7, Orders { stops_old: true, ..Orders::default() }), "");
    assert_eq!(host.assign("v2", None, 7), "");
    assert_eq!(host.plan.serving(), Some("v2"));
}

#[test]
fn result_counts_the_cuts_that_it_cannot_name() {
    let mut host = Host::deploying();
    (1..=32).for_each(|copy| host.plan.note_cut(format!("killed jobs-{copy}")));
    let notes = host.plan.report().bounded().notes;
    assert_eq!(notes[6..], ["killed jobs-7", "made 25 more cuts, which `registryctl logs` names"]);
}
