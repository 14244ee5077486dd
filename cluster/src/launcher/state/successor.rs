//! Follows a balancer that has replaced itself with a new process on SIGUSR2.

use super::Process;
use crate::launcher::process::BALANCER_PID_FILE;
use crate::{Kind, Pid};

/// Makes `process.run` the most recent process of a balancer.
pub(super) fn follow(process: &mut Process) {
    let (Kind::Balancer { .. }, Some(run)) = (&process.spec.kind, process.run) else { return };
    // The process that took over in an upgrade removes its pid file when it is stopped.
    let stopped = process.dismissed.filter(|pid| pid.started > run.started);
    process.run = from_pid_file(process).filter(|pid| pid.started >= run.started).or(stopped).or(Some(run));
}

/// A killed balancer leaves its pid file behind, and the pid may be reused. The working directory identifies the process.
fn from_pid_file(process: &Process) -> Option<Pid> {
    let dir = &process.spec.dir;
    let pid: i32 = std::fs::read_to_string(dir.join(BALANCER_PID_FILE)).ok()?.trim().parse().ok()?;
    let is_ours = std::fs::read_link(format!("/proc/{pid}/cwd")).ok()? == dir.canonicalize().ok()?;
    Pid::of(pid).filter(|_| is_ours)
}
