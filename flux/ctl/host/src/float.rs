//! The floating address: the `hosts float` command, and what other commands do for it.
//!
//! | Module | Job |
//! |---|---|
//! | `setup` | The steps of `hosts float ADDRESS` |
//! | `settings`, `files` | What the host has stored, and the files that follow from that |
//! | `interfaces`, `vrrp` | The host's networks, and the choice of the one for VRRP |
//! | `takeover` | `--on-takeover` |
//! | `guard` | The program that tells keepalived whether this host should have the address |

mod files;
pub(super) mod guard;
mod interfaces;
mod settings;
mod setup;
mod takeover;
pub(super) mod vrrp;

use std::net::IpAddr;

use clap::Args;
use flux_commands::doctor::HostFinding;
use flux_commands::floating;
use flux_session::host::layout::{BALANCER_CONFIG, Layout};
use flux_session::output::line;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use serde_json::json;

pub(super) use self::settings::DIRECTORY;
use self::settings::{GUARD_UNIT, Settings, UNIT};
use super::config::differences::parse;
use super::config::record::{self, Record};
use super::servers::checks;
use super::system::changes::Changes;
use super::system::units;
use crate::remote::On;

pub(super) const HELP: &str = "Examples:
  registryctl hosts float 10.0.0.100 --on all
  registryctl hosts float 203.0.113.7 --on all --on-takeover 'hcloud floating-ip assign shop \"$(hostname)\"'

Run it on all hosts that have a balancer, and point DNS at the address. The hosts need the package keepalived, and must let
VRRP (IP protocol 112) and HTTP pass between them. The address moves when its holder fails, and stays there.
A repetition keeps the flags that it omits, and repairs what does not run.";

/// Exists while keepalived is stopped because of the host's token.
const REJECTED_MARKER: &str = "etc/flux/float/rejected";

#[derive(Debug, Args)]
pub struct Float {
    /// The IP address that visitors use. It must not be any machine's own.
    #[arg(value_parser = record::address, required_unless_present = "remove")]
    address: Option<IpAddr>,
    /// The network interface that gets the address [default: the one whose subnet has it, or else that of the default
    /// route].
    #[arg(long, value_name = "NAME")]
    interface: Option<String>,
    /// A shell command that runs as root whenever this host takes the address, for a cloud that routes it by API. It is
    /// tried five times. An empty value removes an earlier command.
    #[arg(long, value_name = "COMMAND")]
    on_takeover: Option<String>,
    /// Take the address although another machine answers for it.
    #[arg(long)]
    force: bool,
    /// Give up the address, and stop keepalived on this host.
    #[arg(long, conflicts_with_all = ["address", "interface", "on_takeover", "force"])]
    remove: bool,
    #[command(flatten)]
    _on: On,
    /// Whether the command has come through `--on`, which then sees to the network of VRRP.
    #[arg(skip)]
    pub(crate) is_sent: bool,
}

pub(super) async fn run(session: &mut Session<'_>, layout: &Layout, flags: &Float) -> Result<(), CliError> {
    checks::system(layout)?;
    let (record, mut changes) = (Record::complete(layout)?, Changes::new(layout));
    layout.connect(session, &layout.endpoints()?)?;
    changes.lock(session).await?;
    let result = match flags.address {
        Some(address) => {
            let request = setup::Request {
                address,
                interface: flags.interface.as_deref(),
                on_takeover: flags.on_takeover.as_deref(),
                is_forced: flags.force,
                warns_of_network: !flags.is_sent,
            };
            Box::pin(setup::run(session, layout, &mut changes, &record, &request)).await
        }
        None => Box::pin(remove(session, layout, &mut changes)).await.map(|()| None),
    };
    let holder = changes.end(session, result).await?;
    session.print(&match (flags.address, &holder) {
        _ if session.output.json => line(&json!({"address": flags.address, "holder": holder})),
        (None, _) => "this host has no floating address\n".to_owned(),
        (Some(address), None) => format!("keepalived is set up for {address}, but was not started\n"),
        (Some(address), Some(name)) if *name == record.name => format!("this host holds {address}\n"),
        (Some(address), Some(name)) => format!("{name} holds {address}, and this host can take it\n"),
    })
}

pub(super) async fn remove(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
) -> Result<(), CliError> {
    if layout.is_system && layout.has(DIRECTORY) {
        changes.are_kept = true;
        settings::stop_keepalived(session).await?;
        units::control(session, "stop", GUARD_UNIT).await?;
        guard::clear_status();
        takeover::forget_result();
    }
    for name in layout.file_names(DIRECTORY)? {
        changes.remove(&format!("{DIRECTORY}/{name}"))?;
    }
    let _ = std::fs::remove_dir(layout.path(DIRECTORY)); // it may not exist
    files::set_balancer_keys(session, layout, changes, None).await
}

