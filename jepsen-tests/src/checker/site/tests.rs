//! Records of a site with two hosts, each of which shows one violation or one excuse. Times are in seconds.

use std::ops::Range;

use super::{check, missed};
use crate::site_log::Service::{Mail, Pay, Web};
use crate::site_log::{
    Access, Action, BalancerView, CALLER_NAME, Client, Command, Damage, Delivery, Deploy, Diagnosis, Edit,
    Effect, Ending, Fault, Host, Instance, Kind, Layout, Page, Placement, Preset, Problem, Process, Request,
    Role, SECOND, Service, ServiceView, Session, Setting, SiteLog, State, Survey, Write,
};

mod changes;

const ADMIN: Page = Page::Guarded(Web);
/// The indexes of the first copies: `web` on both hosts, and `pay` on the first.
const WEB_1: usize = 0;
const WEB_2: usize = 1;
const PAY: usize = 2;

fn time(seconds: Range<u64>) -> Range<u64> {
    seconds.start * SECOND..seconds.end * SECOND
}

#[derive(Clone)]
struct Site(SiteLog);

impl Site {
    /// A healthy site, in which `/admin` has the policy and `pay` is internal.
    fn new() -> Self {
        let placement = |service, hosts| Placement { service, hosts, copies: 1, stops_first: false };
        let layout = Layout {
            hosts: 2,
            nodes: 1,
            is_plain: false,
            placements: vec![placement(Web, 2), placement(Pay, 1)],
            deadline_s: 10,
            ..Layout::default()
        };
        let site = Self(SiteLog { layout, turmoil: time(5..200), ..SiteLog::default() });
        let site = site.copy(Web, 1, "v1", 0).copy(Web, 2, "v1", 0).copy(Pay, 1, "v1", 0);
        site.set(1, Web, Setting::Access(Access::Protected)).set(1, Pay, Setting::Internal(true))
    }

    fn copy(mut self, service: Service, host: Host, version: &str, started: u64) -> Self {
        let (port, version, started) = (self.0.copies.len() as u16, version.to_owned(), started * SECOND);
        let copy = Process {
            service,
            host,
            port,
            pid: 0,
            version,
            generation: 0,
            started,
            ended: None,
            has_crashed: false,
            hung: None,
        };
        self.0.copies.push(copy);
        self
    }

    fn stop(mut self, copy: usize, at: u64) -> Self {
        self.0.copies[copy].ended = Some(at * SECOND);
        self
    }

    fn crash(mut self, copy: usize, at: u64) -> Self {
        self.0.copies[copy].has_crashed = true;
        self.stop(copy, at)
    }

    fn fault(mut self, seconds: Range<u64>, effect: Effect) -> Self {
        self.0.faults.push(Fault { effect, during: time(seconds) });
        self
    }

    fn cut(self, seconds: Range<u64>, from: Role, to: Role) -> Self {
        self.fault(seconds, Effect::Links(Damage::Cut, vec![(from, to)]))
    }

    /// Adds a command that exits with 0.
    fn command(mut self, seconds: Range<u64>, action: Action, line: &str) -> Self {
        let (words, during) = (line.split(' ').map(str::to_owned).collect(), time(seconds));
        let command = Command {
            action,
            words,
            during,
            exit: Some(0),
            named: Vec::new(),
            deploy: None,
            message: String::new(),
        };
        self.0.commands.push(command);
        self
    }

    fn amend(mut self, change: impl FnOnce(&mut Command)) -> Self {
        change(self.0.commands.last_mut().unwrap());
        self
    }

    fn set(self, at: u64, service: Service, setting: Setting) -> Self {
        self.command(at..at + 1, Action::Set(service, setting), "set --wait")
    }

    /// Adds a command whose result is the promotion of `to`, two seconds before its end.
    fn promote(self, seconds: Range<u64>, action: Action, line: &str, (from, to): (&str, &str)) -> Self {
        let (began, promoted) = (seconds.start * SECOND, Some((seconds.end - 2) * SECOND));
        let is_restart = action == Action::Restart(Web);
        let deploy =
            Deploy { from: from.into(), to: to.into(), began, promoted, is_restart, ..Deploy::default() };
        self.command(seconds, action, line).amend(|command| command.deploy = Some(deploy))
    }

    /// Both hosts replace v1 with the copies 3 and 4 between 30 s and 40 s.
    fn deployed(self, version: &str, line: &str) -> Self {
        let site = self.copy(Web, 1, version, 31).copy(Web, 2, version, 32).stop(WEB_1, 39).stop(WEB_2, 39);
        let action = if version == "v1" { Action::Restart(Web) } else { Action::Deploy(Web) };
        site.promote(30..40, action, line, ("v1", version))
    }

    /// Adds a GET through the first balancer, which takes no time.
    fn request(mut self, at: u64, (client, page): (Client, Page), status: u16, copy: Option<usize>) -> Self {
        let (during, status) = (time(at..at), Some(status));
        let request = Request {
            via: Role::Balancer(1),
            picked: None,
            client,
            page,
            id: self.0.requests.len() as u64,
            kind: Kind::Get,
            session: None,
            is_on_kept_connection: false,
            ending: Ending::Complete,
            during,
            status,
            copy,
            in_flight: 1,
            error: String::new(),
        };
        self.0.requests.push(request);
        self
    }

