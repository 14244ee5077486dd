//! A client that renews a long session late, so that leaders record its remaining time, and that then abandons it.

use std::time::Duration;

use registry_catalog::keys::SessionSpec;
use registry_core::registry::{Caller, Consistency, Registry};
use tokio::time::sleep;

use crate::actor::Actor;

/// Long enough for an election to fall between a renewal and the next record.
const TTL: Duration = Duration::from_secs(4);

/// V7: a session lasts for its TTL after the last acknowledged renewal was sent. V6: an abandoned session ends.
pub(super) async fn renew_late(mut actor: Actor) {
    while !actor.stopped() {
        let spec = SessionSpec { native: true, ttl_ms: TTL.as_millis() as u32, ..SessionSpec::default() };
        let mut renewed = actor.now();
        let create = async |registry: Registry| registry.create_session(spec, Caller::default()).await;
        let Some(created) = actor.call("create session", Duration::ZERO, create).await else { continue };
        let id = &created.value.id;
        let silence = |actor: &Actor, renewed: u64| Duration::from_nanos(actor.now() - renewed);
        let mut renew_after = TTL / 2 + actor.up_to_ms(1_800);
        loop {
            sleep(actor.up_to_ms(300)).await;
            if silence(&actor, renewed) >= renew_after && !actor.stopped() {
                let renew = async |registry: Registry| registry.renew_session(id).await;
                let sent = actor.now();
                if actor.call("renew session", Duration::ZERO, renew).await.is_some() {
                    (renewed, renew_after) = (sent, TTL / 2 + actor.up_to_ms(1_800));
                }
            }
            let read = async |registry: Registry| registry.get_session(id, Consistency::Linearizable).await;
            if actor
                .call("get session", Duration::ZERO, read)
                .await
                .is_some_and(|it| it.value.value.is_none())
            {
                break;
            }
        }
        let lasted = silence(&actor, renewed);
        if lasted < TTL {
            actor.checker().violated(format!("V7: a session of {TTL:?} ended {lasted:?} after its renewal"));
        }
    }
}
