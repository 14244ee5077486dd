//! What a balancer saves, and shows, about the cluster and the history that it follows.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use serde::{Deserialize, Serialize};

use super::Participant;
use crate::nodes::home::{Cluster, Home};
use crate::nodes::leader_hint::Node;

/// The cluster and the history position of the state that a balancer saves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Following {
    cluster: Option<Cluster>,
    /// The URLs of the members that were not among the configured addresses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<Arc<str>>,
    #[serde(rename = "catalog")]
    history: String,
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
    /// Returns what [`Participant::resume`] needs in the next process, if that has the state of the position `history`.
    pub fn following(&self, history: String) -> Following {
        Following { cluster: self.dispatcher.home.cluster(), members: self.learned_members(), history }
    }

    /// Returns the current value of [`Following::members`].
    pub fn learned_members(&self) -> Vec<Arc<str>> {
        self.dispatcher.nodes().learned().iter().map(|node| Arc::clone(&node.rest)).collect()
    }

    /// Stays with the cluster of an earlier process, and makes the feed start no earlier than that process's state. Call it
    /// before the client's tasks first run.
    pub fn resume(&self, Following { cluster, members, history }: Following) {
        if cluster.is_some_and(|cluster| self.dispatcher.home.resume(&cluster)) {
            self.dispatcher.nodes().learn(members.iter().filter_map(|url| Node::from_urls(url, url)));
        }
        self.shared.report().saved_history = history;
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
