//! The controlling terminal, which `registryctl` shares with the program.
//!
//! `registryctl` stays in the foreground, so that Ctrl-C starts a drain and does not reach the program. The kernel stops
//! a program in the background that reads the terminal or changes its settings. It then gets the foreground for a moment.
//! A read that has begun continues in the background.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::time::Duration;

use flux_session::Session;
use nix::libc;
use nix::sys::signal::{SigSet, Signal, killpg};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::{Pid, getpgrp, tcgetpgrp, tcsetpgrp};
use tokio::time::sleep;

use crate::process::family::Family;

/// How long the program keeps the foreground, and the pause between two looks at it.
const LOAN: Duration = Duration::from_millis(100);

/// Opens the controlling terminal. Returns `None` if there is none, or if it has been closed.
fn open() -> Option<File> {
    File::options().read(true).custom_flags(libc::O_NONBLOCK).open("/dev/tty").ok()
}

/// Returns whether this process has a controlling terminal that has not been closed.
pub(crate) fn is_present() -> bool {
    open().is_some()
}

/// Returns whether this process is in the foreground of its terminal.
pub(crate) fn is_foreground() -> bool {
    open().is_some_and(|terminal| tcgetpgrp(terminal) == Ok(getpgrp()))
}

/// Lets each copy that the kernel has stopped for using the terminal continue. Returns if there is no terminal.
pub(crate) async fn lend_on_demand(session: &Session<'_>, family: &Family) {
    let Some(terminal) = open().filter(|_| family.owns_process()) else { return };
    // Taking the foreground back, or writing meanwhile, must not stop this process.
    let _ = SigSet::from(Signal::SIGTTOU).thread_block();
    loop {
        sleep(LOAN).await;
        for main in family.mains().into_iter().filter(|main| wants_terminal(*main)) {
            match tcgetpgrp(&terminal) {
                Ok(group) if group == getpgrp() => {
                    let _loan = Loan::new(&terminal, main);
                    sleep(LOAN).await;
                }
                Ok(_) => session
                    .console
                    .progress("the program waits for the terminal; bring this job to the foreground"),
                // The terminal has been closed, so the program's call now fails.
                Err(_) => _ = killpg(main, Signal::SIGCONT),
            }
        }
    }
}

/// Returns whether `main` is stopped. The kernel stops its whole group, whichever process used the terminal.
fn wants_terminal(main: Pid) -> bool {
    let status = waitid(Id::Pid(main), WaitPidFlag::WSTOPPED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT);
    matches!(status, Ok(WaitStatus::Stopped(_, Signal::SIGTTIN | Signal::SIGTTOU | Signal::SIGTSTP)))
}

/// Keeps a process group in the foreground until it is dropped.
struct Loan<'a>(&'a File);

impl Loan<'_> {
    fn new(terminal: &File, group: Pid) -> Loan<'_> {
        let _ = tcsetpgrp(terminal, group);
        let _ = killpg(group, Signal::SIGCONT);
        Loan(terminal)
    }
}

impl Drop for Loan<'_> {
    fn drop(&mut self) {
        let _ = tcsetpgrp(self.0, getpgrp());
    }
}
