//! The handle through which one caller uses the registry.
//!
//! The fields of [`Registry`] are private to this module, and [`Registry::authorize`] is the only way from a handle to
//! the node's state. An operation that states no rule therefore cannot read or change anything.

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use registry_catalog::{Catalog, Role, TokenHash};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{Consistency, Core, Error, Header, ReadApi};
use crate::{
    access::{self, Access, Credential, Identity, Need, Rejection},
    audit::Entry,
    config::Limits,
    consensus::{self, Consensus},
    lease::LeaseKeeper,
    watch::WatchableStore,
};

/// A node's registry, as one caller may use it. Cheap to clone.
#[derive(Clone)]
pub struct Registry(Arc<Session>);

struct Session {
    core: Arc<Core>,
    access: Access,
    client: Client,
    identity: Identity,
    /// The last access epoch at which `identity` was known to be current.
    epoch: AtomicU64,
    /// Set if the node had not caught up, so that it may not know of a revocation.
    behind: Option<consensus::Error>,
}

/// What the listener knows about the sender of a request.
#[derive(Clone, Copy)]
pub struct Client {
    /// The credential in the request.
    pub credential: Credential,
    /// The source address of the connection.
    pub address: Option<IpAddr>,
}

impl Client {
    /// Counts a denial and writes it to the audit log.
    fn record_denial(self, access: &Access, operation: &str, reason: &'static str, mut fields: Value) {
        access.metrics().denied(reason);
        access.audit_log().denial(|| {
            (fields["operation"], fields["reason"]) = (operation.into(), reason.into());
            fields["address"] = self.shown_address();
            fields
        });
    }

    /// Records a failed authentication and returns its error.
    pub(super) fn reject(self, access: &Access, operation: &str, rejection: &Rejection) -> Error {
        let name = if let Rejection::Expired { name } = rejection { name.as_str() } else { "" };
        self.record_denial(access, operation, rejection.reason(), json!({ "identity": name }));
        Error::Unauthenticated { why: rejection.to_string() }
    }

    fn shown_address(self) -> Value {
        self.address.map(|address| address.to_canonical().to_string()).into()
    }
}

impl Registry {
    /// Creates a registry from its components. The handle may do everything. Clients get theirs from a
    /// [`Gate`](super::Gate).
    pub fn new(
        consensus: Consensus,
        watchable: WatchableStore,
        keeper: LeaseKeeper,
        limits: Arc<Limits>,
    ) -> Self {
        let access = Access::disabled(keeper.metrics());
        let core = Arc::new(Core::new(consensus, watchable, keeper, limits));
        let client = Client { credential: Credential::Absent, address: None };
        Self::identify(&core, &access, client).expect("authentication is off")
    }

    /// Returns the handle of `client`, as far as this node knows its credential.
    pub(super) fn identify(core: &Arc<Core>, access: &Access, client: Client) -> Result<Self, Rejection> {
        let epoch = AtomicU64::new(access.epoch());
        let mut behind = None;
        let identity;
        if access.is_enabled() {
            let caught_up = core.consensus.caught_up();
            identity = core.watchable.read(|catalog| {
                access.identify(client.credential, client.address, catalog, access::now_ms())
            })?;
            behind = caught_up.err().filter(|_| identity.is_replicated());
        } else {
            identity = access.identify_by_address(client.address)?;
        }
        let (core, access) = (core.clone(), access.clone());
        Ok(Self(Arc::new(Session { core, access, client, identity, epoch, behind })))
    }

    /// Returns a handle that only names the node in proposals and the audit log. It cannot be authorized.
    pub(super) fn internal(core: &Arc<Core>, access: &Access, address: Option<IpAddr>) -> Self {
        Self(Arc::new(Session {
            core: core.clone(),
            access: access.clone(),
            client: Client { credential: Credential::Malformed, address },
            identity: Identity::REGISTRY,
            epoch: AtomicU64::new(u64::MAX),
            behind: None,
        }))
    }

    /// Records that the caller's invitation was not accepted.
    pub(super) fn deny_invitation(&self) {
        self.0.client.record_denial(&self.0.access, "join_host", "invalid_token", json!({}));
    }

    /// Returns the caller's identity.
    pub fn identity(&self) -> &Identity {
        &self.0.identity
    }

    /// Returns a response header for this node's current state.
    pub fn header(&self) -> Header {
        self.0.core.header()
    }

    /// Returns the history position that covers everything read so far.
    pub fn history_position(&self) -> String {
        self.0.core.history()
    }

    /// Returns `position` as a client gets it.
    pub(super) fn history_text(&self, position: Option<registry_catalog::lineage::Position>) -> String {
        self.0.core.history_text(position)
    }

