//! Access control: determines who a caller is and what it may do.
//!
//! [`Access`] holds the settings of this node: the root tokens, the anonymous grants and the audit log. All other
//! tokens are replicated in the catalog. `config` reads the settings, and `identity` compares grants with the [`Need`]
//! of a call. [`Gate`](crate::registry::Gate) applies both to each request.

mod config;
mod identity;
#[cfg(test)]
mod tests;

use std::{
    net::IpAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use arc_swap::ArcSwap;
use registry_catalog::{Catalog, Grants, TokenHash};

pub(crate) use self::identity::{CHANGE_STATUS, REGISTER};
pub use self::{
    config::{AccessConfig, AnonymousRule, ConfigError, parse_new_grants},
    identity::{Identity, Need},
};
use crate::{audit::AuditLog, config::OpenNetworks, metrics::Metrics, ordered_watch};

/// A node's access settings and its audit log. Cheap to clone.
#[derive(Clone)]
pub struct Access(Arc<Inner>);

struct Inner {
    policy: ArcSwap<Policy>,
    audit: AuditLog,
    metrics: Arc<Metrics>,
    /// Increases whenever an identity may have changed. `changed` signals each increase.
    epoch: AtomicU64,
    changed: ordered_watch::Sender<()>,
}

/// The settings that identify a caller.
#[derive(Default)]
struct Policy {
    /// The hashes of the root tokens. Authentication is off if there are none.
    root: Vec<TokenHash>,
    anonymous: Vec<AnonymousRule>,
    open_to: Option<OpenNetworks>,
    /// See [`Access::anonymous_key_revision`].
    anonymous_key_revision: OnceLock<u64>,
}

/// What a request presented to identify its sender. It holds no secret.
#[derive(Clone, Copy)]
pub enum Credential {
    /// The request has no token.
    Absent,
    /// The request has credentials, but they are not one bearer token.
    Malformed,
    /// The SHA-256 hash of a token.
    Token(TokenHash),
}

impl Credential {
    /// Hashes the text of a token.
    pub fn token(secret: &[u8]) -> Credential {
        Credential::Token(TokenHash::of(secret))
    }
}

/// The reason why a caller is not authenticated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("a token is required: send the header `Authorization: Bearer TOKEN`, or set REGISTRY_TOKEN")]
    Missing,
    #[error("the Authorization header is not valid: send it once, as `Authorization: Bearer TOKEN`")]
    Malformed,
    #[error(
        "the token is not valid in this cluster: check it, or create one with `registryctl token create`"
    )]
    Unknown,
    #[error("the token has been revoked: create another with `registryctl token create`")]
    Revoked,
    #[error("token {name} has expired: create another with `registryctl token create`")]
    Expired { name: String },
    #[error(
        "this node has no tokens, and does not serve {address}: add that network to the node's --open-to"
    )]
    OutsideNetworks { address: IpAddr },
}

impl Rejection {
    /// Returns the `reason` label of the denial.
    pub fn reason(&self) -> &'static str {
        match self {
            Rejection::Missing | Rejection::OutsideNetworks { .. } => "missing_token",
            Rejection::Malformed | Rejection::Unknown | Rejection::Revoked => "invalid_token",
            Rejection::Expired { .. } => "expired_token",
        }
    }
}

impl Access {
    /// Returns settings that allow every call and keep no audit log.
    pub fn disabled(metrics: Arc<Metrics>) -> Access {
        Access(Arc::new(Inner {
            policy: ArcSwap::default(),
            audit: AuditLog::new(metrics.clone()),
            metrics,
            epoch: AtomicU64::new(0),
            changed: ordered_watch::channel(()).0,
        }))
    }

    /// Reads the root token file and opens the audit log.
    pub fn open(config: &AccessConfig, metrics: Arc<Metrics>) -> Result<Access, ConfigError> {
        let access = Access::disabled(metrics);
        access.reload(config)?;
        Ok(access)
    }

    /// Replaces all settings and reopens the audit log, with blocking I/O. A failure changes nothing. Open streams end
    /// if their caller's identity or grants have changed.
    pub fn reload(&self, config: &AccessConfig) -> Result<(), ConfigError> {
        let root = config.root_token_hashes()?;
        self.reopen_audit_log(config)?;
        let old = self.0.policy.load_full();
        let anonymous_key_revision = if old.anonymous == config.anonymous {
            old.anonymous_key_revision.clone()
        } else {
            OnceLock::new()
        };
        self.0.policy.store(Arc::new(Policy {
            root,
            anonymous: config.anonymous.clone(),
            open_to: config.open_to.clone(),
            anonymous_key_revision,
        }));
        self.notify();
        Ok(())
    }

