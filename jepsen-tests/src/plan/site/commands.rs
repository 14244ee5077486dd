//! Draws the commands of a site test, with their flags. A new command or flag of `registryctl` belongs here.

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;

use super::changes::LIMIT_MIN;
use crate::plan::rng;
use crate::site_log::{
    Access, Action, FIRST_VERSION, Flaw, Host, HostState, Layout, Page, Service, Setting, State,
};

/// The name of the balancers' access policy.
pub(crate) const POLICY: &str = "office";
/// The TCP port of `pay`, in a site whose clients use it.
pub(crate) const TCP_PORT: u16 = 6400;
/// The tag to which that port leads, in a site with a primary.
pub(crate) const PRIMARY_TAG: &str = "primary";
/// The time for which the operator makes a service unavailable. The requests of that time prove little.
const OUTAGE_MS: Range<u64> = 500..2_000;
const OPENING_VERSION: &str = "v1";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Wait(Duration),
    Run(Invocation),
    /// Runs the command with a site file that has the service.
    Apply(Service, Invocation),
    /// Repeats the command until it succeeds, as an operator does whose service is out of order.
    Insist(Invocation),
    /// Changes the service's variables on all hosts.
    Edit {
        service: Service,
        crashes: bool,
    },
    /// Runs the command with the id of an instance on the host, if another host can serve or `minReady` guards the command.
    Drain(Service, Host, Invocation),
    /// Undoes the drain on the host.
    Up(Service, Host),
    /// Runs `hosts drain` for the host. With `--force`, it does so only if all instances are up.
    DrainHost(Host, Invocation),
    /// If a host's copies of the service are dead, tries to drain another host of the service for a moment.
    DrainSurvivor(Service),
    /// Runs `hosts resume` until the host is no longer drained.
    ResumeHost(Host, Invocation),
    /// Runs the command with the name of a new file.
    Save(Invocation),
    /// Runs the command with the last snapshot, if there is one and no deploy is running.
    Restore(Invocation),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Invocation {
    pub action: Action,
    /// The subcommand, such as `service set`.
    pub verb: &'static str,
    pub operands: Vec<String>,
    /// Each is one word, as in `--hold=1s`. A run omits those that its executable lacks.
    pub flags: Vec<String>,
    pub kill_after: Option<Duration>,
}

impl Invocation {
    pub fn new(action: Action, verb: &'static str, operands: &[&str]) -> Self {
        let operands = operands.iter().map(|operand| (*operand).to_owned()).collect();
        Self { action, verb, operands, flags: Vec::new(), kill_after: None }
    }

    pub fn set(service: Service, setting: Setting, verb: &'static str) -> Self {
        Self::new(Action::Set(service, setting), verb, &[service.name()])
    }

    pub fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|it| it == flag)
    }

    pub fn with(mut self, flag: impl Into<String>) -> Self {
        self.flags.push(flag.into());
        self
    }
}

/// The command that puts the policy on the guarded route of `service`.
pub(crate) fn protect(service: Service) -> Invocation {
    let command = Invocation::set(service, Setting::Access(Access::Protected), "service set").with("--add");
    command.with(guarded_route(service)).with(format!("--policy={POLICY}")).with("--route-timeout=40s")
}

/// The command that replaces the routes of `web` with its public one.
pub(crate) fn publish(layout: &Layout, action: Action) -> Invocation {
    let command = Invocation::new(action, "service set", &[Service::Web.name()])
        .with(format!("--route={}", Page::Front.address().0));
    if layout.buffers_requests { command.with("--buffer-requests") } else { command }
}

/// The command that makes `pay` internal.
pub(crate) fn make_internal(layout: &Layout) -> Invocation {
    let command = Invocation::set(Service::Pay, Setting::Internal(true), "service set");
    // Its guarded route may be public at that moment.
    let command = command.with("--internal").with("--allow-public");
    if !layout.uses_tcp_port() {
        return command;
    }
    let command = command.with(format!("--tcp-port={TCP_PORT}"));
    if layout.has_primary { command.with(format!("--tcp-tag={PRIMARY_TAG}")) } else { command }
}

/// The clients keep using the host's balancer, so this drain ends at its deadline.
pub(crate) fn drain_host(host: Host) -> Invocation {
    let action = Action::SetHost(host, HostState::Drained);
    Invocation::new(action, "hosts drain", &[&format!("host-{host}")]).with("--deadline=2s")
}

