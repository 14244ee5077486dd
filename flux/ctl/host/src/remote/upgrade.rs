//! `upgrade --on`, which takes all hosts through one stage before it begins the next.

use clap::ValueEnum;
use flux_session::output::{line, table};
use flux_session::registry::host_list::has_role;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::package::{self, Package};
use super::protocol::{Request, Sent};
use super::ssh::{self, Connection, Scope};

/// The stages of an upgrade, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Stage {
    Checks,
    Nodes,
    Balancers,
    Supervisors,
}

/// What `upgrade` prints on one host.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub units: Vec<UnitOutcome>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct UnitOutcome {
    pub unit: String,
    pub state: String,
}

impl Outcome {
    pub fn text(&self, is_json: bool) -> String {
        if is_json {
            return line(&json!(self));
        }
        let rows = self.units.iter().map(|row| vec![row.unit.clone(), row.state.clone()]);
        table(&["UNIT", "STATE"], rows.collect())
    }
}

/// Runs `upgrade` with its `words` on the `hosts`. `finish` gets the output of each host that is done.
pub(super) async fn run(
    session: &mut Session<'_>,
    hosts: &[wire::Host],
    words: &[String],
    package: Option<Package<'_>>,
    finish: fn(&mut Session<'_>, &str, &str) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let connections = match &package {
        Some(package) => Box::pin(package.send_to_all(session, hosts)).await?,
        None => Box::pin(ssh::connect_all(session, hosts, Scope::Everything)).await?,
    };
    for (host, mut connection) in hosts.iter().zip(connections) {
        if package.is_some() {
            connection = Box::pin(package::install(session, &mut connection, host)).await?;
        }
        run_stage(session, connection, words, Stage::Checks).await?;
    }
    let mut outcomes = vec![Outcome::default(); hosts.len()];
    for stage in [Stage::Nodes, Stage::Balancers, Stage::Supervisors] {
        for (host, outcome) in hosts.iter().zip(&mut outcomes) {
            if stage == Stage::Nodes && !has_role(host, "node") {
                continue;
            }
            let connection = ssh::reconnect(session, host).await?;
            outcome.units.extend(run_stage(session, connection, words, stage).await?.units);
            if stage == Stage::Supervisors {
                finish(session, &host.name, &outcome.text(session.output.json))?;
            }
        }
    }
    Ok(())
}

async fn run_stage(
    session: &Session<'_>,
    mut connection: Connection,
    words: &[String],
    stage: Stage,
) -> Result<Outcome, CliError> {
    let name = stage.to_possible_value().expect("no stage is skipped").get_name().to_owned();
    let words = [words, &[format!("--stage={name}")]].concat();
    let request = Request::Run { words, is_json: true, sent: Sent::default() };
    let output: String = connection.ask(session, &request).await.inspect_err(|_| {
        session.log(&format!("the upgrade has stopped at the {name}; a repetition skips what is done"));
    })?;
    connection.close(session).await;
    let outcome = serde_json::from_str(&output);
    outcome.map_err(|error| CliError::Other(format!("a host has sent an invalid result: {error}")))
}
