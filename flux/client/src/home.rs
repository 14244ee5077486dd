//! Decides which cluster a client follows. Does no I/O.
//!
//! The client's home is the first cluster that responds. Every request names it, so that a node of another cluster
//! refuses the request before it has any effect. Such a node is a *stranger*, unless [`Home::reason_to_move`] finds that
//! its cluster has replaced the home.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use flux_records::history::{ANY_CLUSTER, CLUSTER_HEADER, OTHER_CLUSTER_HEADER};
use http::{HeaderMap, HeaderValue};
use prometheus::IntGauge;
use serde::{Deserialize, Serialize};

use crate::leader_hint::Node;
use crate::log::warn;
use crate::{Code, Error};

/// With fewer configured addresses than this, one reused address could be half of them.
const MAJORITY_ADDRESSES_MIN: usize = 3;

/// The number of replaced clusters that a client remembers.
const REPLACED_MAX: usize = 16;

/// The cluster that a client follows, and the strangers that it has met.
#[derive(Debug)]
pub(crate) struct Home {
    configured: Vec<Node>,
    /// Whether the user has named the CA that signs the nodes' certificates.
    has_ca: bool,
    state: Mutex<State>,
    strangers_metric: IntGauge,
}

#[derive(Debug, Default)]
struct State {
    /// The home, and its id as a header value.
    cluster: Option<(Cluster, HeaderValue)>,
    /// The cluster id of each stranger.
    strangers: HashMap<Node, String>,
}

/// A home, as a process saves it for its next start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cluster {
    id: String,
    /// Whether its nodes check the cluster of a request. Those of earlier releases do not.
    checks_requests: bool,
    /// The addresses that the client was configured with.
    endpoints: Vec<String>,
    /// The former homes that it was recovered from. Their nodes may return, but have none of the later writes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    replaced: Vec<String>,
}

/// How a node has revealed its cluster.
#[derive(Clone, Copy, Debug)]
enum Sign<'a> {
    /// It has served a request for the cluster `asked`.
    Served { asked: &'a HeaderValue },
    /// It has refused a request for another cluster.
    Refused,
    /// Only the body of its response names the cluster.
    Unchecked,
}

impl Sign<'_> {
    /// Returns whether a node of another cluster has shown that it was recovered from the cluster `id`.
    fn descends_from(self, id: &str) -> bool {
        matches!(self, Sign::Served { asked } if *asked == *id)
    }
}

/// One request to one node.
#[derive(Clone, Debug)]
pub(crate) struct Visit {
    home: Arc<Home>,
    node: Node,
    asked: HeaderValue,
}

impl Visit {
    /// Names the home in a request.
    pub(crate) fn add_to(&self, request: &mut HeaderMap) {
        request.insert(CLUSTER_HEADER, self.asked.clone());
    }

    /// Learns the node's cluster from the headers of its response.
    pub(crate) fn observe(&self, response: &HeaderMap) {
        let signs =
            [(CLUSTER_HEADER, Sign::Served { asked: &self.asked }), (OTHER_CLUSTER_HEADER, Sign::Refused)];
        for (name, sign) in signs {
            if let Some(id) = response.get(name).and_then(|id| id.to_str().ok()) {
                self.home.observe(&self.node, id, sign);
            }
        }
    }
}

impl Home {
    pub(crate) fn new(configured: Vec<Node>, has_ca: bool, strangers_metric: IntGauge) -> Arc<Home> {
        Arc::new(Home { configured, has_ca, state: Mutex::default(), strangers_metric })
    }

    pub(crate) fn visit(self: &Arc<Self>, node: &Node) -> Visit {
        let asked = self.state().cluster.as_ref().map(|(_, id)| id.clone());
        let asked = asked.unwrap_or(HeaderValue::from_static(ANY_CLUSTER));
        Visit { home: Arc::clone(self), node: node.clone(), asked }
    }

    /// Fails if a response from `node` that names the cluster `id` must not be used. An empty id is accepted.
    pub(crate) fn admit(&self, node: &Node, id: &str) -> Result<(), Error> {
        if id.is_empty() || self.observe(node, id, Sign::Unchecked) {
            return Ok(());
        }
        let why = format!("this node belongs to another cluster, {id}, than the client follows");
        Err(Error::new(Code::Unavailable, why))
    }

    /// Returns whether the client has a home other than the cluster `id`.
    pub(crate) fn differs_from(&self, id: &str) -> bool {
        self.state().cluster.as_ref().is_some_and(|(home, _)| home.id != id && !id.is_empty())
    }