    fn served(self, at: u64, copy: usize) -> Self {
        self.request(at, (Client::Allowed, Page::Front), 200, Some(copy))
    }

    fn failed(self, at: u64) -> Self {
        self.request(at, (Client::Allowed, Page::Front), 503, None)
    }

    fn intruded(self, at: u64, page: Page, copy: usize) -> Self {
        self.request(at, (Client::Outsider, page), 200, Some(copy))
    }

    fn such_that(mut self, change: impl FnOnce(&mut Request)) -> Self {
        change(self.0.requests.last_mut().unwrap());
        self
    }

    fn lasting(self, seconds: u64) -> Self {
        self.such_that(|request| request.during.end += seconds * SECOND)
    }

    /// Adds a request whose response from the first copy begins, and does not complete.
    fn ended(self, seconds: Range<u64>, kind: Kind, ending: Ending) -> Self {
        let site = self.served(seconds.start, WEB_1).lasting(seconds.end - seconds.start);
        site.of_kind(kind).such_that(|request| request.ending = ending)
    }

    fn refused(self, at: u64) -> Self {
        self.failed(at).such_that(|it| it.status = None).such_that(|it| it.ending = Ending::Broken)
    }

    /// Adds a request of the caller that gets no response.
    fn failed_call(self, at: u64, picked: Option<usize>) -> Self {
        self.refused(at).by_caller().such_that(|request| request.picked = picked)
    }

    fn by_caller(self) -> Self {
        self.such_that(|request| request.via = Role::Caller)
    }

    fn of_kind(self, kind: Kind) -> Self {
        self.such_that(|request| request.kind = kind)
    }

    /// Lets a copy report the last request.
    fn delivered(mut self, at: u64, copy: usize) -> Self {
        let id = self.0.requests.last().unwrap().id;
        self.0.deliveries.entry(id).or_default().push(Delivery { copy, at: at * SECOND });
        self
    }

    fn doctor(mut self, at: u64, checks: &[&str]) -> Self {
        let problem = |check: &&str| Problem {
            check: (*check).to_owned(),
            message: String::new(),
            remedy: String::new(),
        };
        let (exit, problems) = (Some(i32::from(!checks.is_empty())), checks.iter().map(problem).collect());
        self.0.diagnoses.push(Diagnosis { during: time(at..at), exit, problems });
        self
    }

    /// Adds a survey at 210 s that shows the first copies everywhere, apart from `change`.
    fn surveyed(mut self, change: impl FnOnce(&mut Survey)) -> Self {
        let instance = |it: &Process| Instance {
            id: it.port.to_string(),
            service: it.service,
            host: it.host,
            port: it.port,
            is_up: true,
            is_in_maintenance: false,
            is_host_drained: false,
        };
        let instances: Vec<Instance> = self.0.copies[..=PAY].iter().map(instance).collect();
        let known: Vec<(String, bool)> = instances.iter().map(|it| (it.id.clone(), true)).collect();
        let view = |service| ServiceView {
            service,
            version: "v1".into(),
            standby: String::new(),
            is_deploying: false,
            is_paused: false,
        };
        let balancers = vec![BalancerView { host: 1, instances: known }];
        let mut survey = Survey {
            at: 210 * SECOND,
            services: Service::SUPERVISED.map(view).into(),
            instances,
            balancers,
            ..Survey::default()
        };
        change(&mut survey);
        self.0.survey = Some(survey);
        self
    }

    /// Asserts the violated rules and the excuses.
    #[track_caller]
    fn gives(&self, expected: &str) {
        let verdicts = check(&self.0);
        let rules = verdicts.findings.list().iter().map(|it| it.rule.to_string());
        let excuses = verdicts.excused.keys().map(|it| format!("{it:?}"));
        let found: Vec<String> = rules.chain(excuses).collect();
        assert_eq!(found.join(" "), expected, "{:?}", verdicts.findings.list());
    }
}

#[test]
fn faults_of_the_registry_excuse_no_failed_request() {
    Site::new().served(20, WEB_1).gives("");
    Site::new().failed(20).failed(21).gives("Served");
    Site::new().cut(10..50, Role::Services(1), Role::Node(1)).failed(30).gives("Served");
    Site::new().fault(10..50, Effect::Crash(vec![Role::Node(1)])).failed(30).gives("Served");
}

#[test]
fn balancer_that_misses_a_drain_may_fail_only_as_after_a_crash() {
    let failed = |at| Site::new().cut(10..60, Role::Node(1), Role::Balancer(1)).failed(at);
    failed(39).deployed("v2", "deploy").gives("DrainMissed");
    failed(45).deployed("v2", "deploy").gives("Served");
    failed(55).deployed("v2", "deploy").gives("Served");
    failed(45).deployed("v2", "deploy --stop-first").gives("Served");
    failed(55).deployed("v2", "deploy --stop-first").gives("DrainMissed");
    Site::new().deployed("v2", "deploy").failed(39).gives("Served");
}

