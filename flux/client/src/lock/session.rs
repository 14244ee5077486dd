//! A session in the registry, and the task that renews it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use proto::registry::v1 as wire;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::lease::Lease;
use crate::keys::Keys;
use crate::log::warn;
use crate::nodes::failover::Dispatcher;
use crate::{Code, Error};

const RENEWALS_PER_TTL: u32 = 5;

/// The holder of a long TTL learns within this time that an operator has ended its session.
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// Dropping it ends the session in the background.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) id: String,
    pub(super) lease: Lease,
    /// If the session ends earlier, its lock stays unavailable until this time.
    pub(super) hold_until: Instant,
    keys: Keys,
    runtime: Handle,
    is_ended: bool,
    _renewals: AbortOnDropHandle<()>,
}

impl Session {
    /// If the session expires, its lock stays unavailable for `lock_delay`.
    pub(super) async fn create(keys: &Keys, ttl: Duration, lock_delay: Duration) -> Result<Session, Error> {
        let (mut request, dispatcher) = (wire::CreateSessionRequest::default(), &keys.shared.dispatcher);
        (request.name, request.host) = (dispatcher.name.clone(), crate::env::machine().unwrap_or_default());
        (request.ttl_ms, request.lock_delay_ms) = (millis(ttl), millis(lock_delay));
        (request.by, request.why) = keys.cause();
        let sent = Instant::now();
        let reply = keys.write(request, |it| (&mut it.client, &mut it.seq)).await?.value;
        let id = reply.session.ok_or_else(|| Error::new(Code::Internal, "the response has no session"))?.id;
        dispatcher.start_member_refresh();
        let lease = Lease::new(ttl, sent);
        let renewals = tokio::spawn(renew(Arc::clone(dispatcher), id.clone(), lease.clone(), ttl, sent));
        Ok(Session {
            id,
            lease,
            hold_until: sent,
            keys: keys.clone(),
            runtime: Handle::current(),
            is_ended: false,
            _renewals: AbortOnDropHandle::new(renewals),
        })
    }

    pub(super) async fn end(mut self) -> Result<(), Error> {
        let result = self.send_end().await;
        self.is_ended = true;
        result
    }

    fn send_end(&self) -> BoxFuture<'static, Result<(), Error>> {
        let mut request = wire::EndSessionRequest::default();
        (request.id, request.stopped) = (self.id.clone(), true);
        request.delay_ms = millis(self.hold_until.saturating_duration_since(Instant::now()));
        (request.by, request.why) = self.keys.cause();
        let dispatcher = Arc::clone(&self.keys.shared.dispatcher);
        Box::pin(async move { dispatcher.call(request).await.map(drop) })
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if !self.is_ended {
            self.runtime.spawn(self.send_end());
        }
    }
}

/// Renews the session until its lease is over. A renewal does not wait for the response to the last one, which would
/// cost the lease a second round trip on a slow link.
async fn renew(dispatcher: Arc<Dispatcher>, id: String, lease: Lease, ttl: Duration, created: Instant) {
    let request = wire::RenewSessionRequest { id };
    let interval = RENEWAL_INTERVAL_MAX.min(ttl / RENEWALS_PER_TTL);
    let mut next = created + interval;
    let mut renewals = FuturesUnordered::<BoxFuture<'_, (Instant, Result<(), Error>)>>::new();
    while lease.is_valid() {
        tokio::select! {
            biased;
            Some((sent, result)) = renewals.next() => match result {
                Ok(()) => lease.renew(sent),
                Err(error) if error.code() == Code::NotFound => drop(lease.end()),
                Err(error) => {
                    warn!(session = %request.id, %error, "failed to renew a session");
                    lease.record_failure(error);
                    // A later renewal that is still open already serves as the retry.
                    if renewals.is_empty() {
                        next = next.min(sent + interval / 4);
                    }
                }
            },
            () = sleep_until(next) => {
                let sent = Instant::now();
                next = sent + interval;
                if lease.is_valid() {
                    // The timeout leaves time for the other nodes if one is silent.
                    let call = dispatcher.call_with_timeout(request.clone(), dispatcher.limit.min(ttl / 3));
                    renewals.push(Box::pin(async move { (sent, call.await.map(drop)) }));
                }
            }
        }
    }
}

/// Rounds up, because the registry must not count less than the client.
fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX)
}
