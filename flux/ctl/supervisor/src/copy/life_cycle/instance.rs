//! Chooses the address of a new copy, and describes its instance.

use flux_client::{Instance, SUPERVISOR_ID_KEY, TTL_DEFAULT};
use flux_records::internal::ROUTED_KEY;
use flux_session::CliError;
use flux_session::flags::instance::mark_supervised;

use crate::copy::context::Context;
use crate::copy::health;
use crate::copy::machine::Reservation;
use crate::settings::flags::Port;
use crate::settings::host_address;
use crate::settings::launch::Launch;

/// Describes the next copy. With `--port auto`, it gets `last_port` if that is free. It gets the supervisor's address unless
/// this machine's address has changed.
pub(super) async fn next_instance(
    context: &Context<'_, '_>,
    launch: &Launch,
    version: String,
    last_port: Option<u16>,
) -> Result<(Instance, Reservation), CliError> {
    let flags = &launch.flags.instance;
    let (port, reservation) = next_port(context, launch, last_port)?;
    let is_named = flags.host.is_some() || flags.url.is_some();
    let host = match is_named {
        true => context.host.to_owned(),
        false => Box::pin(host_address::next_host(&context.session.endpoints, context.host)).await,
    };
    let mut instance = launch.flags.record(Some(&host), port, TTL_DEFAULT)?;
    instance.version = version;
    instance.metadata.extend(launch.supervisor_id.clone().map(|id| (SUPERVISOR_ID_KEY.to_owned(), id)));
    if !launch.flags.routes.is_empty() {
        instance.metadata.insert(ROUTED_KEY.to_owned(), "true".to_owned());
    }
    mark_supervised(&mut instance, !matches!(launch.flags.port(), Some(Port::Auto | Port::None)));
    if instance.health_path.is_empty() && health::is_http(&instance) {
        // The balancers must check the same path, whatever their own default.
        instance = instance.health_path("/health");
    }
    if context.machine.is_taken(&instance).await {
        return Err(CliError::Refused {
            what: format!("another process is listening on {}, port {}", instance.host, instance.port),
            hint: "stop that process, or use another --port".to_owned(),
        });
    }
    let reservation = reservation.unwrap_or_else(|| context.machine.claim_port(instance.port));
    Ok((instance, reservation))
}

/// Returns `None` for the port of `--url`.
fn next_port(
    context: &Context<'_, '_>,
    launch: &Launch,
    last: Option<u16>,
) -> Result<(Option<u16>, Option<Reservation>), CliError> {
    match launch.flags.port() {
        Some(Port::Auto) => context
            .machine
            .free_port(last)
            .map(|(port, reservation)| (Some(port), Some(reservation)))
            .map_err(|error| CliError::Other(format!("cannot find a free port: {error}"))),
        Some(Port::Fixed(port)) => Ok((Some(port), None)),
        Some(Port::None) | None => Ok((None, None)),
    }
}
