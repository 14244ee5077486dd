//! Resumes a paused process when its lifeline closes. This is the only `unsafe` code in the crate.
//!
//! # Why not process groups
//! The kernel resumes the stopped members of a process group when the group becomes orphaned (setpgid(2)), but that
//! requires the death of a parent. A process that was started by a program other than its owner lost its parent long
//! before.
#![expect(unsafe_code, reason = "these fcntl commands have no safe wrapper")]

use std::{ffi::c_int, fs::File, io, os::fd::AsRawFd as _};

use nix::{
    errno::Errno,
    fcntl::{FcntlArg, OFlag, fcntl},
    libc,
};

/// Selects the signal for I/O events (fcntl(2), asm-generic/fcntl.h). `libc` does not define it.
const F_SETSIG: c_int = 10;

/// Makes the kernel send SIGCONT to `pid` when the last writer closes the FIFO that `reader` reads.
pub(super) fn resume_on_close(reader: &File, pid: i32) -> io::Result<()> {
    for (setting, value) in [(libc::F_SETOWN, pid), (F_SETSIG, libc::SIGCONT)] {
        // SAFETY: the descriptor is open for the whole call, and both settings take a plain number.
        Errno::result(unsafe { libc::fcntl(reader.as_raw_fd(), setting, value) })?;
    }
    fcntl(reader, FcntlArg::F_SETFL(OFlag::O_ASYNC))?;
    Ok(())
}
