//! The entry point of protocol adapters. It authenticates a request and returns its caller's [`Registry`].

use std::{
    net::IpAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until, timeout},
};

use super::{Client, Consistency, Core, Error, Header, NodeStatus, Registry};
use crate::{
    access::{self, Access, Credential, Need, Rejection},
    consensus,
};

/// The minimum interval between the read index rounds that unknown tokens cause, however many clients send one.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(50);
/// The interval between checks for revoked and expired tokens.
const TOKEN_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The part of a node's registry that needs no credentials. Cheap to clone.
#[derive(Clone)]
pub struct Gate(Arc<Inner>);

struct Inner {
    core: Arc<Core>,
    access: Access,
    /// Held for the duration of a round, so that the waiting requests share the next one.
    last_round: Mutex<Option<Round>>,
}

/// An attempt to catch up with the leader.
struct Round {
    began: Instant,
    /// `None` if the round was cancelled.
    result: Option<Result<(), Error>>,
}

impl Gate {
    /// Puts `registry`, which must come from [`Registry::new`], under the control of `access`. Spawns the task that ends
    /// the streams of revoked and expired tokens, which runs until the gate is dropped.
    pub fn start(registry: Registry, access: Access) -> Gate {
        let core = registry.authorize("start", Need::Admin).expect("the handle is unrestricted").clone();
        core.keeper.set_audit_log(access.audit_log().clone());
        core.deploys.coordinator.set_audit_log(access.audit_log().clone());
        core.checks.set_audit_log(access.audit_log().clone());
        let inner = Arc::new(Inner { core, access, last_round: Mutex::default() });
        tokio::spawn(follow_tokens(Arc::downgrade(&inner)));
        Gate(inner)
    }

    /// Returns the handle of `client`. A failure is recorded as a denial of `operation`.
    ///
    /// A token that this node does not know may have just been created, so the node first catches up with the leader.
    /// If it cannot, the error is retryable instead of [`Error::Unauthenticated`].
    pub async fn authenticate(&self, client: Client, operation: &str) -> Result<Registry, Error> {
        let Inner { core, access, .. } = &*self.0;
        let mut identified = Registry::identify(core, access, client);
        if let Err(Rejection::Unknown) = identified {
            Box::pin(self.catch_up()).await?;
            identified = Registry::identify(core, access, client);
        }
        identified.map_err(|rejection| client.reject(access, operation, &rejection))
    }

    /// Returns the handle of a caller without a token, or `None` if `address` has no anonymous grants. A denial is
    /// counted but not written to the audit log, because the source address of a datagram can be forged.
    pub fn anonymous(&self, address: IpAddr) -> Option<Registry> {
        let Inner { core, access, .. } = &*self.0;
        let client = Client { credential: Credential::Absent, address: Some(address) };
        let identified = Registry::identify(core, access, client);
        identified.inspect_err(|rejection| access.metrics().denied(rejection.reason())).ok()
    }

    /// Returns the node's state, with a handle that records changes as the node's own.
    pub(super) fn internal(&self, address: Option<IpAddr>) -> (Registry, &Arc<Core>) {
        (Registry::internal(&self.0.core, &self.0.access, address), &self.0.core)
    }

    /// Returns whether authentication is on.
    pub fn is_enabled(&self) -> bool {
        self.0.access.is_enabled()
    }

    /// Returns a response header for this node's current state.
    pub fn header(&self) -> Header {
        self.0.core.header()
    }

    /// Returns whether this cluster was recovered from the cluster `cluster_id`.
    pub fn descends_from(&self, cluster_id: &str) -> bool {
        self.0.core.watchable.read(|catalog| catalog.lineage().descends_from(cluster_id))
    }

    /// Checks readiness by performing a linearizable read. The error is the reason that the node is not ready.
    pub async fn ready(&self) -> Result<(), String> {
        self.0.core.ready().await
    }

    /// Returns this node's state, for health probes. Other calls must use [`Registry::status`].
    pub fn status(&self) -> NodeStatus {
        self.0.core.consensus.status()
    }

    /// Waits until this node has applied everything that was committed when the call began.
    async fn catch_up(&self) -> Result<(), Error> {
        let (core, arrived) = (&self.0.core, Instant::now());
        let caught_up = async {
            let mut last = self.0.last_round.lock().await;
            match &*last {
                Some(Round { began, result: Some(result) }) if *began > arrived => return result.clone(),
                Some(Round { began, .. }) => sleep_until(*began + CATCH_UP_INTERVAL).await,
                None => {}
            }
            let round = last.insert(Round { began: Instant::now(), result: None });
            let result = core.fresh(Consistency::Linearizable, 0).await;
            round.result.insert(result).clone()
        };
        let late = |_| Err(consensus::Error::NoLeader.into());
        timeout(core.limits.call_timeout, caught_up).await.unwrap_or_else(late).map_err(|error| {
            let cause = match error {
                Error::Consensus(consensus::Error::NotReady { why }) => why,
                other => other.to_string(),
            };
            let why = format!("the token is unknown to this node, which cannot ask the leader: {cause}");
            consensus::Error::NotReady { why }.into()
        })
    }
}

/// Starts a new access epoch whenever a token is created, is revoked or expires. Also ends the blocking queries of a
/// node that has stopped serving, so that they need no timers of their own.
async fn follow_tokens(gate: Weak<Inner>) {
    let mut last = None;
    loop {
        let Some(tick) = gate.upgrade().map(|gate| gate.core.consensus.tick(TOKEN_CHECK_INTERVAL)) else {
            return;
        };
        tick.await;
        let Some(gate) = gate.upgrade() else { return };
        if gate.core.consensus.check_serving().is_err() {
            gate.core.watchable.wake_waiters();
        }
        if !gate.access.is_enabled() {
            continue;
        }
        if gate.core.consensus.caught_up().is_ok() {
            gate.access.anonymous_key_revision(gate.core.watchable.read_keys(|keys, _| keys.revision()));
        }
        let now_ms = access::now_ms();
        let current = gate.core.watchable.read(|catalog| {
            let tokens = catalog.tokens();
            (tokens.version(), tokens.iter().filter(|token| token.is_expired(now_ms)).count())
        });
        if last.replace(current) != Some(current) {
            gate.access.notify();
        }
    }
}
