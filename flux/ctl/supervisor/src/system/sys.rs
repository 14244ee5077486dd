//! The calls to the kernel for which there is no safe wrapper.

#![allow(unsafe_code)]

use std::io;
use std::ops::Range;
use std::os::fd::{FromRawFd, OwnedFd, RawFd};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use nix::errno::Errno;
use nix::libc;
use nix::sys::prctl;
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, SigmaskHow, Signal, sigaction};
use nix::unistd::{self, Pid};
use tokio::process::Command;

/// Makes `command` start as under systemd, with no signal blocked or ignored, and makes the kernel kill it when this
/// process dies. It gets a process group of its own, so that Ctrl-C does not reach it, and a session unless it
/// `shares_terminal`. It does not inherit the descriptors in `private`.
pub(crate) fn isolate(command: &mut Command, shares_terminal: bool, private: Range<RawFd>) {
    let (parent, last_signal) = (unistd::getpid(), libc::SIGRTMAX());
    let prepare = move || {
        match shares_terminal {
            true => unistd::setpgid(Pid::from_raw(0), Pid::from_raw(0))?,
            false => _ = unistd::setsid()?,
        }
        for signal in 1..=last_signal {
            // SAFETY: the default action runs no code. The call fails for a signal that cannot be changed.
            unsafe { libc::signal(signal, libc::SIG_DFL) };
        }
        SigSet::empty().thread_set_mask()?;
        for fd in private.clone() {
            // SAFETY: the call touches no memory, and fails for a descriptor that is not open.
            unsafe { libc::fcntl(fd, libc::F_SETFD, libc::FD_CLOEXEC) };
        }
        prctl::set_pdeathsig(Signal::SIGKILL)?;
        if unistd::getppid() == parent { Ok(()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
    };
    // SAFETY: between fork and exec, the closure makes only async-signal-safe system calls and does not allocate.
    unsafe { command.pre_exec(prepare) };
}

/// Returns a child that has exited, and leaves its status to be collected. The wrapper in `nix` fails for a child that a
/// real-time signal has killed.
pub(crate) fn exited_child() -> Option<Pid> {
    // SAFETY: all zeroes are a valid `siginfo_t`. The kernel writes only to that, and sets its process id or leaves it 0.
    let pid = unsafe {
        let mut info: libc::siginfo_t = std::mem::zeroed();
        libc::waitid(libc::P_ALL, 0, &raw mut info, libc::WEXITED | libc::WNOHANG | libc::WNOWAIT);
        info.si_pid()
    };
    (pid > 0).then(|| Pid::from_raw(pid))
}

/// Returns whether this process ignores `signal`, as `nohup` makes it do for SIGHUP.
pub(crate) fn is_ignored(signal: Signal) -> bool {
    // SAFETY: all zeroes are a valid `sigaction`. Without a new action, the call only writes the current one to it.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal as i32, std::ptr::null(), &raw mut action);
        action.sa_sigaction == libc::SIG_IGN
    }
}

/// Collects the status of the child `pid`, if it has exited.
pub(crate) fn try_wait(pid: Pid) -> io::Result<Option<ExitStatus>> {
    let mut status = 0;
    // SAFETY: the kernel writes only to `status`.
    let found = Errno::result(unsafe { libc::waitpid(pid.as_raw(), &raw mut status, libc::WNOHANG) })?;
    Ok((found > 0).then(|| ExitStatus::from_raw(status)))
}

/// Sets whether `fd` stays open across an `exec`.
pub(crate) fn set_inherited(fd: RawFd, is_inherited: bool) -> io::Result<()> {
    let flags = if is_inherited { 0 } else { libc::FD_CLOEXEC };
    // SAFETY: the call touches no memory, and fails for a descriptor that is not open.
    Ok(Errno::result(unsafe { libc::fcntl(fd, libc::F_SETFD, flags) }).map(drop)?)
}

/// Takes a descriptor that has stayed open across an `exec`. Fails for any other, and the second time.
pub(crate) fn inherit(fd: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: the call touches no memory.
    if fd <= libc::STDERR_FILENO || unsafe { libc::fcntl(fd, libc::F_GETFD) } != 0 {
        return Err(Errno::EBADF.into());
    }
    set_inherited(fd, false)?;
    // SAFETY: it is open, and had no owner, because this program opens all its own with FD_CLOEXEC.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Keeps signals pending for the main thread, which must create it, until it is dropped. They stay so across an `exec`.
pub(crate) struct HeldSignals {
    mask: SigSet,
    actions: Vec<(Signal, SigAction)>,
}

impl HeldSignals {
    pub fn new() -> io::Result<HeldSignals> {
        // The kernel gives a signal to any thread that does not block it.
        extern "C" fn pass_to_main_thread(signal: libc::c_int) {
            // SAFETY: the calls touch no memory.
            unsafe { libc::syscall(libc::SYS_tgkill, libc::getpid(), libc::getpid(), signal) };
        }
        let action =
            SigAction::new(SigHandler::Handler(pass_to_main_thread), SaFlags::SA_RESTART, SigSet::empty());
        let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
        let mut held = HeldSignals { mask, actions: Vec::new() };
        for signal in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGHUP] {
            // SAFETY: the handler makes only async-signal-safe system calls.
            held.actions.push((signal, unsafe { sigaction(signal, &action) }?));
        }
        Ok(held)
    }
}

impl Drop for HeldSignals {
    fn drop(&mut self) {
        for (signal, action) in &self.actions {
            // SAFETY: it is the action that was installed before.
            let _ = unsafe { sigaction(*signal, action) };
        }
        let _ = self.mask.thread_set_mask();
    }
}