#[test]
fn crash_of_a_copy_excuses_a_post_and_the_wait_for_its_replacement() {
    let crashed = Site::new().crash(WEB_1, 20);
    let with_other = crashed.clone().served(19, WEB_2).served(21, WEB_2).failed(20);
    with_other.gives("Served");
    with_other.clone().delivered(20, WEB_1).gives("Served");
    with_other.clone().delivered(20, WEB_2).delivered(20, WEB_1).gives("CopyCrashed");
    with_other.such_that(|request| request.kind = Kind::Post).gives("CopyCrashed");
    crashed.clone().failed(25).gives("Served");
    crashed.clone().failed(25).lasting(10).gives("CopyCrashed");
    let upload =
        crashed.clone().failed(35).served(36, WEB_2).served(34, WEB_2).of_kind(Kind::Upload).lasting(6);
    upload.clone().delivered(34, WEB_2).gives("Served");
    upload.delivered(40, WEB_2).gives("CopyCrashed");
    crashed.clone().copy(Web, 1, "v1", 22).served(23, 3).failed(35).gives("Served");
    let mut replaced = crashed.clone().copy(Web, 1, "v1", 34).served(34, 3).served(36, 3).failed(35);
    replaced.gives("Served");
    replaced.0.copies[3].port = replaced.0.copies[WEB_1].port;
    replaced.gives("CopyCrashed");
    let later = replaced.served(37, 3).failed(38);
    later.gives("Served CopyCrashed");
    let slow_link = Effect::Links(Damage::Delay { ms: 1500 }, vec![(Role::Node(1), Role::Balancer(1))]);
    later.fault(10..60, slow_link).gives("CopyCrashed");
    let mut unregistered =
        crashed.clone().fault(19..40, Effect::ExpiredToken(Role::Services(1))).copy(Web, 1, "v1", 22);
    unregistered.clone().served(25, 3).failed(36).gives("Served");
    unregistered.0.copies[3].port = unregistered.0.copies[WEB_1].port;
    unregistered.clone().served(25, 3).failed(36).gives("CopyCrashed");
    unregistered.clone().served(35, 3).served(37, 3).failed(36).gives("CopyCrashed");
    // The replacement of a copy that has crashed beside it has an expiring record too.
    let mut both = unregistered.copy(Web, 1, "v1", 0).crash(4, 20).copy(Web, 1, "v1", 22);
    both.clone().served(25, 3).served(25, 5).failed(36).gives("Served");
    both.0.copies[5].port = both.0.copies[4].port;
    both.served(25, 3).served(25, 5).failed(36).gives("CopyCrashed");
    crashed.clone().failed(50).gives("Served");
    crashed.cut(22..60, Role::Balancer(1), Role::Node(1)).failed(50).gives("CopyCrashed");
    Site::new().stop(WEB_1, 20).failed(35).gives("Served");
    Site::new().fault(20..21, Effect::KillCopies(Web, 1)).stop(WEB_1, 20).failed(35).gives("CopyCrashed");
}

#[test]
fn hang_excuses_failures_until_another_copy_must_serve() {
    let mut site = Site::new();
    site.0.copies[WEB_1].hung = Some(20 * SECOND);
    site.clone().failed(25).gives("CopyHung");
    site.clone().failed(25).delivered(25, WEB_2).gives("Served");
    site.clone().failed(45).gives("Served");
    site.clone().stop(WEB_2, 10).failed(45).gives("CopyHung");
    site.stop(WEB_2, 10).failed(85).gives("Served");
}

#[test]
fn no_request_waits_for_the_successor_of_a_crashed_copy_that_is_drained() {
    let drained = |host| {
        let status = Setting::Status { host, port: u16::from(host) - 1, is_up: false };
        Site::new().crash(WEB_1, 20).set(21, Web, status).failed(28)
    };
    drained(1).gives("CopyCrashed");
    drained(2).gives("Served");
}

#[test]
fn crash_of_a_balancer_excuses_failures_until_it_serves_again() {
    let site = Site::new().fault(20..25, Effect::Crash(vec![Role::Balancer(1)])).served(27, WEB_1);
    site.clone().failed(26).gives("BalancerCrashed");
    site.clone().failed(28).gives("Served");
    site.failed(22).such_that(|request| request.via = Role::Balancer(2)).gives("Served");
}

#[test]
fn cut_link_to_a_copy_excuses_failures_until_health_checks_notice() {
    let site = Site::new().cut(10..60, Role::Services(1), Role::Balancer(1));
    site.clone().served(14, WEB_2).failed(15).served(16, WEB_2).gives("CopyUnreachable");
    site.clone().served(44, WEB_2).failed(45).served(46, WEB_2).gives("Served");
    site.failed(45).gives("CopyUnreachable");
}

#[test]
fn broken_release_excuses_only_its_own_responses() {
    let site = Site::new().copy(Web, 1, "v2-fails", 10);
    site.clone().request(20, (Client::Allowed, Page::Front), 500, Some(3)).gives("BrokenRelease");
    site.failed(20).gives("Served");
}

#[test]
fn pause_excuses_only_requests_that_waited_for_its_limit() {
    let paused = |site: Site| {
        let site = site.set(20, Web, Setting::State(State::Paused { max_hold_s: 3 }));
        site.set(30, Web, Setting::State(State::Running))
    };
    paused(Site::new()).failed(22).lasting(3).gives("Ordered");
    paused(Site::new()).failed(29).lasting(2).gives("Served");
    paused(Site::new()).failed(35).lasting(3).gives("Served");
    let limited = Site::new().set(10, Web, Setting::Limit(1));
    let busy = |it: &mut Request| it.error = "All backends are at their request limit".to_owned();
    paused(limited.clone()).failed(29).such_that(busy).gives("Served");
    paused(limited.clone()).failed(29).lasting(2).gives("Served");
    limited.failed(29).such_that(busy).gives("Served");
}

