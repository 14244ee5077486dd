//! What `doctor` reports about the services of this host.

use flux_commands::doctor::HostFinding;
use flux_session::host::layout::Layout;
use flux_supervisor::missing;

use super::Service;
use super::volumes::CONFLICT_REMEDY;
use crate::config::service_files::installed;

/// Returns nothing for a user who cannot read the services' files.
pub(crate) async fn examine(layout: &Layout) -> Vec<HostFinding> {
    let mut found = Vec::new();
    for name in installed(layout).unwrap_or_default() {
        let Ok(service) = Service::new(layout, &name) else { continue };
        let Some(run) = service.flags() else { continue };
        found.extend(
            service.volume_conflict(&run).map(|it| HostFinding::warning(it, CONFLICT_REMEDY.to_owned())),
        );
        let remedy = format!("repeat `registryctl install {name}`, or undo the edit");
        found.extend(
            service.edited_originals().into_iter().map(|it| HostFinding::warning(it, remedy.clone())),
        );
        if layout.has(&service.trial_variables()) {
            found.push(HostFinding::warning(
                format!("the edited variables of {name} have not served, so this host uses the earlier ones"),
                format!("correct {}, and run `registryctl restart {name}`", layout.shown(&service.variables)),
            ));
        }
        if !layout.is_system {
            continue;
        }
        if run.image.is_some()
            && let Err(error) = Box::pin(service.require_fitting_engine(&run)).await
        {
            let (_, what, remedy) = error.explain(&[]);
            found.push(HostFinding::problem(format!("{name}: {what}"), remedy));
        }
        if run.image.is_some()
            && run.expects_data()
            && let Ok(containers) = Box::pin(service.containers(&run)).await
            && let Ok(false) = containers.can_keep_data().await
        {
            found.push(HostFinding::warning(
                format!("the container of {name} has no volume, so a reboot deletes what it has stored, and deploys are refused"),
                format!("export its data, and repeat `registryctl install {name}` with `-- --volume PATH`, or with --overlap if it stores nothing"),
            ));
        }
        if let Some(address) = Box::pin(missing(&run)).await.filter(|_| !run.is_worker()) {
            found.push(HostFinding::problem(
                format!("{name} needs the address {address}, which this host does not have"),
                format!("bring that address up, or repeat `registryctl install {name}` with another --host or with --nat"),
            ));
        }
    }
    found
}
