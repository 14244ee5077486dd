//! Takes a request for a reload to the plan, and its outcome back to the caller.

use std::time::Duration;

use flux_runtime::systemd;

use super::Supervisor;
use super::actions::Loaded;
use crate::event_loop::control::{Outcome, Reply, Request, next_launch};
use crate::settings::launch::Launch;

/// A waiver applies to a reload that arrives within this time. Its sender may have failed since.
const WAIVER_LIFETIME: Duration = Duration::from_secs(60);

/// The stages of a reload.
pub(super) enum Reload {
    Waiting(Request),
    Running {
        reply: Reply,
        release: u64,
        /// The new flags, until the new copies are ready.
        launch: Option<Box<Launch>>,
        /// The first failure of a new copy, as a sentence.
        failure: Option<String>,
        /// Whether no old copy was serving at that time.
        has_stopped: bool,
        /// A sentence for each copy whose stop has cut requests or work.
        cuts: Vec<String>,
    },
    Ended(Reply, Outcome),
}

impl Supervisor<'_, '_> {
    pub(super) fn accept_reload(&mut self, request: Request) {
        if !self.plan.can_reload() {
            self.context.session.log("the reload waits for the end of the deploy");
        }
        let recent = self.waivers.drain(..).filter(|(_, at)| at.elapsed() < WAIVER_LIFETIME);
        self.plan.set_waivers(recent.map(|(waiver, _)| waiver).collect());
        systemd::reloading();
        self.reload = Some(Reload::Waiting(request));
    }

    /// Begins the reload or sends its outcome if it is time, and returns whether it did.
    pub(super) fn advance_reload(&mut self) -> bool {
        self.reload = match self.reload.take() {
            Some(Reload::Waiting(Request { order, caller, reply, .. })) if self.plan.can_reload() => {
                Some(match next_launch(&self.launch, order, caller) {
                    Ok(next) => self.begin_reload(reply, next),
                    Err(error) => {
                        Reload::Ended(reply, Err(self.log_failure(&self.context.session.log_error(error).1)))
                    }
                })
            }
            Some(Reload::Ended(reply, outcome)) => {
                let (Ok(text) | Err(text)) = &outcome;
                self.readiness.reloaded(text);
                reply.send(outcome);
                None
            }
            other => {
                self.reload = other;
                return false;
            }
        };
        true
    }

    fn begin_reload(&mut self, reply: Reply, next: Launch) -> Reload {
        let mut settings =
            next.flags.settings(&self.remembered.borrow().version, self.plan.profile().installed);
        settings.profile.stop_first |= !next.flags.overlap && self.releases.values().any(Loaded::has_volumes);
        if self.plan.reload_in_place(&settings) {
            self.launch = next;
            self.supervision.set_profile(settings.profile);
            return Reload::Ended(
                reply,
                Ok("the copies keep running, because their version keeps its settings".to_owned()),
            );
        }
        let given = &next.flags.instance.version;
        let is_unrecorded = self.assignment.as_ref().is_some_and(|it| it.version.is_empty());
        let is_new = is_unrecorded && !given.is_empty() && *given != self.launch.flags.instance.version;
        let version = match is_new || settings.profile.fixed {
            true => settings.profile.version.clone(),
            false => self.plan.version().to_owned(),
        };
        if version.is_empty() && next.flags.follow {
            return Reload::Ended(reply, Err(self.log_failure("there is no version to start")));
        }
        let release = self.plan.reload(settings, &version);
        Reload::Running {
            reply,
            release,
            launch: Some(Box::new(next)),
            failure: None,
            has_stopped: false,
            cuts: Vec::new(),
        }
    }

    /// Returns what the release `id` is loaded from.
    pub(super) fn launch_for(&self, id: u64) -> &Launch {
        match &self.reload {
            Some(Reload::Running { release, launch: Some(launch), .. }) if *release == id => launch,
            _ => &self.launch,
        }
    }

    /// Makes the flags of a reload apply to later releases, once its own is the wanted one.
    pub(super) fn adopt_reloaded_flags(&mut self) {
        if let Some(Reload::Running { release, launch, .. }) = &mut self.reload
            && self.plan.wanted() == Some(*release)
            && let Some(launch) = launch.take()
        {
            self.launch = *launch;
            self.supervision.set_profile(self.plan.profile().clone());
        }
    }

