//! How one service differs from the file: on each host, in its version, and in the registry.

use flux_commands::service::declared::{ROUTE_FLAGS, Update};
use flux_routes::StoredRoute;
use flux_session::files::dotenv::ByName;
use flux_session::registry::host_list::has_role;
use flux_session::{CliError, Session};
use futures_util::future::try_join_all;
use proto::registry::v1 as wire;

use super::Changes;
use crate::installed::{Flag, Installed, KeptSettings};
use crate::remote::archive::Packed;
use crate::remote::protocol::{FromSite, Holding, Place, Preview, Request, Sent};
use crate::remote::{Kind, choose, common_digest_key, upload};
use crate::site::cluster::{Cluster, Host};
use crate::site::file::SiteFile;
use crate::site::flags::Apply;
use crate::site::keys::HOST_FLAGS;
use crate::site::service::{CALL_FLAGS, Service, install_words};

/// How many earlier versions keep their settings. A host keeps as many releases.
const KEPT_VERSIONS_MAX: usize = 5;

pub(in crate::site) struct ServicePlan<'a> {
    pub service: &'a Service,
    /// The version that it is to run.
    pub version: Option<String>,
    /// Whether that takes a deploy.
    pub deploys: bool,
    /// Whether no host has it.
    pub is_new: bool,
    /// The files of `upload`, if they are that version's.
    pub packed: Option<Packed>,
    pub installs: Vec<Install>,
    /// The positions in [`Cluster::hosts`] of the hosts that `on` no longer names.
    pub uninstalls: Vec<usize>,
    pub update: Option<Update>,
}

/// The work on one host.
pub(in crate::site) struct Install {
    /// A position in [`Cluster::hosts`].
    pub host: usize,
    pub words: Vec<String>,
    pub sent: Sent,
    /// Whether the `install` would do anything.
    pub is_due: bool,
    /// The releases that the host needs, with what it has of each.
    pub releases: Vec<(Place, String, Holding)>,
}

/// What the plans of all hosts of a service start from.
struct Change<'a> {
    service: &'a Service,
    cluster: &'a Cluster,
    /// The service on the host that has its latest settings.
    latest: Option<&'a Installed>,
    running: &'a str,
    version: &'a str,
    deploys: bool,
    variables: Option<Sent>,
}

impl<'a> ServicePlan<'a> {
    /// `given` is the version that the flag, the file or the owner of its release decides.
    pub(super) async fn make(
        session: &Session<'_>,
        flags: &Apply,
        file: &SiteFile,
        service: &'a Service,
        given: Option<&str>,
        cluster: &mut Cluster,
    ) -> Result<(ServicePlan<'a>, Changes), CliError> {
        let (name, source) = (service.name.as_str(), &file.source);
        require_used_services(file, service, cluster)?;
        require_free_routes(file, service, cluster)?;
        let (latest, running) = (cluster.latest(name), cluster.running_version(name));
        let is_new = cluster.records_with(name).next().is_none();
        let of_absent_hosts = cluster.recorded_version(name).filter(|_| !is_new && latest.is_none());
        let version = given.or(running).or(of_absent_hosts).map(str::to_owned);
        let deploys = latest.is_some_and(|installed| installed.follows) && version.as_deref() != running;
        if let Some(deploy) =
            cluster.running_deploy(name).filter(|deploy| Some(&deploy.to_version) != version.as_ref())
        {
            return Err(CliError::Refused {
                what: format!(
                    "deploy {} of {name}, to {}, is running; nothing was changed",
                    deploy.id, deploy.to_version
                ),
                hint: format!(
                    "wait for it with `{}`",
                    flux_input::command!("registryctl deploys {} --wait", name)
                ),
            });
        }
        let chosen = choose_hosts(flags, file, service, cluster)?;
        let mut changes = Changes::default();
        let mut plan = ServicePlan {
            service,
            deploys,
            is_new,
            packed: None,
            installs: Vec::new(),
            uninstalls: Vec::new(),
            update: None,
            version,
        };
        let version = plan.version.as_deref().unwrap_or_default();
        let change = Change {
            service,
            cluster,
            latest,
            running: if deploys { running.unwrap_or_default() } else { version },
            version,
            deploys,
            variables: service.variables(source)?,
        };
        for (position, host) in cluster.hosts.iter().enumerate() {
            let (is_chosen, has_it) = (chosen.contains(&host.record), host.services.contains_key(name));
            // A drained host that has the service takes part in its deploys.
            if has_it && deploys || is_chosen && !host.is_drained {
                plan.installs.push(change.install(position, host));
            }
            if has_it && !is_chosen && !host.is_drained {
                plan.uninstalls.push(position);
            }
        }
        if plan.installs.is_empty() {
            if plan.is_new || !plan.uninstalls.is_empty() {
                return Err(service.error(source, "on", "none of its hosts is available"));
            }
            if cluster.recorded_version(name).is_some_and(|recorded| recorded != version) {
                let what =
                    format!("cannot deploy {version} to {name}, because none of its hosts is available");
                return Err(CliError::TimedOut { what, hint: "nothing was changed".to_owned() });
            }
            session.log(&format!("warning: skipping {name}, because none of its hosts is available"));
            return Ok((plan, changes));
        }
        if version.is_empty() && service.needs_version() {
            let remedy = if service.upload.is_some() { "give --version" } else { "add the key version" };
            return Err(service.error(source, "version", format!("it has no version yet; {remedy}")));
        }
        if deploys {
            changes.add(format!("deploy {version} in place of {}", running.unwrap_or("no version")), None);
        }
        let previewed = Box::pin(plan.preview(session, cluster, &mut changes)).await;
        previewed.inspect_err(|_| {
            session.log(&format!(
                "{}: cannot use the service {name}; nothing was changed",
                source.place(&["services", name])
            ))
        })?;
        Box::pin(plan.find_files(session, flags, file, cluster, &mut changes)).await?;
        let (settings, routes) = (cluster.settings_of(name), cluster.routes_of(name));
        plan.update =
            Box::pin(service.declared.review(session, &settings, &routes, flags.allow_public)).await?;
        plan.update
            .iter()
            .flat_map(|update| &update.changes)
            .for_each(|clause| changes.add(clause.clone(), None));
        for position in &plan.uninstalls {
            changes
                .add("uninstall, and keep its data".to_owned(), Some(&cluster.hosts[*position].record.name));
        }
        Ok((plan, changes))
    }

