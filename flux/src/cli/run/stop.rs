//! Decides which processes of a copy get the stop signal, so that each gets it once. Does no I/O.
//!
//! A process that handles the signal is trusted to pass it on, as npm, tini and gunicorn do, and many programs abort their
//! shutdown on a second signal. A process without a handler, such as `sh -c`, passes nothing on, so its children get the
//! signal too.

#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};

use nix::unistd::Pid;

use super::processes::{Process, descend, roots};

/// The progress of one stop.
pub(super) struct Stop {
    /// The processes when the stop began, and whether each handled the signal.
    handled: HashMap<Pid, bool>,
    /// The processes that have been sent the signal.
    signalled: HashSet<Pid>,
}

impl Stop {
    /// Begins a stop of `processes`. Returns those to signal now.
    pub fn begin(processes: &[Process], handles: impl Fn(&Process) -> bool) -> (Stop, Vec<Pid>) {
        let handled = processes.iter().map(|process| (process.pid, handles(process))).collect();
        let mut stop = Stop { handled, signalled: HashSet::new() };
        let first = stop.take(descend(processes, roots(processes), handles));
        (stop, first)
    }

    /// Returns the processes to signal because their parent has exited. One that had a handler is left out: it may have
    /// got the signal from its parent, and be shutting down.
    pub fn orphans(&mut self, processes: &[Process], handles: impl Fn(&Process) -> bool) -> Vec<Pid> {
        let is_missed =
            |it: &&Process| self.handled.get(&it.pid) != Some(&true) && !self.signalled.contains(&it.pid);
        let missed = descend(processes, roots(processes).filter(is_missed), handles);
        self.take(missed)
    }

    /// Returns the processes that were trusted to get the signal from their parent, but seem not to have. They still
    /// have their handler, and either their parent has exited or the program `is_listening`.
    pub fn overdue(
        &mut self,
        processes: &[Process],
        handles: impl Fn(&Process) -> bool,
        is_listening: bool,
    ) -> Vec<Pid> {
        let suspects: Vec<_> =
            if is_listening { processes.iter().collect() } else { roots(processes).collect() };
        let is_unchanged = |it: &&Process| self.handled.get(&it.pid) == Some(&handles(it));
        let overdue = suspects.into_iter().filter(is_unchanged).collect();
        self.take(overdue)
    }

    /// Returns those of `processes` that have not been signalled, and counts them as signalled.
    fn take(&mut self, processes: Vec<&Process>) -> Vec<Pid> {
        processes.into_iter().map(|process| process.pid).filter(|pid| self.signalled.insert(*pid)).collect()
    }
}
