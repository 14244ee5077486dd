//! The async runtime for openraft: tokio, with tasks that inherit the simulation scope and watch channels that wake
//! receivers in order. A server has no scope, so this is plain tokio. In the simulation, the same code runs
//! deterministically from a seed.

use std::time::Duration;

use openraft::{
    AsyncRuntime, OptionalSend, OptionalSync,
    async_runtime::{RecvError, watch},
    impls::TokioRuntime,
};
use tokio::task::JoinHandle;

use crate::{
    ordered_watch,
    sim_context::{rng, scoped},
};

type Tokio = TokioRuntime;

#[derive(Debug)]
pub struct Runtime(Tokio);

impl AsyncRuntime for Runtime {
    type JoinError = <Tokio as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = JoinHandle<T>;
    type Sleep = <Tokio as AsyncRuntime>::Sleep;
    type Instant = <Tokio as AsyncRuntime>::Instant;
    type TimeoutError = <Tokio as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <Tokio as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = SeededRng;
    type Mpsc = <Tokio as AsyncRuntime>::Mpsc;
    type Watch = OrderedWatch;
    type Oneshot = <Tokio as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <Tokio as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        tokio::spawn(scoped(future))
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Tokio::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Tokio::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        Tokio::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Tokio::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        Tokio::is_panic(join_error)
    }

    fn thread_rng() -> SeededRng {
        SeededRng(rng())
    }

    fn new(threads: usize) -> Self {
        Self(Tokio::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

/// Randomizes election timeouts. It does not need to be cryptographically secure.
pub struct SeededRng(fastrand::Rng);

impl rand_core::TryRng for SeededRng {
    type Error = !;

    fn try_next_u32(&mut self) -> Result<u32, !> {
        Ok(self.0.u32(..))
    }

    fn try_next_u64(&mut self) -> Result<u64, !> {
        Ok(self.0.u64(..))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), !> {
        self.0.fill(bytes);
        Ok(())
    }
}

/// Adapts [`ordered_watch`] to openraft's watch trait.
pub struct OrderedWatch;

impl watch::Watch for OrderedWatch {
    type Sender<T: OptionalSend + OptionalSync> = ordered_watch::Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = ordered_watch::Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = ordered_watch::Ref<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(
        init: T,
    ) -> (ordered_watch::Sender<T>, ordered_watch::Receiver<T>) {
        ordered_watch::channel(init)
    }
}

impl<T: OptionalSend + OptionalSync> watch::WatchSender<OrderedWatch, T> for ordered_watch::Sender<T> {
    fn send(&self, value: T) -> Result<(), watch::SendError<T>> {
        ordered_watch::Sender::send(self, value).map_err(watch::SendError)
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        ordered_watch::Sender::send_if_modified(self, modify)
    }

    fn borrow_watched(&self) -> ordered_watch::Ref<'_, T> {
        self.borrow()
    }

    fn subscribe(&self) -> ordered_watch::Receiver<T> {
        ordered_watch::Sender::subscribe(self)
    }
}

impl<T: OptionalSend + OptionalSync> watch::WatchReceiver<OrderedWatch, T> for ordered_watch::Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        ordered_watch::Receiver::changed(self).await.map_err(|ordered_watch::Closed| RecvError(()))
    }

    fn borrow_watched(&self) -> ordered_watch::Ref<'_, T> {
        self.borrow()
    }

    fn borrow_and_update(&mut self) -> ordered_watch::Ref<'_, T> {
        ordered_watch::Receiver::borrow_and_update(self)
    }
}
