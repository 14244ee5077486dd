//! Assigns tasks to simulated processes, so that the deterministic simulation can run a whole cluster in one OS
//! process. The tasks of a simulated node use its random seed and wall clock, stop while it is paused, and never run
//! again after it is killed. Outside a context, this module has no effect.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker},
    time::{Duration, SystemTime},
};

tokio::task_local! {
    static CONTEXT: SimContext;
}

/// A simulated process. Cheap to clone.
#[derive(Clone)]
pub struct SimContext(Arc<Mutex<State>>);

struct State {
    rng: fastrand::Rng,
    /// Generates the wall clock readings. Without it, they are the system's.
    clock: Option<fastrand::Rng>,
    life: Life,
    /// Tasks that were woken while the process was paused.
    held: Vec<Waker>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Life {
    Running,
    Paused,
    Killed,
}

impl SimContext {
    /// Creates a running process. `seed` seeds its random numbers. `clock` seeds its wall clock, which jumps on every
    /// read.
    pub fn new(seed: u64, clock: u64) -> Self {
        let [rng, clock] = [seed, clock].map(fastrand::Rng::with_seed);
        Self(Arc::new(Mutex::new(State { rng, clock: Some(clock), life: Life::Running, held: Vec::new() })))
    }

    /// Makes [`wall_ms`] agree with the other programs of a site.
    pub fn use_system_clock(&self) {
        self.state().clock = None;
    }

    /// Runs `future` in this process, including the tasks that it spawns with [`scoped`].
    pub fn run<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        let scope = self.clone();
        CONTEXT.scope(self.clone(), async move {
            let mut future = pin!(future);
            poll_fn(|cx| {
                let may_run = {
                    let mut state = scope.state();
                    if state.life == Life::Paused {
                        state.held.push(cx.waker().clone());
                    }
                    state.life == Life::Running
                };
                if may_run { future.as_mut().poll(cx) } else { Poll::Pending }
            })
            .await
        })
    }

    /// Suspends the process's tasks until [`SimContext::resume`]. Time keeps advancing.
    pub fn pause(&self) {
        let mut state = self.state();
        if state.life == Life::Running {
            state.life = Life::Paused;
        }
    }

    /// Resumes a paused process.
    pub fn resume(&self) {
        let held = {
            let mut state = self.state();
            if state.life == Life::Paused {
                state.life = Life::Running;
            }
            std::mem::take(&mut state.held)
        };
        held.into_iter().for_each(Waker::wake);
    }

    /// Stops the process's tasks permanently.
    pub fn kill(&self) {
        self.state().life = Life::Killed;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Wraps `future` so that it runs in the calling task's simulated process.
pub fn scoped<F: Future>(future: F) -> impl Future<Output = F::Output> + use<F> {
    let scope = CONTEXT.try_with(SimContext::clone).ok();
    async move {
        match scope {
            Some(scope) => scope.run(future).await,
            None => future.await,
        }
    }
}

/// Returns the wall clock in milliseconds since the Unix epoch. The clock may jump, so use it for display only.
pub fn wall_ms() -> u64 {
    let real = || SystemTime::UNIX_EPOCH.elapsed().map_or(0, |d| d.as_millis() as u64);
    // All simulated readings have 19 digits, so that the size of a JSON message does not depend on them.
    let jumping =
        |scope: &SimContext| Some(scope.state().clock.as_mut()?.u64(10_u64.pow(18)..10_u64.pow(19)));
    CONTEXT.try_with(jumping).ok().flatten().unwrap_or_else(real)
}

/// Returns the time since the Unix epoch, or `None` in a simulated process, whose clock must decide nothing.
pub fn real_time() -> Option<Duration> {
    CONTEXT.try_with(|_| ()).is_err().then(|| SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// Returns a random number generator for timing, seeded from the calling task's simulated process if there is one.
pub fn rng() -> fastrand::Rng {
    CONTEXT.try_with(|scope| scope.state().rng.fork()).unwrap_or_default()
}

/// Returns a random UUID. It comes from the operating system, unless the calling task belongs to a simulated process.
pub fn random_uuid() -> uuid::Uuid {
    let simulated = CONTEXT.try_with(|scope| scope.state().rng.u128(..));
    simulated.map_or_else(|_| uuid::Uuid::new_v4(), uuid::Uuid::from_u128)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn pause_suspends_tasks_and_kill_stops_them() {
        let scope = SimContext::new(1, 1);
        let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
        let (count, mut counted) = tokio::sync::mpsc::unbounded_channel();
        // A child task inherits the context.
        let child = scope.run(async move {
            let child = scoped(async move {
                while let Some(n) = receiver.recv().await {
                    let _ = count.send(n); // the test has ended
                }
            });
            [tokio::spawn(child)]
        });
        let [child] = child.await;
        let settle = async || {
            for _ in 0..10 {
                tokio::task::yield_now().await
            }
        };
        sender.send(1).expect("the task listens");
        settle().await;
        assert_eq!(counted.try_recv(), Ok(1));
        scope.pause();
        sender.send(2).expect("the task listens");
        settle().await;
        assert!(counted.try_recv().is_err());
        scope.resume();
        settle().await;
        assert_eq!(counted.try_recv(), Ok(2));
        scope.kill();
        scope.resume();
        sender.send(3).expect("the task listens");
        settle().await;
        assert!(counted.try_recv().is_err());
        assert!(!child.is_finished());
    }

    #[tokio::test]
    async fn same_seed_gives_same_random_numbers() {
        let throw = async || {
            SimContext::new(7, 1).run(async { (rng().u64(..), scoped(async { rng().u64(..) }).await) }).await
        };
        let (first, second) = (throw().await, throw().await);
        assert_eq!(first, second);
        assert_ne!(first.0, first.1);
    }

    #[tokio::test]
    async fn wall_clock_jumps_only_in_simulation() {
        let look = async |clock| SimContext::new(7, clock).run(async { [wall_ms(), wall_ms()] }).await;
        assert_eq!(look(1).await, look(1).await);
        assert_ne!(look(1).await, look(2).await);
        let [first, second] = look(1).await;
        assert!(first.abs_diff(second) > 60_000, "{first} {second}");
        const YEAR_2020_MS: u64 = 1_577_836_800_000;
        assert!(wall_ms() > YEAR_2020_MS && wall_ms() < 10 * YEAR_2020_MS);
    }
}
