//! Decides which cluster a client follows. Does no I/O.
//!
//! The client's *home* is the cluster that it has chosen at its first contact. Every request names it, so that a node of
//! another cluster refuses the request before it has any effect. Such a node is a *stranger*, unless
//! [`Home::reason_to_move`] finds that its cluster has replaced the home.

#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use flux_records::history::{ANY_CLUSTER, CLUSTER_HEADER, OTHER_CLUSTER_HEADER};
use http::{HeaderMap, HeaderValue};
use prometheus::IntGauge;
use proto::registry::v1 as wire;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::log::warn;
use crate::nodes::leader_hint::Node;
use crate::{Code, Error};

/// How long the home must have been silent before a certificate from the client's CA is enough to replace it. A restart of
/// all nodes takes much less.
const SILENCE_MIN: Duration = Duration::from_mins(2);

/// After this long without an attempt, the silence is measured anew, because the home may have returned meanwhile.
const ATTEMPT_GAP_MAX: Duration = Duration::from_mins(1);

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
    silence: Option<Silence>,
}

/// The failed attempts since the home's last response.
#[derive(Clone, Copy, Debug)]
struct Silence {
    first: Instant,
    last: Instant,
}

impl State {
    fn note_failure(&mut self, now: Instant) {
        let current = self.silence.filter(|silence| now - silence.last <= ATTEMPT_GAP_MAX);
        self.silence = Some(Silence { first: current.map_or(now, |silence| silence.first), last: now });
    }
}

/// What the node at one address says about its cluster.
#[derive(Clone, Debug)]
pub(crate) struct Membership {
    pub(crate) address: Node,
    pub(crate) cluster_id: String,
    pub(crate) members: Vec<Node>,
    /// The node's own entry in `members`, which may have another address.
    advertised: Option<Node>,
}

impl Membership {
    /// Returns `None` if the node has no cluster yet.
    pub(crate) fn new(address: &Node, response: &wire::MembersResponse) -> Option<Membership> {
        let header = response.header.as_ref().filter(|header| !header.cluster_id.is_empty())?;
        let own = response.members.iter().find(|member| member.id == header.node_id);
        Some(Membership {
            address: address.clone(),
            cluster_id: header.cluster_id.clone(),
            members: response.members.iter().filter_map(Node::from_member).collect(),
            advertised: own.and_then(Node::from_member),
        })
    }

    pub(crate) fn lists(&self, node: &Node) -> bool {
        self.members.iter().any(|member| member.is(node))
    }

    /// Returns whether the node of `other` belongs to this cluster, or has the address of one of its members.
    fn claims(&self, other: &Membership) -> bool {
        self.cluster_id == other.cluster_id || other.advertised.as_ref().is_some_and(|node| self.lists(node))
    }
}

/// A home, as a process saves it for its next start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cluster {
    id: String,
    /// Always true. It is written so that release 0.1.6 can read the file after a downgrade.
    checks_requests: bool,
    /// The addresses that the client was configured with.
    endpoints: Vec<String>,
    /// The clusters that it was recovered from. Their nodes may return, but have none of the later writes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    replaced: Vec<String>,
}

impl Cluster {
    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    fn add_replaced(&mut self, id: &str) {
        if !self.replaced.iter().any(|known| known == id) {
            self.replaced.push(id.to_owned());
            self.replaced.drain(..self.replaced.len().saturating_sub(REPLACED_MAX));
        }
    }
}

/// How a node has revealed its cluster.
#[derive(Clone, Copy, Debug)]
enum Sign<'a> {
    /// It has served a request for the cluster `asked`.
    Served { asked: &'a HeaderValue },
    /// It has named its cluster in a refusal, in the body of a response or in a survey.
    Named,
}

impl<'a> Sign<'a> {
    /// Returns the cluster from which a node of the cluster `id` has shown that it was recovered.
    fn ancestor_of(self, id: &str) -> Option<&'a str> {
        let Sign::Served { asked } = self else { return None };
        asked.to_str().ok().filter(|asked| *asked != id && *asked != ANY_CLUSTER)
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
            [(CLUSTER_HEADER, Sign::Served { asked: &self.asked }), (OTHER_CLUSTER_HEADER, Sign::Named)];
        for (name, sign) in signs {
            if let Some(id) = response.get(name).and_then(|id| id.to_str().ok()) {
                self.home.observe(&self.node, id, sign, Instant::now());
            }
        }
    }
}

impl Home {
    pub(crate) fn new(mut configured: Vec<Node>, has_ca: bool, strangers_metric: IntGauge) -> Arc<Home> {
        // An address that is listed twice counts once.
        let mut seen = HashSet::new();
        configured.retain(|node| seen.insert(node.clone()));
        Arc::new(Home { configured, has_ca, state: Mutex::default(), strangers_metric })
    }

    pub(crate) fn visit(self: &Arc<Self>, node: &Node) -> Visit {
        let asked = self.state().cluster.as_ref().map(|(_, id)| id.clone());
        let asked = asked.unwrap_or(HeaderValue::from_static(ANY_CLUSTER));
        Visit { home: Arc::clone(self), node: node.clone(), asked }
    }

    /// Like [`Home::visit`], for a request that asks a node of the home whether it was recovered from the cluster `id`.
    pub(crate) fn visit_as(self: &Arc<Self>, node: &Node, id: &str) -> Visit {
        let asked = HeaderValue::from_str(id).unwrap_or(HeaderValue::from_static(ANY_CLUSTER));
        Visit { home: Arc::clone(self), node: node.clone(), asked }
    }

