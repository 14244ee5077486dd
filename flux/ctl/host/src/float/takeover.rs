//! `--on-takeover`: the script that keepalived starts, and the result of its last run.

use std::fs::{self, File};
use std::net::IpAddr;
use std::process::Stdio;

use flux_session::host::layout::Layout;
use flux_session::{CliError, Session};
use tokio::process::Command;

use super::settings::HEADER;

pub(super) const SCRIPT: &str = "etc/flux/float/takeover";

/// Has the exit code of the command's last attempt.
const RESULT_FILE: &str = "/run/flux-float-guard/takeover";

/// An attempt after the address has moved on would take it from its new holder. A run ends within 315 s. If it has
/// failed, it leaves a process that starts the next run, from the script as it is by then.
pub(super) fn script(address: IpAddr, command: &str) -> String {
    let command = command.replace('\'', r"'\''");
    format!(
        r#"#!/bin/sh
{HEADER}
export FLOATING_ADDRESS={address} HOME=/root
exec 9<"$0" && flock --timeout 5 9 || exit 0
[ "$1" != retry ] || [ "$(cat {RESULT_FILE})" != 0 ] || exit 0
for attempt in 1 2 3 4 5; do
    [ -n "$(ip -o address show to {address})" ] || exit 0
    systemd-cat -t flux-takeover timeout 60 sh -c '{command}' 9<&-
    code=$?
    echo $code >{RESULT_FILE}.new && mv {RESULT_FILE}.new {RESULT_FILE}
    [ $code != 0 ] || exit 0
    echo "attempt $attempt of --on-takeover has failed with exit code $code" | systemd-cat -t flux-takeover -p err
    [ $attempt = 5 ] || sleep $attempt
done
(sleep 20 && exec "$0" retry) 9<&- >/dev/null 2>&1 &
exit 1
"#
    )
}

/// Returns `None` if the command has not run on this host since its boot or since [`forget_result`].
pub(super) fn last_exit_code() -> Option<u8> {
    fs::read_to_string(RESULT_FILE).ok()?.trim().parse().ok()
}

pub(super) fn forget_result() {
    let _ = fs::remove_file(RESULT_FILE); // it may not exist
}

/// Makes sure that the command has succeeded on this holder. keepalived runs it only when the address arrives.
pub(super) async fn complete(session: &Session<'_>, layout: &Layout) -> Result<(), CliError> {
    let path = layout.path(SCRIPT);
    let failed = |error| CliError::Other(format!("cannot run {}: {error}", layout.shown(SCRIPT)));
    session.console.progress("waiting for --on-takeover");
    // The script holds this lock while keepalived runs it.
    let script = File::open(&path).map_err(failed)?;
    let unlocked = tokio::task::spawn_blocking(move || script.lock()).await;
    unlocked.unwrap_or_else(|error| Err(error.into())).map_err(failed)?;
    if last_exit_code() != Some(0) {
        let mut command = Command::new(&path);
        command.stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true);
        command.status().await.map_err(failed)?;
    }
    match last_exit_code() {
        Some(0) => Ok(()),
        code => Err(CliError::Other(format!(
            "--on-takeover has {}; `journalctl -t flux-takeover` shows its output",
            code.map_or("not ended".to_owned(), |code| format!("failed with exit code {code}"))
        ))),
    }
}
