//! Backends that sleep in place of work. Each has a fixed number of slots and a queue, and finishes a request even if its
//! client has left, as a pool of threads does.

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use anyhow::Result;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{
    net::{TcpListener, TcpSocket},
    task::JoinSet,
    time::{Instant, sleep_until},
};

use super::scene::{BACKENDS, Handling, Script};

/// The header with the index of a request's arrival. Requests without it are health checks.
pub(super) const ARRIVAL: &str = "x-arrival";

/// The backends of one trial. They stop when this is dropped.
pub(super) struct Backends {
    pub addresses: Vec<SocketAddr>,
    shared: Arc<Shared>,
    _tasks: JoinSet<()>,
}

struct Shared {
    script: Arc<Script>,
    start: OnceLock<Instant>,
    state: Mutex<State>,
}

struct State {
    /// When each slot of each backend becomes free.
    slots: Vec<BinaryHeap<Reverse<Duration>>>,
    /// The backends that received each arrival.
    receivers: Vec<Vec<usize>>,
}

impl Backends {
    pub fn listen(script: &Arc<Script>) -> Result<Backends> {
        let free = BinaryHeap::from(vec![Reverse(Duration::ZERO); script.timing.slots as usize]);
        let state = State { slots: vec![free; BACKENDS], receivers: vec![Vec::new(); script.arrivals.len()] };
        let shared =
            Arc::new(Shared { script: script.clone(), start: OnceLock::new(), state: Mutex::new(state) });
        let (mut addresses, mut tasks) = (Vec::new(), JoinSet::new());
        for backend in 0..BACKENDS {
            let socket = TcpSocket::new_v4()?;
            socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
            addresses.push(socket.local_addr()?);
            tasks.spawn(accept(socket.listen(4_096)?, backend, shared.clone()));
        }
        Ok(Backends { addresses, shared, _tasks: tasks })
    }

    /// Starts the script's clock, and returns its zero.
    pub fn start(&self) -> Instant {
        *self.shared.start.get_or_init(Instant::now)
    }

    /// Returns the backends that received each arrival.
    pub fn receivers(&self) -> Vec<Vec<usize>> {
        self.shared.state().receivers.clone()
    }
}

async fn accept(listener: TcpListener, backend: usize, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        let shared = shared.clone();
        let service = service_fn(move |request| respond(shared.clone(), backend, request));
        connections.spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn respond(
    shared: Arc<Shared>,
    backend: usize,
    request: Request<Incoming>,
) -> hyper::Result<Response<String>> {
    let index: Option<usize> = request.headers().get(ARRIVAL).and_then(|it| it.to_str().ok()?.parse().ok());
    request.into_body().collect().await?;
    let mut response = Response::new("done\n".to_owned());
    let (Some(index), Some(&start)) = (index, shared.start.get()) else { return Ok(response) };
    let now = start.elapsed();
    shared.state().receivers[index].push(backend);
    match shared.script.handling(backend, &shared.script.arrivals[index], now) {
        Handling::Work(work) => sleep_until(start + shared.enqueue(backend, now, work)).await,
        Handling::Fail => *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR,
        Handling::Hang => std::future::pending().await,
    }
    Ok(response)
}

impl Shared {
    /// Gives `work` to the slot that is free first, and returns when it is done.
    fn enqueue(&self, backend: usize, now: Duration, work: Duration) -> Duration {
        let mut state = self.state();
        let Reverse(free) = state.slots[backend].pop().expect("a backend has at least one slot");
        let end = self.script.finish(backend, free.max(now), work);
        state.slots[backend].push(Reverse(end));
        end
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
