//! What a balancer saves, and shows, about the cluster and the history that it follows.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use flux_records::Table;
use serde::{Deserialize, Serialize};

use super::Participant;
use crate::nodes::home::{Cluster, Home};
use crate::nodes::leader_hint::Node;
use crate::nodes::positions::{Delivery, Feed};

/// The cluster and the history positions of the state that a balancer saves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Following {
    cluster: Option<Cluster>,
    /// The URLs of the members that were not among the configured addresses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<Arc<str>>,
    catalog: String,
    settings: String,
    routes: String,
}

impl Following {
    /// Returns the id of the cluster, once it is known.
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster.as_ref().map(Cluster::id)
    }
}

/// These are not part of the stable API.
#[doc(hidden)]
impl Participant {
    /// Returns what [`Participant::resume`] needs in the next process.
    pub fn following(&self) -> Following {
        let history = |feed| self.dispatcher.positions.get(feed).last.history;
        let members = self.learned_members();
        Following {
            cluster: self.dispatcher.home.cluster(),
            members,
            catalog: self.shared.report().received.last.history.clone(),
            settings: history(Feed::Settings),
            routes: history(Feed::Table(Table::Routes)),
        }
    }

    /// Returns the current value of [`Following::members`].
    pub fn learned_members(&self) -> Vec<Arc<str>> {
        self.dispatcher.nodes().learned().iter().map(|node| Arc::clone(&node.rest)).collect()
    }

    /// Stays with the cluster of an earlier process, and checks its positions. Call it before the client's tasks first run.
    pub fn resume(&self, Following { cluster, members, catalog, settings, routes }: Following) {
        let (home, positions) = (&self.dispatcher.home, &self.dispatcher.positions);
        if cluster.is_some_and(|cluster| home.resume(&cluster)) {
            self.dispatcher.nodes().learn(members.iter().filter_map(|url| Node::from_urls(url, url)));
        }
        positions.add_earlier(&catalog);
        for (feed, history) in [(Feed::Settings, settings), (Feed::Table(Table::Routes), routes)] {
            positions.deliver(feed, Delivery { history, ..Delivery::default() });
        }
    }

    /// Returns whether the last update of `feed` has replaced a history that the registry no longer has.
    pub fn has_lost_history(&self, feed: Feed) -> bool {
        self.dispatcher.positions.get(feed).last.history_lost
    }

    /// Returns the revision that the catalog had when the last update of `table` was read.
    pub fn catalog_revision_at(&self, table: Table) -> u64 {
        self.dispatcher.positions.get(Feed::Table(table)).last.catalog_revision
    }

    /// Returns a view of the other clusters that the client meets.
    pub fn other_clusters(&self) -> OtherClusters {
        OtherClusters(Arc::downgrade(&self.dispatcher.home))
    }
}

/// Shows the known addresses that belong to another cluster. It does not keep a participant on the roster.
#[derive(Clone, Debug, Default)]
pub struct OtherClusters(Weak<Home>);

impl OtherClusters {
    /// Returns the cluster id by address.
    pub fn list(&self) -> BTreeMap<String, String> {
        let strangers = self.0.upgrade().into_iter().flat_map(|home| home.strangers());
        strangers.map(|(node, id)| (node.rest.to_string(), id)).collect()
    }
}
