//! The tags of a record, and the effect on its address of those that declare routes.

use std::sync::Arc;

use flux_routes::tags::{Format, Server, Tags};

use super::Record;
use crate::pool::{Address, Protocol};
use crate::route::{Selector, Subset};

/// The tags of an instance. Those in the formats of Traefik and Fabio are kept apart.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RouteTags {
    text: Vec<String>,
    /// The tags in neither format.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    others: Vec<String>,
    /// The record as it was registered, if the tags change its address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    registered: Option<Box<Record>>,
    #[serde(skip)]
    read: Option<Arc<Tags>>,
}

impl RouteTags {
    /// Sorts an instance's `tags`.
    pub fn of(tags: &[String]) -> RouteTags {
        let (text, others) = tags.iter().cloned().partition(|tag| Format::of(tag).is_some());
        RouteTags { text, others, ..RouteTags::default() }
    }

    /// Whether there is no tag of any kind.
    pub fn is_blank(&self) -> bool {
        self.text.is_empty() && self.others.is_empty()
    }

    /// Whether `other` has the same tags, apart from those that declare routes.
    pub fn has_same_names(&self, other: &RouteTags) -> bool {
        self.others == other.others
    }

    /// Whether none declares a route.
    pub fn is_empty(&self) -> bool {
        self.text.is_empty()
    }

    /// Returns what they declare, if [`Record::read_tags`] has found anything to read.
    pub fn read(&self) -> Option<&Tags> {
        self.read.as_deref()
    }
}

impl Record {
    /// Reads the tags that have one of `formats`, in place of any read before, and applies their port and scheme.
    pub fn read_tags(&mut self, formats: &[Format]) {
        if let Some(registered) = self.tags.registered.take() {
            *self = *registered;
        }
        self.tags.read = None;
        if self.tags.is_empty() || formats.is_empty() {
            return;
        }
        let tags = Tags::read(&self.service, &self.tags.text, formats);
        if let Some(address) = Address::parse(&self.url).ok().filter(|_| tags.server != Server::default()) {
            self.tags.registered = Some(Box::new(self.clone()));
            self.move_to(tags.server, address);
        }
        self.tags.read = Some(Arc::new(tags));
    }

    fn move_to(&mut self, server: Server, old: Address) {
        let scheme = |address: &Address| if address.is_tls { "https" } else { "http" };
        let (port, is_tls) = (server.port.unwrap_or(old.port), server.is_tls.unwrap_or(old.is_tls));
        let new = Address { port, is_tls, ..old.clone() };
        self.url = format!("{}://{}{}", scheme(&new), new.authority(), new.base_path);
        if server.is_h2 {
            self.protocol = Some(Protocol::H2c);
        }
        // The health path belongs to the registered port.
        if port != old.port && !self.health_path.is_empty() && self.probe_options.port.is_empty() {
            let options = Arc::make_mut(&mut self.probe_options);
            (options.port, options.scheme) = (old.port.to_string(), scheme(&old).to_owned());
        }
    }

    /// Whether this instance has the service, the version and the tag of `selector`.
    pub fn is_selected_by(&self, selector: &Selector) -> bool {
        let has = |wanted: &str| self.tags.others.iter().chain(&self.tags.text).any(|tag| tag == wanted);
        selector.matches(&self.service, &self.version) && selector.tag.as_deref().is_none_or(has)
    }

    /// Whether this instance belongs to `subset`.
    pub fn is_in(&self, subset: &Subset) -> bool {
        let declares = |id: u64| self.tags.read().is_some_and(|tags| tags.routes.contains_key(&id));
        self.is_selected_by(&subset.selector) && subset.declaration.is_none_or(declares)
    }
}
