//! The routes of `install`. A unit adds them only when it starts, and only its log would have a refusal.

use std::time::Duration;

use flux_client::{Client, Code, RoutesChange, RoutesChanged};
use flux_commands::certs;
use flux_config::suggest;
use flux_routes::StoredRoute;
use flux_session::flags::routes::{command_for_options, is_host_taken};
use flux_session::host::layout::{BALANCER_CONFIG, Layout, ROOT_TOKEN, failed};
use flux_session::{CliError, Session};
use tokio::time::Instant;

use crate::config::differences::parse;
use crate::config::record::{BALANCER, Record};

/// How long a balancer may take to say why it does not serve a route.
const REJECTION_WAIT: Duration = Duration::from_secs(2);

const POLICY_HINT: &str =
    "correct the route, or add its policy to `balancers` in flux.yaml, or to balancer.yaml on each host";

const SHARE_HINT: &str = "use another host name, or add --share-host on a host that has a node, or first store the route with \
                          `registryctl service set SERVICE --add --share-host --route HOST/PATH`";

/// Follows the name of a route that stays although a command lacks it.
pub(super) const REMOVAL: &str = "until `registryctl service set` with --route replaces the service's routes";

/// The routes in a service's flags, and a client with that service's token.
pub(super) struct Routes<'a> {
    pub(super) client: Client,
    pub(super) service: &'a str,
    pub(super) wanted: &'a [StoredRoute],
}

/// Returns the hosts that a token must be able to route. `*` stands for a route without a host.
pub(super) fn hosts(routes: &[StoredRoute]) -> Vec<String> {
    let of = |route: &StoredRoute| match route.hosts() {
        [] => vec!["*".to_owned()],
        hosts => hosts.iter().map(ToString::to_string).collect(),
    };
    let mut hosts: Vec<String> = routes.iter().flat_map(of).collect();
    hosts.sort();
    hosts.dedup();
    hosts
}

/// Returns the routes that the registry has for `service`.
pub(super) async fn stored(client: &Client, service: &str) -> Result<Vec<StoredRoute>, CliError> {
    let list = Box::pin(client.routes(Some(service))).await;
    let list = list.map_err(|error| failed("cannot list the routes", &error))?.value.routes;
    Ok(list.iter().filter_map(|one| StoredRoute::from_json(service, &one.definition).ok()).collect())
}

/// Iterates over the names of those `routes` that `others` lack.
pub(super) fn missing_from<'a>(
    others: &'a [StoredRoute],
    routes: &'a [StoredRoute],
) -> impl Iterator<Item = &'a str> {
    routes.iter().filter(|route| others.iter().all(|other| other.id() != route.id())).map(StoredRoute::name)
}

/// Fails if a `stored` route lacks an option of the `wanted` one.
pub(super) fn require_same_options(
    service: &str,
    stored: &[StoredRoute],
    wanted: &[StoredRoute],
) -> Result<(), CliError> {
    for old in stored {
        let new = wanted.iter().find(|new| new.id() == old.id());
        if let Some(command) = new.and_then(|new| command_for_options(service, old, new)) {
            return Err(CliError::Refused {
                what: format!("the route {} exists with other options: {}", old.name(), old.action()),
                hint: format!("`install` only adds routes; first change it with `{command}`"),
            });
        }
    }
    Ok(())
}

/// Fails if this host's public balancer lacks a policy of the `wanted` routes. No copy would become ready.
pub(super) fn require_policies(layout: &Layout, wanted: &[StoredRoute]) -> Result<(), CliError> {
    let settings = parse(&layout.read(BALANCER_CONFIG)?.unwrap_or_default());
    if !settings.is_object() || !Record::complete(layout)?.has(BALANCER) {
        return Ok(());
    }
    let known =
        Vec::from_iter(settings["policies"].as_object().into_iter().flatten().map(|(name, _)| name.as_str()));
    let mut named = wanted.iter().flat_map(|route| &route.spec().policies).map(|name| name.value.as_str());
    let Some(unknown) = named.find(|name| !known.contains(name)) else { return Ok(()) };
    let guess = suggest::closest(unknown, &known).map(|name| format!("; did you mean {name:?}?"));
    Err(CliError::Refused {
        what: format!("this host's balancer has no policy {unknown:?}{}", guess.unwrap_or_default()),
        hint: POLICY_HINT.to_owned(),
    })
}

