//! Finds the sessions whose token is no longer valid. No client can renew or end them, so the registry ends them.

use std::sync::Arc;

use registry_catalog::{
    ANONYMOUS, ROOT,
    keys::{KeyCommand, Session},
};

use crate::{access, watch::WatchableStore};

/// Returns the sessions whose token has been revoked or has expired, also if a newer token has taken its name. Those
/// that hold no key come first, so that the end of the others cannot hand a lock to them.
pub(crate) fn find(watchable: &WatchableStore) -> Vec<Arc<Session>> {
    watchable.read_origins(|catalog, origins| {
        let is_orphan = |session: &&Arc<Session>| match session.owner.as_str() {
            "" | ROOT | ANONYMOUS => false,
            owner => catalog.tokens().get(owner).is_none_or(|token| {
                token.is_expired(access::now_ms()) || session.create_rev <= origins.token_revision(owner)
            }),
        };
        let keys = catalog.keys();
        let mut orphans = Vec::from_iter(keys.sessions().filter(is_orphan).cloned());
        orphans.sort_by_key(|session| keys.held_by(&session.id).next().is_some());
        orphans
    })
}

/// Returns the command that ends such a session. Its client may rely on its last renewal, so its keys are delayed for
/// its TTL.
pub(crate) fn end(session: &Session) -> KeyCommand {
    KeyCommand::EndSession {
        id: session.id.clone(),
        by_holder: false,
        any_owner: true,
        delay_ms: session.spec.ttl_ms,
    }
}