#[test]
fn confirmed_setting_holds_at_every_balancer_that_the_result_does_not_name() {
    let stopped = Site::new().set(20, Web, Setting::State(State::Stopped));
    stopped.clone().served(20, WEB_1).failed(22).gives("Ordered");
    stopped.clone().served(22, WEB_1).gives("True");
    stopped.clone().amend(|it| it.exit = Some(4)).served(22, WEB_1).gives("");
    let cut_off = stopped.cut(5..60, Role::Node(1), Role::Balancer(1)).served(50, WEB_1);
    cut_off.gives("True");
    let named = cut_off.amend(|it| it.named = vec![Role::Balancer(1)]);
    named.gives("");
    named.served(90, WEB_1).gives("True");
}

#[test]
fn drains_and_limits_hold() {
    let drained = Site::new().set(20, Web, Setting::Status { host: 1, port: 0, is_up: false });
    drained.clone().served(22, WEB_2).gives("");
    drained.served(22, WEB_1).gives("True");
    let limited = Site::new().set(20, Web, Setting::Limit(1)).served(22, WEB_1);
    limited.gives("");
    limited.such_that(|request| request.in_flight = 2).gives("True");
    Site::new().command(20..21, Action::Save { is_written: false }, "backup").gives("True");
}

#[test]
fn only_the_promoted_version_runs_and_responds() {
    let deployed = Site::new().deployed("v2", "deploy");
    deployed.clone().served(35, WEB_1).served(41, 3).gives("");
    deployed.clone().served(41, WEB_1).gives("True");
    deployed.clone().amend(|it| it.named = vec![Role::Services(1)]).served(41, WEB_1).gives("");
    let unfinished = deployed.clone().stop(WEB_2, 42);
    unfinished.gives("True");
    let named = unfinished.amend(|it| it.named = vec![Role::Services(2)]);
    named.gives("True");
    named.cut(20..60, Role::Services(2), Role::Node(1)).gives("");
    deployed.clone().stop(WEB_2, 36).gives("P3");
    deployed.clone().crash(WEB_2, 36).gives("");
    deployed.clone().crash(3, 35).gives("True");
    deployed.crash(3, 39).gives("");
    let on_one_host = Site::new().copy(Web, 1, "v2", 31).stop(WEB_1, 39).stop(WEB_2, 39);
    on_one_host.promote(30..40, Action::Deploy(Web), "deploy", ("v1", "v2")).gives("True");
}

#[test]
fn judged_version_that_fails_every_request_is_not_promoted() {
    let promoted = Site::new().deployed("v2-fails", "deploy");
    promoted.gives("");
    promoted.amend(|it| it.deploy.as_mut().unwrap().is_judged = true).gives("P8");
}

#[test]
fn restart_brings_new_copies_that_last_and_have_the_new_variables() {
    let mut restarted = Site::new().deployed("v1", "restart");
    restarted.clone().served(41, 3).gives("");
    restarted.clone().served(41, WEB_1).gives("True");
    restarted.clone().crash(3, 35).gives("True");
    restarted.0.edits.push(Edit { service: Web, generation: 1, crashes: false, at: 29 * SECOND });
    restarted.clone().served(41, 3).gives("True");
    let standby =
        restarted.copy(Web, 1, "v0", 0).command(10..20, Action::Deploy(Web), "deploy --standby=10m");
    standby.command(50..51, Action::Rollback(Web), "rollback").served(52, 5).gives("True");
}

#[test]
fn outsider_gets_in_only_where_a_command_has_opened_the_way() {
    Site::new().request(20, (Client::Outsider, ADMIN), 403, None).intruded(20, Page::Any, WEB_1).gives("");
    for (page, copy) in [(ADMIN, WEB_1), (Page::Guarded(Pay), PAY), (Page::Any, PAY), (Page::Internal, PAY)] {
        Site::new().intruded(20, page, copy).gives("Private");
    }
    Site::new().set(10, Pay, Setting::Internal(false)).intruded(20, Page::Any, PAY).gives("");
    let opened = Site::new().set(10, Web, Setting::Access(Access::Public));
    opened.clone().intruded(20, ADMIN, WEB_1).gives("");
    opened.clone().amend(|it| it.exit = Some(6)).intruded(20, ADMIN, WEB_1).gives("Private");

    let closed = opened.set(30, Web, Setting::Access(Access::Protected)).intruded(50, ADMIN, WEB_1);
    closed.gives("Private");
    let restore = Action::Restore { saved: 20 * SECOND };
    closed.clone().command(40..41, restore, "restore --replace").gives("Private");
    closed.clone().command(40..41, restore, "restore --revert=routes,policies").gives("");
    let rewind = |copied| Effect::Rewind { roles: vec![Role::Node(1)], copied: copied * SECOND };
    closed.clone().fault(40..41, rewind(20)).gives("");
    closed.fault(40..41, rewind(35)).gives("Private");
}

