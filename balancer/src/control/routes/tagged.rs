//! Keeps the merged routes in step with the tags of instances, one service at a time.
//!
//! Each distinct declaration of a service is a route to the instances that have it. Declarations with the same match
//! share its requests, so instances that disagree never remove a route.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use flux_routes::Host;
use flux_routes::tags::{Declaration, Match};
use tracing::warn;

use super::super::record::Record;
use super::merged::{ListedRoute, Merged};
use super::stored::Stored;
use crate::route::{Origin, Source, Sources};

const RIVAL: &str = "another route of the instance has the same match and other access rules; remove one, or select one with tagRoutes.entryPoints";

#[derive(Default)]
pub struct Tagged {
    services: HashMap<Arc<str>, Service>,
    groups: BTreeMap<Match, Group>,
    /// The services by the reversed names of their hosts, so that the names below a wildcard are one range.
    hosts: BTreeSet<(String, Arc<str>)>,
    /// The services that need an update although their instances have not changed.
    outdated: BTreeSet<Arc<str>>,
}

#[derive(Default)]
struct Service {
    /// The match of each declaration that has a route.
    routes: BTreeMap<u64, Match>,
    hosts: BTreeSet<String>,
    /// What the registry lists: each route, and why it is rejected.
    listed: BTreeMap<ListedRoute, Option<String>>,
    /// Why instances are not ready, by id.
    rejections: BTreeMap<String, String>,
}

/// The routes with one match.
#[derive(Default)]
struct Group {
    /// The index of each route, and whether it is implied, by service and declaration.
    members: BTreeMap<(Arc<str>, u64), (usize, bool)>,
    /// The first of the active routes.
    active: Option<usize>,
}

/// Why a declaration is not served.
#[derive(Clone)]
struct Refusal {
    reason: String,
    /// Whether the service loses nothing by it.
    is_harmless: bool,
}

impl Tagged {
    /// Forgets the indexes of all routes, which a new file has dropped.
    pub fn forget_routes(&mut self) {
        self.groups.clear();
        self.services.values_mut().for_each(|service| service.routes.clear());
        self.outdated.extend(self.services.keys().cloned());
    }

    /// Returns the services that need an update, now that the claims on `hosts` have changed.
    pub fn take_affected(&mut self, hosts: &[Host]) -> BTreeSet<Arc<str>> {
        let mut services = std::mem::take(&mut self.outdated);
        for host in hosts {
            let (name, is_wildcard) = (reversed(host), matches!(host, Host::Wildcard(_)));
            let from = self.hosts.range((name.clone(), Arc::from(""))..);
            let covered =
                from.take_while(|(other, _)| *other == name || is_wildcard && other.starts_with(&name));
            services.extend(covered.map(|(_, service)| service.clone()));
        }
        services
    }

    pub fn rejections(&self, service: &str) -> BTreeMap<String, String> {
        self.services.get(service).map(|service| service.rejections.clone()).unwrap_or_default()
    }

    /// Replaces the routes of the service `name` with those that its `records` declare.
    pub fn update(&mut self, name: &Arc<str>, records: Vec<&Record>, stored: &Stored, merged: &mut Merged) {
        let (old, mut new) = (self.services.remove(name).unwrap_or_default(), Service::default());
        let sources = merged.routes.sources().cloned();
        let mut verdicts: HashMap<u64, Option<Refusal>> = HashMap::new();
        for (record, tags) in records.iter().filter_map(|record| Some((record, record.tags.read()?))) {
            let Some(sources) = &sources else { break };
            let mut refusals = Vec::new();
            for (&id, declaration) in tags.routes.iter().filter(|(_, of)| is_for(sources, &of.entry_points)) {
                let verdict = verdicts.entry(id).or_insert_with(|| {
                    new.hosts.extend(declaration.when.host.as_ref().map(reversed));
                    host_refusal(sources, name, declaration, stored, merged).or_else(|| {
                        new.routes.insert(id, declaration.when.clone());
                        self.install(name, id, declaration, sources, merged)
                    })
                });
                let source = Source::Tag(declaration.format);
                match verdict {
                    Some(refusal) => refusals.push((source, &declaration.tag, refusal.clone())),
                    None => {
                        new.listed
                            .insert(ListedRoute::new(name, source, &declaration.when.to_string()), None);
                    }
                }
            }
            refusals.extend(tags.rejected.iter().map(|of| {
                (
                    Source::Tag(of.format),
                    &of.tag,
                    Refusal { reason: of.reason.clone(), is_harmless: of.is_harmless },
                )
            }));
            for (source, tag, Refusal { reason, is_harmless }) in refusals {
                if !is_harmless {
                    let describe = || format!("a route in its tags is rejected: {reason} ({tag})");
                    new.rejections.entry(record.id.clone()).or_insert_with(describe);
                }
                new.listed.insert(ListedRoute::new(name, source, tag), Some(reason));
            }
        }
        for (id, when) in old.routes.iter().filter(|(id, _)| !new.routes.contains_key(id)) {
            self.uninstall(name, *id, when, merged);
        }
        for host in old.hosts.difference(&new.hosts) {
            self.hosts.remove(&(host.clone(), name.clone()));
        }
        self.hosts.extend(new.hosts.difference(&old.hosts).map(|host| (host.clone(), name.clone())));
        report(name, &old, &new, merged);
        if !new.listed.is_empty() {
            self.services.insert(name.clone(), new);
        }
    }