pub(crate) fn resume_host(host: Host) -> Invocation {
    let action = Action::SetHost(host, HostState::InService);
    Invocation::new(action, "hosts resume", &[&format!("host-{host}")]).with("--deadline=10s")
}

pub(super) fn set_min_ready(service: Service, count: u32) -> Invocation {
    Invocation::set(service, Setting::MinReady(count), "service set").with(format!("--min-ready={count}"))
}

/// The deploy that precedes the faults, so that every run checks one that no fault can excuse.
pub(crate) fn opening(service: Service) -> Invocation {
    let deploy = Invocation::new(Action::Deploy(service), "deploy", &[service.name(), OPENING_VERSION]);
    deploy.with("--steps=100").with("--hold=2s")
}

/// The deploy that shows that the faults have left nothing in a release's way.
pub(crate) fn closing(service: Service) -> Invocation {
    Invocation::new(Action::Deploy(service), "deploy", &[service.name(), "last"])
        .with("--steps=100")
        .with("--hold=1s")
}

pub(crate) fn rollback(service: Service) -> Invocation {
    Invocation::new(Action::Rollback(service), "rollback", &[service.name()])
}

fn guarded_route(service: Service) -> String {
    format!("--route={}", Page::Guarded(service).to_string().trim_end_matches('/'))
}

struct Draw {
    rng: Rng,
    /// Decides which kinds of commands and which flags are in use.
    swarm: u64,
    steps: Vec<Step>,
    waited: Duration,
}

impl Draw {
    fn new(seed: u64, name: &str) -> Self {
        let mut rng = rng(seed, name);
        Self { swarm: rng.u64(..), rng, steps: Vec::new(), waited: Duration::ZERO }
    }

    /// Returns `true` with this probability if the feature is in use, which holds for two features of three.
    fn uses(&mut self, feature: &str, percent: u8) -> bool {
        rng(self.swarm, feature).u8(..3) > 0 && self.rng.u8(..100) < percent
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.rng.usize(..items.len())]
    }

    /// Adds each of `flags` with its probability in percent, and sometimes plans to kill the command.
    fn vary(&mut self, mut command: Invocation, flags: &[(&str, u8)]) -> Invocation {
        for (flag, percent) in flags {
            if self.uses(flag, *percent) {
                command = command.with(*flag);
            }
        }
        if self.uses("kill", 12) {
            let is_long = matches!(command.verb, "apply" | "deploy" | "restart" | "rollback");
            command.kill_after =
                Some(Duration::from_millis(self.rng.u64(10..if is_long { 5_000 } else { 200 })));
        }
        command
    }

    fn run(&mut self, command: Invocation, flags: &[(&str, u8)]) {
        let command = self.vary(command, flags);
        self.steps.push(Step::Run(command));
    }

    fn wait(&mut self, ms: Range<u64>) {
        let time = Duration::from_millis(self.rng.u64(ms));
        self.waited += time;
        self.steps.push(Step::Wait(time));
    }
}

/// The flags that `deploy` and `restart` share.
const REPLACEMENT_FLAGS: [(&str, u8); 6] = [
    ("--check=none", 35),
    ("--allow-status-change", 15),
    ("--start-timeout=15s", 60),
    ("--queue", 25),
    ("--detach", 10),
    ("--ignore-lost-balancers", 20),
];
const WAIT_FLAGS: [(&str, u8); 1] = [("--deadline=8s", 70)];

/// The steps of the operator who releases `service`.
pub(super) fn releases(seed: u64, service: Service, limit: Duration) -> Vec<Step> {
    let mut draw = Draw::new(seed, &format!("releases of {service}"));
    let mut good = vec![FIRST_VERSION.to_owned(), OPENING_VERSION.to_owned()];
    for number in 2.. {
        if draw.waited > limit {
            break;
        }
        if draw.uses("restart", 35) {
            draw.restart(service);
            if draw.uses("rollback after a restart", 50) {
                draw.rollback(service, None);
            }
        } else if draw.uses("rollback", 20) {
            let earlier = good[draw.rng.usize(..good.len())].clone();
            let to = draw.uses("--to", 40).then_some(earlier);
            draw.rollback(service, to);
        } else {
            let flaw = draw.pick(&Flaw::ALL);
            let suffix = if draw.uses(flaw.suffix(), 55) { flaw.suffix() } else { "" };
            let version = format!("v{number}{suffix}");
            draw.deploy(service, &version);
            if Flaw::breaks(&version) {
                draw.wait(500..8_000);
                draw.rollback(service, None);
            } else {
                good.push(version);
            }
        }
        draw.wait(if service == Service::Web { 300..3_000 } else { 1_000..8_000 });
    }
    draw.steps
}