#[test]
fn hosts_and_balancers_agree_with_the_registry_in_the_end() {
    Site::new().surveyed(|_| ()).gives("");
    let changes: [fn(&mut Survey); 8] = [
        |it| it.error = Some("no leader".into()),
        |it| it.unready_nodes.push("host-1".into()),
        |it| it.services[0].version = "v2".into(),
        |it| it.services[0].is_paused = true,
        |it| it.services[0].is_deploying = true,
        |it| it.instances[0].is_up = false,
        |it| drop(it.balancers[0].instances.pop()),
        |it| it.balancers[0].instances.push(("gone".into(), true)),
    ];
    changes.into_iter().for_each(|change| Site::new().surveyed(change).gives("Settled"));
    Site::new().stop(PAY, 100).surveyed(|_| ()).gives("Settled");
    let with_old = Site::new().copy(Web, 1, "v0", 0);
    with_old.clone().surveyed(|_| ()).gives("Settled");
    with_old.surveyed(|it| it.services[0].standby = "v0".into()).gives("");
}

#[test]
fn doctor_notices_thirty_seconds_of_failures() {
    let mut unwritable = Site::new();
    unwritable.0.writes = (10..60)
        .map(|at| Write { key: at.to_string(), during: time(at..at), is_acknowledged: at < 20 })
        .collect();
    unwritable.clone().doctor(45, &[]).doctor(55, &["quorum"]).gives("");
    let mut vouched = unwritable.clone();
    vouched.0.heartbeats.push(time(55..55));
    vouched.gives("Diagnosed");
    unwritable.doctor(55, &[]).gives("Diagnosed");

    let failing = (20..60).fold(Site::new(), Site::failed);
    let unreachable = failing.clone().cut(20..60, Role::Balancer(1), Role::Services(1));
    unreachable.clone().doctor(40, &[]).gives("CopyUnreachable");
    unreachable.clone().doctor(55, &[]).gives("Diagnosed CopyUnreachable");
    let stop = |from: u64| Effect::Stop { host: 1, exited: (from + 10) * SECOND };
    unreachable.clone().fault(50..70, stop(50)).doctor(55, &[]).gives("CopyUnreachable");
    unreachable.fault(30..45, stop(30)).doctor(55, &[]).gives("Diagnosed CopyUnreachable");
    failing.set(10, Web, Setting::State(State::Stopped)).doctor(55, &[]).gives("Ordered");
}

#[test]
fn recovery_separates_two_outages() {
    let outages = |recovery: Range<u64>| {
        let request =
            |site: Site, at| if recovery.contains(&at) { site.served(at, WEB_2) } else { site.failed(at) };
        let site = (20..60).fold(Site::new(), request);
        site.cut(20..60, Role::Balancer(1), Role::Services(1)).doctor(55, &[])
    };
    outages(37..43).gives("CopyUnreachable");
    outages(38..41).gives("Diagnosed CopyUnreachable");
}

#[test]
fn doctor_finds_no_problem_on_a_settled_site() {
    let settled = Site::new().surveyed(|_| ());
    settled.clone().doctor(100, &["balancers"]).doctor(211, &[]).gives("");
    settled.clone().doctor(211, &["balancers"]).gives("Diagnosed");
    settled.clone().doctor(211, &["traffic"]).gives("Diagnosed");
    settled.cut(190..200, Role::Balancer(1), Role::Services(1)).doctor(211, &["traffic"]).gives("");
}

#[test]
fn idle_run_and_invalid_command_miss_the_coverage() {
    let missed =
        missed(&Site::new().command(10..11, Action::Other, "nonsense").amend(|it| it.exit = Some(2)).0);
    for part in [
        "0 deploys ended",
        "0 requests of outsiders",
        "0 runs of doctor",
        "served by balancer-2",
        "`nonsense`",
    ] {
        assert!(missed.iter().any(|it| it.contains(part)), "{part} is not in {missed:?}");
    }
}

#[test]
fn nothing_excuses_a_response_that_misleads() {
    let crashed = Site::new().crash(WEB_1, 20);
    crashed.clone().ended(15..20, Kind::Answer, Ending::Broken).gives("CopyCrashed");
    crashed.clone().ended(15..20, Kind::Answer, Ending::Shortened).gives("Whole");
    crashed.clone().ended(15..20, Kind::Events, Ending::Wrong).gives("Whole");
    crashed.served(20, PAY).gives("Whole");
}

#[test]
fn only_its_own_copy_link_or_balancer_excuses_a_cut_response() {
    let site = Site::new().ended(15..20, Kind::Download, Ending::Broken);
    site.clone().crash(WEB_2, 20).gives("Whole");
    site.clone().cut(18..30, Role::Balancer(1), Role::Services(2)).gives("Whole");
    site.clone().cut(18..30, Role::Balancer(1), Role::Services(1)).gives("CopyUnreachable");
    site.clone().set(16, Web, Setting::State(State::Paused { max_hold_s: 3 })).gives("Whole");
    site.fault(20..25, Effect::Crash(vec![Role::Balancer(1)])).gives("BalancerCrashed");
}