    /// Has all hosts try their `install` at once.
    async fn preview(
        &mut self,
        session: &Session<'_>,
        cluster: &mut Cluster,
        changes: &mut Changes,
    ) -> Result<(), CliError> {
        let asked = cluster.hosts.iter_mut().enumerate().filter_map(|(position, host)| {
            let Install { words, sent, releases, .. } =
                self.installs.iter().find(|install| install.host == position)?;
            let releases =
                releases.iter().map(|(place, version, _)| (place.clone(), version.clone())).collect();
            let request = Request::Preview { words: words.clone(), sent: sent.clone(), releases };
            Some(async move { host.connection.ask::<Preview>(session, &request).await })
        });
        let previews = try_join_all(asked).await?;
        let digest_key = common_digest_key(previews.iter().map(|preview| &preview.inspection))?;
        for (install, preview) in self.installs.iter_mut().zip(previews) {
            install.is_due = preview.is_due;
            install.sent.digest_key = Some(digest_key.clone());
            install
                .releases
                .iter_mut()
                .zip(preview.releases)
                .for_each(|((.., holding), found)| *holding = found);
            // The file may make a service follow deploys, which then starts with a version that was recorded earlier.
            self.deploys |=
                !self.is_new && self.version.as_ref().is_some_and(|it| *it != preview.inspection.version);
            for clause in preview.changes {
                changes.add(clause, Some(&cluster.hosts[install.host].record.name));
            }
        }
        Ok(())
    }

    /// Decides where the files of the version come from: from `upload` if it is new, and otherwise from a host.
    async fn find_files(
        &mut self,
        session: &Session<'_>,
        flags: &Apply,
        file: &SiteFile,
        cluster: &Cluster,
        changes: &mut Changes,
    ) -> Result<(), CliError> {
        let (service, Some(version)) = (self.service, &self.version) else { return Ok(()) };
        let invalid = |message: String| service.error(&file.source, "upload", message);
        let releases = self.installs.iter().flat_map(|install| &install.releases);
        let holdings =
            Vec::from_iter(releases.filter(|(_, held, _)| held == version).map(|(.., holding)| holding));
        let is_on_a_host = holdings.iter().any(|holding| matches!(holding, Holding::Present(_)));
        if let Some(directory) = &service.upload {
            if holdings.contains(&&Holding::NoPlace) {
                let example = format!("/srv/{}/{{version}}", service.name);
                return Err(invalid(format!(
                    "upload needs a path such as '{example}' in directory or in the command"
                )));
            }
            let is_for_version = self.deploys || self.is_new || flags.gives_version_to(service);
            if is_for_version && (!is_on_a_host || directory.exists()) {
                let packed = upload::pack(session, directory, &file.private_files()).await;
                let packed = packed.map_err(|error| invalid(error.explain(&[]).1))?;
                let is_same = holdings.contains(&&Holding::Present(Some(packed.archive.sha256.clone())));
                let is_uploaded = holdings.iter().any(|holding| matches!(holding, Holding::Present(Some(_))));
                let is_in_use = !self.deploys || cluster.previous_version(&service.name) == Some(version);
                if is_in_use && !self.is_new && is_uploaded && !is_same {
                    return Err(CliError::Refused {
                        what: format!(
                            "the release {version} of {} is in use, and has other files than {}",
                            service.name,
                            directory.display()
                        ),
                        hint: "give the new files a new version, or run the old ones with `registryctl deploy`; nothing was changed"
                            .to_owned(),
                    });
                }
                self.packed = (self.deploys || self.is_new || !is_on_a_host).then_some(packed);
            }
        }
        for install in &self.installs {
            for (_, held, holding) in &install.releases {
                let is_elsewhere = |(_, other, holding): &(Place, String, Holding)| {
                    other == held && matches!(holding, Holding::Present(_))
                };
                let is_available =
                    held == version || self.installs.iter().flat_map(|it| &it.releases).any(is_elsewhere);
                if self.needs(held, holding) && is_available {
                    changes.add(
                        format!("send the release {held}"),
                        Some(&cluster.hosts[install.host].record.name),
                    );
                }
            }
        }
        Ok(())
    }

