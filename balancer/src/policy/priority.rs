//! Lowers the scheduling priority of a thread.

/// Gives the calling thread about a tenth of the CPU time of a normal thread that competes with it. On Linux, each thread
/// has its own nice value.
#[allow(unsafe_code)]
pub fn lower() {
    // SAFETY: the call takes no pointers. If it fails, the thread only keeps its priority.
    unsafe { nix::libc::nice(10) };
}