#[test]
fn drain_ends_only_clients_that_reconnect_before_the_deadline() {
    let deployed = || Site::new().deployed("v2", "deploy");
    deployed().ended(28..35, Kind::Events, Ending::Shortened).gives("Reconnects");
    deployed().ended(28..31, Kind::Events, Ending::Shortened).gives("Whole");
    deployed().ended(10..20, Kind::WebSocket, Ending::Broken).gives("Whole");
    let busy =
        |line, during| Site::new().deployed("v2", line).ended(during, Kind::BusyConnection, Ending::Broken);
    for line in ["deploy", "deploy --stop-first"] {
        busy(line, 28..34).delivered(33, WEB_1).gives("Whole");
        busy(line, 30..36).delivered(35, WEB_1).gives("PastDeadline");
        busy(line, 30..36).delivered(36, WEB_1).gives("Whole");
    }
    busy("deploy --stop-first", 33..37).delivered(36, WEB_1).gives("PastDeadline");
    busy("deploy --stop-first", 34..37).delivered(36, WEB_1).gives("Whole");
    busy("deploy", 33..37).delivered(36, WEB_1).gives("Whole");
    let stopped = Site::new().set(30, Web, Setting::State(State::Stopped));
    stopped.ended(30..36, Kind::BusyConnection, Ending::Broken).delivered(35, WEB_1).gives("PastDeadline");
    deployed().ended(34..39, Kind::Answer, Ending::Broken).gives("Whole");
    deployed().failed(34).lasting(4).of_kind(Kind::UnaryCall).delivered(34, WEB_1).gives("Whole");
    deployed().ended(28..39, Kind::LongAnswer, Ending::Broken).gives("PastDeadline");
    deployed().ended(28..39, Kind::LongAnswer, Ending::Shortened).gives("Whole");
}

#[test]
fn deploy_that_stops_first_ends_a_connection_only_after_its_idle_time() {
    let closed = |line| Site::new().deployed("v2", line).ended(28..31, Kind::IdleConnection, Ending::Broken);
    closed("deploy --stop-first").delivered(28, WEB_1).gives("Reconnects");
    closed("deploy --stop-first").delivered(30, WEB_1).gives("Whole");
    closed("deploy").delivered(28, WEB_1).gives("Whole");
}

#[test]
fn restart_of_a_balancer_waits_only_for_clients_that_do_not_reconnect() {
    let restarted = || Site::new().fault(20..30, Effect::Restart(1)).served(32, WEB_1);
    restarted().refused(21).refused(31).gives("BalancerRestarted");
    restarted().refused(33).gives("Served");
    restarted().failed(31).gives("Served");
    restarted().ended(19..22, Kind::Answer, Ending::Broken).gives("Whole");
    restarted()
        .ended(19..30, Kind::LongAnswer, Ending::Broken)
        .refused(28)
        .gives("BalancerRestarted PastDeadline");
    restarted().ended(19..30, Kind::IdleConnection, Ending::Broken).refused(28).gives("Served Reconnects");
}

#[test]
fn upgrade_of_a_balancer_excuses_nothing() {
    let upgraded = Site::new().fault(20..21, Effect::Upgrade(1));
    upgraded.clone().refused(20).gives("Served");
    let closed = upgraded.ended(19..31, Kind::IdleConnection, Ending::Broken);
    closed.gives("Whole");
    closed
        .clone()
        .set(17, Web, Setting::State(State::Paused { max_hold_s: 3 }))
        .set(20, Web, Setting::State(State::Running))
        .gives("Whole");
    let unanswered = closed.command(22..27, Action::Rollback(Web), "rollback").amend(|it| it.exit = Some(4));
    unanswered.gives("Whole");
    unanswered.copy(Web, 1, "v0", 24).gives("Reconnects");
}

#[test]
fn session_stays_on_a_copy_that_is_in_service() {
    let site = Site::new().request(35, (Client::Allowed, Page::Account), 401, Some(WEB_2));
    let moved = site.such_that(|it| it.session = Some(Session { copy: WEB_1, began: 31 * SECOND }));
    moved.gives("Served");
    moved.clone().crash(WEB_1, 33).gives("SessionMoved");
    moved.deployed("v2", "deploy").gives("SessionMoved");
}

#[test]
fn only_an_idempotent_request_is_repeated_and_only_once() {
    let twice = Site::new().served(20, WEB_2).delivered(20, WEB_1).delivered(20, WEB_2);
    twice.gives("");
    twice.clone().of_kind(Kind::Post).gives("Once");
    twice.delivered(20, WEB_2).gives("Once");
}

#[test]
fn buffered_upload_reaches_its_copy_when_it_is_complete() {
    let plain = Site::new().served(20, WEB_1).lasting(6).of_kind(Kind::Upload);
    plain.clone().delivered(20, WEB_1).gives("");
    let buffered = plain.command(1..2, Action::Other, "set --buffer-requests");
    buffered.clone().delivered(26, WEB_1).gives("");
    buffered.delivered(20, WEB_1).gives("True");
}