    /// Returns the files of `upload`, if they are those of `version`.
    pub fn packed_for(&mut self, version: &str) -> Option<&mut Packed> {
        self.packed.as_mut().filter(|_| self.version.as_deref() == Some(version))
    }

    /// Returns whether a host with `holding` is to get the release `version`.
    pub fn needs(&self, version: &str, holding: &Holding) -> bool {
        match (holding, self.packed.as_ref().filter(|_| self.version.as_deref() == Some(version))) {
            (Holding::Missing, _) => true,
            (Holding::Present(sha256), Some(packed)) => sha256.as_ref() != Some(&packed.archive.sha256),
            (Holding::Present(_) | Holding::NoPlace, _) => false,
        }
    }
}

/// Returns the hosts that `on` names.
fn choose_hosts(
    flags: &Apply,
    file: &SiteFile,
    service: &Service,
    cluster: &Cluster,
) -> Result<Vec<wire::Host>, CliError> {
    let invalid = |key, message: String| service.error(&file.source, key, message);
    let chosen =
        choose(&cluster.records, &service.on, |record| Kind::Install(&service.name).applies_to(record))
            .map_err(|error| invalid("on", error.explain(&[]).1))?;
    let can_call = |record: &&wire::Host| has_role(record, "balancer") || has_role(record, "internal");
    if let Some(wire::Host { name, .. }) =
        chosen.iter().find(|record| service.has("uses") && !can_call(record))
    {
        let remedy = "leave it out of `on`, or give it the role internal";
        return Err(invalid("uses", format!("{name} has no internal listener for `uses`; {remedy}")));
    }
    for record in cluster.records_with(&service.name).filter(|record| !chosen.contains(record)) {
        let is_skipped = cluster.hosts.iter().all(|host| host.record != *record || host.is_drained);
        let remedy = match flags.prune {
            // Once that host is back, two databases would share the port.
            _ if is_skipped && service.has("tcp-port") => {
                "first bring that host back, or retire it with `registryctl hosts remove`"
            }
            false => "add that host, or give --prune",
            true => continue,
        };
        return Err(invalid("on", format!("it runs on {}, which `on` lacks; {remedy}", record.name)));
    }
    Ok(chosen)
}

/// Fails if another service still has one of the routes, as after a renaming.
fn require_free_routes(file: &SiteFile, service: &Service, cluster: &Cluster) -> Result<(), CliError> {
    let wanted = Vec::from_iter(service.declared.routes.iter().flat_map(StoredRoute::matches));
    for info in cluster.routes.iter().filter(|info| !wanted.is_empty() && info.service != service.name) {
        let route = StoredRoute::from_json(&info.service, &info.definition);
        if route.is_ok_and(|route| route.matches().iter().any(|one| wanted.contains(one))) {
            let remedy = "take it from that service in one `apply`, and give it to this one in the next";
            let message = format!("the route {} belongs to {}; {remedy}", info.name, info.service);
            return Err(service.error(&file.source, "route", message));
        }
    }
    Ok(())
}

/// Fails if `uses` names a service that is not internal, such as a misspelt one.
fn require_used_services(file: &SiteFile, service: &Service, cluster: &Cluster) -> Result<(), CliError> {
    for used in service.uses() {
        let stored = cluster.settings_of(used);
        let message = match file.service(used) {
            Some(other) if other.declared.settings_after(&stored).internal => continue,
            Some(_) => format!("it uses {used}, which needs `internal: true`"),
            None if stored.internal => continue,
            None => format!("it uses {used:?}, which is not an internal service{}", file.suggestion(used)),
        };
        return Err(service.error(&file.source, "uses", message));
    }
    Ok(())
}

