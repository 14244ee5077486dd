//! What the process has received from `exec`: open descriptors and the path of its program.
#![expect(unsafe_code, reason = "inherited descriptors and the auxiliary vector have no safe interface")]

use std::ffi::{CStr, OsStr, c_char};
use std::io;
use std::os::fd::{FromRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use nix::libc;

/// Takes ownership of the inherited descriptor `fd`, and keeps later children from inheriting it. Fails if it is not
/// open, is a standard stream, or belongs to other code.
pub fn take(fd: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: both commands only concern the descriptor's flags, and fail if it is not open.
    let is_inherited = fd > libc::STDERR_FILENO
        && unsafe {
            libc::fcntl(fd, libc::F_GETFD) == 0 && libc::fcntl(fd, libc::F_SETFD, libc::FD_CLOEXEC) == 0
        };
    if !is_inherited {
        return Err(io::Error::other(format!("descriptor {fd} was not inherited")));
    }
    // SAFETY: the descriptor is open. It has no other owner, because everything that this process opens or takes has
    // FD_CLOEXEC set.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Returns the path that the process was started from. Unlike `current_exe`, it keeps symbolic links and still names the
/// program after the file has been replaced.
pub fn program() -> PathBuf {
    // SAFETY: the call has no preconditions.
    let path = unsafe { libc::getauxval(libc::AT_EXECFN) } as *const c_char;
    if path.is_null() {
        return std::env::args_os().next().unwrap_or_default().into();
    }
    // SAFETY: the kernel puts this NUL-terminated string on the initial stack, where it stays until the process exits.
    let path = unsafe { CStr::from_ptr(path) }.to_bytes();
    // A name without a slash would be looked up in PATH.
    Path::new(if path.contains(&b'/') { "" } else { "." }).join(OsStr::from_bytes(path))
}