    pub(crate) fn is_stranger(&self, node: &Node) -> bool {
        self.state().strangers.contains_key(node)
    }

    /// Returns each stranger with the id of its cluster, in the order of their addresses.
    pub(crate) fn strangers(&self) -> Vec<(Node, String)> {
        let mut strangers = Vec::from_iter(self.state().strangers.clone());
        strangers.sort_by(|one, other| one.0.rest.cmp(&other.0.rest));
        strangers
    }

    /// Forgets a stranger that is gone.
    pub(crate) fn forget(&self, node: &Node) {
        self.change_strangers(&mut self.state(), |strangers| _ = strangers.remove(node));
    }

    pub(crate) fn cluster(&self) -> Option<Cluster> {
        self.state().cluster.as_ref().map(|(cluster, _)| cluster.clone())
    }

    /// Returns to the home of an earlier process, unless the user has since replaced all of its addresses.
    pub(crate) fn resume(&self, cluster: &Cluster) {
        if self.configured.iter().any(|node| cluster.endpoints.iter().any(|saved| **saved == *node.rest)) {
            self.settle(&mut self.state(), &cluster.id, cluster.checks_requests, cluster.replaced.clone());
        }
    }

    /// Records that `node` belongs to the cluster `id`, and returns whether that is the home now.
    fn observe(&self, node: &Node, id: &str, sign: Sign<'_>) -> bool {
        let (state, checks_requests) = (&mut *self.state(), !matches!(sign, Sign::Unchecked));
        let Some((home, _)) = &mut state.cluster else {
            self.settle(state, id, checks_requests, Vec::new());
            return true;
        };
        if home.id == id {
            home.checks_requests |= checks_requests;
            self.change_strangers(state, |strangers| _ = strangers.remove(node));
            return true;
        }
        let (home, is_new) = (home.clone(), state.strangers.get(node).is_none_or(|known| known != id));
        self.change_strangers(state, |strangers| _ = strangers.insert(node.clone(), id.to_owned()));
        let Some(reason) = self.reason_to_move(&home, &state.strangers, node, sign) else {
            if is_new {
                warn!(node = %node.rest, its_cluster = id, cluster = home.id, "ignoring a node of another cluster");
            }
            return false;
        };
        warn!(node = %node.rest, from = home.id, to = id, reason, "following another cluster");
        let descends = sign.descends_from(&home.id);
        let mut replaced = home.replaced;
        replaced.extend(descends.then_some(home.id));
        replaced.drain(..replaced.len().saturating_sub(REPLACED_MAX));
        self.settle(state, id, checks_requests, replaced);
        true
    }

    /// Returns why the cluster of `node`, which is one of the `strangers`, replaces `home`.
    fn reason_to_move(
        &self,
        home: &Cluster,
        strangers: &HashMap<Node, String>,
        node: &Node,
        sign: Sign<'_>,
    ) -> Option<&'static str> {
        let listed = self.configured.len();
        let agreeing =
            self.configured.iter().filter(|other| strangers.get(other) == strangers.get(node)).count();
        let is_verified = self.has_ca && [&node.grpc, &node.rest].iter().all(|url| url.starts_with("https:"));
        match sign {
            _ if sign.descends_from(&home.id) => Some("it was recovered from the former one"),
            _ if listed == 1 && agreeing == 1 => Some("it has the only configured address"),
            _ if strangers.get(node).is_some_and(|id| home.replaced.contains(id)) => None,
            _ if is_verified => Some("the configured CA has signed its certificate"),
            _ if listed >= MAJORITY_ADDRESSES_MIN && 2 * agreeing > listed => {
                Some("it has most of the configured addresses")
            }
            Sign::Unchecked if !home.checks_requests => {
                Some("its release cannot tell whether it was recovered")
            }
            _ => None,
        }
    }

    fn settle(&self, state: &mut State, id: &str, checks_requests: bool, replaced: Vec<String>) {
        let endpoints = self.configured.iter().map(|node| node.rest.to_string()).collect();
        let cluster = Cluster { id: id.to_owned(), checks_requests, endpoints, replaced };
        state.cluster = HeaderValue::from_str(id).ok().map(|header| (cluster, header));
        self.change_strangers(state, HashMap::clear);
    }

    fn change_strangers(&self, state: &mut State, change: impl FnOnce(&mut HashMap<Node, String>)) {
        let before = state.strangers.len();
        change(&mut state.strangers);
        // Several homes may share the metric.
        if state.strangers.len() != before {
            self.strangers_metric.add(state.strangers.len() as i64 - before as i64);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
