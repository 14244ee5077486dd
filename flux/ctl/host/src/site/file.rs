//! What `flux.yaml` declares as a whole: the context, the balancers' keys, and the services in the order of their work.

use std::path::PathBuf;

use flux_config::suggest::closest;
use flux_config::yaml::Entry;
use flux_session::CliError;
use serde_json::Map;

use super::service::Service;
use super::source::{Source, block, text};
use crate::Parser;
use crate::balancer_settings::{Invalid, Settings};
use crate::yaml_json::to_json;

const KEYS: [&str; 3] = ["context", "balancers", "services"];

/// The most services of a file. Each costs a request to each host.
const SERVICES_MAX: usize = 500;

/// A checked `flux.yaml`.
pub struct SiteFile {
    pub(super) source: Source,
    /// The name of the context.
    pub context: Option<String>,
    balancers: Map<String, serde_json::Value>,
    /// Each follows those that it uses, and the one whose release it has.
    pub(super) services: Vec<Service>,
}

impl std::fmt::Debug for SiteFile {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("SiteFile").field("context", &self.context).finish_non_exhaustive()
    }
}

impl SiteFile {
    /// It reads none of the files that the keys name, except those with routes.
    pub(super) fn of(source: Source, parser: Parser) -> Result<SiteFile, CliError> {
        let (mut context, mut balancers, mut services) = (None, Map::new(), None);
        for Entry { key, value, .. } in block(&source, &[], &source.root)? {
            match &**key {
                "context" => context = Some(text(&source, &["context"], value)?.to_owned()),
                "balancers" => {
                    let keys = block(&source, &["balancers"], value)?.iter();
                    balancers = keys.map(|entry| (entry.key.to_string(), to_json(&entry.value))).collect();
                }
                "services" => services = Some(block(&source, &["services"], value)?),
                // Such a key holds anchors, as in a Compose file.
                other if other.starts_with("x-") => {}
                other => {
                    let remedy = match closest(other, &KEYS) {
                        Some(likely) => format!("did you mean {likely}?"),
                        None => "the file has the keys context, balancers and services".to_owned(),
                    };
                    return Err(source.error(&[other], format!("unknown key {other:?}; {remedy}")));
                }
            }
        }
        // A file that was cut short must not prune the site.
        let entries = services
            .ok_or_else(|| source.error(&[], "services is missing; write `services: {}` for none"))?;
        if entries.len() > SERVICES_MAX {
            return Err(source.error(&["services"], format!("the limit is {SERVICES_MAX} services")));
        }
        let services = entries.iter().map(|entry| Service::read(&source, entry)).collect::<Result<_, _>>()?;
        let mut file = SiteFile { source, context, balancers, services };
        file.link_releases()?;
        file.services.iter().try_for_each(|service| service.check(&file.source, parser))?;
        file.share_hosts()?;
        file.sort();
        Ok(file)
    }

    pub(super) fn service(&self, name: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.name == name)
    }

    /// Continues a message about the unknown service `name`.
    pub(super) fn suggestion(&self, name: &str) -> String {
        let names = Vec::from_iter(self.services.iter().map(|service| service.name.as_str()));
        closest(name, &names).map(|likely| format!("; did you mean {likely}?")).unwrap_or_default()
    }

    /// Reads the files that the balancers' keys name.
    pub(super) fn balancer_settings(&self) -> Result<Settings, CliError> {
        Settings::read(self.balancers.clone(), self.source.directory())
            .map_err(|invalid| self.invalid(&invalid))
    }

    pub(super) fn invalid(&self, invalid: &Invalid) -> CliError {
        let path = Vec::from_iter(["balancers"].into_iter().chain(invalid.key.iter().map(String::as_str)));
        self.source.error(&path, invalid)
    }

    pub(super) fn defines_policy(&self, name: &str) -> bool {
        self.balancers.get("policies").is_some_and(|policies| policies.get(name).is_some())
    }

    /// Returns the files that no release may contain, because they can have secrets.
    pub(super) fn private_files(&self) -> Vec<PathBuf> {
        let of_services = self.services.iter().flat_map(|service| service.env_files.iter().cloned());
        let of_balancers = Settings::named_files(&self.balancers, self.source.directory());
        self.source.paths().cloned().chain(of_services).chain(of_balancers).collect()
    }

    fn link_releases(&mut self) -> Result<(), CliError> {
        for position in 0..self.services.len() {
            let follower = &self.services[position];
            let Some(name) = &follower.release_of else { continue };
            let invalid = |message| follower.error(&self.source, "release-of", message);
            let owner = match self.service(name) {
                None => {
                    return Err(invalid(format!(
                        "the file has no service {name:?}{}",
                        self.suggestion(name)
                    )));
                }
                Some(Service { release_of: Some(other), .. }) => {
                    return Err(invalid(format!("{name} has no release of its own, but that of {other}")));
                }
                Some(_) if follower.upload.is_some() || follower.version.is_some() => {
                    return Err(invalid(format!(
                        "it takes the version and the files of {name}; remove version and upload"
                    )));
                }
                Some(owner) => owner,
            };
            let inherited =
                owner.flags.iter().filter(|(flag, _)| ["image", "directory"].contains(&flag.as_str()));
            let inherited = Vec::from_iter(inherited.filter(|(flag, _)| !follower.has(flag)).cloned());
            self.services[position].flags.extend(inherited);
        }
        Ok(())
    }

    /// Lets the services of the file have routes on the same host name, but not the same route.
    fn share_hosts(&mut self) -> Result<(), CliError> {
        let claims = Vec::from_iter(self.services.iter().map(|service| {
            let routes = &service.declared.routes;
            let hosts =
                Vec::from_iter(routes.iter().flat_map(|route| route.hosts()).map(ToString::to_string));
            (service.name.clone(), hosts, Vec::from_iter(routes.iter().flat_map(|route| route.matches())))
        }));
        for (service, (_, own_hosts, own_matches)) in self.services.iter_mut().zip(&claims).rev() {
            for (other, hosts, matches) in claims.iter().filter(|(name, ..)| *name != service.name) {
                if let Some(same) = own_matches.iter().find(|one| matches.contains(one)) {
                    return Err(service.error(
                        &self.source,
                        "route",
                        format!("{other} has a route for {same} too"),
                    ));
                }
                service.declared.shares_host |= own_hosts.iter().any(|host| hosts.contains(host));
            }
        }
        Ok(())
    }

    /// Services that use each other keep the order of the file.
    fn sort(&mut self) {
        let mut waiting = std::mem::take(&mut self.services);
        while !waiting.is_empty() {
            let waits = |name: &str| waiting.iter().any(|other| other.name == name);
            let has_release = |service: &Service| !service.release_of.as_deref().is_some_and(waits);
            let is_free = |service: &Service| {
                has_release(service) && service.uses().all(|name| name == service.name || !waits(name))
            };
            let next = waiting.iter().position(is_free).or_else(|| waiting.iter().position(has_release));
            self.services.push(waiting.remove(next.expect("the owner of a release follows no other")));
        }
    }
}