impl Draw {
    /// The supervisors have no units for `apply` to change, so it only deploys.
    fn apply(&mut self, service: Service, version: &str) {
        let command =
            Invocation::new(Action::Deploy(service), "apply", &[service.name(), "--version", version])
                .with("--deploy-only")
                .with(self.pick(&["--hold=500ms", "--hold=1s"]));
        let command = self.vary(
            command,
            &[("--stop-first", 25), ("--allow-status-change", 15), ("--ignore-lost-balancers", 20)],
        );
        self.steps.push(Step::Apply(service, command));
    }

    fn deploy(&mut self, service: Service, version: &str) {
        if self.uses("apply", 15) {
            return self.apply(service, version);
        }
        let mut command = Invocation::new(Action::Deploy(service), "deploy", &[service.name(), version])
            .with(self.pick(&["--hold=500ms", "--hold=1s", "--hold=2s"]));
        if self.uses("--stop-first", 25) {
            command = command.with("--stop-first");
        } else {
            command = command.with(self.pick(&[
                "--steps=100",
                "--steps=100",
                "--steps=50,100",
                "--steps=10,50,100",
            ]));
            if self.uses("--standby", 55) {
                command = command.with(self.pick(&["--standby=10s", "--standby=10m", "--standby=10m"]));
            }
        }
        let own = [("--manual", 12), ("--min-requests=5", 15), ("--no-pin", 30), ("--max-errors=10%", 20)];
        let command =
            self.vary(command, &[&REPLACEMENT_FLAGS[..], &own, &[("--max-latency=15s", 20)]].concat());
        let waits = command.has("--manual");
        self.steps.push(Step::Run(command));
        if waits {
            self.wait(300..3_000);
            match self.rng.u8(..3) {
                0 => self.rollback(service, None),
                _ => self.run(Invocation::new(Action::Promote(service), "promote", &[service.name()]), &[]),
            }
        }
    }

    /// A restart, usually with new variables. The operator repairs those that make the copies crash.
    fn restart(&mut self, service: Service) {
        let restart = Invocation::new(Action::Restart(service), "restart", &[service.name()]);
        if self.uses("variables that crash", 30) {
            self.steps.push(Step::Edit { service, crashes: true });
            let hold = self.pick(&["--hold=500ms", "--hold=2s", "--hold=4s"]);
            self.run(restart.clone().with(hold), &REPLACEMENT_FLAGS);
            self.wait(500..4_000);
            self.steps.push(Step::Edit { service, crashes: false });
        } else if self.rng.u8(..5) > 0 {
            self.steps.push(Step::Edit { service, crashes: false });
        }
        let hold = self.pick(&["--hold=500ms", "--hold=1s", "--hold=2s"]);
        self.run(restart.with(hold), &REPLACEMENT_FLAGS);
    }

    fn rollback(&mut self, service: Service, to: Option<String>) {
        let mut command = rollback(service);
        command.flags.extend(to.map(|version| format!("--to={version}")));
        self.run(command, &[("--detach", 10), ("--abort-command", 15)]);
    }
}

/// The steps of the operator who changes the settings of both services, and makes and restores backups.
pub(super) fn settings(seed: u64, layout: &Layout, limit: Duration) -> Vec<Step> {
    let mut draw = Draw::new(seed, "settings");
    let mut upkeep = Draw::new(seed, "upkeep");
    draw.limit(layout, Service::Web);
    while draw.waited <= limit {
        if limit >= LIMIT_MIN {
            upkeep.upkeep(layout);
            draw.steps.append(&mut upkeep.steps);
        }
        draw.wait(300..2_000);
        let service = draw.pick(&[Service::Web, Service::Web, Service::Pay]);
        let kind = draw.pick(&[
            "pause",
            "drain",
            "route",
            "route",
            "internal",
            "limit",
            "backup",
            "drain rules",
            "calls",
            "hosts drain",
        ]);
        match kind {
            _ if !draw.uses(kind, 100) => {}
            "pause" => draw.pause(service),
            "drain" => {
                let host = draw.rng.u8(1..=layout.placement(service).hosts);
                draw.drain(service, host);
            }
            "route" => draw.route(layout, service),
            "internal" => {
                let command = Invocation::set(Service::Pay, Setting::Internal(false), "service set");
                draw.change(command.with("--internal=false"));
                draw.wait(OUTAGE_MS);
                draw.insist(make_internal(layout));
            }
            "limit" => draw.limit(layout, service),
            "calls" => draw.calls(layout),
            "hosts drain" => draw.drain_host(layout),
            "backup" => draw.backup(),
            _ => {
                let set = Invocation::new(Action::Other, "service set", &[service.name()]);
                let command = match draw.rng.usize(..4) {
                    0 => set_min_ready(service, 0),
                    1 => set_min_ready(service, 1),
                    2 => set.with("--min-drain=0s"),
                    _ => set.with("--min-drain=2s"),
                };
                draw.change(command);
            }
        }
    }
    draw.steps
}

