//! Backends that sleep in place of work. Each has a fixed number of slots and a queue, and finishes a request even if its
//! client has left, as a pool of threads does.

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use anyhow::Result;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::BoxBody};
use hyper::{
    body::{Bytes, Frame, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use tokio::{
    net::TcpSocket,
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use super::scene::{Handling, Script};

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
    /// The number of requests that each backend has received.
    counts: Vec<usize>,
}

impl Backends {
    pub fn listen(script: &Arc<Script>) -> Result<Backends> {
        let free = BinaryHeap::from(vec![Reverse(Duration::ZERO); script.timing.slots as usize]);
        let (count, receivers) = (script.scene.backends(), vec![Vec::new(); script.arrivals.len()]);
        let state = State { slots: vec![free; count], receivers, counts: vec![0; count] };
        let shared =
            Arc::new(Shared { script: script.clone(), start: OnceLock::new(), state: Mutex::new(state) });
        let (mut addresses, mut tasks) = (Vec::new(), JoinSet::new());
        for backend in 0..count {
            let shared = shared.clone();
            addresses.push(serve(&mut tasks, move |request| respond(shared.clone(), backend, request))?);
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

pub(super) type Reply = Response<BoxBody<Bytes, io::Error>>;

pub(super) fn reply(status: StatusCode) -> Reply {
    let mut response = Response::new(Full::from("done\n").map_err(|never| match never {}).boxed());
    *response.status_mut() = status;
    response
}

/// Starts a server in `tasks`, and returns its address. An error of `handle` closes the connection.
pub(super) fn serve<F: Future<Output = io::Result<Reply>> + Send + 'static>(
    tasks: &mut JoinSet<()>,
    handle: impl Fn(Request<Incoming>) -> F + Clone + Send + 'static,
) -> Result<SocketAddr> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
    let (address, listener) = (socket.local_addr()?, socket.listen(4_096)?);
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            while connections.try_join_next().is_some() {}
            connections.spawn(
                http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(handle.clone())),
            );
        }
    });
    Ok(address)
}

/// Returns the index of the arrival that `request` is for, unless it is a health check.
pub(super) fn arrival_of(request: &Request<Incoming>) -> Option<usize> {
    request.headers().get(ARRIVAL)?.to_str().ok()?.parse().ok()
}

async fn respond(shared: Arc<Shared>, backend: usize, request: Request<Incoming>) -> io::Result<Reply> {
    let index = arrival_of(&request);
    request.into_body().collect().await.map_err(io::Error::other)?;
    let (Some(index), Some(&start)) = (index, shared.start.get()) else { return Ok(reply(StatusCode::OK)) };
    let now = start.elapsed();
    let earlier = {
        let mut state = shared.state();
        state.receivers[index].push(backend);
        state.counts[backend] += 1;
        state.counts[backend] - 1
    };
    // The pause lets the start of the body go out.
    let unfinished = |pause| {
        let end =
            stream::once(async move { sleep(pause).map(|()| Err(io::ErrorKind::BrokenPipe.into())).await });
        Response::new(BoxBody::new(StreamBody::new(
            stream::iter([Ok(Frame::data(Bytes::from("do")))]).chain(end),
        )))
    };
    match shared.script.handling(backend, &shared.script.arrivals[index], now, earlier) {
        Handling::Work(work) => {
            sleep_until(start + shared.enqueue(backend, now, work)).await;
            Ok(reply(StatusCode::OK))
        }
        Handling::Answer(status) => Ok(reply(status)),
        Handling::Hang => std::future::pending().await,
        Handling::Close => Err(io::ErrorKind::BrokenPipe.into()),
        Handling::BreakBody => Ok(unfinished(Duration::from_millis(20))),
        Handling::StallBody => Ok(unfinished(Duration::from_secs(3_600))),
    }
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