/// Fails if the host has a floating address without a guard, as release 0.1.4 has set them up.
pub(super) fn require_guard(layout: &Layout) -> Result<(), CliError> {
    match Settings::read(layout)? {
        Some(Settings { address, network: None, .. }) => Err(CliError::Refused {
            what: format!("the floating address {address} has no guard, which this release needs"),
            hint: format!("run `registryctl hosts float {address}` on every host that has a balancer"),
        }),
        _ => Ok(()),
    }
}

/// Applies the current `hosts` and the host's `record`, if it has a floating address. The caller holds the lock.
pub(super) async fn update(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    record: &Record,
    hosts: Option<&[wire::Host]>,
) -> Result<(), CliError> {
    let Some(mut settings) = Settings::read(layout)? else { return Ok(()) };
    // New files would make a keepalived without a guard drop the address.
    if let Err(refusal) = require_guard(layout) {
        session.log_error(refusal);
        return Ok(());
    }
    if let Some(hosts) = hosts {
        // Without the reports, the addresses that the peers have reported before still hold.
        let reports = floating::read(&session.client).await.unwrap_or_default().remove(&settings.address);
        settings.follow(record, hosts, &reports.unwrap_or_default());
    }
    if files::write(layout, changes, &settings, record)? && layout.is_system {
        let reloaded = units::systemctl(&["try-reload-or-restart", UNIT]).await;
        reloaded.map_err(|why| CliError::Other(format!("cannot reload {UNIT}: {why}")))?;
    }
    Ok(())
}

/// Stops keepalived on a host that the cluster has removed, because the others are about to stop telling it that they hold the
/// address. Starts it again if the host's token is accepted after all.
pub(super) async fn follow_membership(session: &Session<'_>, layout: &Layout, is_member: bool) {
    if !layout.is_system || !layout.has(DIRECTORY) {
        return;
    }
    // The next run repeats a step that fails.
    if !is_member && units::is_active(UNIT).await {
        session.log("stopping keepalived, because the cluster does not accept this host's token");
        let _ = std::fs::write(layout.path(REJECTED_MARKER), "");
        let _ = units::systemctl(&["stop", UNIT]).await;
    } else if is_member && std::fs::remove_file(layout.path(REJECTED_MARKER)).is_ok() {
        let _ = units::systemctl(&["start", "--no-block", UNIT]).await;
    }
}

/// Fails only if the cluster rejects this host's token. A host that cannot reach the registry, or cannot verify its
/// certificate, may still take the address.
pub(super) async fn check_token(session: &mut Session<'_>, layout: &Layout) -> Result<(), CliError> {
    /// keepalived starts only after this check.
    const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);
    if layout.endpoints().and_then(|endpoints| layout.connect(session, &endpoints)).is_err() {
        return Ok(());
    }
    match tokio::time::timeout(TIMEOUT, Box::pin(session.client.whoami())).await {
        Ok(Err(error)) if error.code() == flux_client::Code::Unauthenticated => {
            let _ = std::fs::write(layout.path(REJECTED_MARKER), ""); // without it, `hosts float` starts keepalived
            Err(CliError::Other(
                "the cluster does not accept this host's token, so keepalived stays off".to_owned(),
            ))
        }
        _ => Ok(()),
    }
}

/// Turns keepalived off on a host that is moving to an address which its peers do not know yet.
pub(super) async fn suspend(session: &Session<'_>, layout: &Layout) -> Result<(), CliError> {
    if let Some(settings) = Settings::read(layout)?.filter(|_| layout.is_system) {
        settings::stop_keepalived(session).await?;
        session.log(&format!(
            "stopped keepalived; afterwards, repeat `registryctl hosts float {}` here",
            settings.address
        ));
    }
    Ok(())
}

/// Returns what `doctor` reports about keepalived on this host. Where a guard runs, the registry has that.
pub(super) async fn examine(layout: &Layout) -> Option<HostFinding> {
    let address = parse(&layout.read(BALANCER_CONFIG).ok()??)["floatingAddress"].as_str()?.to_owned();
    (layout.is_system && !units::is_active(UNIT).await && !units::is_active(GUARD_UNIT).await).then(|| {
        HostFinding::problem(
            format!("keepalived does not run here, so this host cannot take the floating address {address}"),
            format!("run `registryctl hosts float {address}`, or with --remove"),
        )
    })
}
