//! The difference between a file and its cluster. Making a plan runs every check that needs no change.

mod balancers;
mod service;

use std::collections::BTreeMap;

use flux_commands::service::declared::{Declared, Update};
use flux_records::wording::some_of;
use flux_session::output::console::printable;
use flux_session::output::line;
use flux_session::{CliError, Session};
use serde_json::json;

pub(super) use self::balancers::BalancersPlan;
pub(super) use self::service::{Install, ServicePlan};
use super::cluster::Cluster;
use super::file::SiteFile;
use super::flags::Apply;
use crate::installed::values;

pub(super) struct Plan<'a> {
    pub balancers: BalancersPlan,
    /// In the order of their work.
    pub services: Vec<ServicePlan<'a>>,
    pub removals: Vec<Removal>,
}

/// A service that `--prune` removes.
pub(super) struct Removal {
    pub name: String,
    /// Positions in [`Cluster::hosts`].
    pub hosts: Vec<usize>,
    /// Removes its routes, and resets its settings. A skipped host that still has the service keeps it internal.
    pub update: Option<Update>,
    /// Whether no host has it afterwards.
    pub is_complete: bool,
}

/// What changes about one subject. Each clause comes with the hosts that it concerns, unless it concerns the registry.
#[derive(Default)]
pub(super) struct Changes(Vec<(String, Vec<String>)>);

impl Changes {
    fn add(&mut self, clause: String, host: Option<&str>) {
        let host = host.map(str::to_owned);
        match self.0.iter_mut().find(|(known, _)| *known == clause) {
            Some((_, hosts)) => hosts.extend(host),
            None => self.0.push((clause, Vec::from_iter(host))),
        }
    }
}

impl<'a> Plan<'a> {
    pub async fn make(
        session: &Session<'_>,
        flags: &Apply,
        file: &'a SiteFile,
        cluster: &mut Cluster,
    ) -> Result<(Plan<'a>, Vec<(String, Changes)>), CliError> {
        let (balancers, changes) = Box::pin(BalancersPlan::make(session, file, cluster, flags.prune)).await?;
        let (mut services, mut all) =
            (Vec::<ServicePlan<'a>>::new(), vec![("balancers".to_owned(), changes)]);
        for service in &file.services {
            let owner = services.iter().find(|plan| Some(&plan.service.name) == service.release_of.as_ref());
            let version = owner.map_or(flags.version_of(service), |owner| owner.version.as_deref());
            let (plan, changes) =
                Box::pin(ServicePlan::make(session, flags, file, service, version, cluster)).await?;
            services.push(plan);
            all.push((service.name.clone(), changes));
        }
        let mut removals = Vec::new();
        for name in unwanted(file, cluster, flags.prune)? {
            let (removal, changes) = Box::pin(Removal::make(session, name, cluster)).await?;
            all.push((removal.name.clone(), changes));
            removals.push(removal);
        }
        let kept = Vec::from_iter(
            cluster.labelled.iter().filter(|name| !flags.prune && file.service(name).is_none()),
        );
        if !kept.is_empty() {
            session.log(&format!("warning: the file no longer has {}, which --prune removes", some_of(kept)));
        }
        all.retain(|(_, changes)| !changes.0.is_empty());
        Ok((Plan { balancers, services, removals }, all))
    }
}

/// Returns the services to prune, each before those that it uses. Fails if a service that stays uses one.
fn unwanted(file: &SiteFile, cluster: &Cluster, prunes: bool) -> Result<Vec<String>, CliError> {
    let mut names =
        Vec::from_iter(cluster.labelled.iter().filter(|name| prunes && file.service(name).is_none()));
    let mut callers = BTreeMap::<&str, Vec<&str>>::new();
    for service in &file.services {
        service.uses().for_each(|used| callers.entry(used).or_default().push(&service.name));
    }
    for (name, installed) in cluster.hosts.iter().flat_map(|host| &host.services) {
        let used = values(&installed.latest.flags, "uses").filter(|_| file.service(name).is_none());
        used.for_each(|used| callers.entry(used).or_default().push(name));
    }
    for name in &names {
        let mut remaining = callers.get(name.as_str()).into_iter().flatten();
        if let Some(caller) = remaining.find(|caller| names.iter().all(|name| name != *caller)) {
            return Err(CliError::Refused {
                what: format!("--prune would remove {name}, which {caller} uses"),
                hint: "put it back in the file, or remove it from `uses`; nothing was changed".to_owned(),
            });
        }
    }
    names.sort_by_key(|name| callers.contains_key(name.as_str()));
    Ok(names.into_iter().cloned().collect())
}

impl Removal {
    async fn make(
        session: &Session<'_>,
        name: String,
        cluster: &Cluster,
    ) -> Result<(Removal, Changes), CliError> {
        let (mut hosts, mut changes) = (Vec::new(), Changes::default());
        for (position, host) in cluster.hosts.iter().enumerate() {
            if host.services.contains_key(&name) && !host.is_drained {
                hosts.push(position);
                changes.add("uninstall, and keep its data".to_owned(), Some(&host.record.name));
            }
        }
        let is_covered =
            |name: &str| hosts.iter().any(|position| cluster.hosts[*position].record.name == name);
        let is_complete = cluster.records_with(&name).all(|record| is_covered(&record.name));
        let words = Vec::from_iter(is_complete.then(|| "--internal=false".to_owned()));
        let nothing = Declared::parse(&name, words).map_err(|error| CliError::Other(error.to_string()))?;
        let update =
            nothing.review(session, &cluster.settings_of(&name), &cluster.routes_of(&name), false).await?;
        update.iter().flat_map(|update| &update.changes).for_each(|clause| changes.add(clause.clone(), None));
        Ok((Removal { name, hosts, update, is_complete }, changes))
    }
}

/// Prints the changes of each subject. They have no values of variables.
pub(super) fn print(session: &mut Session<'_>, all: &[(String, Changes)]) -> Result<(), CliError> {
    if session.output.json {
        let entries = all.iter().flat_map(|(subject, changes)| {
            changes
                .0
                .iter()
                .map(move |(change, hosts)| json!({"subject": subject, "change": change, "hosts": hosts}))
        });
        return session.print(&line(&json!({"changes": Vec::from_iter(entries)})));
    }
    let mut text = String::new();
    for (subject, changes) in all {
        text += &format!("{subject}\n");
        for (clause, hosts) in &changes.0 {
            let hosts = if hosts.is_empty() { String::new() } else { format!(" ({})", hosts.join(", ")) };
            text += &format!("  {}{hosts}\n", printable(clause));
        }
    }
    session.print(if text.is_empty() { "nothing to change\n" } else { &text })
}
