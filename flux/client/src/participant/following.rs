//! What a balancer saves, and shows, about the cluster and the history that it follows.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use flux_records::Table;
use serde::{Deserialize, Serialize};

use super::Participant;
use crate::home::{Cluster, Home};
use crate::positions::{Delivery, Feed};

/// The cluster and the history positions of the state that a balancer saves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Following {
    cluster: Option<Cluster>,
    catalog: String,
    settings: String,
    routes: String,
}

/// These are not part of the stable API.
#[doc(hidden)]
impl Participant {
    /// Returns what [`Participant::resume`] needs in the next process.
    pub fn following(&self) -> Following {
        let history = |feed| self.dispatcher.positions.get(feed).last.history;
        Following {
            cluster: self.dispatcher.home.cluster(),
            catalog: self.shared.report().received.last.history.clone(),
            settings: history(Feed::Settings),
            routes: history(Feed::Table(Table::Routes)),
        }
    }

    /// Stays with the cluster of an earlier process, and checks its positions. Call it before the client's tasks first run.
    pub fn resume(&self, Following { cluster, catalog, settings, routes }: Following) {
        let (home, positions) = (&self.dispatcher.home, &self.dispatcher.positions);
        cluster.iter().for_each(|cluster| home.resume(cluster));
        positions.add_earlier(&catalog);
        for (feed, history) in [(Feed::Settings, settings), (Feed::Table(Table::Routes), routes)] {
            positions.deliver(feed, Delivery { history, ..Delivery::default() });
        }
    }

    /// Returns whether the last update of `feed` has replaced a history that the registry no longer has.
    pub fn has_lost_history(&self, feed: Feed) -> bool {
        self.dispatcher.positions.get(feed).last.history_lost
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