    /// Opens the audit log of `config` in place of the current one, with blocking I/O. A failure changes nothing.
    pub fn reopen_audit_log(&self, config: &AccessConfig) -> Result<(), ConfigError> {
        self.0.audit.set_file(config.open_audit_log()?).map_err(|error| config.audit_log_error(&error))
    }

    /// Returns whether authentication is on.
    pub fn is_enabled(&self) -> bool {
        !self.0.policy.load().root.is_empty()
    }

    /// Returns a revision of the key store from which the anonymous grants have been as they are. The first call after a
    /// change of the grants sets it to `current`, so the node must have caught up.
    pub(crate) fn anonymous_key_revision(&self, current: u64) -> u64 {
        *self.0.policy.load().anonymous_key_revision.get_or_init(|| current)
    }

    /// Returns whether `text` is a root token.
    pub(crate) fn is_root_token(&self, text: &str) -> bool {
        self.0.policy.load().root.contains(&TokenHash::of(text))
    }

    /// Returns the hash of the first root token.
    pub(crate) fn root_token_hash(&self) -> Option<TokenHash> {
        self.0.policy.load().root.first().copied()
    }

    /// Blocks until the queued audit lines are written, for at most one second.
    pub fn flush(&self) {
        self.0.audit.flush();
    }

    pub(crate) fn audit_log(&self) -> &AuditLog {
        &self.0.audit
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    /// Identifies a caller while authentication is off.
    pub(crate) fn identify_by_address(&self, address: Option<IpAddr>) -> Result<Identity, Rejection> {
        match self.0.policy.load().open_to.as_ref().zip(address) {
            Some((networks, address)) if !networks.contains(address) => {
                Err(Rejection::OutsideNetworks { address: address.to_canonical() })
            }
            _ => Ok(Identity::UNRESTRICTED),
        }
    }

    /// Identifies a caller at Unix time `now_ms`, as far as this node's `catalog` knows.
    pub(crate) fn identify(
        &self,
        credential: Credential,
        address: Option<IpAddr>,
        catalog: &Catalog,
        now_ms: u64,
    ) -> Result<Identity, Rejection> {
        let policy = self.0.policy.load();
        match credential {
            _ if policy.root.is_empty() => self.identify_by_address(address),
            Credential::Malformed => Err(Rejection::Malformed),
            Credential::Absent => {
                let rules =
                    policy.anonymous.iter().filter(|rule| address.is_some_and(|ip| rule.contains(ip)));
                let grants: Grants = rules.flat_map(AnonymousRule::grants).cloned().collect();
                if grants.is_empty() { Err(Rejection::Missing) } else { Ok(Identity::anonymous(grants)) }
            }
            // The time that it takes to compare hashes reveals nothing about a secret.
            Credential::Token(hash) if policy.root.contains(&hash) => Ok(Identity::root()),
            Credential::Token(hash) => match catalog.tokens().find(&hash) {
                None if catalog.tokens().is_revoked(&hash) => Err(Rejection::Revoked),
                None => Err(Rejection::Unknown),
                Some(token) if token.is_expired(now_ms) => {
                    Err(Rejection::Expired { name: token.name.to_string() })
                }
                Some(token) => Ok(Identity::token(token.clone())),
            },
        }
    }

    /// Returns a number that increases whenever an identity may have changed.
    pub(crate) fn epoch(&self) -> u64 {
        self.0.epoch.load(Ordering::Acquire)
    }

    /// Returns a receiver that changes with the epoch.
    pub(crate) fn subscribe(&self) -> ordered_watch::Receiver<()> {
        self.0.changed.subscribe()
    }

    /// Makes long-running calls check their credentials again.
    pub(crate) fn notify(&self) {
        self.0.epoch.fetch_add(1, Ordering::AcqRel);
        self.0.changed.send_replace(());
    }
}

/// Returns the Unix time in milliseconds. The expiry of a token is a date, so it follows the wall clock.
pub fn now_ms() -> u64 {
    crate::sim_context::wall_ms()
}