impl Draw {
    /// Usually adds `--wait`.
    fn awaited(&mut self, command: Invocation) -> Invocation {
        match self.rng.u8(..3) {
            0 => self.vary(command, &[]),
            _ => self.vary(command.with("--wait"), &WAIT_FLAGS),
        }
    }

    fn change(&mut self, command: Invocation) {
        let command = self.awaited(command);
        self.steps.push(Step::Run(command));
    }

    /// Ends an outage.
    fn insist(&mut self, command: Invocation) {
        let command = self.awaited(command);
        self.steps.push(Step::Insist(Invocation { kill_after: None, ..command }));
    }

    fn limit(&mut self, layout: &Layout, service: Service) {
        // Further kinds of requests would overload a service with a low limit.
        let is_busy = layout.traffic.iter().any(|kind| kind.client_and_page().1.service() == Some(service));
        let limit = self.pick(if is_busy { &[0, 0, 100, 200] } else { &[0, 1, 1, 2] });
        let command = Invocation::set(service, Setting::Limit(limit), "service set");
        self.change(command.with(format!("--max-requests={limit}")));
    }

    /// Changes the settings of the calls to `pay`. Each value leaves the retries that hide a crash.
    fn calls(&mut self, layout: &Layout) {
        let choices: [&[&str]; 3] = [
            &["--response-timeout=16s", "--response-timeout=none"],
            &["--retry=connect,stale,broke", "--retry=all"],
            &["--add-prefix=true", "--add-prefix=false"],
        ];
        let mut command = Invocation::new(Action::Other, "service set", &[Service::Pay.name()]);
        command.flags.extend(choices.map(|values| self.pick(values).to_owned()));
        if !layout.uses_tcp_port() {
            command = command.with(self.pick(&["--tcp-port=6400", "--tcp-port=6401", "--tcp-port=none"]));
        }
        if self.uses("--tcp-tag", 40) {
            let tag = if layout.has_primary { PRIMARY_TAG } else { "none" };
            command = command.with(format!("--tcp-tag={tag}"));
        }
        self.change(command);
        // The setting of another service must not keep `doctor` and the heartbeat from noticing a fault of these.
        let alerts = if self.steps.len().is_multiple_of(2) { "--alerts=off" } else { "--alerts=on" };
        self.steps.push(Step::Run(Invocation::new(Action::Other, "service set", &["staging"]).with(alerts)));
    }

    fn pause(&mut self, service: Service) {
        if self.uses("stop", 30) {
            self.change(Invocation::set(service, Setting::State(State::Stopped), "service stop"));
            self.wait(OUTAGE_MS);
        } else {
            let max_hold_s = self.pick(&[3, 30, 30]);
            let command =
                Invocation::set(service, Setting::State(State::Paused { max_hold_s }), "service pause");
            self.change(command.with(format!("--max-hold={max_hold_s}s")));
            self.wait(1_000..5_000);
        }
        self.insist(Invocation::set(service, Setting::State(State::Running), "service resume"));
    }

    fn drain(&mut self, service: Service, host: Host) {
        let mut command = match self.rng.u8(..3) {
            0 => self.vary(Invocation::new(Action::Other, "maintenance", &[]), &[]),
            _ => self.awaited(Invocation::new(Action::Other, "drain", &[])),
        };
        let waits = command.has("--wait");
        if waits && self.uses("--ignore-lost-balancers", 30) {
            command = command.with("--ignore-lost-balancers");
        }
        self.steps.push(Step::Drain(service, host, command));
        self.wait(1_000..8_000);
        self.steps.push(Step::Up(service, host));
    }

