//! What `reset` and `hosts address` do to each installed service.

use super::Service;
use crate::install::changes::Changes;
use crate::install::layout::{self, Layout, failed};
use crate::install::service_files::user_part;
use crate::install::units;
use crate::{CliError, Session};

/// Returns the names of the services that `install` has set up.
pub(in crate::install) fn installed(layout: &Layout) -> Result<Vec<String>, CliError> {
    let mut names = Vec::new();
    for file in layout.file_names(layout::SERVICES)? {
        if let Some(name) = file.strip_suffix(".env")
            && layout
                .read(&format!("{}/{file}", layout::SERVICES))?
                .is_some_and(|text| user_part(&text).is_some())
        {
            names.push(name.to_owned());
        }
    }
    Ok(names)
}

/// Drains a service and removes its unit, without a call to the registry. Its variables and data stay.
pub(in crate::install) async fn discard(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    name: &str,
) -> Result<(), CliError> {
    let service = Service::new(layout, name)?;
    let own_lines = service.own_lines()?;
    if layout.is_system {
        service.disable(session).await?;
    }
    service.remove_files(session, changes, &own_lines, false)
}

/// Restarts a service, and ends its placements at the `old` addresses. Returns false if it still uses one of them.
pub(in crate::install) async fn renumber(
    session: &Session<'_>,
    layout: &Layout,
    name: &str,
    old: &[String],
) -> Result<bool, CliError> {
    let service = Service::new(layout, name)?;
    if layout.is_system {
        units::control(session, "try-restart", &service.unit).await?;
    }
    if let Some(host) = service.host().await.filter(|host| old.contains(host)) {
        session.log(&format!(
            "warning: {name} still registers at {host}. If its --host or --url says so, repeat `registryctl install`. \
             Otherwise remove that address from this host, and repeat this command"
        ));
        return Ok(false);
    }
    for host in old {
        let answer = Box::pin(session.client.remove_placement(name, host)).await;
        answer.map_err(|error| failed(&format!("cannot end the placement of {name} on {host}"), &error))?;
    }
    Ok(true)
}
