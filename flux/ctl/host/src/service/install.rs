//! The `install` command.

use std::time::Duration;

use flux_client::Client;
use flux_commands::{barriers, certs, drains, pause, tcp_ports};
use flux_routes::StoredRoute;
use flux_session::files::dotenv;
use flux_session::host::layout::{Layout, failed};
use flux_session::host::secret;
use flux_session::registry::exposure;
use flux_session::{CliError, Session};
use flux_supervisor::{Run, UnitStatus};
use tokio::signal::unix::{SignalKind, signal};

use super::files::Files;
pub use super::install_flags::Install;
use super::{Service, interruptible};
use crate::config::record::Record;
use crate::config::service_files::follows;
use crate::remote::protocol::{Inspection, Preview};
use crate::servers::internal;
use crate::service::routes::{self, Routes};
use crate::service::run_flags::RunFlags;
use crate::system::changes::Changes;

pub(crate) const HELP: &str = "Examples:
  registryctl install web --route shop.example.com --version v1 -- '/srv/web/{version}/server'
  registryctl install blog --directory /srv/blog --writable /srv/blog/uploads -- npm start
  registryctl install shop --version v1 --image 'shop:{version}' --env-file shop.env
  registryctl install api --on all --upload build --version v1 --directory '/srv/api/{version}' -- ./api
  registryctl install docs --health-path / -- python3 -m http.server '$PORT'

The command creates a token and a systemd unit for the service. The unit starts `registryctl run` with these flags.
It adds --port auto unless you give a port, and --follow if you give --version.
The program gets its port in the variable PORT, and $PORT in an argument is replaced by it.
The variables of --env and --env-file are copied, and stay until --unset-env deletes them or their file no longer has them.
Repeat the command to change the service. The old copy serves until the new one is ready.
--dry-run shows what would change, and `registryctl describe` prints the command of an installed service.";

/// The longest name without `--image`. systemd adds 73 bytes to name the unit's private `/tmp`.
const SANDBOXED_NAME_BYTES_MAX: usize = 182;

/// How long the balancers may take to open a TCP port.
const PORT_WAIT: Duration = Duration::from_secs(30);

/// The state of a service that the command has started or replaced.
const READY: &str = "ready";

/// Checks a command line from `--on`, and tells what the host has for it.
pub(crate) async fn inspect(
    session: &mut Session<'_>,
    layout: &Layout,
    given: &Install,
) -> Result<Inspection, CliError> {
    let service = Service::new(layout, &given.run.service)?;
    service.connect(session)?;
    if let Some(path) = given.run.relative_path().or(given.sandbox.relative_path()) {
        let hint = "give the absolute path that it has on the hosts".to_owned();
        return Err(CliError::Usage {
            what: format!("with --on, the path {path:?} cannot be relative"),
            hint,
        });
    }
    let follows = given.run.completed(true)?.has("follow");
    let deploys = Box::pin(session.client.deploys(Some(service.name))).await;
    let deploys = deploys.map_err(|error| failed("cannot read the service's version", &error))?.value;
    let recorded = deploys.into_iter().find(|it| follows && !it.current_version.is_empty());
    let given_version = given.run.values("version").last().unwrap_or_default().to_owned();
    let (version, previous_version) = match recorded {
        Some(recorded) => (recorded.current_version, recorded.previous_version),
        None => (given_version.clone(), String::new()),
    };
    let releases = given.releases(layout);
    let has =
        |version: &str| releases.as_ref().map(|it| it.directory(version).is_ok_and(|path| path.is_dir()));
    let is_replaceable = match &releases {
        Some(releases) => Box::pin(releases.is_replaceable(session, &version)).await?,
        None => false,
    };
    Ok(Inspection {
        digest_key: service.digest_key(),
        has_release: has(&version),
        is_replaceable,
        has_previous: has(&previous_version),
        given_version,
        version,
        previous_version,
    })
}

/// Checks a command line of `apply`, and tells what it would do.
pub(crate) async fn preview(
    session: &mut Session<'_>,
    layout: &Layout,
    given: &Install,
) -> Result<Preview, CliError> {
    let inspection = Box::pin(inspect(session, layout, given)).await?;
    let service = Service::new(layout, &given.run.service)?;
    let flags = Box::pin(service.completed_flags(session, given)).await?;
    let files = Box::pin(service.files(session, given, flags, true)).await?;
    let (is_due, changes) = Box::pin(service.changes(session, &files)).await?;
    Ok(Preview { inspection, is_due, changes, releases: Vec::new() })
}

