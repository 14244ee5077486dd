//! A running deploy of one service, and the rules that send a request to its old or its new version.
//!
//! The registry changes a deploy and the service's traffic shares together. The shares decide unless these rules do.

use serde::{Deserialize, Serialize};

use super::endpoint::Endpoint;
use flux_routes::hashing::hash;

#[cfg(test)]
mod tests;

/// The start of the name of every cookie that pins a client to a version.
pub const PIN_COOKIE_PREFIX: &str = "flux-version-";

/// A deploy whose old version still runs. It is saved to disk, so fields may only be added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deploy {
    /// Differs from that of the service's other deploys.
    pub id: u64,
    /// The version that is being replaced.
    pub old: String,
    /// The version that is being tested.
    pub new: String,
    /// Which requests the new version gets.
    pub phase: DeployPhase,
    /// Whether a cookie keeps each browser on one version.
    pub pins: bool,
    /// Whether the new version may refuse or redirect what the old one serves.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allows_status_change: bool,
    /// Whether `new` is on standby behind the recorded version `old`. The phase is then closed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_standby: bool,
    /// Whether the old version stops before the new one starts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stops_first: bool,
}

/// Which requests the new version of a deploy gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeployPhase {
    /// None: it is starting, or is being rolled back.
    Closed,
    /// This percentage of the safe requests.
    Trial(u32),
    /// This percentage of all requests, by the service's traffic shares.
    Step(u32),
}

/// One of the two versions of a deploy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The version that is being replaced.
    Old,
    /// The version that is being tested.
    New,
}

/// What the rules know about a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestTraits {
    /// It can be repeated without an effect.
    pub is_safe: bool,
    /// Its route is sticky or hashed, so its key selects the version.
    pub has_affinity: bool,
    /// It asks for HTML.
    pub is_page: bool,
    /// A browser says that it is for a page's script or stylesheet.
    pub is_page_code: bool,
}

impl Deploy {
    /// Returns the version that is on standby behind the recorded one.
    pub fn standby_version(&self) -> Option<&str> {
        self.is_standby.then_some(&self.new)
    }

    /// Returns the version that a request must go to, or `None` if the traffic shares decide. `cookie` is the version
    /// that its cookie names, and `draw` is a uniform number.
    pub fn side_for(&self, request: &RequestTraits, cookie: Option<Side>, draw: u64) -> Option<Side> {
        if request.has_affinity {
            return None;
        }
        let cookie = cookie.filter(|_| self.pins);
        // Without a cookie, the page was loaded before the new version had traffic.
        let pinned = cookie.or((self.pins && request.is_page_code).then_some(Side::Old));
        match self.phase {
            DeployPhase::Trial(percent) if request.is_safe => {
                let is_drawn = (u128::from(draw) * 100) >> 64 < u128::from(percent);
                pinned.or(is_drawn.then_some(Side::New))
            }
            DeployPhase::Closed | DeployPhase::Trial(_) => None,
            // The old version is about to stop, and a page load is the one moment at which a browser can move safely.
            DeployPhase::Step(100..) => cookie.filter(|_| !request.is_page),
            DeployPhase::Step(_) => pinned,
        }
    }

    /// Whether the rules give the new version none of the safe requests like this one. Counting them for the old version
    /// would compare the versions on different requests.
    pub fn exempts(&self, request: &RequestTraits, cookie: Option<Side>) -> bool {
        let is_kept_back = match self.phase {
            DeployPhase::Closed => false,
            DeployPhase::Trial(_) if request.has_affinity => true,
            // Below 100 %, the new version has its share of the clients with a cookie.
            DeployPhase::Trial(_) | DeployPhase::Step(..100) if cookie.is_some() => false,
            DeployPhase::Trial(_) | DeployPhase::Step(_) => {
                self.side_for(request, cookie, 0) == Some(Side::Old)
            }
        };
        request.is_safe && is_kept_back
    }

    /// Whether the response to a request gets the cookie.
    pub fn sets_cookie(&self, request: &RequestTraits) -> bool {
        self.pins && self.phase != DeployPhase::Closed && request.is_page && !request.has_affinity
    }

    /// Returns the cookie for `side`, as `NAME=VALUE`. Services that share a host have different names.
    pub fn cookie(&self, service: &str, side: Side) -> String {
        let side = if side == Side::Old { "old" } else { "new" };
        format!("{PIN_COOKIE_PREFIX}{:08x}={}-{side}", hash(service.as_bytes()) as u32, self.id)
    }

    /// Returns the version of `side`.
    pub fn version(&self, side: Side) -> &str {
        if side == Side::Old { &self.old } else { &self.new }
    }

    /// Whether `endpoint` has the new version.
    pub fn is_new(&self, endpoint: &Endpoint) -> bool {
        *endpoint.version() == *self.new
    }
}