    fn drain_host(&mut self, layout: &Layout) {
        let host = self.rng.u8(1..=layout.hosts);
        let mut drain = self.vary(drain_host(host), &[("--force", 30)]);
        if host == layout.hosts {
            drain = drain.with("--min-unready=1s");
        }
        self.steps.push(Step::DrainHost(host, drain));
        self.wait(1_000..8_000);
        self.steps.push(Step::ResumeHost(host, resume_host(host)));
    }

    /// Draws the drains that depend on what else is serving.
    fn upkeep(&mut self, layout: &Layout) {
        let service = self.pick(&Service::SUPERVISED);
        let hosts = layout.placement(service).hosts;
        if self.uses("survivor", 100) {
            self.steps.push(Step::DrainSurvivor(service));
        }
        if self.uses("guarded drains", 10) {
            self.drain_all_guarded(service, hosts);
        }
        // The first host often has the only node or the only copy of `pay`, so that its drain is refused.
        if hosts > 1 && self.uses("maintenance and hosts drain", 15) {
            let host = self.rng.u8(2..=hosts);
            self.overlap_drains(service, host);
        }
    }

    /// Asks for the drain of every host's copy. `minReady` must keep the last one.
    fn drain_all_guarded(&mut self, service: Service, hosts: Host) {
        self.steps.push(Step::Run(set_min_ready(service, 1)));
        let mut hosts: Vec<Host> = (1..=hosts).collect();
        self.rng.shuffle(&mut hosts);
        for host in &hosts {
            let drain = Invocation::new(Action::Other, "drain", &[]).with("--wait").with("--deadline=2s");
            let drain = self.vary(drain, &[("--force", 15)]);
            self.steps.push(Step::Drain(service, *host, drain));
        }
        self.wait(1_000..3_000);
        self.steps.extend(hosts.into_iter().map(|host| Step::Up(service, host)));
        self.steps.push(Step::Run(set_min_ready(service, 0)));
    }

    /// Begins a maintenance and a drain of its host in either order, and usually ends the drain first.
    fn overlap_drains(&mut self, service: Service, host: Host) {
        let maintenance = Invocation::new(Action::Other, "maintenance", &[]);
        let mut first = [Step::Drain(service, host, maintenance), Step::DrainHost(host, drain_host(host))];
        self.rng.shuffle(&mut first);
        let mut last = [Step::ResumeHost(host, resume_host(host)), Step::Up(service, host)];
        if self.rng.u8(..4) == 0 {
            last.reverse();
        }
        for step in first.into_iter().chain(last) {
            self.steps.push(step);
            self.wait(500..6_000);
        }
    }

    fn route(&mut self, layout: &Layout, service: Service) {
        let set = |access| Invocation::set(service, Setting::Access(access), "service set");
        let choice = self.rng.u8(..4);
        let mut command = match (service, choice) {
            (_, 0 | 1) => return self.change(protect(service)),
            (_, 2) => set(Access::Public).with("--add").with(guarded_route(service)),
            // Without its own route, the path belongs to the public one.
            (Service::Web, _) => publish(layout, set(Access::Public).action).with("--replace"),
            _ => set(Access::NoRoute).with("--route=none"),
        };
        // Otherwise the effect of `--add` would depend on whether this service has its route at that moment.
        if self.rng.bool() || choice == 2 && service != Service::Web {
            command = command.with("--allow-public");
        } else if service == Service::Web {
            // A protected path must stay protected.
            command.action = Action::Other;
        }
        let is_outage = command.action == set(Access::NoRoute).action;
        self.change(command);
        if is_outage {
            self.wait(OUTAGE_MS);
            self.change(protect(service));
        }
    }

    fn backup(&mut self) {
        let verb =
            self.pick(&["backup", "snapshot save", "snapshot save", "snapshot restore", "snapshot restore"]);
        let mut command = Invocation::new(Action::Other, verb, &[]);
        if verb != "snapshot restore" {
            let command = self.vary(command, &[("--force", 50)]);
            return self.steps.push(Step::Save(command));
        }
        command =
            if self.rng.bool() { command.with("--keep") } else { command.with("--replace").with("--yes") };
        let revert = self.pick(&[
            "--revert=versions",
            "--revert=routes",
            "--revert=routes,policies",
            "--revert=shares",
            "--revert=keys",
        ]);
        let only = self.pick(&["--only=routes:web", "--only=settings", "--only=instances"]);
        let command = self.vary(command, &[(revert, 30), (only, 20), ("--skip-tokens", 30)]);
        self.steps.push(Step::Restore(command));
    }
}