pub(crate) async fn run(session: &mut Session<'_>, layout: &Layout, given: &Install) -> Result<(), CliError> {
    let service = Service::new(layout, &given.run.service)?;
    service.connect(session)?;
    let flags = Box::pin(service.completed_flags(session, given)).await?;
    let (wanted, mut changes) = (flags.check()?.routes.parse(service.name)?, Changes::new(layout));
    interruptible(session, changes.lock(session)).await?;
    let files = interruptible(session, Box::pin(service.files(session, given, flags, given.dry_run))).await?;
    if given.dry_run {
        return Box::pin(service.dry_run(session, &files, &wanted, given.releases(layout))).await;
    }
    match files.is_of_site {
        // `apply` has printed the difference.
        true => changes.names_files = false,
        false => files.variable_changes.log(session),
    }
    // A closed terminal must not leave files that were never tried.
    let _hangups = layout.is_system.then(|| signal(SignalKind::hangup()));
    let mut kept_token = None;
    let result = Box::pin(service.install(session, &mut changes, &files, &wanted, &mut kept_token)).await;
    if result.is_err()
        && let Some(kept) = kept_token
        && service.revoke_unused(session, &mut changes, &kept).await.is_err()
    {
        session.log(&format!(
            "warning: an unused token remains; `registryctl uninstall {}` revokes it",
            service.name
        ));
    }
    let was_reloading = layout.read(&service.marker).is_ok_and(|verb| verb.as_deref() == Some("reload"));
    let is_undone = result.is_err() && !changes.are_kept && layout.has(&service.marker);
    let result = changes.end(session, result).await;
    if is_undone && layout.has(&service.token) {
        session.log(&format!("restored the previous command, flags and variables of {}", service.name));
        if was_reloading && matches!(result, Err(CliError::Interrupted)) {
            Box::pin(service.undo_reload(session)).await?;
        }
    }
    let state = result?;
    if state == READY && given.run.has("env-file") {
        session.log("the service has a copy of --env-file; after you edit the original, repeat this command");
    }
    if state == READY && !wanted.is_empty() {
        session.client = layout.client(session, layout.read(&service.token)?.unwrap_or_default().trim())?;
        let routes = Routes { client: session.client.clone(), service: service.name, wanted: &wanted };
        if let Err(error) = interruptible(session, Box::pin(routes.await_certificates(session))).await {
            certs::warn_of_missing(session, error);
        }
    }
    service.print(session, state)
}