#[test]
fn good_release_is_promoted_unless_it_is_disturbed() {
    let ended =
        |end, line, exit| Site::new().command(30..end, Action::Deploy(Web), line).amend(|it| it.exit = exit);
    let rolled_back = || ended(40, "deploy v2", Some(7));
    rolled_back().gives("Promoted");
    rolled_back().fault(32..33, Effect::Upgrade(1)).crash(PAY, 35).gives("Promoted");
    rolled_back().cut(1..5, Role::Services(1), Role::Node(1)).gives("Promoted");
    rolled_back().fault(30..35, Effect::KillCopies(Pay, 1)).gives("Promoted");
    for (nodes, expected) in [(1, ""), (3, "Promoted")] {
        let mut site = rolled_back().cut(20..35, Role::Services(1), Role::Node(1));
        site.0.layout.nodes = nodes;
        site.gives(expected);
    }
    rolled_back().crash(WEB_1, 35).gives("");
    for (line, exit, expected) in
        [("deploy v2", 7, "Promoted"), ("deploy v2", 4, ""), ("deploy v2 --start-timeout=5s", 7, "")]
    {
        ended(40, line, Some(exit)).cut(20..35, Role::Balancer(1), Role::Node(1)).gives(expected);
        ended(40, line, Some(exit)).set(32, Web, Setting::State(State::Stopped)).gives(expected);
    }
    rolled_back().command(20..21, Action::Deploy(Web), "deploy --detach").gives("");
    ended(40, "deploy v2-exits", Some(7)).gives("");
    ended(40, "deploy v2 --manual", Some(8)).gives("");
    ended(40, "deploy v2 --min-requests=5", Some(8)).gives("");
    ended(40, "deploy v2", Some(8)).gives("Promoted");
    ended(33, "deploy v2", None).gives("");
    ended(70, "deploy v2", None).gives("Promoted");
}

#[test]
fn acknowledged_key_is_lost_only_with_a_return_to_older_data() {
    let mut site = Site::new();
    let write = |key: &str, is_acknowledged| Write { key: key.into(), during: time(30..31), is_acknowledged };
    site.0.writes = vec![write("a", true), write("b", false)];
    site.clone().surveyed(|it| it.keys.push("a".into())).gives("");
    let lost = || site.clone().surveyed(|_| ());
    lost().gives("Kept");
    let rewind = |role, copied| Effect::Rewind { roles: vec![role], copied: copied * SECOND };
    lost().fault(40..41, rewind(Role::Node(1), 20)).gives("");
    lost().fault(40..41, rewind(Role::Node(1), 35)).gives("Kept");
    lost().fault(25..26, rewind(Role::Node(1), 20)).gives("Kept");
    lost().fault(40..41, rewind(Role::Balancer(1), 20)).gives("Kept");
    let restore = Action::Restore { saved: 20 * SECOND };
    lost().command(40..41, restore, "restore --replace").gives("Kept");
    lost().command(40..41, restore, "restore --replace --revert=keys").gives("");
}

#[test]
fn stall_can_explain_only_a_timeout() {
    let may_be_stall = |site: Site| check(&site.0).findings.list()[0].during.is_some();
    let timed_out = Site::new().refused(20).lasting(20).such_that(|it| it.ending = Ending::TimedOut);
    assert!(may_be_stall(timed_out.clone()));
    assert!(!may_be_stall(timed_out.failed(21)));
    assert!(!may_be_stall(Site::new().refused(20)));
}

#[test]
fn only_a_crash_of_the_picked_copy_excuses_a_call() {
    let crashed = || Site::new().crash(WEB_1, 20);
    crashed().failed_call(21, Some(WEB_1)).gives("PickCrashed");
    crashed().failed_call(21, Some(WEB_2)).gives("Served");
    let late = crashed().failed_call(25, Some(WEB_1));
    late.gives("CopyCrashed");
    late.served(24, WEB_2).by_caller().served(26, WEB_2).by_caller().gives("Served");
    Site::new().deployed("v2", "deploy --stop-first").failed_call(39, Some(WEB_1)).gives("Served");
}

#[test]
fn caller_must_avoid_a_crashed_copy_once_a_held_call_has_failed_there() {
    let after = |held_s| {
        let site = Site::new().crash(WEB_1, 20).failed_call(19, Some(WEB_1)).lasting(held_s);
        site.served(24, WEB_2).by_caller().failed_call(25, Some(WEB_1)).served(26, WEB_2).by_caller()
    };
    after(7).gives("PickCrashed");
    after(4).gives("Served PickCrashed");
}

#[test]
fn pick_fails_only_after_waiting_for_a_service_without_copies() {
    let waited = || Site::new().failed_call(32, None).lasting(5);
    waited().deployed("v2", "deploy --stop-first").gives("Ordered");
    waited().deployed("v2", "deploy").gives("Served");
    waited().fault(10..50, Effect::Crash(vec![Role::Node(1)])).gives("Served");
    Site::new().deployed("v2", "deploy --stop-first").failed_call(32, None).gives("Served");
    let timed_out =
        |at| Site::new().deployed("v2", "deploy --stop-first").failed_call(at, Some(4)).lasting(20);
    timed_out(31).gives("Ordered");
    timed_out(33).gives("Served");
    let rewound = |copied, at| {
        let rewind = Effect::Rewind { roles: vec![Role::Node(1)], copied: copied * SECOND };
        Site::new()
            .deployed("v2", "deploy --stop-first")
            .fault(42..43, rewind)
            .failed_call(at, None)
            .lasting(5)
    };
    rewound(35, 70).gives("Ordered");
    rewound(41, 70).gives("Served");
    rewound(35, 80).gives("Served");
    for (copied, expected) in [(45, "Ordered"), (61, "Served")] {
        let site = Site::new().deployed("v2", "deploy --stop-first");
        let site = site.copy(Web, 1, "v3", 51).copy(Web, 2, "v3", 51).stop(3, 59).stop(4, 59);
        let site = site.promote(50..60, Action::Deploy(Web), "deploy", ("v2", "v3"));
        let rewind = Effect::Rewind { roles: vec![Role::Node(1)], copied: copied * SECOND };
        site.fault(62..63, rewind).failed_call(70, None).lasting(5).gives(expected);
    }
}

