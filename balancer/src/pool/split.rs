//! The division of one service's traffic among its versions, from the `traffic` setting in the registry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use flux_client::rotation::Shares;
use flux_client::rotation::VersionRule;

use super::{Deploy, DeployPhase, Endpoint, HealthStatus, Pool};

/// Splits by service name.
pub type Splits = BTreeMap<Arc<str>, Arc<Split>>;

/// The versions of a service that the setting names, or the previous shares while they decide.
#[derive(Debug)]
pub struct Split {
    /// Ordered by name, so that all balancers map a key to the same version.
    pub versions: Vec<Version>,
    /// The number of the service's endpoints, of any version.
    pub endpoints: usize,
    /// The deploy that sets the shares, if any. They name both of its versions.
    pub deploy: Option<Deploy>,
    /// During a deploy, the instances' health paths other than `/`, without the slashes at their ends.
    pub health_paths: BTreeSet<String>,
    /// The version that answers only for the assets that the recorded one lacks.
    pub standby: Option<String>,
}

/// One version with its share of the traffic.
#[derive(Debug)]
pub struct Version {
    /// The version that instances register with.
    pub name: String,
    /// The configured share.
    pub percent: u32,
    /// The configured share or, while no version with one is healthy, that of the previous shares.
    pub deciding_percent: u32,
    /// The deciding share, or 0 while no endpoint is up.
    pub active_percent: u32,
    /// The endpoints of this version.
    pub pool: Pool,
}

impl Split {
    /// Creates the split of a service with `endpoints`. `pool_of` returns the endpoints of a version.
    pub fn new(rule: VersionRule<'_>, endpoints: usize, pool_of: impl Fn(&str) -> Pool) -> Split {
        let is_healthy = |pool: &Pool| pool.entries().iter().any(|entry| entry.health == HealthStatus::Up);
        let mut pools: BTreeMap<&str, Pool> = BTreeMap::new();
        let shares = rule.shares;
        let deciding =
            rule.deciding_shares(|name| is_healthy(pools.entry(name).or_insert_with(|| pool_of(name))));
        let deciding = deciding.unwrap_or(shares);
        let names: BTreeSet<&String> = shares.keys().chain(deciding.keys()).collect();
        let version = |name: &String| {
            let pool = pools.remove(name.as_str()).unwrap_or_else(|| pool_of(name));
            let [percent, deciding_percent] = [shares, deciding].map(|of| of.get(name).copied().unwrap_or(0));
            let active_percent = if is_healthy(&pool) { deciding_percent } else { 0 };
            Version { name: name.clone(), percent, deciding_percent, active_percent, pool }
        };
        Split {
            versions: names.into_iter().map(version).collect(),
            endpoints,
            deploy: None,
            health_paths: BTreeSet::new(),
            standby: rule.barred.map(str::to_owned),
        }
    }

    /// Returns the endpoints of `version`.
    pub fn pool(&self, version: &str) -> Option<&Pool> {
        self.versions.iter().find(|known| known.name == version).map(|known| &known.pool)
    }

    /// Returns the endpoints of `version`, if one of them is up.
    pub fn healthy_pool(&self, version: &str) -> Option<&Pool> {
        self.pool(version).filter(|pool| pool.rotation().any(|entry| entry.health == HealthStatus::Up))
    }

    /// Whether `endpoint` is one of those of `version`.
    pub fn is_of(&self, version: &str, endpoint: &Endpoint) -> bool {
        self.pool(version).is_some_and(|pool| pool.index_of(endpoint.id_hash).is_some())
    }

    /// Whether `endpoint` is on standby.
    pub fn is_standby(&self, endpoint: &Endpoint) -> bool {
        self.standby.as_ref().is_some_and(|version| self.is_of(version, endpoint))
    }

    /// Returns the version to ask for an asset that `endpoint` lacks.
    pub fn other_version(&self, endpoint: &Endpoint) -> Option<&str> {
        match &self.deploy {
            Some(deploy) if deploy.is_new(endpoint) => Some(&deploy.old),
            Some(deploy) => (deploy.phase != DeployPhase::Closed).then_some(deploy.new.as_str()),
            None => self.standby.as_deref().filter(|_| !self.is_standby(endpoint)),
        }
    }

    /// Returns the same shares for the endpoints that `narrow` keeps of each version.
    pub fn narrowed(&self, narrow: impl Fn(&Pool) -> Pool) -> Split {
        let version = |of: &Version| {
            let pool = narrow(&of.pool);
            let is_healthy = pool.entries().iter().any(|entry| entry.health == HealthStatus::Up);
            let active_percent = if is_healthy { of.active_percent } else { 0 };
            Version { name: of.name.clone(), active_percent, pool, ..*of }
        };
        Split {
            versions: self.versions.iter().map(version).collect(),
            endpoints: self.endpoints,
            deploy: self.deploy.clone(),
            health_paths: self.health_paths.clone(),
            standby: self.standby.clone(),
        }
    }

    /// Whether the previous shares decide.
    pub fn follows_previous(&self) -> bool {
        self.versions.iter().any(|version| version.percent != version.deciding_percent)
    }

    /// Iterates over the versions that get traffic. If there are none, the split does not apply.
    pub fn active(&self) -> impl Iterator<Item = &Version> {
        self.versions.iter().filter(|version| version.active_percent > 0)
    }

    /// Whether the split applies and gives no traffic to the version of `endpoint`.
    pub fn leaves_out(&self, endpoint: &Endpoint) -> bool {
        self.active().next().is_some() && self.active().all(|v| v.pool.index_of(endpoint.id_hash).is_none())
    }

    /// Returns the fraction of the service's traffic that `version` gets.
    pub fn fraction(&self, version: &Version) -> f64 {
        let total: f64 = self.active().map(|version| f64::from(version.active_percent)).sum();
        f64::from(version.active_percent) / total.max(1.0)
    }

    /// Maps the uniform number `draw` to a version, in proportion to `share`. Returns `None` if all shares are 0.
    pub fn drawn(&self, draw: u64, share: impl Fn(&Version) -> u32) -> Option<&Version> {
        let total: u64 = self.versions.iter().map(|version| u64::from(share(version))).sum();
        let point = ((u128::from(draw) * u128::from(total)) >> 64) as u64;
        let mut end = 0;
        self.versions.iter().find(|version| {
            end += u64::from(share(version));
            point < end
        })
    }
}