impl Service<'_> {
    /// Checks the flags, and adds the defaults of `install`.
    async fn completed_flags(&self, session: &Session<'_>, given: &Install) -> Result<RunFlags, CliError> {
        let has_followed = self.layout.read(&self.env)?.is_some_and(|text| follows(&text));
        let mut flags = given.run.completed(has_followed)?;
        if !given.grant.is_empty() {
            flags.set("pass-credentials");
        }
        if given.site().is_none() {
            Box::pin(self.keep_first_version(session, &mut flags)).await;
        }
        let old = self.flags();
        self.require_own_volumes(&flags.check()?, old.as_deref())?;
        Box::pin(self.decide_nat(session, &mut flags, old.as_deref())).await?;
        if has_followed && !flags.has("follow") {
            session.log("warning: the service will no longer follow deploys or get FLUX_VERSION; to keep that, add --follow");
        }
        if self.layout.is_system && !flags.has("image") && self.name.len() > SANDBOXED_NAME_BYTES_MAX {
            let hint = format!("use up to {SANDBOXED_NAME_BYTES_MAX} characters");
            return Err(CliError::Usage {
                what: "the service's name is too long for systemd".to_owned(),
                hint,
            });
        }
        if flags.has("version") && !flags.has("follow") {
            session.log(
            "warning: with a fixed port, `registryctl deploy` cannot replace this service; see --stop-first",
        );
        }
        if !flags.has("image")
            && flags.values("state-dir").any(|path| !path.starts_with("/var/lib/flux-run/"))
        {
            session.log("warning: --state-dir has no effect unless the unit's ReadWritePaths= has it; `install` needs no --state-dir");
        }
        if !given.unset_env.iter().all(|name| dotenv::is_name(name)) {
            let hint = "give one name in each flag, without a value".to_owned();
            return Err(CliError::Usage { what: "--unset-env has an invalid name".to_owned(), hint });
        }
        Ok(flags)
    }

    /// Once a token has been requested, `kept_token` has the hash of the one to keep after a failure, or is empty.
    async fn install(
        &self,
        session: &Session<'_>,
        changes: &mut Changes<'_>,
        files: &Files<'_>,
        wanted: &[StoredRoute],
        kept_token: &mut Option<String>,
    ) -> Result<&'static str, CliError> {
        let (flags, hosts) = (&files.flags, routes::hosts(wanted));
        let run = Box::new(flags.check()?);
        let grants = Vec::from_iter(
            files.grants.iter().cloned().chain(run.tcp_port.map(|port| format!("tcp-port:{port}"))),
        );
        if flags.has("uses") {
            Box::pin(internal::provide(session, self.layout, changes, &run, flags.has("image"))).await?;
        }
        let old_token = self.layout.read(&self.token)?.map(|text| text.trim().to_owned());
        let token = match &old_token {
            Some(old) if self.add_token(session, changes, old, &hosts, &grants).await?.is_ok() => old.clone(),
            _ => {
                let new = secret::token()?;
                self.add_token(session, changes, &new, &hosts, &grants).await??;
                *kept_token = Some(old_token.as_deref().map(secret::hash).unwrap_or_default());
                new
            }
        };
        let routes = Routes { client: self.layout.client(session, &token)?, service: self.name, wanted };
        if self.seed()?.is_none() {
            let internal = run.internal.then_some(true);
            let plan =
                exposure::Plan { service: self.name, internal, routes: wanted, replaces_routes: false };
            Box::pin(plan.require_private(&routes.client)).await?;
            if files.shares_host {
                Box::pin(routes.share(session, self.layout)).await?;
            }
            routes.check(session).await?;
            routes::require_policies(self.layout, wanted)?;
            if flags.has("internal") {
                let stored = Box::pin(flux_supervisor::make_internal(&routes.client, &run, false)).await;
                stored.map_err(|error| failed("cannot use --internal", &error))?;
            }
        }

        let old_host = self.host().await.filter(|old| files.host.as_ref().is_some_and(|new| new != old));
        let is_new = Box::pin(self.apply(session, changes, files, &token, old_host.is_some())).await?;
        if let Some(host) = old_host {
            self.end_placement(session, &host).await?;
        }
        (*kept_token, changes.are_kept) = (None, true);
        if self.seed()?.is_none() && !files.is_of_site {
            Box::pin(routes.mention_others(session)).await;
        }
        if self.layout.is_system {
            routes.add(session).await?;
            if !files.is_of_site
                && let Some(current) = self.other_version(session, flags).await
            {
                session.log(&format!("{} runs {current}, the version of its last deploy", self.name));
            }
            self.mention_pause(session).await;
            Box::pin(self.mention_drain(session)).await;
            Box::pin(self.mention_volumes(session)).await;
        }
        if !self.revoke_unused(session, changes, &secret::hash(&token)).await? {
            session.log(&format!(
                "{} uses its previous token until it restarts; the next `install` after that revokes it",
                self.unit
            ));
        }
        changes.remove(&self.marker)?;
        if !files.awaits_deploy
            && let UnitStatus::NotReady(reason) = self.status().await
        {
            Box::pin(routes.rejection()).await.map_or(Ok(()), Err)?;
            return Err(CliError::TimedOut {
                what: format!("{} is installed and keeps trying, but is not ready: {reason}", self.name),
                hint: "check that this host has the service's address, that the registry is available, and that every \
                       balancer reaches this host through its firewall, which for Podman takes `ufw route allow out on podman0 from NETWORK`; \
                       a slow health check needs --health-timeout"
                    .to_owned(),
            });
        }
        if run.tcp_port.is_some() && self.seed()?.is_none() {
            Box::pin(self.open_tcp_port(session, &routes.client, &run)).await?;
        }
        Ok(match (self.layout.is_system, is_new) {
            (false, _) => "written, not started",
            (true, false) => "unchanged",
            (true, true) => READY,
        })
    }

    /// Stores the port with the service's `client`, and waits until the balancers have opened it. The callers of an earlier
    /// port keep that until the new flags have proved to work.
    async fn open_tcp_port(&self, session: &Session<'_>, client: &Client, run: &Run) -> Result<(), CliError> {
        let done = format!("{} is installed", self.name);
        let failure = |error| failed(&format!("{done}, but its TCP port is not open"), &error);
        let before = Box::pin(client.service_settings(self.name))
            .await
            .map_err(failure)?
            .value
            .services
            .remove(self.name);
        let mark = Box::pin(flux_supervisor::make_internal(client, run, true)).await.map_err(failure)?;
        if let Some(old) =
            before.map(|it| it.calls.tcp_port).filter(|old| *old > 0 && Some(*old) != run.tcp_port)
        {
            session.log(&format!(
                "warning: the TCP port {old} is now closed; restart the programs that use {}",
                self.name
            ));
        }
        if !self.layout.is_system {
            return Ok(());
        }
        let barrier = client.settings_barrier(mark.revision).deadline(PORT_WAIT);
        let report = barriers::follow(session, self.name, barrier).await?;
        barriers::require_confirmed(
            session,
            &format!("{done}, but its TCP port is not open everywhere"),
            PORT_WAIT,
            &report,
        )?;
        tcp_ports::require_open(session, self.name, &done).await
    }

    async fn mention_pause(&self, session: &Session<'_>) {
        if let Ok(Some(pause)) = Box::pin(pause::read(session, self.name)).await {
            let (name, state) = (self.name, pause["state"].as_str().unwrap_or("paused"));
            session.log(&format!(
                "warning: {name} is {state} at the balancers; `registryctl service resume {name}` ends that"
            ));
        }
    }

    async fn mention_drain(&self, session: &Session<'_>) {
        let Ok(Record { name, .. }) = Record::complete(self.layout) else { return };
        if drains::drained(&session.client).await.contains_key(&name) {
            session.log(&format!("warning: this host is drained, so {} gets no requests until `registryctl hosts resume {name}`", self.name));
        }
    }

    /// Returns the service's version if it is another than that of `--version`.
    pub(super) async fn other_version(&self, session: &Session<'_>, flags: &RunFlags) -> Option<String> {
        let given = flags.values("version").last().filter(|_| flags.has("follow"))?;
        let list = Box::pin(session.client.deploys(Some(self.name))).await.ok()?.value;
        list.into_iter()
            .map(|one| one.current_version)
            .find(|current| !["", given].contains(&current.as_str()))
    }
}