#[test]
fn graceful_stop_of_a_copy_excuses_nothing() {
    let site =
        Site::new().copy(Mail, 4, "v0", 0).stop(3, 20).request(20, (Client::Allowed, Page::Mail), 502, None);
    site.clone().fault(19..21, Effect::StopCopy(4)).gives("Served");
    site.fault(19..21, Effect::Crash(vec![Role::Services(4)])).gives("CopyCrashed");
}

#[test]
fn exit_of_a_caller_disturbs_neither_a_deploy_nor_doctor() {
    let exited = || Site::new().fault(28..31, Effect::CallerExit);
    exited()
        .command(30..40, Action::Deploy(Web), "deploy v2")
        .amend(|it| it.exit = Some(4))
        .gives("Promoted");
    exited()
        .deployed("v2", "deploy")
        .stop(WEB_2, 50)
        .amend(|it| it.named = vec![Role::Services(2)])
        .gives("True");
    let mut blamed = exited().doctor(50, &["balancers"]);
    blamed.0.diagnoses[0].problems[0].message = format!("{CALLER_NAME} is lost");
    blamed.gives("Diagnosed");
    let mut blamed = exited().doctor(50, &["copies"]);
    blamed.0.diagnoses[0].problems[0].message = format!("waiting for {CALLER_NAME} (not in rotation)");
    blamed.gives("Diagnosed");
    let mut shared = exited().doctor(50, &["copies"]);
    shared.0.diagnoses[0].problems[0].message = format!("waiting for host-1 (is lost), {CALLER_NAME}");
    shared.gives("");
}

#[test]
fn doctor_may_name_a_caller_as_the_witness_of_a_rollback() {
    let mut alarmed = Site::new().doctor(50, &["quorum"]);
    alarmed.0.diagnoses[0].problems[0].message = format!(
        "node 1 has an alarm: the registry was rolled back to older data: {CALLER_NAME} has seen writes"
    );
    alarmed.gives("Diagnosed");
    alarmed.fault(20..21, Effect::Rewind { roles: vec![Role::Node(1)], copied: 10 * SECOND }).gives("");
}

#[test]
fn drain_during_the_supervisors_own_reaches_the_next_copy_on_its_port() {
    let drained = Action::Set(Web, Setting::Status { host: 1, port: WEB_1 as u16, is_up: false });
    for at in [20, 30, 35] {
        let mut site =
            Site::new().command(at..at + 1, drained, "drain --wait").deployed("v2", "deploy --stop-first");
        site.0.copies[3].port = WEB_1 as u16;
        site.served(50, 3).gives("True");
    }
}

#[test]
fn call_to_a_reused_port_may_break_when_the_other_program_ends() {
    let reused = || Site::new().fault(20..30, Effect::ReusePorts(1)).stop(WEB_1, 20);
    reused().failed_call(29, Some(WEB_1)).lasting(1).gives("PortReused");
    reused().failed_call(31, Some(WEB_1)).gives("PortReused");
    reused().failed_call(60, Some(WEB_1)).gives("Served");
    reused().failed_call(29, Some(WEB_2)).lasting(1).gives("Served");
}

#[test]
fn confirmed_drains_leave_min_ready_copies() {
    let status = |host, copy: usize, is_up| Setting::Status { host, port: copy as u16, is_up };
    let mut site = Site::new().set(10, Web, Setting::MinReady(1)).set(20, Web, status(1, WEB_1, false));
    site.0.layout.preset = Some(Preset::Deploys);
    site.gives("");
    site.clone().set(30, Web, status(2, WEB_2, false)).gives("P2");
    site.clone().set(25, Web, status(1, WEB_1, true)).set(30, Web, status(2, WEB_2, false)).gives("");
    site.set(30, Web, status(2, WEB_2, false)).amend(|drain| drain.exit = Some(8)).gives("");
}

#[test]
fn restart_of_a_balancer_excuses_no_request_on_a_kept_connection() {
    let site = Site::new().fault(20..23, Effect::Restart(1)).refused(21);
    site.gives("BalancerRestarted");
    site.such_that(|request| request.is_on_kept_connection = true).gives("Served");
}

#[test]
fn up_for_the_copy_of_a_restart_reaches_its_predecessor() {
    let status = |copy: usize, is_up| Setting::Status { host: 1, port: copy as u16, is_up };
    let site = Site::new().set(20, Web, status(WEB_1, false)).deployed("v1", "restart web");
    site.clone().served(37, WEB_1).gives("True");
    site.set(33, Web, status(3, true)).served(37, WEB_1).gives("");
}
