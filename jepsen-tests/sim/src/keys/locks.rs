//! The contenders for a lock. A holder relies on it for the whole TTL after sending a renewal, without the SDK's margin.

use std::time::Duration;

use key_checker::{Event, Hold};
use registry_catalog::keys::{Action, Op, SessionId, SessionSpec};
use registry_core::registry::{Acquisition, Caller, Consistency, LockRequest, Registry};
use tokio::time::sleep;

use super::History;
use crate::{actor::Actor, params::TTL};

const LOCK: &str = "lock";
/// The longest time between renewals, apart from the calls.
const RENEW_MS: u64 = 400;

struct Session {
    id: SessionId,
    /// The time before which the registry must not end the session.
    deadline: u64,
}

/// Acquires the lock repeatedly, and for the last time after the workload has stopped.
pub(super) async fn contend(mut actor: Actor, history: History) {
    loop {
        sleep(actor.up_to_ms(200)).await;
        let invoked = actor.now();
        let Some(mut session) = Session::create(&mut actor).await else { continue };
        let Some(fence) = session.acquire(&mut actor).await else { continue };
        let (acquired, is_last) = (actor.now(), actor.stopped());
        write(&mut actor, fence, &history).await;
        for _ in 0..if is_last { 0 } else { actor.rng.u32(..4) } {
            sleep(actor.up_to_ms(RENEW_MS)).await;
            session.renew(&mut actor).await;
        }
        if !is_last && actor.rng.u32(..4) == 0 {
            // The holder freezes, and then writes as if it had not.
            sleep(TTL + actor.up_to_ms(1_000)).await;
            write(&mut actor, fence, &history).await;
        }
        let (until, lost) = (session.deadline.min(actor.now()), session.deadline < actor.now());
        history.add(Event::Hold(Hold { lock: LOCK.into(), fence, invoked, acquired, until, lost }));
        session.release(&mut actor).await;
        if is_last {
            return;
        }
    }
}

impl Session {
    async fn create(actor: &mut Actor) -> Option<Self> {
        let (ttl_ms, delete_keys) = (TTL.as_millis() as u32, actor.rng.bool());
        let spec = SessionSpec { native: true, ttl_ms, delete_keys, ..SessionSpec::default() };
        let deadline = actor.now() + TTL.as_nanos() as u64;
        let create = async |registry: Registry| registry.create_session(spec, Caller::default()).await;
        let id = actor.call("create session", Duration::ZERO, create).await?.value.id.clone();
        Some(Self { id, deadline })
    }

    async fn renew(&mut self, actor: &mut Actor) {
        let (id, deadline) = (self.id.clone(), actor.now() + TTL.as_nanos() as u64);
        let renew = |registry: Registry| async move { registry.renew_session(&id).await };
        if actor.call("renew session", Duration::ZERO, renew).await.is_some() {
            self.deadline = deadline;
        }
    }

    /// Returns the fencing number, or `None` once the session is in doubt.
    async fn acquire(&mut self, actor: &mut Actor) -> Option<u64> {
        while actor.now() < self.deadline {
            let wait = actor.up_to_ms(RENEW_MS);
            let request =
                LockRequest { key: LOCK.into(), session: self.id.clone(), wait, ..Default::default() };
            let acquire =
                async |registry: Registry| registry.acquire_lock(request, Caller::default(), None).await;
            let answer = actor.call("acquire lock", wait, acquire).await.map(|answer| answer.value);
            if let Some(Acquisition::Acquired { fence }) = answer {
                return Some(fence);
            }
            self.renew(actor).await;
        }
        None
    }

    /// Ends the session, or releases only the lock and lets the session expire.
    async fn release(self, actor: &mut Actor) {
        let ends = actor.rng.bool();
        let release = |registry: Registry| async move {
            match ends {
                true => registry.end_session(&self.id, true, Caller::default()).await,
                false => registry.release_lock(LOCK.into(), self.id, Caller::default()).await,
            }
        };
        actor.call("release lock", Duration::ZERO, release).await;
    }
}

/// Writes a key on the condition that the lock is held with `fence`.
async fn write(actor: &mut Actor, fence: u64, history: &History) {
    let invoked = actor.now();
    let put = Action::Put { value: invoked.to_le_bytes().to_vec().into(), flags: 0, expected: None };
    let ops = vec![Op::new(LOCK, Action::CheckFence(fence)), Op::new("fenced", put)];
    let write =
        async |registry: Registry| registry.transact(ops, Consistency::Linearizable, Caller::default()).await;
    if actor
        .call("fenced write", Duration::ZERO, write)
        .await
        .is_some_and(|answer| answer.value.result.is_ok())
    {
        history.add(Event::FencedWrite { lock: LOCK.into(), fence, invoked });
    }
}