impl Change<'_> {
    fn install(&self, position: usize, host: &Host) -> Install {
        let Change { service, running, version, .. } = *self;
        let own = host.services.get(&service.name);
        let mut sent = self.variables.clone().unwrap_or_else(|| {
            let present = own.or(self.latest).map(|installed| &installed.settings_of(running).variables);
            Sent {
                variables: present.into_iter().flat_map(ByName::values).cloned().collect(),
                ..Sent::default()
            }
        });
        let kept = self.kept_settings(host, &sent);
        let flags = self.flags(own);
        let words = install_words(&service.name, &flags, &service.command());
        let wanted = [self.cluster.previous_version(&service.name).unwrap_or_default(), running, version];
        let mut releases: Vec<(Place, String, Holding)> = Vec::new();
        for version in wanted.into_iter().filter(|version| !version.is_empty()) {
            let of_kept =
                kept.get(version).map(|kept| install_words(&service.name, &kept.flags, &kept.command));
            if releases.iter().all(|(_, known, _)| known != version) {
                releases.push((
                    Place::Install(of_kept.unwrap_or(words.clone())),
                    version.to_owned(),
                    Holding::NoPlace,
                ));
            }
        }
        sent.site = Some(FromSite { running: running.to_owned(), kept });
        Install { host: position, words, sent, is_due: false, releases }
    }

    /// Returns the flags of `install` for a host that has the service as `own`.
    fn flags(&self, own: Option<&Installed>) -> Vec<Flag> {
        let Change { service, cluster, latest, .. } = *self;
        let among = |installed: Option<&Installed>, names: &[&str]| -> Vec<Flag> {
            let shared = installed.into_iter().flat_map(|installed| &installed.shared);
            shared.filter(|(flag, _)| names.contains(&flag.as_str())).cloned().collect()
        };
        let mut flags = [service.flags.clone(), among(own, &HOST_FLAGS)].concat();
        // The registry has the routes. A service from `install` keeps its flags for them until they change.
        let route_flags = among(latest, &ROUTE_FLAGS);
        if route_flags.len() == service.route_flags.len()
            && route_flags.iter().all(|it| service.route_flags.contains(it))
        {
            flags.extend(route_flags);
        }
        // Likewise, a service that `service set` has made internal needs no new copies for that.
        let stored = cluster.settings_of(&service.name);
        let next = service.declared.settings_after(&stored);
        if latest.is_some()
            && (next.internal, &next.calls.tcp_port, &next.calls.tcp_tag)
                == (stored.internal, &stored.calls.tcp_port, &stored.calls.tcp_tag)
        {
            let present = among(latest, &CALL_FLAGS);
            flags.retain(|(flag, _)| {
                !CALL_FLAGS.contains(&flag.as_str()) || present.iter().any(|(own, _)| own == flag)
            });
        }
        // Once a version is recorded, another value of the flag would only cause a reload.
        let recorded = own.filter(|own| own.follows && cluster.recorded_version(&service.name).is_some());
        let first = recorded.map_or(Some(self.running), Installed::first_version).filter(|it| !it.is_empty());
        flags.extend(first.map(|version| ("version".to_owned(), Some(version.to_owned()))));
        flags
    }

    /// Returns the settings of the versions other than the one that gets the file's.
    fn kept_settings(&self, host: &Host, sent: &Sent) -> KeptSettings {
        let Change { service, cluster, running, version, deploys, .. } = *self;
        let (Some(latest), mut kept) = (self.latest, KeptSettings::new()) else { return KeptSettings::new() };
        let present = latest.settings_of(running);
        // Hosts may differ on purpose, but one that has missed a change does not know the settings of the running version.
        let own = host.services.get(&service.name).filter(|_| cluster.serves(host, &service.name, running));
        let own = own.map_or(present, |own| own.settings_of(running));
        let variables = ByName::from_iter(
            sent.variables.iter().map(|variable| (variable.name.clone(), variable.clone())),
        );
        let mut others = Vec::new();
        for other in [running].into_iter().chain(cluster.earlier_versions(&service.name)) {
            if !["", version].contains(&other) && !others.contains(&other) && others.len() < KEPT_VERSIONS_MAX
            {
                others.push(other);
            }
        }
        // Only a deploy drops the settings of old versions, so that an unchanged file changes nothing.
        others.extend(latest.kept.keys().map(String::as_str).filter(|other| !deploys && *other != version));
        for other in others {
            let mut settings = latest.settings_of(other).clone();
            match (settings == *present, deploys) {
                (true, true) => settings = own.clone(),
                // It changes together with the running version.
                (true, false) => continue,
                (false, true) => {}
                (false, false) => settings.follow_change(&present.variables, &variables),
            }
            kept.insert(other.to_owned(), settings);
        }
        kept
    }
}
