//! Decides which processes of a copy get the stop signal, so that each gets it once. Does no I/O.
//!
//! Many programs abort their shutdown on a second signal. A process without a handler, such as `sh -c`, passes nothing on,
//! so its children get the signal too. A launcher with a handler may pass it on, as npm and tini do, or may not, as Bash
//! with an EXIT trap. Its processes are therefore *held* with SIGSTOP at first: a signal then stays pending, where it can
//! be seen. The server, which has the listener, is trusted with its own workers.

#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};

use nix::unistd::Pid;

use crate::system::processes::{Process, descend, roots};

/// The progress of one stop.
pub(crate) struct Stop {
    /// The processes when the stop began, and whether each handled the signal.
    handled: HashMap<Pid, bool>,
    /// The topmost processes that had the listener.
    servers: HashSet<Pid>,
    /// The processes that have got the signal, from here or from their launcher.
    signalled: HashSet<Pid>,
    /// The processes that are held, and have not got the signal.
    held: HashSet<Pid>,
}

impl Stop {
    /// Begins a stop of `processes`. Returns those to signal once [`Stop::held`] are suspended.
    pub fn begin(
        processes: &[Process],
        handles: impl Fn(&Process) -> bool,
        listens: impl Fn(&Process) -> bool,
    ) -> (Stop, Vec<Pid>) {
        let handled = processes.iter().map(|process| (process.pid, handles(process))).collect();
        let upper = descend(processes, roots(processes), &listens);
        let servers = upper.iter().filter(|it| listens(it)).map(|it| it.pid).collect();
        let mut stop = Stop { handled, servers, signalled: HashSet::new(), held: HashSet::new() };
        stop.held = upper.iter().map(|it| it.pid).filter(|pid| stop.handled[pid]).collect();
        let first = descend(processes, roots(processes), |it| stop.handled[&it.pid]);
        let first = stop.take(first);
        (stop, first)
    }

    pub fn held(&self) -> Vec<Pid> {
        self.held.iter().copied().collect()
    }

    /// Returns the held processes that may continue, because their launcher has sent them a signal.
    pub fn passed_on(&mut self, processes: &[Process], has_signal: impl Fn(&Process) -> bool) -> Vec<Pid> {
        let reached = processes.iter().filter(|it| self.held.contains(&it.pid) && has_signal(it)).collect();
        self.take(reached)
    }

    /// Returns the processes to signal because their parent has exited. One that had a handler is left out unless it is
    /// held: it may have got the signal from its parent, and be shutting down.
    pub fn orphans(&mut self, processes: &[Process], handles: impl Fn(&Process) -> bool) -> Vec<Pid> {
        let is_missed = |it: &&Process| {
            self.held.contains(&it.pid)
                || self.handled.get(&it.pid) != Some(&true) && !self.signalled.contains(&it.pid)
        };
        let missed = descend(processes, roots(processes).filter(is_missed), handles);
        self.take(missed)
    }

    /// Ends the hold. Returns the processes to signal because their shell has done nothing about its signal: it runs a trap
    /// only after the command in the foreground has ended.
    pub fn end_hold(
        &mut self,
        processes: &[Process],
        handles: impl Fn(&Process) -> bool,
        is_shell: impl Fn(&Process) -> bool,
    ) -> Vec<Pid> {
        let children = |shell: Pid| processes.iter().filter(move |it| it.parent == shell);
        let is_untouched =
            |it: &Process| self.is_unchanged(it, &handles) && !self.signalled.contains(&it.pid);
        let shells = processes.iter().filter(|it| self.signalled.contains(&it.pid) && is_shell(it));
        let idle = shells.filter(|shell| children(shell.pid).all(is_untouched));
        let missed = descend(processes, idle.flat_map(|shell| children(shell.pid)), &handles);
        self.held.clear();
        self.take(missed)
    }

    /// Returns the processes that seem to have been forgotten: orphans, and a server that still `is_listening`. They have
    /// not been seen to get the signal, and still have their handler.
    pub fn overdue(
        &mut self,
        processes: &[Process],
        handles: impl Fn(&Process) -> bool,
        is_listening: bool,
    ) -> Vec<Pid> {
        let servers = processes.iter().filter(|it| is_listening && self.servers.contains(&it.pid));
        let overdue = roots(processes).chain(servers).filter(|it| self.is_unchanged(it, &handles)).collect();
        self.take(overdue)
    }

    /// Returns whether `process` was there when the stop began, and has not changed its handler since.
    fn is_unchanged(&self, process: &Process, handles: impl Fn(&Process) -> bool) -> bool {
        self.handled.get(&process.pid) == Some(&handles(process))
    }

    /// Returns those of `processes` that have not been signalled, and counts them as signalled.
    fn take(&mut self, processes: Vec<&Process>) -> Vec<Pid> {
        let pids = processes.into_iter().map(|process| process.pid);
        let new: Vec<_> = pids.filter(|pid| self.signalled.insert(*pid)).collect();
        self.held.retain(|pid| !new.contains(pid));
        new
    }
}