    /// Notes why the release `id` has failed, if it is that of the reload.
    pub(super) fn explain_reload(&mut self, id: u64, reason: String) {
        let Some(Reload::Running { release, launch, failure: None, .. }) = &self.reload else { return };
        let text = match launch {
            _ if *release != id => return,
            Some(_) => self.log_failure(&reason),
            None => format!("the replacement failed after it was ready: {reason}"),
        };
        let is_down = launch.is_some() && self.serving_names().is_none() && self.plan.failure().is_none();
        if let Some(Reload::Running { failure, has_stopped, .. }) = &mut self.reload {
            (*failure, *has_stopped) = (Some(text), is_down);
        }
    }

    pub(super) fn note_cut_of_reload(&mut self, text: &str) {
        if let Some(Reload::Running { cuts, .. }) = &mut self.reload {
            cuts.push(text.to_owned());
        }
    }

    pub(super) fn end_reload(&mut self, result: Result<(), String>) {
        let Some(Reload::Running { reply, failure, has_stopped, cuts, .. }) = self.reload.take() else {
            return;
        };
        let cuts: String = cuts.iter().map(|cut| format!("; it {cut}")).collect();
        let outcome = match (failure, result, self.serving_names()) {
            (Some(text), ..) => Err(text + &self.describe_return(has_stopped) + &cuts),
            (None, Err(reason), _) => Err(self.log_failure(&reason)),
            (None, Ok(()), None) => Ok("the first start waits for --before-deploy".to_owned()),
            (None, Ok(()), Some((names, is_one))) => {
                // The directory shows which release a link has led to.
                let release = self.plan.wanted().and_then(|id| self.releases.get(&id)?.release.as_ref());
                let directory = release.and_then(|it| std::fs::canonicalize(it.launch.directory()?).ok());
                let place = directory.map(|it| format!(", started in {}", it.display())).unwrap_or_default();
                let resting = self
                    .wanted_copies()
                    .filter_map(|copy| Some((&copy.identity.as_ref()?.name, copy.resting?.as_str())));
                let resting: String = resting
                    .map(|(name, status)| {
                        format!("; {name} gets no requests, because its status is {status}")
                    })
                    .collect();
                let state = if resting.is_empty() { "serving" } else { "running" };
                Ok(format!("{names} {} {state}{place}{resting}{cuts}", if is_one { "is" } else { "are" }))
            }
        };
        self.reload = Some(Reload::Ended(reply, outcome));
    }

    /// Continues the outcome of a failed reload, if the old copies had stopped for it.
    fn describe_return(&self, has_stopped: bool) -> String {
        match self.plan.failure() {
            Some(why) => format!("; the previous release does not run either: {why}"),
            None if has_stopped && !self.plan.profile().image => {
                "; the old copies had stopped first, and have started again from the program's present files, which may have changed".to_owned()
            }
            None => String::new(),
        }
    }

    pub(super) fn cancel_reload(&mut self) {
        if let Some(Reload::Waiting(Request { reply, .. }) | Reload::Running { reply, .. }) =
            self.reload.take()
        {
            reply.send(Err("the replacement did not end, because the service is stopping".to_owned()));
        }
    }

    /// Logs and returns the outcome of a reload that has failed.
    fn log_failure(&self, reason: &str) -> String {
        let text = match self.serving_names() {
            Some((names, true)) => format!("the replacement failed, and {names} keeps serving: {reason}"),
            Some((names, false)) => format!("the replacement failed, and {names} keep serving: {reason}"),
            None => format!("the replacement failed, so the previous settings apply: {reason}"),
        };
        self.context.session.log(&text);
        text
    }

    /// Returns the names of the healthy wanted copies, and whether there is only one.
    fn serving_names(&self) -> Option<(String, bool)> {
        let names: Vec<_> =
            self.wanted_copies().filter_map(|it| Some(it.identity.as_ref()?.name.as_str())).collect();
        (!names.is_empty()).then(|| (names.join(", "), names.len() == 1))
    }
}
