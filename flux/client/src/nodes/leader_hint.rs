//! Decides the order in which nodes are tried. Does no I/O and takes the time as an argument.
//!
//! Configured endpoints are never dropped, because the addresses that the cluster advertises may be unreachable from
//! this client. The leader hint and the discovered members are added to them. A node that fails enters a cooldown,
//! during which it is tried last. `trust` decides which of the advertised addresses are used.

mod trust;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use proto::registry::v1 as wire;
use tokio::time::Instant;

pub(crate) use self::trust::Trust;
pub use self::trust::is_loopback;
use crate::Error;

#[cfg(test)]
mod tests;

/// The cooldown after a node's first failure. It doubles with each consecutive failure.
const COOLDOWN_MIN: Duration = Duration::from_millis(500);

/// The maximum cooldown. A recovered node regains its position within this time.
const COOLDOWN_MAX: Duration = Duration::from_secs(15);

/// The addresses of one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    /// URL for gRPC, without a trailing slash.
    pub(crate) grpc: Arc<str>,
    /// URL for REST. It is often the same as `grpc`, because both ports accept both protocols.
    pub(crate) rest: Arc<str>,
}

/// The known nodes, the leader hint and recent failures.
#[derive(Clone, Debug)]
pub(crate) struct Nodes {
    /// Never empty, never changes.
    configured: Vec<Node>,
    /// Discovered members that are not in `configured`.
    learned: Vec<Node>,
    /// The leader named in the most recent response.
    leader: Option<Node>,
    /// The node that responded most recently. It is tried right after the leader.
    last: Option<Node>,
    cooldowns: HashMap<Node, Cooldown>,
    trust: Trust,
}

#[derive(Clone, Copy, Debug)]
struct Cooldown {
    until: Instant,
    failures: u32,
}

impl Node {
    /// Parses an endpoint whose default scheme is `http`.
    #[cfg(test)]
    pub(crate) fn parse(endpoint: &str) -> Result<Node, Error> {
        Node::parse_with_default(endpoint, "http")
    }

    /// Parses an endpoint of the form `http://host:port`, `https://host:port` or `host:port`.
    pub(crate) fn parse_with_default(endpoint: &str, scheme: &str) -> Result<Node, Error> {
        let url = normalize(endpoint, scheme)?;
        Ok(Node { grpc: Arc::clone(&url), rest: url })
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.grpc.starts_with("https:") || self.rest.starts_with("https:")
    }

    /// Returns `None` if `member` has no usable address.
    pub(crate) fn from_member(member: &wire::Member) -> Option<Node> {
        Node::from_urls(&member.grpc, &member.rest)
    }

    /// If one address is unusable, the other is used for both protocols. Returns `None` if both are unusable.
    pub(crate) fn from_urls(grpc: &str, rest: &str) -> Option<Node> {
        let dialable = |url: &str| normalize(url, "http").ok().filter(|url| !url.contains("//0.0.0.0:"));
        let (grpc, rest) = (dialable(grpc), dialable(rest));
        Some(Node { grpc: grpc.clone().or_else(|| rest.clone())?, rest: rest.or(grpc)? })
    }

    /// Returns whether the two share an address and are therefore the same node. The scheme may differ, because a port
    /// accepts both during a migration.
    pub(crate) fn is(&self, other: &Node) -> bool {
        authority(&self.grpc) == authority(&other.grpc) || authority(&self.rest) == authority(&other.rest)
    }
}

impl Nodes {
    /// `configured` must not be empty, and is in order of preference.
    pub(crate) fn new(configured: Vec<Node>) -> Nodes {
        assert!(!configured.is_empty(), "a client has at least one endpoint");
        let (learned, cooldowns, trust) = (Vec::new(), HashMap::new(), Trust::default());
        Nodes { configured, learned, leader: None, last: None, cooldowns, trust }
    }

    /// Sets the rules for advertised addresses. The default is that of a client without TLS and without a token.
    pub(crate) fn with_trust(self, trust: Trust) -> Nodes {
        Nodes { trust, ..self }
    }

    /// Returns all nodes in the order to try: the leader, the last node that responded, the configured nodes, then the
    /// discovered ones. Nodes in cooldown come last, ordered by when it ends.
    pub(crate) fn order(&self, now: Instant) -> Vec<Node> {
        self.ranked(self.leader.iter().chain(&self.last), 0, now)
    }

    /// Returns only the configured nodes, for calls that address a specific node.
    pub(crate) fn order_configured(&self, now: Instant) -> Vec<Node> {
        let mut order = self.ranked(std::iter::empty(), 0, now);
        order.retain(|node| self.configured.contains(node));
        order
    }

    /// Returns the order for a watch, which any node can serve. It starts at configured node number `turn` to spread
    /// the load. The nodes in `left` follow the other healthy nodes, in the order given.
    pub(crate) fn order_for_watch(&self, turn: usize, left: &[Node], now: Instant) -> Vec<Node> {
        let mut order = self.ranked(std::iter::empty(), turn, now);
        let when_left = |node: &Node| left.iter().position(|other| other == node);
        order.sort_by_key(|node| (self.cooldown_end(node, now), when_left(node)));
        order
    }