    /// Adds the route of a declaration unless it exists, and returns its problem.
    fn install(
        &mut self,
        service: &Arc<str>,
        id: u64,
        of: &Declaration,
        sources: &Sources,
        merged: &mut Merged,
    ) -> Option<Refusal> {
        let (group, key) = (self.groups.entry(of.when.clone()).or_default(), (service.clone(), id));
        if !group.members.contains_key(&key) {
            // In a split, some requests would avoid the stricter one.
            let rival =
                of.options.rivals.iter().any(|wanted| is_for(sources, wanted)).then(|| RIVAL.to_owned());
            let origin = Origin {
                source: Source::Tag(of.format),
                service: service.clone(),
                declaration: Some(id),
                share: f64::from(of.options.share) / 1e6,
                problem: of.options.problem.clone().or(rival),
            };
            let (routes, changes) = merged.change();
            let index = routes.add(Arc::new(of.spec(service)), origin, None, changes);
            group.members.insert(key.clone(), (index, of.options.is_implied));
            group.activate(merged);
        }
        let problem = merged.routes.origin(group.members[&key].0)?.problem.as_ref()?;
        Some(Refusal { reason: problem.clone(), is_harmless: false })
    }

    fn uninstall(&mut self, service: &Arc<str>, id: u64, when: &Match, merged: &mut Merged) {
        let Some(group) = self.groups.get_mut(when) else { return };
        let Some((index, _)) = group.members.remove(&(service.clone(), id)) else { return };
        group.activate(merged);
        let (routes, changes) = merged.change();
        routes.remove(index, changes);
        if group.members.is_empty() {
            self.groups.remove(when);
        }
    }
}

impl Group {
    /// Gives the requests to the best members: declared before implied ones, and working before broken ones.
    fn activate(&mut self, merged: &mut Merged) {
        let (routes, _) = merged.change();
        let rank = |&(index, is_implied): &(usize, bool)| {
            (is_implied, routes.origin(index).is_some_and(|origin| origin.problem.is_some()))
        };
        let best = self.members.values().map(rank).min();
        let chosen = self.members.values().filter(|member| Some(rank(member)) == best);
        let indexes: Vec<usize> = chosen.map(|(index, _)| *index).collect();
        if let Some(before) = std::mem::replace(&mut self.active, indexes.first().copied()) {
            routes.deactivate(before);
        }
        routes.activate(&indexes, &Arc::from(""));
    }
}

/// Whether a declaration for the entry points `wanted` is meant for this balancer.
fn is_for(sources: &Sources, wanted: &[String]) -> bool {
    wanted.is_empty()
        || sources.entry_points.as_ref().is_none_or(|own| wanted.iter().any(|name| own.contains(name)))
}

/// Says why `service` may not use the host of a declaration.
fn host_refusal(
    sources: &Sources,
    service: &Arc<str>,
    declaration: &Declaration,
    stored: &Stored,
    merged: &Merged,
) -> Option<Refusal> {
    let (reason, is_harmless) = match (&declaration.when.host, &sources.hosts) {
        (None, None) => return None,
        (None, Some(_)) => {
            ("the route has no host; give it one, or add \"*\" to tagRoutes.hosts".to_owned(), false)
        }
        (Some(host), _) if merged.routes.covers(Source::File, host) => {
            (format!("the balancer's file names the host {host}"), merged.file_serves(service))
        }
        (Some(host), _) if merged.routes.covers(Source::Stored, host) => {
            (format!("a stored route has the host {host}"), stored.is_owner(service, host))
        }
        (Some(host), Some(allowed)) if !allowed.iter().any(|allowed| allowed.covers(host)) => {
            (format!("the host {host} is not in the balancer's tagRoutes.hosts"), false)
        }
        (Some(_), _) => return None,
    };
    Some(Refusal { reason, is_harmless })
}

/// Records the differences between `old` and `new` for the registry.
fn report(service: &Arc<str>, old: &Service, new: &Service, merged: &mut Merged) {
    for route in old.listed.keys().filter(|route| !new.listed.contains_key(*route)) {
        merged.notes.unlist(route);
    }
    for (route, rejection) in &new.listed {
        if old.listed.get(route) == Some(rejection) {
            continue;
        }
        if let Some(reason) = rejection {
            warn!(service = &**service, tag = route.name, reason, "tag rejected");
        }
        merged.notes.list(route, rejection.as_deref());
    }
    if old.rejections != new.rejections {
        merged.notes.rejecting.insert(service.clone());
    }
}

fn reversed(host: &Host) -> String {
    host.name().chars().rev().collect()
}
