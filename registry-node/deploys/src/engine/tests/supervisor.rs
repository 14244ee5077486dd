//! Hosts that run the supervisor's plan. Their copies and commands take one tick, unless a test says otherwise.

use flux_plan::{self as plan, Action, Failure, Settings, Work};
use flux_records::{
    GENERATION_KEY, PinnedImage,
    supervision::{Profile, SupervisorState},
};

use super::*;

#[derive(Default)]
pub(super) struct Supervisor {
    id: String,
    pub plan: plan::Plan,
    pending: Vec<Action>,
    versions: BTreeMap<u64, String>,
    /// The actions that fail, and those that do not end, as in [`World::events`] without the host.
    pub fails: Vec<&'static str>,
    pub hangs: Vec<&'static str>,
    pub has_new_image: bool,
    pub last_load: Option<plan::Cause>,
    /// The image that its tag stands for, and the pin of its last load.
    pub tag: Option<PinnedImage>,
    pub last_pin: Option<PinnedImage>,
    pub is_silent: bool,
}

pub(super) fn profile() -> Profile {
    Profile { version: "v1".to_owned(), copies: 1, ..Profile::default() }
}

impl World {
    /// Creates a service whose hosts have started.
    pub(super) fn supervised(hosts: &[&'static str], profile: &Profile) -> World {
        let mut world = World::new(&[]);
        hosts.iter().for_each(|name| world.boot(name, profile));
        world.pass(100 * TICK);
        world.events.clear();
        world
    }

    /// Starts a supervisor, in place of the one that the host had.
    pub(super) fn boot(&mut self, name: &'static str, profile: &Profile) {
        let plan = plan::Plan::new(
            Settings { profile: profile.clone(), restarts: true, ..Settings::default() },
            &profile.version,
        );
        self.supervisors
            .insert(name, Supervisor { id: format!("{name}{}", self.seq), plan, ..Supervisor::default() });
    }

    pub(super) fn host(&mut self, name: &str) -> &mut Supervisor {
        self.supervisors.get_mut(name).unwrap()
    }

    /// Makes the copies that the action `start` starts exit, now and from now on.
    pub(super) fn crash(&mut self, name: &str, start: &'static str) {
        let mut host = std::mem::take(self.host(name));
        host.fails.push(start);
        for (id, _) in host.versions.extract_if(.., |_, version| start.ends_with(version.as_str())) {
            host.plan.failed(id, Failure::new("exited with 3"), self.now);
            host.plan.ended(id);
            self.deregister(&format!("{name}-{id}"));
        }
        *self.host(name) = host;
    }

    /// Makes the copy that a host has started last exit.
    pub(super) fn crash_newest(&mut self, name: &str) {
        let now = self.now;
        let host = self.host(name);
        let (id, _) = host.versions.pop_last().unwrap();
        host.plan.failed(id, Failure::new("exited with 3"), now);
        host.plan.ended(id);
        self.deregister(&format!("{name}-{id}"));
    }

    /// Ends a supervisor and its copies.
    pub(super) fn shut_down(&mut self, name: &str, gave_up: bool) {
        let host = self.supervisors.remove(name).unwrap();
        host.versions.keys().for_each(|id| self.deregister(&format!("{name}-{id}")));
        let (assignment, profile) = (self.assignment(&host.id).unwrap(), host.plan.profile().clone());
        let report =
            SupervisorReport::new(&host.id, name, self.seq, &assignment, profile, SupervisorState::default());
        self.hear(&SupervisorReport { leaving: true, gave_up, ..report });
        self.tick();
    }

    pub(super) fn supervise(&mut self) {
        let mut all = std::mem::take(&mut self.supervisors);
        for (name, host) in all.iter_mut().filter(|(_, host)| !host.is_silent) {
            std::mem::take(&mut host.pending).into_iter().for_each(|action| self.perform(name, host, action));
            let assignment = self.assignment(&host.id);
            if let Some(assignment) = &assignment {
                host.plan.assign(assignment);
                host.pending.extend(host.plan.actions(self.now));
            }
            let (acted_on, profile) = (assignment.unwrap_or_default(), host.plan.profile().clone());
            let report = host.plan.report();
            self.hear(&SupervisorReport::new(&host.id, name, self.seq, &acted_on, profile, report));
        }
        self.supervisors = all;
    }

    fn perform(&mut self, name: &str, host: &mut Supervisor, action: Action) {
        if let Action::Work { work: Work::Load(cause), release, .. } = action
            && host.plan.uses(release)
        {
            (host.last_load, host.last_pin) = (Some(cause), host.plan.pinned_image(release).cloned());
            host.plan.set_image(release, host.last_pin.clone().or(host.tag.clone()));
        }
        let (id, event) = match &action {
            Action::Work { release, version, work: Work::BeforeDeploy } => {
                (*release, format!("migrate {version}"))
            }
            Action::Work { release, .. } => return host.plan.finished(*release, !host.has_new_image),
            Action::Start(start) => {
                host.versions.insert(start.id, start.version.clone());
                (start.id, format!("start {}", start.version))
            }
            Action::Stop { id, .. } | Action::Dismiss { id, .. } | Action::Release(id) => {
                (*id, format!("stop {}", host.versions[id]))
            }
            Action::Resume(id) => (*id, format!("keep {}", host.versions[id])),
            Action::AbortCommand => {
                host.fails.append(&mut host.hangs);
                return;
            }
            other => panic!("{other:?}"),
        };
        // A later action for a copy replaces the one that hangs.
        host.pending.retain(|earlier| match earlier {
            Action::Start(plan::Start { id: copy, .. }) | Action::Stop { id: copy, .. } => *copy != id,
            _ => true,
        });
        if host.hangs.contains(&event.as_str()) {
            return host.pending.push(action);
        }
        self.events.push(format!("{name} {event}"));
        let fails = host.fails.contains(&event.as_str());
        if fails {
            host.plan.failed(
                id,
                Failure { output: "KeyError".to_owned(), ..Failure::new("exited with 3") },
                self.now,
            );
        }
        if fails || matches!(action, Action::Stop { .. } | Action::Release(_)) {
            host.versions.remove(&id);
            host.plan.ended(id);
            self.deregister(&format!("{name}-{id}"));
        } else if matches!(action, Action::Work { .. }) {
            host.plan.finished(id, false);
        } else {
            let mut spec = Spec::new(super::id(&format!("{name}-{id}")), web(), format!("http://{name}:80"));
            (spec.version, spec.status) = (host.versions[&id].as_str().into(), self.status);
            let generation =
                if let Action::Start(start) = &action { start.generation } else { 0 }.to_string();
            let supervisor = (!host.plan.profile().fixed).then_some((SUPERVISOR_ID_KEY, host.id.as_str()));
            spec.metadata = supervisor.into_iter().chain([(GENERATION_KEY, &*generation)]).collect();
            if !host.plan.profile().worker {
                self.apply(Command::Register { spec: spec.into(), expected: None });
            }
            host.plan.healthy(id, self.now);
            host.plan.ready(id);
        }
    }
}
