//! Carries out a plan. Each step is a command that can be repeated, so a later `apply` continues after any of them.

use flux_client::{DeployOptions, LockGuard};
use flux_commands::certs;
use flux_commands::service::declared::{Declared, Update};
use flux_session::{CliError, Session};
use futures_util::FutureExt;
use tokio::time::Instant;

use super::cluster::{Cluster, Host, LABEL_PREFIX};
use super::flags::Apply;
use super::plan::{BalancersPlan, Install, Plan, Removal, ServicePlan};
use super::service::install_words;
use crate::balancer_settings::Difference;
use crate::remote::archive::Packed;
use crate::remote::protocol::{FromSite, Holding, Place, Request, Sent};
use crate::remote::ssh::{self, Scope};
use crate::remote::{originals, upload};
use crate::system::failpoint;

pub(super) struct Steps<'a> {
    pub flags: &'a Apply,
    pub cluster: &'a mut Cluster,
    pub lock: &'a LockGuard,
}

impl Steps<'_> {
    pub async fn run(&mut self, session: &mut Session<'_>, mut plan: Plan<'_>) -> Result<(), CliError> {
        if !plan.balancers.comes_last {
            Box::pin(self.change_balancers(session, &plan.balancers)).await?;
        }
        for position in 0..plan.services.len() {
            if let Err(error) = Box::pin(self.change_service(session, &mut plan.services[position])).await {
                let later = plan.services[position + 1..].iter().map(|plan| plan.service.name.as_str());
                let later = Vec::from_iter(later).join(", ");
                let rest = if later.is_empty() { later } else { format!(", and has not touched {later}") };
                session.log(&format!("apply has stopped at {}{rest}", plan.services[position].service.name));
                return Err(error);
            }
        }
        for removal in &plan.removals {
            Box::pin(self.remove(session, removal)).await?;
        }
        if plan.balancers.comes_last {
            Box::pin(self.change_balancers(session, &plan.balancers)).await?;
        }
        let updates = plan.services.iter().filter_map(|plan| plan.update.as_ref());
        let hosts = updates.flat_map(|update| update.hosts.iter().cloned()).collect();
        if let Err(error) = certs::await_hosts(session, &hosts, Instant::now(), certs::BRIEF_WAIT).await {
            certs::warn_of_missing(session, error);
        }
        Ok(())
    }

    async fn change_balancers(
        &mut self,
        session: &Session<'_>,
        plan: &BalancersPlan,
    ) -> Result<(), CliError> {
        let request = Request::ApplyBalancer(plan.settings.clone());
        for &(position, changes) in &plan.hosts {
            self.begin("apply-balancer")?;
            let Host { record, connection, .. } = &mut self.cluster.hosts[position];
            if changes {
                session.log(&format!("balancers: changing the settings on {}", record.name));
            }
            connection.ask::<Difference>(session, &request).await?;
        }
        Ok(())
    }

    /// Precedes each change.
    fn begin(&self, step: &str) -> Result<(), CliError> {
        failpoint::reach(step);
        match self.lock.lost().now_or_never() {
            None => Ok(()),
            Some(error) => Err(CliError::TimedOut {
                what: format!("lost the lock that keeps another `apply` out: {error}"),
                hint: "repeat the command, which skips what is done".to_owned(),
            }),
        }
    }

    async fn change_service(
        &mut self,
        session: &mut Session<'_>,
        plan: &mut ServicePlan<'_>,
    ) -> Result<(), CliError> {
        let (service, name) = (plan.service, plan.service.name.as_str());
        Box::pin(self.send_releases(session, plan)).await?;
        if plan.is_new {
            Box::pin(self.introduce(session, plan)).await?;
        }
        // The health check of a first copy takes its host name from a route, and a policy must precede the pages that it
        // protects. Otherwise the old version keeps its routes for as long as it may have to stay.
        let (early, late) = match &plan.update {
            Some(update) if plan.is_new || update.protects => (Some(update), None),
            update => (None, update.as_ref()),
        };
        let (due, mut done) = (Vec::from_iter(plan.installs.iter().filter(|install| install.is_due)), 0);
        if !due.is_empty() {
            originals::remember(session, name, &service.env_files, false).await;
        }
        let prepare = async {
            self.store(session, name, early).await?;
            for install in &due {
                Box::pin(self.install(session, name, install)).await?;
                done += 1;
            }
            Ok(())
        };
        let mut failure = Box::pin(prepare).await.err();
        if let Some(version) = plan.version.as_ref().filter(|_| plan.deploys && failure.is_none()) {
            self.begin("apply-deploy")?;
            match Box::pin(flux_commands::run(session, &self.flags.deploy_command(name, version)?)).await {
                Ok(()) => {}
                Err(error @ (CliError::Exit(flux_commands::ROLLED_BACK) | CliError::Refused { .. })) => {
                    failure = Some(error)
                }
                // The deploy may go on without this command, and needs the settings of its version.
                Err(error) => return Err(error),
            }
        }
        if let Some(error) = failure {
            if let Err(second) = Box::pin(self.undo(session, plan, &due[..done], early.is_some())).await {
                session.log_error(second);
                session.log("warning: the previous settings are not back everywhere; `apply --dry-run` shows what differs");
            }
            return Err(error);
        }
        if !due.is_empty() {
            originals::remember(session, name, &service.env_files, true).await;
        }
        self.store(session, name, late).await?;
        for position in &plan.uninstalls {
            Box::pin(self.uninstall(session, name, *position)).await?;
        }
        Ok(())
    }

    /// Records that `apply` has created the service, and with which version.
    async fn introduce(&self, session: &Session<'_>, plan: &ServicePlan<'_>) -> Result<(), CliError> {
        let name = &plan.service.name;
        self.begin("apply-label")?;
        let stored = session.client.keys().put(&format!("{LABEL_PREFIX}{name}"), "").await;
        stored.map_err(|error| {
            CliError::call(format!("cannot record that `apply` has created {name}"), error)
        })?;
        // A service that was removed would otherwise start with the version that it had last.
        let recorded = self.cluster.recorded_version(name);
        if let Some(version) =
            plan.version.as_deref().filter(|version| recorded.is_some_and(|old| old != *version))
        {
            let recorded = Box::pin(session.client.deploy(name, version, DeployOptions::default())).await;
            recorded.map_err(|error| CliError::call(format!("cannot record {version} for {name}"), error))?;
        }
        Ok(())
    }

    async fn store(
        &self,
        session: &mut Session<'_>,
        name: &str,
        update: Option<&Update>,
    ) -> Result<(), CliError> {
        let Some(update) = update else { return Ok(()) };
        self.begin("apply-routes")?;
        session.log(&format!("{name}: changing its routes and settings"));
        update.store(session).await
    }

    /// Takes back the changes of a service whose step has failed. A new one stays once a host runs it.
    async fn undo(
        &self,
        session: &mut Session<'_>,
        plan: &ServicePlan<'_>,
        installs: &[&Install],
        has_new_routes: bool,
    ) -> Result<(), CliError> {
        let name = &plan.service.name;
        if plan.is_new && !installs.is_empty() {
            return Ok(());
        }
        Box::pin(self.restore_hosts(session, name, installs)).await?;
        if has_new_routes {
            Box::pin(self.restore_registry(session, name)).await?;
        }
        if plan.is_new { self.remove_label(session, name).await } else { Ok(()) }
    }

    /// Gives the service the routes and settings that it had.
    async fn restore_registry(&self, session: &mut Session<'_>, name: &str) -> Result<(), CliError> {
        let earlier = Declared::of(name, &self.cluster.settings_of(name), &self.cluster.routes_of(name));
        let failed = |error| CliError::call(format!("cannot read {name}"), error);
        let settings = Box::pin(session.client.service_settings(name))
            .await
            .map_err(failed)?
            .value
            .services
            .remove(name);
        let routes = Box::pin(session.client.routes(Some(name))).await.map_err(failed)?.value.routes;
        let stored = Vec::from_iter(routes.iter().filter(|route| !route.definition.is_empty()));
        let update = Box::pin(earlier.review(session, &settings.unwrap_or_default(), &stored, true)).await?;
        self.store(session, name, update.as_ref()).await
    }

    /// Gives the hosts of `installs` the settings that they had. A host that lacked the service keeps it.
    async fn restore_hosts(
        &self,
        session: &Session<'_>,
        name: &str,
        installs: &[&Install],
    ) -> Result<(), CliError> {
        let running = self.cluster.running_version(name).unwrap_or_default();
        for install in installs {
            let host = &self.cluster.hosts[install.host];
            let Some(old) = host.services.get(name) else { continue };
            session.log(&format!("{name}: restoring the previous settings on {}", host.record.name));
            let sent = Sent {
                variables: old.latest.variables.values().cloned().collect(),
                digest_key: install.sent.digest_key.clone(),
                site: Some(FromSite { running: running.to_owned(), kept: old.kept.clone() }),
                ..Sent::default()
            };
            let words = install_words(name, old.shared.iter().chain(&old.latest.flags), &old.latest.command);
            Box::pin(run_on(session, host, words, sent)).await?;
        }
        Ok(())
    }

    async fn install(&self, session: &Session<'_>, name: &str, install: &Install) -> Result<(), CliError> {
        self.begin("apply-install")?;
        let (host, mut words) = (&self.cluster.hosts[install.host], install.words.clone());
        session.log(&format!("{name}: applying its settings on {}", host.record.name));
        words.splice(2..2, self.flags.waivers().map(str::to_owned));
        run_on(session, host, words, install.sent.clone()).await
    }

    async fn uninstall(&self, session: &Session<'_>, name: &str, position: usize) -> Result<(), CliError> {
        self.begin("apply-uninstall")?;
        let host = &self.cluster.hosts[position];
        session.log(&format!("{name}: uninstalling it on {}", host.record.name));
        let sent = Sent { site: Some(FromSite::default()), ..Sent::default() };
        run_on(session, host, vec!["uninstall".to_owned(), name.to_owned()], sent).await
    }

    async fn remove(&self, session: &mut Session<'_>, removal: &Removal) -> Result<(), CliError> {
        for position in &removal.hosts {
            Box::pin(self.uninstall(session, &removal.name, *position)).await?;
        }
        // It stays internal and protected for as long as a copy runs.
        self.store(session, &removal.name, removal.update.as_ref()).await?;
        match removal.is_complete {
            true => self.remove_label(session, &removal.name).await,
            false => Ok(()),
        }
    }

    async fn remove_label(&self, session: &Session<'_>, name: &str) -> Result<(), CliError> {
        let deleted = session.client.keys().delete(&format!("{LABEL_PREFIX}{name}")).await;
        deleted
            .map(drop)
            .map_err(|error| CliError::call(format!("cannot record that {name} is removed"), error))
    }

    async fn send_releases(
        &mut self,
        session: &Session<'_>,
        plan: &mut ServicePlan<'_>,
    ) -> Result<(), CliError> {
        let mut needed = Vec::new();
        for install in &plan.installs {
            let lacking =
                install.releases.iter().filter(|(_, version, holding)| plan.needs(version, holding));
            for (place, version, _) in lacking {
                // The owner of a release may have brought it since the plan was made.
                let request = Request::FindRelease { place: place.clone(), version: version.clone() };
                if plan.needs(
                    version,
                    &self.cluster.hosts[install.host].connection.ask(session, &request).await?,
                ) {
                    needed.push((version.clone(), install.host, place.clone()));
                }
            }
        }
        needed.sort_by(|one, other| one.0.cmp(&other.0));
        for group in needed.chunk_by(|one, other| one.0 == other.0) {
            let (version, mut fetched) = (&group[0].0, None);
            if plan.packed_for(version).is_none() {
                fetched = Box::pin(self.fetch(session, plan, version)).await?;
            }
            let is_wanted = plan.version.as_ref() == Some(version);
            let name = &plan.service.name;
            let Some(packed) = fetched.as_mut().or(plan.packed_for(version)) else {
                match is_wanted {
                    true => {
                        return Err(CliError::NotFound {
                            what: format!("no available host has the release {version} of {name}"),
                            hint: "give its directory in `upload`, and its version in --version".to_owned(),
                        });
                    }
                    false => continue,
                }
            };
            for (_, position, place) in group {
                self.begin("apply-release")?;
                let connection = &mut self.cluster.hosts[*position].connection;
                upload::store(session, connection, place.clone(), version, packed).await?;
            }
        }
        Ok(())
    }

    /// Copies a release from a host that has it for this service, or for the service that owns it.
    async fn fetch(
        &mut self,
        session: &Session<'_>,
        plan: &ServicePlan<'_>,
        version: &str,
    ) -> Result<Option<Packed>, CliError> {
        let of_installs = plan.installs.iter().flat_map(|install| {
            let held = install.releases.iter().filter(|(_, held, _)| held == version);
            held.map(|(place, ..)| (install.host, place.clone()))
        });
        let names = plan.service.release_of.iter().chain([&plan.service.name]);
        let of_services = names.flat_map(|name| {
            (0..self.cluster.hosts.len()).map(|position| (position, Place::Service(name.clone())))
        });
        for (position, place) in Vec::from_iter(of_services.chain(of_installs)) {
            let connection = &mut self.cluster.hosts[position].connection;
            let request = Request::FindRelease { place: place.clone(), version: version.to_owned() };
            if let Holding::Present(_) = connection.ask(session, &request).await? {
                return upload::fetch(session, connection, place, version).await.map(Some);
            }
        }
        Ok(None)
    }
}

/// Runs a command on a connection of its own, whose end undoes what it has not finished.
async fn run_on(session: &Session<'_>, host: &Host, words: Vec<String>, sent: Sent) -> Result<(), CliError> {
    let mut connection = Box::pin(ssh::connect(session, &host.record, Scope::Step)).await?;
    connection.ask::<String>(session, &Request::Run { words, is_json: true, sent }).await?;
    connection.close(session).await;
    Ok(())
}