impl Routes<'_> {
    /// Names the service's other routes.
    pub(super) async fn mention_others(&self, session: &Session<'_>) {
        for route in missing_from(self.wanted, &stored(&self.client, self.service).await.unwrap_or_default())
        {
            session.log(&format!("keeping the route {route}, {REMOVAL}"));
        }
    }

    /// Fails if the registry would refuse the routes, or would keep one that lacks an option of the flags.
    pub(super) async fn check(&self, session: &Session<'_>) -> Result<(), CliError> {
        let Some(mut result) = self.send(self.change().dry_run()).await? else { return Ok(()) };
        if let Some(what) = result.skipped.pop() {
            let hint = format!(
                "remove that --route, or first protect the path on its host: `registryctl service set {} --add --route HOST/PATH --policy NAME`",
                self.service
            );
            return Err(CliError::Refused { what, hint });
        }
        result.warnings.iter().for_each(|warning| session.log(&format!("warning: {warning}")));
        if self.wanted.iter().all(|route| route.options().is_empty()) {
            return Ok(());
        }
        require_same_options(self.service, &stored(&self.client, self.service).await?, self.wanted)
    }

    /// Returns the error for routes that a balancer has reported it cannot serve.
    pub(super) async fn rejection(&self) -> Option<CliError> {
        let stored = self.send(self.change().dry_run()).await.ok()??;
        let error = Box::pin(self.client.wait_for_routes(self.service, stored.revision, REJECTION_WAIT))
            .await
            .err()?;
        (error.code() == Code::Precondition).then(|| CliError::Refused {
            what: format!("{} is installed, but {error}", self.service),
            hint: POLICY_HINT.to_owned(),
        })
    }

    /// Stores the routes although their hosts belong to other services, which takes the root token of a node.
    pub(super) async fn share(&self, session: &Session<'_>, layout: &Layout) -> Result<(), CliError> {
        let Some(token) = layout
            .read(ROOT_TOKEN)?
            .as_deref()
            .and_then(|text| text.split_whitespace().last())
            .map(str::to_owned)
        else {
            return Ok(());
        };
        let routes = Routes { client: layout.client(session, &token)?, ..*self };
        let stored = routes.send(self.change().share_host()).await?;
        stored
            .iter()
            .flat_map(|it| &it.added)
            .for_each(|name| session.log(&format!("added the route {name}")));
        Ok(())
    }

    /// Adds the routes that the service lacks.
    pub(super) async fn add(&self, session: &Session<'_>) -> Result<(), CliError> {
        let Some(result) = self.send(self.change()).await? else { return Ok(()) };
        result.added.iter().for_each(|name| session.log(&format!("added the route {name}")));
        Ok(())
    }

    /// Waits briefly until the balancers serve the routes and their certificates. The session needs the service's token.
    pub(super) async fn await_certificates(&self, session: &Session<'_>) -> Result<(), CliError> {
        let began = Instant::now();
        let Some(stored) = self.send(self.change().dry_run()).await? else { return Ok(()) };
        let served =
            Box::pin(self.client.wait_for_routes(self.service, stored.revision, certs::BRIEF_WAIT)).await;
        served.map_err(|error| failed("cannot confirm the routes", &error))?;
        let names = self.wanted.iter().flat_map(StoredRoute::hosts).map(ToString::to_string).collect();
        Box::pin(certs::await_hosts(session, &names, began, certs::BRIEF_WAIT)).await
    }

    fn change(&self) -> RoutesChange {
        RoutesChange::add_missing(self.wanted.iter().map(StoredRoute::json))
    }

    /// Returns `None` if there are no routes.
    async fn send(&self, change: RoutesChange) -> Result<Option<RoutesChanged>, CliError> {
        if self.wanted.is_empty() {
            return Ok(None);
        }
        let client = self.client.because("added by registryctl install");
        // Unlike a restart, this command may bring a route back.
        let answer = Box::pin(client.set_routes(self.service, change.add_removed())).await;
        let what = format!("cannot add the routes of {}", self.service);
        let answer = answer.map_err(|error| match is_host_taken(&error) {
            true => CliError::Refused { what: format!("{what}: {error}"), hint: SHARE_HINT.to_owned() },
            false => failed(&what, &error),
        });
        Ok(Some(answer?.value))
    }
}
