//! Refuses the name of a service that does not exist, and explains a name that is misspelt or of another kind.

use flux_client::Answer;
use flux_client::tables::Table;
use flux_input::command;
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;

use crate::{expired, states};

/// The maximum number of ids in a hint.
const IDS_MAX: usize = 5;

/// Returns a better error, if `error` is about a name that the registry has as the other kind, or nearly has.
pub fn explain<'a>(session: &'a Session<'_>, error: &'a CliError) -> LocalBoxFuture<'a, Option<CliError>> {
    Box::pin(async move {
        match error {
            CliError::NoInstance { id, .. } if !id.is_empty() => {
                let instances = session.client.list(Some(id)).await.ok()?.value;
                let ids: Vec<&str> = instances.iter().take(IDS_MAX).map(|instance| &*instance.id).collect();
                (!ids.is_empty()).then(|| CliError::NotFound {
                    what: format!("{id:?} is a service, and this command takes the id of an instance"),
                    hint: format!(
                        "use an id such as {}; `{instances}` lists them",
                        ids.join(", "),
                        instances = command!("registryctl instances {}", id),
                    ),
                })
            }
            CliError::NoService { service, what } => {
                let Ok(Answer { value: instance, .. }) = session.client.get(service).await else {
                    let states = states::read(session, "").await.ok()?;
                    let others =
                        Vec::from_iter(states.keys().map(String::as_str).filter(|name| name != service));
                    let name = flux_config::suggest::closest(service, &others)?;
                    return Some(CliError::NotFound {
                        what: what.clone(),
                        hint: format!("did you mean {name:?}?"),
                    });
                };
                (instance.service != *service).then(|| CliError::NotFound {
                    what: format!("{what}; that is the id of an instance of {:?}", instance.service),
                    hint: format!("`{get}` shows it", get = command!("registryctl get {}", service)),
                })
            }
            _ => None,
        }
    })
}

/// Refuses a name that has neither instances, placements, routes, a TCP port nor a pause. A command on a misspelt name would
/// succeed at once, and leave the real service as it is.
pub(crate) async fn require_known(session: &Session<'_>, service: &str) -> Result<(), CliError> {
    let failed = |error| CliError::call(format!("cannot read {service:?}"), error);
    let has_instances = !session.client.list(Some(service)).await.map_err(failed)?.value.is_empty();
    let has_tcp_port = async || {
        let settings = session.client.service_settings(service).await.map_err(failed)?.value;
        Ok::<_, CliError>(settings.services.get(service).is_some_and(|own| own.calls.tcp_port > 0))
    };
    if has_instances
        || !Box::pin(session.client.placements(Some(service))).await.map_err(failed)?.value.is_empty()
        || Box::pin(has_tcp_port()).await?
        || session.client.read_table(Table::Pauses, service).await.map_err(failed)?.rows.contains_key(service)
        || !expired::read(&session.client, Some(service)).await.is_empty()
    {
        return Ok(());
    }
    let routes = session.client.read_table(Table::Routes, &format!("{service}\t")).await;
    match routes.map_err(failed)?.rows.is_empty() {
        true => Err(CliError::NoService {
            service: service.to_owned(),
            what: format!("service {service:?} has no instances, hosts or routes, and is not paused"),
        }),
        false => Ok(()),
    }
}

/// For a command that also makes sense before its service exists.
pub(crate) async fn warn_if_unknown(session: &Session<'_>, service: &str) {
    if let Err(error @ CliError::NoService { .. }) = Box::pin(require_known(session, service)).await {
        let hint = match explain(session, &error).await {
            Some(CliError::NotFound { hint, .. }) => format!("; {hint}"),
            _ => String::new(),
        };
        session.log(&format!("warning: no service is named {service:?} yet{hint}"));
    }
}
