//! The `hosts firewall` command.

use std::collections::BTreeSet;

use clap::Args;
use flux_session::host::layout::Layout;
use flux_session::output::{line, table};
use flux_session::{CliError, Session};
use flux_supervisor::firewall::{self, Request};
use ipnet::IpNet;
use serde_json::json;

use super::state::{self, Cluster, SETTINGS, Status};
use crate::config::record::Record;
use crate::remote;
use crate::servers::checks;
use crate::system::changes::Changes;
use crate::system::units;

pub(crate) const HELP: &str = "Examples:
  registryctl hosts firewall --on all
  registryctl hosts firewall --allow 203.0.113.0/24,2001:db8::7 --on all

The cluster's hosts and all private addresses are always admitted.";

#[derive(Debug, Args)]
pub struct Firewall {
    /// Admit these addresses or networks too, separated by commas.
    #[arg(long, value_name = "CIDR", value_delimiter = ',', value_parser = flux_input::network::parse)]
    allow: Vec<IpNet>,
    /// Stop admitting these entries of --allow. Their open connections continue.
    #[arg(long, value_name = "CIDR", value_delimiter = ',', value_parser = flux_input::network::parse)]
    remove: Vec<IpNet>,
    /// Keep the table current, as flux-firewall.service.
    #[arg(long, hide = true, exclusive = true)]
    pub(crate) serve: bool,
    #[command(flatten)]
    _on: remote::On,
}

pub(crate) async fn run(
    session: &mut Session<'_>,
    layout: &Layout,
    flags: &Firewall,
) -> Result<(), CliError> {
    checks::system(layout)?;
    Record::complete(layout)?;
    if !flags.allow.is_empty() || !flags.remove.is_empty() {
        let mut changes = Changes::new(layout);
        changes.lock(session).await?;
        let result = change(layout, &mut changes, flags).await;
        changes.end(session, result).await?;
    }
    let (status, cluster): (Status, Cluster) =
        (state::load(layout, state::STATUS), state::load(layout, state::CLUSTER));
    let failure = match layout.is_system && units::is_active(super::UNIT).await {
        true => status.failure,
        false => Some(format!("{} does not run", super::UNIT)),
    };
    let ports =
        if failure.is_none() { status.ports.closed(&cluster.internal_services) } else { BTreeSet::new() };
    let allowed = Vec::from_iter(state::allowed(layout)?.iter().map(IpNet::to_string));
    if session.output.json {
        return session.print(&line(&json!({"closed_ports": ports, "allow": allowed, "failure": failure})));
    }
    failure.iter().for_each(|why| session.log(&format!("no port is closed, because {why}")));
    let ports = Vec::from_iter(ports.iter().map(u16::to_string));
    session.print(&table(&["CLOSED PORTS", "ALSO ADMITTED"], vec![vec![ports.join(","), allowed.join(",")]]))
}

async fn change(layout: &Layout, changes: &mut Changes<'_>, flags: &Firewall) -> Result<(), CliError> {
    let mut allowed = state::allowed(layout)?;
    allowed.retain(|network| !flags.remove.contains(network));
    allowed.extend(&flags.allow);
    for removed in &flags.remove {
        if let Some(other) = allowed.iter().find(|other| other.contains(removed) || removed.contains(*other))
        {
            return Err(CliError::Refused {
                what: format!("{removed} would stay admitted, wholly or in part, through {other}"),
                hint: format!("add --remove {other}, and give --allow the networks that should stay"),
            });
        }
    }
    changes.write(
        SETTINGS,
        &String::from_iter(allowed.iter().map(|network| format!("{network}\n"))),
        0o644,
        None,
    )?;
    if layout.is_system {
        firewall::call(&Request::default()).await?;
    }
    Ok(())
}
