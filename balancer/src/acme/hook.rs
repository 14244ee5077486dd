//! Runs `acme.dnsHook`, which publishes and removes the TXT record of a DNS challenge.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::{AccessFlags, Pid, access};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;

/// The time limit of one run, which includes the wait until the name servers have the record.
const TIMEOUT: Duration = Duration::from_mins(5);

/// How long to wait for the rest of the error output after the program has exited.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(200);

/// How much of the end of the error output is shown.
const OUTPUT_BYTES_MAX: usize = 200;

/// Fails if `program` cannot be run.
pub fn check(program: &str) -> Result<(), String> {
    let is_executable = |path: &Path| path.is_file() && access(path, AccessFlags::X_OK).is_ok();
    let search_path = std::env::var_os("PATH").unwrap_or_default();
    let is_found = match program.contains('/') {
        true => is_executable(Path::new(program)),
        false => std::env::split_paths(&search_path).any(|directory| is_executable(&directory.join(program))),
    };
    is_found.then_some(()).ok_or_else(|| {
        format!("acme.dnsHook: {program:?} is not an executable file; give its path, or a list of it and its arguments")
    })
}

/// Runs `command` with the further arguments `action`, the record's name for `name`, and `value`.
pub async fn run(command: &[String], action: &str, name: &str, value: &str) -> Result<(), String> {
    let record = format!("_acme-challenge.{}.", name.trim_start_matches("*."));
    let failure = |why: String| format!("acme.dnsHook failed to {action} {record}: {why}");
    let mut child = Command::new(&command[0])
        .args(&command[1..])
        .args([action, &record, value])
        .env_remove("REGISTRY_TOKEN")
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()
        .map_err(|error| failure(format!("cannot start {}: {error}", command[0])))?;
    let mut group = KillOnDrop(child.id().map(|id| Pid::from_raw(id.cast_signed())));
    let (stderr, mut output) = (child.stderr.take().expect("it is piped"), Vec::new());
    let status = {
        let mut reading = Box::pin(read_end(stderr, &mut output));
        let exit = async {
            tokio::select! {
                () = &mut reading => child.wait().await,
                status = child.wait() => {
                    let _ = tokio::time::timeout(OUTPUT_TIMEOUT, &mut reading).await;
                    status
                }
            }
        };
        tokio::time::timeout(TIMEOUT, exit).await
    };
    let status = status.map_err(|_| failure(format!("it did not end within {TIMEOUT:?}")))?;
    group.0 = None;
    match status.map_err(|error| failure(error.to_string()))? {
        status if status.success() => Ok(()),
        status => Err(failure(format!("{status}: {}", String::from_utf8_lossy(&output).trim()))),
    }
}

/// Reads `stream` and keeps its last bytes in `end`.
async fn read_end(mut stream: impl AsyncRead + Unpin, end: &mut Vec<u8>) {
    let mut buffer = [0; 1024];
    while let Ok(count @ 1..) = stream.read(&mut buffer).await {
        end.extend_from_slice(&buffer[..count]);
        end.drain(..end.len().saturating_sub(OUTPUT_BYTES_MAX));
    }
}

/// Ends a hook that is abandoned, together with its children.
struct KillOnDrop(Option<Pid>);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            let _ = killpg(group, Signal::SIGKILL);
        }
    }
}
