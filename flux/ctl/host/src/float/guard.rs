//! The guard of `flux-float-guard.service`. keepalived knows only whether VRRP arrives, so the guard tells it every second
//! whether this host should have the address. It needs no registry.
//!
//! `checks` asks the balancers, and `rules` decides. The verdict goes to keepalived as a change of its priority.

pub(super) mod checks;
pub(super) mod rules;

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::time::Duration;

use clap::Args;
use flux_records::floating::{GuardStatus, Obstacle, STATUS_FILE};
use flux_session::host::layout::Layout;
use flux_session::{CliError, Session};
use tokio::time::{MissedTickBehavior, interval};

use self::rules::{Judge, Verdict};
use super::settings::{Settings, UNIT};
use super::{interfaces, takeover};
use crate::config::record::Record;
use crate::system::units;

/// keepalived adds the number in this file to its priority.
pub(super) const PRIORITY_FILE: &str = "/run/flux-float-guard/priority";
/// keepalived writes each change of its state to this pipe.
pub(super) const STATES_FIFO: &str = "/run/flux-float-guard/states";
/// Exists while the last of those states is FAULT, for the next start of the guard.
const FAULT_MARKER: &str = "/run/flux-float-guard/fault";
const KEEPALIVED_PID_FILE: &str = "/run/flux-float/vrrp.pid";

const INTERVAL: Duration = Duration::from_secs(1);

/// keepalived is restarted after so many rounds in FAULT without a cause, and then at this many rounds' distance.
const STUCK_ROUNDS: u32 = 4;
const RESTART_ROUNDS: u32 = 30;

#[derive(Debug, Args)]
pub struct Guard {
    /// Only fail if the cluster rejects this host's token.
    #[arg(long)]
    pub(crate) check_token: bool,
}

/// Runs until it is stopped, or until the host needs no guard.
pub(crate) async fn run(session: &Session<'_>, layout: &Layout) -> Result<(), CliError> {
    let failed = |error: io::Error| CliError::Other(format!("cannot use /run/flux-float-guard: {error}"));
    let (mut settings, mut record) = read(layout)?;
    // As a writer too, the guard never sees the end of the pipe.
    let states = File::options().read(true).write(true).custom_flags(nix::libc::O_NONBLOCK).open(STATES_FIFO);
    let mut states = states.map_err(failed)?;
    let mut judge = Judge::new(interfaces::has(settings.address));
    let mut last_verdict = None;
    let mut stuck_rounds = 0;
    let mut rounds = interval(INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        let round = Box::pin(checks::observe(&settings, &record)).await;
        let verdict = judge.decide(&round);
        if last_verdict.replace(verdict) != Some(verdict) {
            replace(PRIORITY_FILE, &format!("{}\n", verdict.priority_change())).map_err(failed)?;
            session.log(verdict.description());
        }

        // A success counts only until the address moves on. The result is read first, because the address may arrive.
        if takeover::last_exit_code() == Some(0) && !interfaces::has(settings.address) {
            takeover::forget_result();
        }
        let is_in_fault = follow_states(&mut states).map_err(failed)?;
        let obstacle = match verdict {
            _ if !is_keepalived_running() => Some(Obstacle::Stopped),
            Verdict::StandsAside(obstacle) => Some(obstacle),
            _ if is_in_fault && verdict != Verdict::Waits => Some(Obstacle::Fault),
            _ => takeover::last_exit_code().is_some_and(|code| code != 0).then_some(Obstacle::TakeoverFailed),
        };
        let status = GuardStatus {
            obstacle,
            is_cut_off: round.is_cut_off,
            network: settings.network.unwrap_or_default(),
            visitors_address: settings.visitors_addresses.get(&record.address).copied(),
            has_takeover: settings.on_takeover.is_some(),
            awaits_takeover: settings.on_takeover.is_some() && takeover::last_exit_code() != Some(0),
        };
        replace(STATUS_FILE, &serde_json::to_string(&status).expect("the fields are plain data"))
            .map_err(failed)?;

        // A keepalived that has started before its source address was there stays in FAULT when the address comes.
        let source = settings.vrrp_address(record.address);
        let is_stuck = obstacle == Some(Obstacle::Fault) && source.is_some_and(interfaces::is_usable);
        stuck_rounds = if is_stuck { (stuck_rounds + 1) % RESTART_ROUNDS } else { 0 };
        if stuck_rounds == STUCK_ROUNDS {
            session.log(
                "restarting keepalived, which stays in the state FAULT although this host has its address",
            );
            let _ = units::systemctl(&["try-restart", "--no-block", UNIT]).await; // a later round repeats it
        }

        match read(layout) {
            Ok(current) => (settings, record) = current,
            Err(error @ CliError::NotFound { .. }) => return Err(error),
            // A command may be changing the host's files.
            Err(_) => {}
        }
    }
}

/// Fails with [`CliError::NotFound`] if the host needs no guard.
fn read(layout: &Layout) -> Result<(Settings, Record), CliError> {
    let Some(settings) = Settings::read(layout)?.filter(|it| it.network.is_some()) else {
        clear_status();
        let what = "this host has no floating address with a guard".to_owned();
        return Err(CliError::NotFound { what, hint: "`registryctl hosts float` sets one up".to_owned() });
    };
    Ok((settings, Record::complete(layout)?))
}

/// Tells the balancer that this host has no guard.
pub(super) fn clear_status() {
    let _ = fs::remove_file(STATUS_FILE); // it may not exist
}

/// Reads lines such as `INSTANCE "flux" BACKUP 250`. Returns whether keepalived's last state is FAULT.
fn follow_states(states: &mut File) -> io::Result<bool> {
    let mut bytes = Vec::new();
    let _ = states.read_to_end(&mut bytes); // an empty pipe gives an error
    let text = String::from_utf8_lossy(&bytes);
    let mut words = text.lines().filter_map(|line| line.split(' ').nth(2));
    match words.rfind(|word| ["FAULT", "BACKUP", "MASTER"].contains(word)) {
        Some("FAULT") => fs::write(FAULT_MARKER, "")?,
        Some(_) if fs::exists(FAULT_MARKER)? => fs::remove_file(FAULT_MARKER)?,
        _ => {}
    }
    fs::exists(FAULT_MARKER)
}

fn is_keepalived_running() -> bool {
    let pid = fs::read_to_string(KEEPALIVED_PID_FILE).ok().and_then(|text| text.trim().parse::<u32>().ok());
    pid.is_some_and(|pid| fs::exists(format!("/proc/{pid}")).unwrap_or(false))
}

/// keepalived would read an empty file as 0, so a file is never written in place.
fn replace(path: &str, text: &str) -> io::Result<()> {
    let temporary = format!("{path}.new");
    fs::write(&temporary, text)?;
    fs::rename(temporary, path)
}
