//! Gives Raft and heartbeats the CPU of an overloaded node, by holding back TLS handshakes and reads.
//!
//! A node is overloaded when its timers fire late. Handshakes and reads then wait for a turn, and are refused if they get
//! none in time. The number of turns falls while the timers stay late, and rises again when they are on time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::extract::Request;
use futures_util::FutureExt as _;
use registry_core::metrics::Metrics;
use tokio::{
    io::Interest,
    net::TcpStream,
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, sleep_until, timeout},
};

use super::{
    connection::is_grpc,
    handler::Handler,
    overload::{self, Limit, Refusals},
};

/// The interval at which turns are given out, and the delay from which a tick is late. A leader sends a heartbeat every
/// 100 ms.
const TICK: Duration = Duration::from_millis(50);
const LATE: Duration = Duration::from_millis(40);

/// The range of turns in one tick. Above it, nothing waits.
const TURNS_MIN: usize = 4;
const TURNS_MAX: usize = 1_024;
/// The turns in the first tick of an overload.
const TURNS_FIRST: usize = 64;

/// A turn admits one handshake and this many reads, which cost about as much.
const READS_PER_TURN: usize = 4;

/// How long a connection and a read may wait. Both queues are bounded by the limits on connections and streams.
const HANDSHAKE_WAIT: Duration = Duration::from_secs(5);
const READ_WAIT: Duration = Duration::from_secs(2);

/// The queues of all client ports.
pub struct Shedder {
    is_overloaded: AtomicBool,
    handshakes: Semaphore,
    reads: Semaphore,
    refusals: Refusals,
}

/// Decides the number of turns. Does no I/O.
#[derive(Default)]
struct Pace {
    was_late: bool,
    /// `None` unless the node is overloaded.
    turns: Option<usize>,
}

impl Pace {
    /// A single late tick is a pause of the process, which shedding cannot help.
    fn tick(&mut self, is_late: bool) -> Option<usize> {
        self.turns = match self.turns {
            None => (is_late && self.was_late).then_some(TURNS_FIRST),
            Some(turns) if is_late => Some((turns / 2).max(TURNS_MIN)),
            Some(turns) => Some(turns * 2).filter(|turns| *turns <= TURNS_MAX),
        };
        self.was_late = is_late;
        self.turns
    }
}

impl Shedder {
    pub fn new(metrics: Arc<Metrics>) -> Arc<Shedder> {
        Arc::new(Shedder {
            is_overloaded: AtomicBool::new(false),
            handshakes: Semaphore::new(0),
            reads: Semaphore::new(0),
            refusals: Refusals::new(metrics),
        })
    }

    /// Measures the load and gives out turns. Never returns. It must run as a task on the runtime that serves the clients.
    pub async fn run(self: Arc<Self>) {
        let mut pace = Pace::default();
        loop {
            let due = Instant::now() + TICK;
            sleep_until(due).await;
            self.give_turns(pace.tick(due.elapsed() > LATE));
        }
    }

    fn give_turns(&self, turns: Option<usize>) {
        if self.is_overloaded.swap(turns.is_some(), Ordering::Relaxed) || turns.is_some() {
            for (queue, per_turn) in [(&self.handshakes, 1), (&self.reads, READS_PER_TURN)] {
                queue.forget_permits(usize::MAX);
                queue.add_permits(turns.map_or(Semaphore::MAX_PERMITS / 2, |turns| turns * per_turn));
            }
        }
    }

    pub fn is_overloaded(&self) -> bool {
        self.is_overloaded.load(Ordering::Relaxed)
    }

    /// Waits until the handshake of `stream` may start. Returns `false` if the connection must be closed instead.
    pub async fn admit_handshake(&self, stream: &TcpStream) -> bool {
        if !self.is_overloaded() {
            return true;
        }
        let Some(turn) = self.turn(&self.handshakes, HANDSHAKE_WAIT).await else { return false };
        // A client that has given up passes its turn on.
        if matches!(stream.ready(Interest::READABLE).now_or_never(), Some(Ok(ready)) if ready.is_read_closed())
        {
            return false;
        }
        turn.forget();
        true
    }

    /// Wraps `handler`, so that the requests for which `is_read` holds wait for a turn.
    pub fn shed_reads(self: &Arc<Self>, handler: Handler, is_read: fn(&Request) -> bool) -> Handler {
        let shedder = Arc::clone(self);
        Handler::new(move |request| {
            if !shedder.is_overloaded() || !is_read(&request) {
                return handler.call(request);
            }
            let (shedder, handler) = (Arc::clone(&shedder), handler.clone());
            Box::pin(async move {
                match shedder.turn(&shedder.reads, READ_WAIT).await.map(SemaphorePermit::forget) {
                    Some(()) => handler.call(request).await,
                    None => overload::refuse(is_grpc(request.headers()), Limit::Cpu),
                }
            })
        })
    }

    async fn turn<'a>(&self, queue: &'a Semaphore, wait: Duration) -> Option<SemaphorePermit<'a>> {
        let turn = timeout(wait, queue.acquire()).await.ok().and_then(Result::ok);
        if turn.is_none() {
            self.refusals.note(Limit::Cpu);
        }
        turn
    }
}

#[cfg(test)]
mod tests;