    /// Records that the caller has read the instances of `service`, or of all services, so that drains can name it.
    pub fn note_read(&self, api: ReadApi, service: Option<&str>) {
        let Session { core, client, identity, .. } = &*self.0;
        if let Some(address) = client.address {
            core.deploys.coordinator.note_read((api, address.to_canonical()), identity.grants(), service);
        }
    }

    /// Fails unless the cluster has reached the feature level `level`, which `feature` needs. Only a level above
    /// [`FEATURE_LEVEL_MIN`](registry_catalog::FEATURE_LEVEL_MIN) needs this check.
    pub async fn require_level(&self, level: u32, feature: &'static str) -> Result<(), Error> {
        let core = &self.0.core;
        let has_level = || core.watchable.read(Catalog::feature_level) >= level;
        if !has_level() {
            // This node may be behind, or the cluster may be new.
            core.fresh(Consistency::Linearizable, 0).await?;
            core.consensus.await_initial_level(Instant::now() + core.limits.call_timeout).await?;
        }
        if has_level() { Ok(()) } else { Err(Error::NeedsLevel { level, feature }) }
    }

    /// Runs expensive work on the node's blocking thread, after the work that is already waiting. Fails as overloaded
    /// if it cannot start within the call timeout.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        self.0.core.run_blocking(work).await
    }

    /// Returns the node's state if the caller meets `need`. Otherwise records a denial of `operation`.
    pub(super) fn authorize(&self, operation: &str, need: Need<'_>) -> Result<&Arc<Core>, Error> {
        let session = &*self.0;
        // A handle can outlive its credential, for example in a pipeline.
        let changed = self.changed_identity(operation)?;
        if !session.identity.meets(need) || changed.is_some_and(|current| !current.meets(need)) {
            return Err(self.lacks(operation, need));
        }
        if let Some(behind) = session.behind.as_ref().filter(|_| !need.is_diagnostic()) {
            return Err(behind.clone().into());
        }
        self.count_if_anonymous();
        Ok(&session.core)
    }

    /// Checks a need that is known only once the call has looked at the catalog.
    pub(super) fn require(&self, operation: &str, need: Need<'_>) -> Result<(), Error> {
        if self.0.identity.meets(need) { Ok(()) } else { Err(self.lacks(operation, need)) }
    }

    /// Records that the caller does not meet `need`, and returns the error.
    pub(super) fn lacks(&self, operation: &str, need: Need<'_>) -> Error {
        let (identity, grant) = (&self.0.identity, need.grant());
        let fields = json!({ "identity": identity.name(), "grant": grant });
        self.0.client.record_denial(&self.0.access, operation, "missing_grant", fields);
        let grant = match need {
            Need::OfRecord(roles, Some(service)) if !identity.allows(Role::Read, service) => {
                format!("{} for another service", Need::OneOf(roles, None).grant())
            }
            _ => grant,
        };
        let why = match identity.is_anonymous() {
            true => format!("a caller without a token lacks the grant {grant}: send a token that has it"),
            false => format!("token {} lacks the grant {grant}: use a token that has it", identity.name()),
        };
        Error::PermissionDenied { why }
    }

    /// Records that the caller tried to act for another identity's participant, and returns the error.
    pub(super) fn not_owner(&self, operation: &str, participant: &str) -> Error {
        let fields = json!({ "identity": self.0.identity.name(), "participant": participant });
        self.0.client.record_denial(&self.0.access, operation, "not_owner", fields);
        let why = format!(
            "participant {participant} joined with another token: use that token or another id; removing the \
             participant needs the grant operate"
        );
        Error::PermissionDenied { why }
    }

    /// Records that the caller tried to use another identity's session, and returns the error.
    pub(super) fn not_session_owner(&self, operation: &str) -> Error {
        let fields = json!({ "identity": self.0.identity.name() });
        self.0.client.record_denial(&self.0.access, operation, "not_owner", fields);
        let why = "the session was created with another token: use that token or create a session; ending it needs \
                   the grant admin";
        Error::PermissionDenied { why: why.into() }
    }

    /// Records that an anonymous caller tried to add a token, and returns the error.
    pub(super) fn needs_token(&self, operation: &str) -> Error {
        let fields = json!({ "identity": self.0.identity.name() });
        self.0.client.record_denial(&self.0.access, operation, "missing_grant", fields);
        let why = "anonymous callers cannot add tokens: send the root token or an admin token".into();
        Error::PermissionDenied { why }
    }

    /// Returns the key store's revision when the caller got its grants. The caller must not read earlier values, which
    /// may have been deleted for that very reason.
    pub(super) fn key_history_floor(&self) -> u64 {
        let Session { core, access, identity, .. } = &*self.0;
        let is_caught_up = core.consensus.caught_up().is_ok();
        core.watchable.read_origins(|catalog, origins| {
            let (name, current) = (identity.name(), catalog.keys().revision());
            match catalog.tokens().get(name) {
                Some(_) => origins.token_revision(name),
                // The token has just been revoked.
                None if identity.is_replicated() => current,
                None if !identity.is_anonymous() => 0,
                None if is_caught_up => access.anonymous_key_revision(current),
                None => current,
            }
        })
    }

    /// Returns whether `text` is one of this node's root tokens.
    pub(super) fn is_root_token(&self, text: &str) -> bool {
        self.0.access.is_root_token(text)
    }

    /// Returns the hash of the caller's token. The node itself has its root token.
    pub(super) fn token_hash(&self) -> Option<TokenHash> {
        match self.0.client.credential {
            Credential::Token(hash) => Some(hash),
            _ if self.0.identity == Identity::REGISTRY => self.0.access.root_token_hash(),
            _ => None,
        }
    }

    /// Returns whether this node accepts the token with this hash, which may be a root token.
    pub(super) fn accepts(&self, catalog: &Catalog, hash: TokenHash) -> bool {
        self.0.access.identify(Credential::Token(hash), None, catalog, access::now_ms()).is_ok()
    }

    /// Starts the audit line of a change. `details` returns a JSON object, and runs only if there is an audit log.
    pub(super) fn audit(&self, operation: &str, details: impl FnOnce() -> Value) -> Entry {
        self.0.access.audit_log().change(|| {
            let mut fields = details();
            (fields["operation"], fields["identity"]) = (operation.into(), self.0.identity.name().into());
            fields["address"] = self.0.client.shown_address();
            fields
        })
    }

    /// Returns the identity to record with a change, which is empty while authentication is off.
    pub(super) fn recorded_identity(&self) -> &str {
        if self.0.identity.is_authenticated() { self.0.identity.name() } else { "" }
    }

    pub(super) fn count_if_anonymous(&self) {
        if self.0.identity.is_anonymous() {
            self.0.access.metrics().anonymous_request();
        }
    }

    /// Runs `call`, and cancels it with the error of [`Registry::ended`].
    pub async fn while_valid<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        tokio::select! {
            biased;
            result = call => result,
            error = self.ended() => Err(error),
        }
    }

    /// Completes when the caller's token is revoked or expires, or when new access settings change its identity or
    /// grants. The error is retryable in the second case.
    pub fn ended(&self) -> impl Future<Output = Error> + Send + use<> {
        let registry = self.clone();
        async move {
            let mut changes = registry.0.access.subscribe();
            loop {
                if let Err(error) = registry.check_unchanged("stream") {
                    return error;
                }
                changes.changed().await.expect("the handle keeps the sender alive");
            }
        }
    }

    /// Fails with the error of [`Registry::ended`] if that has completed.
    pub(super) fn check_unchanged(&self, operation: &str) -> Result<(), Error> {
        match self.changed_identity(operation)? {
            None => Ok(()),
            Some(_) => {
                let why = "the caller's grants on this node have changed: repeat the call".into();
                Err(consensus::Error::NotReady { why }.into())
            }
        }
    }

    /// Fails if the catalog no longer has the caller's token. It does not wait for the next access epoch.
    pub(super) fn check_not_revoked(&self, operation: &str) -> Result<(), Error> {
        if self.0.identity.is_replicated() { self.current_identity(operation).map(drop) } else { Ok(()) }
    }

    /// Returns the caller's current identity if it is no longer that of this handle.
    fn changed_identity(&self, operation: &str) -> Result<Option<Identity>, Error> {
        let (session, epoch) = (&*self.0, self.0.access.epoch());
        if session.epoch.load(Ordering::Relaxed) == epoch {
            return Ok(None);
        }
        let current = self.current_identity(operation)?;
        if current != session.identity {
            return Ok(Some(current));
        }
        session.epoch.store(epoch, Ordering::Relaxed);
        Ok(None)
    }

    fn current_identity(&self, operation: &str) -> Result<Identity, Error> {
        let Session { core, access, client, identity, .. } = &*self.0;
        let identify =
            |catalog: &Catalog| access.identify(client.credential, client.address, catalog, access::now_ms());
        core.watchable.read(identify).map_err(|rejection| {
            client.record_denial(
                access,
                operation,
                rejection.reason(),
                json!({ "identity": identity.name() }),
            );
            Error::Unauthenticated { why: rejection.to_string() }
        })
    }
}
