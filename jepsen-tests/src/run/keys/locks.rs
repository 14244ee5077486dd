//! The contenders for the locks. They use the SDK's guard, and record for how long it reports the lock as held.

use std::time::Duration;

use flux::{Builder, Client, LockGuard};
use key_checker::{Event, Hold};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{RETRY, Shared};

pub(super) const TTL: Duration = Duration::from_secs(3);
/// The interval at which a holder asks its guard.
const POLL: Duration = Duration::from_millis(10);
/// A holder keeps the lock for up to half of the TTL, which includes a renewal.
const POLLS_MAX: u32 = 150;
/// A freeze outlasts the TTL by a second.
const FROZEN_POLLS: u32 = 400;
/// One in this many holders freezes. So does the first of each lock, so that every run has a loss.
const FREEZE_EVERY: u32 = 8;

/// Runs a contender on a thread and a runtime of its own. Blocking that thread freezes the whole client.
pub(super) async fn contend(builder: Builder, lock: &'static str, rng: fastrand::Rng, shared: Shared) {
    let abort = CancellationToken::new();
    let _abort_on_drop = abort.clone().drop_guard();
    let thread = tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(async {
            let client = builder.build().expect("another client has the same settings");
            abort.run_until_cancelled(Box::pin(Contender { client, lock, shared }.run(rng))).await;
        });
    });
    thread.await.expect("the contender does not panic");
}

struct Contender {
    client: Client,
    lock: &'static str,
    shared: Shared,
}

impl Contender {
    /// Acquires the lock repeatedly, and for the last time after the workload has stopped.
    async fn run(self, mut rng: fastrand::Rng) {
        let (shared, lock) = (&self.shared, self.client.lock(self.lock).ttl(TTL));
        let began = shared.now();
        loop {
            let invoked = shared.now();
            let Ok(guard) = Box::pin(lock.acquire()).await.map_err(|error| shared.failed(error)) else {
                sleep(RETRY).await;
                continue;
            };
            let (fence, acquired, is_last) = (guard.fence(), shared.now(), shared.stop.is_cancelled());
            let is_first = Duration::from_nanos(acquired - began) < TTL / 2;
            let freezes = !is_last && (is_first || rng.u32(..FREEZE_EVERY) == 0);
            let polls = if freezes { FROZEN_POLLS } else { rng.u32(1..=POLLS_MAX) };
            let until = self.hold(&guard, polls, freezes).await;
            let lost = !guard.is_held();
            shared.add(Event::Hold(Hold { lock: self.lock.into(), fence, invoked, acquired, until, lost }));
            // A holder that has lost the lock writes too, as one would that froze just after asking its guard.
            Box::pin(self.write(fence)).await;
            if let Err(error) = Box::pin(guard.release()).await {
                shared.failed(error);
            }
            if is_last {
                return;
            }
        }
    }

    /// Returns the last time at which the guard reported the lock as held, or 0.
    #[expect(clippy::disallowed_methods, reason = "blocking the thread is the fault")]
    async fn hold(&self, guard: &LockGuard, polls: u32, freezes: bool) -> u64 {
        let mut until = 0;
        for _ in 0..polls {
            let now = self.shared.now();
            if guard.is_held() {
                until = now;
            }
            if freezes { std::thread::sleep(POLL) } else { sleep(POLL).await }
        }
        until
    }

    /// Writes a key on the condition that the lock is held with `fence`.
    async fn write(&self, fence: u64) {
        let (keys, invoked) = (self.client.keys(), self.shared.now());
        let written = keys
            .transaction()
            .check_fence(self.lock, fence)
            .put("fenced", invoked.to_string())
            .commit()
            .await;
        if written.map_err(|error| self.shared.failed(error)).is_ok_and(|answer| answer.value.is_ok()) {
            self.shared.add(Event::FencedWrite { lock: self.lock.into(), fence, invoked });
        }
    }
}
