//! The `describe` command, which prints the `install` command of a service on this host.

use clap::Args;
use flux_session::host::layout::Layout;
use flux_session::output::line;
use flux_session::{CliError, Session};
use serde_json::json;

use super::Service;
use crate::installed::flag_words;
use crate::remote::On;
use crate::remote::description::Description;
use crate::remote::releases::Releases;
use crate::system::unit_syntax::assignments;

pub(crate) const HELP: &str = "Examples:
  registryctl describe >flux.yaml
  registryctl describe web --on all

With a service, hosts that differ get a command each. The values of the variables are never shown.
Applying the printed file, or running the printed command, changes nothing.";

#[derive(Debug, Args)]
pub struct Describe {
    /// Service name.
    pub(crate) service: Option<String>,
    #[command(flatten)]
    _on: On,
}

pub(crate) async fn run(
    session: &mut Session<'_>,
    layout: &Layout,
    flags: &Describe,
) -> Result<(), CliError> {
    let name = flags.service.as_deref().unwrap_or_default();
    let missing = || CliError::NotFound {
        what: format!("the service {name} is not installed on this host"),
        hint: "--on all asks the hosts that have it".to_owned(),
    };
    if !layout.has(flux_session::host::layout::RECORD) {
        return Err(missing());
    }
    let service = Service::new(layout, name)?;
    let definition = Box::pin(service.definition(session)).await?.ok_or_else(missing)?;
    let installed = Box::pin(service.installed(session)).await?.ok_or_else(missing)?;
    // After a rollback, the running version may have other settings than the latest ones.
    let settings = installed.settings_of(
        &service.last_version().or(installed.first_version().map(str::to_owned)).unwrap_or_default(),
    );
    let mut definition = if *settings == installed.latest { definition } else { definition.with(settings) };
    Box::pin(service.show_deployed_version(session, &mut definition)).await?;
    let mut notes = Vec::new();
    if !definition.is_exact {
        notes.push(
            "An earlier release has installed the service, so try this command with --dry-run first."
                .to_owned(),
        );
    }
    if Releases::of_service(layout, service.name)?.is_some() {
        notes.push(
            "The service keeps its deployed version. A new host needs the release, as from --upload DIR."
                .to_owned(),
        );
    }
    let own = Vec::from_iter(assignments(&service.own_lines()?).into_iter().map(|found| found.name));
    if !own.is_empty() {
        notes.push(format!("Set by hand in /{}: {}.", service.env, own.join(", ")));
    }
    let description = Description {
        service: name.to_owned(),
        flags: definition.flags.iter().flat_map(flag_words).collect(),
        command: definition.command,
        variables: settings.variables.keys().cloned().collect(),
        notes,
    };
    session.print(&if session.output.json { line(&json!(description)) } else { description.text(None) })
}
