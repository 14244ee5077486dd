//! Takes a reload, or a task from the registry, through its steps. One job runs at a time.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use flux_records::LostBalancers;
use flux_records::supervision::{SAVE_TIME_MAX, Task, TaskKind, TaskReport, TaskState};

use super::copies::Goal;
use super::{Action, Cause, Comparison, Failure, Plan, Role, Settings, Waiver, Work};

/// How long the ready copies of a reload must keep running before they replace the old ones.
pub const RELOAD_HOLD: Duration = Duration::from_secs(5);

/// How long a failed job waits while its copies save their data, and the wanted release starts again.
const RESTORE_WAIT: Duration = SAVE_TIME_MAX.saturating_add(Duration::from_secs(60));

pub(super) struct Job {
    pub release: u64,
    /// When the current step stops waiting.
    pub deadline: Option<Instant>,
    pub origin: Origin,
    /// What applies once the release is the wanted one.
    settings: Settings,
    comparison: Option<Comparison>,
    /// The current step and those after it.
    steps: VecDeque<Step>,
    /// Whether the supervisor is doing the work of the current step.
    is_working: bool,
    /// Whether it has been told to stop that work.
    is_aborted: bool,
    outcome: (TaskState, String),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Reload,
    FirstStart,
    /// A task of a deploy.
    Deploy,
    /// The candidate of a restart, on a host whose copies cannot overlap.
    Candidate,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Load,
    BeforeDeploy,
    Prepare,
    /// Keep the release for the deploy's candidate.
    Keep,
    /// Run the release on trial until its copies are ready.
    Try,
    /// Keep it on trial for [`RELOAD_HOLD`].
    Hold,
    /// Keep it on trial until the registry promotes or withdraws it.
    AwaitVerdict,
    /// Make it the wanted one.
    Commit,
    /// Wait until the wanted release serves again.
    Restore,
    /// Wait until the copies that have lost have ended.
    Settle,
}

impl Job {
    pub fn is_at(&self, step: Step) -> bool {
        self.steps.front() == Some(&step)
    }

    /// Returns whether it may still fail.
    pub fn is_open(&self) -> bool {
        !matches!(self.steps.front(), Some(Step::Restore | Step::Settle))
    }

    /// Returns whether it has the old copies stop first, and their successors are not ready yet.
    pub fn is_between_copies(&self) -> bool {
        self.settings.profile.stop_first && matches!(self.steps.front(), Some(Step::Try | Step::Restore))
    }

    fn is_on_trial(&self) -> bool {
        matches!(self.steps.front(), Some(Step::Try | Step::Hold | Step::AwaitVerdict))
    }

    fn next_step(&mut self) {
        self.steps.pop_front();
        (self.is_working, self.deadline) = (false, None);
    }

    /// Replaces the remaining steps. It does not interrupt `--before-deploy`.
    pub fn fail(&mut self, detail: &str) {
        self.outcome = (TaskState::Failed, detail.to_owned());
        if self.is_at(Step::BeforeDeploy) && self.is_working {
            return self.steps.truncate(1);
        }
        self.steps = match (self.is_on_trial(), self.settings.profile.stop_first) {
            (true, true) => [Step::Restore, Step::Settle].into(),
            (true, false) => [Step::Settle].into(),
            (false, _) => VecDeque::new(),
        };
        (self.is_working, self.deadline) = (false, None);
    }
}

impl Plan {
    /// Returns whether no job is running, and no deploy that this supervisor takes part in or catches up with.
    pub fn can_reload(&self) -> bool {
        self.assignment.deploy_id == 0 && !self.orders.stops_old && self.job.is_none()
    }

    /// Asks for new copies of `version`, if the plan [can](Plan::can_reload). Returns their release.
    pub fn reload(&mut self, settings: Settings, version: &str) -> u64 {
        let release = self.add_release(version, Cause::Reload);
        let waivers = std::mem::take(&mut self.waivers);
        let allow_status_change = waivers.contains(&Waiver::StatusChange);
        let comparison = Some(Comparison { allow_status_change, ..Comparison::default() });
        let steps = [&[Step::Load], self.replacement_steps(&settings)].concat();
        self.begin(Origin::Reload, release, steps, settings, comparison);
        let is_refusable = !waivers.contains(&Waiver::LostBalancers) && self.old_copy().is_some();
        if let Some(reason) =
            self.orders.lost.as_ref().filter(|_| is_refusable).and_then(LostBalancers::objection)
        {
            self.job.iter_mut().for_each(|job| job.fail(&reason));
        }
        release
    }

