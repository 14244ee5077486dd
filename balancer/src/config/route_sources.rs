//! The keys `registryRoutes` and `tagRoutes`.

use flux_routes::Host;
use flux_routes::tags::Format;
use serde::Deserialize;

use super::yaml::{List, Problem, Spanned};
use crate::route::{Defaults, Sources};

/// `tagRoutes`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct TagRoutesFile {
    /// Any of `traefik` and `fabio`. Default: required.
    formats: Spanned<List<Format>>,
    /// The hosts that tags may use, such as `"*.example.com"`. `"*"` allows every host, and routes without one.
    /// Default: required.
    hosts: Spanned<List<String>>,
    /// The entry points of Traefik that this balancer replaces. It skips routers that name only others. Default: all.
    entry_points: Option<Spanned<List<String>>>,
}

/// Returns the settings for routes from the registry, or `None` if it is not a source.
pub fn resolve(
    stored: bool,
    tags: Option<&TagRoutesFile>,
    defaults: &Defaults,
) -> Result<Option<Sources>, Problem> {
    let mut sources =
        Sources { stored, formats: Vec::new(), hosts: None, entry_points: None, defaults: defaults.clone() };
    let Some(tags) = tags else { return Ok(stored.then_some(sources)) };
    sources.formats = non_empty("formats", &tags.formats)?;
    sources.entry_points =
        tags.entry_points.as_ref().map(|list| non_empty("entryPoints", list)).transpose()?;
    let texts = non_empty("hosts", &tags.hosts)?;
    let host = |text: &String| {
        let invalid = |why| Problem::new(tags.hosts.referenced, format!("tagRoutes.hosts: {text:?}: {why}"));
        Host::configured(text).map_err(invalid)
    };
    let hosts: Vec<Host> = texts.iter().filter(|text| *text != "*").map(host).collect::<Result<_, _>>()?;
    sources.hosts = (hosts.len() == texts.len()).then_some(hosts);
    Ok(Some(sources))
}

fn non_empty<T: Clone>(key: &str, list: &Spanned<List<T>>) -> Result<Vec<T>, Problem> {
    match list.value.is_empty() {
        true => Err(Problem::new(list.referenced, format!("tagRoutes.{key} is empty; list at least one"))),
        false => Ok(list.value.to_vec()),
    }
}
