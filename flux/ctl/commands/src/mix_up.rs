//! Explains a name that was not found because it is a service instead of an instance, or the reverse.

use flux_input::command;
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;

/// The maximum number of ids in a hint.
const IDS_MAX: usize = 5;

/// Returns a better error, if `error` is about a name that the registry has as the other kind.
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
                let instance = session.client.get(service).await.ok()?.value;
                (instance.service != *service).then(|| CliError::NotFound {
                    what: format!("{what}; that is the id of an instance of {:?}", instance.service),
                    hint: format!("`{get}` shows it", get = command!("registryctl get {}", service)),
                })
            }
            _ => None,
        }
    })
}