    /// Takes `settings` without a replacement if the reload has [`Waiver::OldCopies`], and returns whether it did.
    pub fn reload_in_place(&mut self, settings: &Settings) -> bool {
        let keeps_copies = self.waivers.contains(&Waiver::OldCopies);
        if keeps_copies {
            self.waivers.clear();
            self.settings = settings.clone();
        }
        keeps_copies
    }

    /// Sets what the next reload tolerates.
    pub fn set_waivers(&mut self, waivers: Vec<Waiver>) {
        self.waivers = waivers;
    }

    fn replacement_steps(&self, settings: &Settings) -> &'static [Step] {
        match (self.is_delayed(), settings.profile.stop_first) {
            (true, _) => &[Step::Commit],
            (false, true) => &[Step::Prepare, Step::Try, Step::Hold, Step::Commit, Step::Settle],
            (false, false) => &[Step::Try, Step::Hold, Step::Commit, Step::Settle],
        }
    }

    fn begin_task(&mut self, Task { id, kind, version }: Task) {
        let is_own = version.is_empty() || self.profile().fixed;
        let version = if is_own { self.version().to_owned() } else { version };
        let origin = if self.assignment.deploy_id == 0 { Origin::FirstStart } else { Origin::Deploy };
        let fits_first_start =
            kind == TaskKind::BeforeDeploy && self.is_delayed() && version == self.version();
        let obstacles = [
            (is_own && self.wanted.is_none(), "there is no version to start"),
            (origin == Origin::FirstStart && !fits_first_start, "its deploy has ended"),
        ];
        let obstacle = obstacles.into_iter().find_map(|(applies, text)| applies.then_some(text));
        let state = if obstacle.is_some() { TaskState::Failed } else { TaskState::Running };
        self.task = Some(TaskReport { id, state, detail: obstacle.unwrap_or_default().to_owned() });
        self.task_retry_at = None;
        if obstacle.is_some() {
            return;
        }
        let mut steps = vec![Step::Load];
        steps.extend_from_slice(match kind {
            TaskKind::BeforeDeploy if origin == Origin::FirstStart => &[Step::BeforeDeploy, Step::Commit],
            TaskKind::BeforeDeploy => &[Step::BeforeDeploy, Step::Keep],
            TaskKind::Prepare => &[Step::Prepare, Step::Keep],
            // The SDK passes on none of the kinds that only stored rows have.
            TaskKind::Load | TaskKind::Restart | TaskKind::Refresh | TaskKind::RefreshFirst => &[Step::Keep],
        });
        let release = if origin == Origin::FirstStart {
            self.add_release(&version, Cause::Start)
        } else {
            self.release_for_deploy(&version)
        };
        self.begin(origin, release, steps, self.settings.clone(), self.comparison());
    }

    pub(super) fn begin(
        &mut self,
        origin: Origin,
        release: u64,
        steps: Vec<Step>,
        settings: Settings,
        comparison: Option<Comparison>,
    ) {
        self.job = Some(Job {
            release,
            deadline: None,
            origin,
            settings,
            comparison,
            steps: steps.into(),
            is_working: false,
            is_aborted: false,
            outcome: (TaskState::Done, String::new()),
        });
    }

    /// Begins a job, ends a step or ends the job, and returns whether it did.
    pub(super) fn advance_job(&mut self, now: Instant) -> bool {
        let Some(mut job) = self.job.take() else {
            // Clearing a failure asks for the first start's task. The registry has seen it once it has withdrawn the last.
            let is_idle = self.orders.task.is_none() && self.assignment.deploy_id == 0;
            if is_idle && self.is_delayed() && self.task_retry_at.is_none_or(|at| at <= now) {
                self.task.take_if(|task| task.state == TaskState::Failed);
            }
            let last = self.task.as_ref().map(|task| task.id);
            let Some(task) = self.orders.task.clone().filter(|it| Some(it.id) != last) else { return false };
            self.begin_task(task);
            return true;
        };
        let Some(&step) = job.steps.front() else {
            match (job.origin, job.outcome, &mut self.task) {
                (Origin::Reload, (TaskState::Failed, why), _) => {
                    self.actions.push(Action::Reloaded(Err(why)))
                }
                (Origin::Reload, ..) => self.actions.push(Action::Reloaded(Ok(()))),
                (Origin::Candidate, ..) | (_, _, None) => {}
                (_, outcome, Some(task)) => (task.state, task.detail) = outcome,
            }
            return true;
        };
        let is_over = self.take_step(&mut job, step, now);
        if is_over {
            job.next_step();
        }
        self.job = Some(job);
        is_over
    }

    /// Returns whether `step` is over.
    fn take_step(&mut self, job: &mut Job, step: Step, now: Instant) -> bool {
        let release = job.release;
        match step {
            Step::Load => return self.load(release),
            Step::BeforeDeploy | Step::Prepare => {
                if !std::mem::replace(&mut job.is_working, true) {
                    let version = self.releases[&release].version.clone();
                    let is_prepare = step == Step::Prepare;
                    let work =
                        if is_prepare { Work::Prepare(job.comparison.clone()) } else { Work::BeforeDeploy };
                    self.actions.push(Action::Work { release, version, work });
                }
                let is_aborted = self.task.as_ref().is_some_and(|task| task.id == self.orders.aborted_task);
                if step == Step::BeforeDeploy && is_aborted && !std::mem::replace(&mut job.is_aborted, true) {
                    self.actions.push(Action::AbortCommand);
                }
                return false;
            }
            Step::Keep => {
                self.prepared = Some(release);
                if self.orders.next.as_ref().is_some_and(|it| it.generation > 0)
                    && self.has_serving_image(release)
                {
                    job.outcome.0 = TaskState::Unchanged;
                }
            }
            Step::Try => return self.is_ready(release, &job.settings.profile),
            Step::Hold => return now >= *job.deadline.get_or_insert(now + RELOAD_HOLD),
            Step::AwaitVerdict => return false,
            Step::Commit if job.origin == Origin::FirstStart && !self.is_delayed() => {}
            Step::Commit => {
                self.settings = job.settings.clone();
                self.supersede_others(release);
                self.want(release);
            }
            Step::Restore => {
                let is_late = now >= *job.deadline.get_or_insert(now + RESTORE_WAIT);
                return is_late || self.wanted.is_none() || self.serving().or(self.failure()).is_some();
            }
            Step::Settle => {
                let mut ending = self.copies.iter().filter(|it| !it.is_live() && !it.is_spared());
                return ending.all(|it| Some(it.release) == self.wanted);
            }
        }
        true
    }

    pub(super) fn replacement_goal(&self) -> Option<Goal> {
        let job = self.job.as_ref()?;
        let is_tried = job.is_on_trial() || job.is_at(Step::Commit) && job.steps.contains(&Step::Settle);
        is_tried.then(|| Goal {
            release: job.release,
            copies: job.settings.profile.copies,
            role: if job.origin == Origin::Reload { Role::Reload } else { Role::Replacement },
            comparison: job.comparison.clone(),
            stops_first: job.settings.profile.stop_first,
        })
    }

    pub(super) fn finish_work(&mut self, release: u64) {
        if let Some(job) = self.job.as_mut().filter(|job| job.release == release && job.is_working) {
            job.next_step();
        }
    }

    /// Ends the job if `release` is its own.
    pub(super) fn fail_job(&mut self, release: u64, failure: Failure, now: Instant) {
        let Some(job) = self.job.as_mut().filter(|job| job.release == release && job.is_open()) else {
            return;
        };
        job.is_working = false;
        job.fail(&failure.detail);
        let origin = job.origin;
        match origin {
            Origin::Reload | Origin::Candidate => {}
            // Another host has run the command meanwhile.
            Origin::FirstStart if !self.is_delayed() => {}
            Origin::Deploy => self.output = failure.output,
            Origin::FirstStart => self.task_retry_at = Some(self.set_back(release, 0, failure, now)),
        }
    }

    /// Ends the task of a deploy that is over.
    pub(super) fn abandon_task(&mut self) {
        let is_open = |job: &&mut Job| job.steps.contains(&Step::Keep);
        if let Some(job) = self.job.as_mut().filter(|job| job.origin == Origin::Deploy).filter(is_open) {
            job.fail("its deploy has ended");
        }
    }

    pub(super) fn abandon_replacement(&mut self, reason: &str) {
        match &mut self.job {
            Some(job) if job.origin == Origin::FirstStart => job.steps.retain(|step| *step != Step::Commit),
            Some(job) if job.steps.contains(&Step::Commit) => job.fail(reason),
            _ => {}
        }
    }

    /// Returns whether a job is about to replace the wanted copies.
    pub(super) fn is_replacing(&self) -> bool {
        self.job.as_ref().is_some_and(|job| job.steps.contains(&Step::Try))
    }

    /// Returns whether the ready copies of a job are about to replace the wanted ones.
    pub(super) fn is_holding(&self) -> bool {
        self.job.as_ref().is_some_and(|job| job.is_at(Step::Hold))
    }

    pub(super) fn is_reloading(&self) -> bool {
        self.job.as_ref().is_some_and(|job| job.origin == Origin::Reload)
    }

    /// Returns whether a candidate must wait for a job.
    pub(super) fn is_busy(&self) -> bool {
        self.job.as_ref().is_some_and(|job| !job.is_at(Step::Settle))
    }
}