    /// Records a response from `node` and the leader that it named.
    pub(crate) fn answered(&mut self, node: &Node, leader: Option<&Node>) {
        self.cooldowns.remove(node);
        self.last = Some(node.clone());
        if let Some(leader) = leader {
            self.follow(leader);
        }
    }

    /// Sets the leader hint. The leader is tried first unless it is in cooldown.
    pub(crate) fn follow(&mut self, leader: &Node) {
        self.leader = self.address_of(leader).ok();
    }

    /// Starts or extends the cooldown of `node`.
    pub(crate) fn failed(&mut self, node: &Node, now: Instant) {
        let failures = self.cooldowns.get(node).map_or(0, |cooldown| cooldown.failures);
        let cooldown = COOLDOWN_MAX.min(COOLDOWN_MIN * 2u32.pow(failures.min(5)));
        self.cooldowns.insert(node.clone(), Cooldown { until: now + cooldown, failures: failures + 1 });
    }

    /// Replaces the discovered members. Configured nodes are kept.
    pub(crate) fn learn(&mut self, members: impl IntoIterator<Item = Node>) {
        let admitted = members.into_iter().filter_map(|member| self.address_of(&member).ok());
        self.learned = admitted.filter(|node| !self.configured.contains(node)).collect();
        let Nodes { configured, learned, leader, .. } = self;
        self.cooldowns.retain(|node, _| {
            configured.contains(node) || learned.contains(node) || leader.as_ref() == Some(node)
        });
    }

    /// Returns the discovered members that are not configured.
    pub(crate) fn learned(&self) -> &[Node] {
        &self.learned
    }

    pub(crate) fn last_responder(&self) -> Option<&Node> {
        self.last.as_ref()
    }

    /// Returns the number of configured and discovered nodes.
    pub(crate) fn len(&self) -> usize {
        self.configured.len() + self.learned.len()
    }

    /// Returns the addresses at which to reach an advertised node, or the reason why it must not be contacted. Prefers the
    /// configured address, because the advertised one may be unreachable from this client.
    fn address_of(&self, node: &Node) -> Result<Node, &'static str> {
        match self.configured.iter().find(|configured| configured.is(node)) {
            Some(configured) => Ok(configured.clone()),
            None => self.trust.admit(node),
        }
    }

    /// Like [`Nodes::address_of`], for a call that addresses this one node.
    pub(crate) fn direct_address_of(&self, node: &Node) -> Result<Node, &'static str> {
        self.address_of(node).or_else(|_| self.trust.admit_with_upgrade(node))
    }

    fn ranked<'a>(&'a self, first: impl Iterator<Item = &'a Node>, turn: usize, now: Instant) -> Vec<Node> {
        let (front, back) = self.configured.split_at(turn % self.configured.len());
        let mut order: Vec<Node> = Vec::with_capacity(self.len() + 1);
        // The leader may have joined after the member list was fetched.
        for node in first.chain(back).chain(front).chain(&self.learned).chain(&self.leader) {
            if !order.contains(node) {
                order.push(node.clone());
            }
        }
        order.sort_by_key(|node| self.cooldown_end(node, now));
        order
    }

    fn cooldown_end(&self, node: &Node, now: Instant) -> Option<Instant> {
        self.cooldowns.get(node).map(|cooldown| cooldown.until).filter(|until| *until > now)
    }
}

/// Returns the `host:port` of a normalized URL.
fn authority(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, authority)| authority)
}

/// Normalizes an endpoint to `scheme://host:port`. Strips `/api/v1/services`, which the original SDK's URLs included.
fn normalize(endpoint: &str, default_scheme: &str) -> Result<Arc<str>, Error> {
    let endpoint = endpoint.trim();
    let invalid = |why: &str| Error::invalid(format!("{endpoint:?} is not a valid endpoint: {why}"));
    let (scheme, rest) = endpoint.split_once("://").unwrap_or((default_scheme, endpoint));
    let rest = rest.trim_end_matches('/');
    let authority = rest.strip_suffix("/api/v1/services").unwrap_or(rest);
    let scheme = scheme.to_ascii_lowercase();
    if scheme != "http" && scheme != "https" {
        return Err(invalid("only http:// and https:// are supported"));
    }
    match authority.parse::<http::uri::Authority>() {
        Ok(parsed) if parsed.host().is_empty() || parsed.as_str().contains('@') => {
            Err(invalid("expected http://host:port"))
        }
        Ok(parsed) if parsed.port_u16().is_none() && parsed.as_str() != parsed.host() => {
            Err(invalid("invalid port"))
        }
        Ok(parsed) => Ok(format!("{scheme}://{parsed}").into()),
        Err(_) => Err(invalid("expected http://host:port")),
    }
}