    pub(crate) fn configured(&self) -> &[Node] {
        &self.configured
    }

    /// Returns whether a new client can choose its home without waiting for more `responses`.
    pub(crate) fn can_choose(&self, responses: &[Membership]) -> bool {
        let listed = self.configured.len();
        responses.first().is_some_and(|first| first.members.len() >= listed)
            || responses.iter().any(|cluster| 2 * self.addresses_of(cluster, responses) > listed)
    }

    /// Gives a new client the cluster that has the most configured addresses. In a tie, the node `first` wins, even if it
    /// has not named its cluster yet.
    pub(crate) fn choose(&self, first: &Node, responses: &[Membership]) {
        let mut chosen = responses.iter().find(|response| response.address == *first);
        for other in responses {
            let to_beat = chosen.map_or(1, |chosen| self.addresses_of(chosen, responses));
            if self.addresses_of(other, responses) > to_beat {
                chosen = Some(other);
            }
        }
        if let Some(chosen) = chosen {
            self.note(chosen);
        }
    }

    /// Counts the configured addresses at which `cluster` responds or has a member. A node that has lost its data and
    /// founded a new cluster thus counts for its former cluster too.
    fn addresses_of(&self, cluster: &Membership, responses: &[Membership]) -> usize {
        let is_claimed = |node: &Node| responses.iter().any(|it| it.address == *node && cluster.claims(it));
        self.configured.iter().filter(|node| cluster.lists(node) || is_claimed(node)).count()
    }

    /// Records a response to a survey.
    pub(crate) fn note(&self, response: &Membership) {
        self.observe(&response.address, &response.cluster_id, Sign::Named, Instant::now());
    }

    /// Records an attempt that has reached no node.
    pub(crate) fn note_failure(&self, now: Instant) {
        self.state().note_failure(now);
    }

    /// Fails if a response from `node` that names the cluster `id` must not be used. An empty id is accepted.
    pub(crate) fn admit(&self, node: &Node, id: &str) -> Result<(), Error> {
        if id.is_empty() || self.observe(node, id, Sign::Named, Instant::now()) {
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

    /// Returns to the home of an earlier process. Returns false if the user has since replaced all of its addresses.
    pub(crate) fn resume(&self, cluster: &Cluster) -> bool {
        let applies =
            self.configured.iter().any(|node| cluster.endpoints.iter().any(|saved| **saved == *node.rest));
        if applies {
            self.settle(&mut self.state(), &cluster.id, cluster.replaced.clone());
        }
        applies
    }

    /// Records that `node` belongs to the cluster `id`, and returns whether that is the home now.
    fn observe(&self, node: &Node, id: &str, sign: Sign<'_>, now: Instant) -> bool {
        let state = &mut *self.state();
        let Some((home, _)) = &mut state.cluster else {
            self.settle(state, id, Vec::new());
            return true;
        };
        if home.id == id {
            if let Some(ancestor) = sign.ancestor_of(id) {
                home.add_replaced(ancestor);
            }
            state.silence = None;
            self.change_strangers(state, |strangers| _ = strangers.remove(node));
            return true;
        }
        let mut home = home.clone();
        let is_new = state.strangers.get(node).is_none_or(|known| known != id);
        state.note_failure(now);
        self.change_strangers(state, |strangers| _ = strangers.insert(node.clone(), id.to_owned()));
        let Some(reason) = self.reason_to_move(&home, state, node, id, sign) else {
            if is_new {
                warn!(
                    node = %node.rest,
                    its_cluster = id,
                    cluster = home.id,
                    "ignoring a node of another cluster; to follow that cluster, restart with only its addresses"
                );
            }
            return false;
        };
        warn!(node = %node.rest, from = home.id, to = id, reason, "following another cluster");
        if let Some(ancestor) = sign.ancestor_of(id) {
            home.add_replaced(ancestor);
        }
        self.settle(state, id, home.replaced);
        true
    }

    /// Returns why the cluster `id` of the stranger `node` replaces `home`.
    fn reason_to_move(
        &self,
        home: &Cluster,
        state: &State,
        node: &Node,
        id: &str,
        sign: Sign<'_>,
    ) -> Option<&'static str> {
        if sign.ancestor_of(id) == Some(home.id.as_str()) {
            return Some("it was recovered from the former one");
        }
        let listed = self.configured.len();
        if listed > 1 && home.replaced.iter().any(|replaced| replaced == id) {
            return None;
        }
        let responding = self.configured.iter().filter_map(|address| state.strangers.get(address));
        if 2 * responding.filter(|other| *other == id).count() > listed {
            return Some("it responds at more than half of the configured addresses");
        }
        let is_verified = self.has_ca && [&node.grpc, &node.rest].iter().all(|url| url.starts_with("https:"));
        let is_silent = state.silence.is_some_and(|silence| silence.last - silence.first >= SILENCE_MIN);
        (is_verified && is_silent)
            .then_some("the former one is silent, and the configured CA has signed this one's certificate")
    }

    fn settle(&self, state: &mut State, id: &str, replaced: Vec<String>) {
        let endpoints = self.configured.iter().map(|node| node.rest.to_string()).collect();
        let cluster = Cluster { id: id.to_owned(), checks_requests: true, endpoints, replaced };
        state.cluster = HeaderValue::from_str(id).ok().map(|header| (cluster, header));
        state.silence = None;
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
