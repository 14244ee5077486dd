//! The clients of a site, and when they send which request.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::super::net;
use super::caller;
use super::context::{HTTP_PORT, INTERNAL_PORT, Log, Site, network_host};
use super::exchange::{Connection, Exchange, body_bytes, connect};
use super::wire::Order;
use crate::plan::rng;
use crate::plan::site::TCP_PORT;
use crate::site_log::{
    Client, Ending, Host, Kind, NEW_HOST, PART_INTERVAL, Page, Preset, Process, REQUEST_TIMEOUT, Request,
    Role, Service, Session,
};

/// Each balancer and the caller get ten short requests a second. None waits for the previous one.
const EVERY: Duration = Duration::from_millis(100);
/// The requests of one round, which takes two seconds.
const ROUND: [(Client, Page); 20] = {
    let (front, call) = ((Client::Allowed, Page::Front), (Client::Local, Page::Internal));
    let (admin, pay) = (Page::Guarded(Service::Web), Page::Guarded(Service::Pay));
    let [a, b] = [(Client::Allowed, admin), (Client::Allowed, pay)];
    let [c, d] = [(Client::Outsider, admin), (Client::Outsider, pay)];
    let [e, f] = [(Client::Outsider, Page::Any), (Client::Outsider, Page::Internal)];
    [
        front, call, front, a, front, c, front, call, front, e, front, b, front, call, front, d, front, f,
        front, call,
    ]
};
/// The time that a copy works on a request for the front page. One copy then has half a request in flight from each
/// balancer, which is within the lowest `--max-requests`.
const WORK: Duration = Duration::from_millis(100);
/// Each balancer also gets requests for `mail`. They overlap, so that some are open when a copy gets SIGTERM.
const MAIL_EVERY: Duration = Duration::from_millis(250);
const MAIL_WORK: Duration = Duration::from_secs(1);
/// The caller's slow requests to `pay` outlast a drain that does not wait for them.
const SLOW_CALL: Duration = Duration::from_secs(4);
/// The time between two long requests or sessions of one client.
const PAUSE_MS: Range<u64> = 200..2_000;
/// The same for the only client whose requests block a copy with one worker.
const BLOCKING_PAUSE_MS: Range<u64> = 8_000..16_000;
/// The requests that follow a login. An open page keeps polling even if its session is lost.
const POLLS: usize = 10;
/// The busy clients of three balancers send up to 960 requests a second.
const BUSY_CLIENTS: usize = 8;
const BUSY_EVERY: Duration = Duration::from_millis(25);
/// With this work, a copy nearly always has a request of a busy client when it is killed.
const BUSY_WORK: Duration = Duration::from_millis(10);
/// The time that a busy client waits after a failure.
const BUSY_BACKOFF: Duration = Duration::from_millis(250);
/// The largest body of a busy client, which exceeds a balancer's read buffer.
const BUSY_BODY_BYTES: usize = 24 * 1024;

/// The name and the task of a client. The task ends when its last request has.
type Task = (String, BoxFuture<'static, ()>);

/// Returns the clients that send short requests until `stop`.
pub(super) fn short_clients(site: &Site<'_>, stop: &CancellationToken) -> Vec<Task> {
    let task =
        |name: String, round: &[Visit], every| (name, repeat(round.to_vec(), every, stop.clone()).boxed());
    let mut tasks = Vec::new();
    for host in (1..=site.layout.hosts).chain([NEW_HOST]) {
        let via = Role::Balancer(host);
        let round = ROUND.map(|way| Visit::to_page(site, via, Kind::Get, way));
        tasks.push(while_listed(site, host, task(format!("the clients of {via}"), &round, EVERY), stop));
        let mail = Visit::to_page(site, via, Kind::Get, (Client::Allowed, Page::Mail));
        tasks.push(while_listed(
            site,
            host,
            task(format!("the mail client of {via}"), &[mail], MAIL_EVERY),
            stop,
        ));
    }
    let mut calls = [Page::Internal, Page::Mail, Page::Internal, Page::Mail, Page::Internal]
        .map(|page| Visit::to_page(site, Role::Caller, Kind::Get, (Client::Local, page)));
    if site.layout.sdk.has_slow_calls {
        calls[0].work = SLOW_CALL;
    }
    tasks.push(task("the clients of the caller".to_owned(), &calls, EVERY));
    tasks
}

/// Returns a client for each balancer and each further kind of the site's traffic.
pub(super) fn long_clients(site: &Site<'_>, seed: u64, stop: &CancellationToken) -> Vec<Task> {
    let mut tasks = Vec::new();
    for &kind in &site.layout.traffic {
        let blocks = site.layout.has_one_worker && kind == Kind::SlowGet;
        let balancers = if blocks { 1 } else { usize::MAX };
        for host in (1..=site.layout.hosts).chain([NEW_HOST]).take(balancers) {
            let name = format!("the {kind:?} client of {}", Role::Balancer(host));
            let pause_ms = if blocks { BLOCKING_PAUSE_MS } else { PAUSE_MS };
            let task = one_at_a_time(Visit::new(site, host, kind), pause_ms, rng(seed, &name), stop.clone());
            tasks.push(while_listed(site, host, (name, task.boxed()), stop));
        }
    }
    tasks
}

/// Returns the clients that keep their connections. Only the preset `proxy` has them.
pub(super) fn busy_clients(site: &Site<'_>, seed: u64, stop: &CancellationToken) -> Vec<Task> {
    let mut tasks = Vec::new();
    if site.layout.preset != Some(Preset::Proxy) {
        return tasks;
    }
    for host in 1..=site.layout.hosts {
        for number in 1..=BUSY_CLIENTS {
            let name = format!("busy client {number} of {}", Role::Balancer(host));
            let visit = Visit { work: BUSY_WORK, ..Visit::new(site, host, Kind::Get) };
            let task = on_one_connection(visit, rng(seed, &name), stop.clone());
            tasks.push((name, task.boxed()));
        }
    }
    tasks
}

/// Runs a client only while DNS would list its host. The open requests of a host that leaves are abandoned.
fn while_listed(site: &Site<'_>, host: Host, (name, client): Task, stop: &CancellationToken) -> Task {
    let arrival = site.arrival.clone();
    let departure =
        if site.leaving_host == Some(host) { site.departure.clone() } else { CancellationToken::new() };
    let stop = stop.clone();
    let task = async move {
        if host != NEW_HOST || stop.run_until_cancelled(arrival.cancelled()).await.is_some() {
            departure.run_until_cancelled(client).await;
        }
    };
    (name, task.boxed())
}

async fn repeat(round: Vec<Visit>, every: Duration, stop: CancellationToken) {
    let mut ticks = interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut open = JoinSet::new();
    for (number, mut visit) in round.into_iter().cycle().enumerate() {
        if stop.run_until_cancelled(ticks.tick()).await.is_none() {
            break;
        }
        if number.is_multiple_of(7) || number.is_multiple_of(3) {
            visit.kind = Kind::Post;
        }
        open.spawn(async move { drop(visit.make().await) });
    }
    open.join_all().await;
}

async fn one_at_a_time(first: Visit, pause_ms: Range<u64>, mut rng: Rng, stop: CancellationToken) {
    while !stop.is_cancelled() {
        let mut visit = first.clone();
        let request = visit.make().await;
        if visit.kind == Kind::Session && request.is_served() {
            visit.session = request.copy.map(|copy| Session { copy, began: request.during.start });
            for _ in (0..POLLS).take_while(|_| !stop.is_cancelled()) {
                sleep(PART_INTERVAL).await;
                visit.make().await;
            }
        }
        stop.run_until_cancelled(sleep(Duration::from_millis(rng.u64(pause_ms.clone())))).await;
    }
}

async fn on_one_connection(mut visit: Visit, mut rng: Rng, stop: CancellationToken) {
    let mut ticks = interval(BUSY_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut connection = None;
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        visit.kind = if rng.bool() { Kind::Get } else { Kind::Post };
        // A POST without a body is the easiest for a balancer to repeat by mistake.
        let is_empty = visit.kind == Kind::Get || rng.u8(..3) == 0;
        visit.body_bytes = Some(if is_empty { 0 } else { rng.usize(..=BUSY_BODY_BYTES) });
        if !visit.make_on(&mut connection).await.is_served() {
            connection = None;
            sleep(BUSY_BACKOFF).await;
        }
    }
}

/// A client that is about to make a request.
#[derive(Clone)]
pub(super) struct Visit {
    via: Role,
    client: Client,
    page: Page,
    kind: Kind,
    work: Duration,
    /// Replaces the usual length for the kind.
    body_bytes: Option<usize>,
    session: Option<Session>,
    cookie: Option<String>,
    namespace: String,
    to: SocketAddr,
    log: Log,
}

impl Visit {
    pub fn new(site: &Site<'_>, balancer: Host, kind: Kind) -> Self {
        Self::to_page(site, Role::Balancer(balancer), kind, kind.client_and_page())
    }

    fn to_page(site: &Site<'_>, via: Role, kind: Kind, (client, page): (Client, Page)) -> Self {
        let public = SocketAddr::new(site.address(via), HTTP_PORT);
        let local_port = if kind.is_tcp() { TCP_PORT } else { INTERNAL_PORT };
        let (from, to) = match client {
            Client::Allowed => (Role::Operator, public),
            Client::Outsider => (Role::Outsider, public),
            Client::Local if via == Role::Caller => {
                (via, caller::address(page.service().expect("a call names its service")))
            }
            Client::Local => (via, (Ipv4Addr::LOCALHOST, local_port).into()),
        };
        let work = match kind {
            Kind::SlowGet | Kind::SlowPost | Kind::UnaryCall => kind.duration(),
            Kind::BusyConnection => PART_INTERVAL,
            Kind::Get if page == Page::Mail => MAIL_WORK,
            // A single worker could not do this work for several balancers.
            Kind::Get if page == Page::Front && !site.layout.has_one_worker => WORK,
            _ => Duration::ZERO,
        };
        let namespace = site.namespace(from);
        Self {
            via,
            client,
            page,
            kind,
            work,
            body_bytes: None,
            session: None,
            cookie: None,
            namespace,
            to,
            log: site.log.clone(),
        }
    }

    /// Makes the request on a connection of its own, and records it.
    pub async fn make(&mut self) -> Request {
        self.make_on(&mut None).await
    }

    /// Uses the `kept` connection if it is still open, and otherwise leaves a new one there.
    async fn make_on(&mut self, kept: &mut Option<Connection>) -> Request {
        let Self { via, client, page, kind, session, .. } = *self;
        let id = self.log.new_request_id();
        let order = Order {
            id,
            query: 0,
            via,
            kind,
            work_ms: self.work.as_millis() as u64,
            body_bytes: self.body_bytes.unwrap_or_else(|| body_bytes(kind, id)),
            session: session.map(|session| session.copy),
        };
        let begun = self.log.now();
        let mut request = Request {
            id,
            via,
            client,
            page,
            kind,
            session,
            is_on_kept_connection: false,
            during: begun..begun,
            status: None,
            ending: Ending::TimedOut,
            copy: None,
            picked: None,
            in_flight: 0,
            error: String::new(),
        };
        let patience = kind.duration() + Duration::from_nanos(REQUEST_TIMEOUT);
        match timeout(patience, Box::pin(self.send(order, kept, &mut request))).await {
            Ok(Ok(ending)) => request.ending = ending,
            Ok(Err(error)) => {
                request.ending = Ending::Broken;
                request.error = format!("{error:#}");
            }
            Err(_) => request.error = "timed out".to_owned(),
        }
        request.during.end = self.log.now();
        self.log.with(|log| log.requests.push(request.clone()));
        request
    }

    async fn send(
        &mut self,
        order: Order,
        kept: &mut Option<Connection>,
        record: &mut Request,
    ) -> anyhow::Result<Ending> {
        if let Some(connection) = kept
            && connection.is_usable().await
        {
            record.is_on_kept_connection = true;
            return Exchange { order, record, cookie: &mut self.cookie }.over_http1(connection).await;
        }
        let mut stream = connect(&self.namespace, self.to).await?;
        if self.via == Role::Caller {
            let picked = caller::read_pick(&mut stream).await?;
            let is_picked = |copy: &Process| {
                picked.ip() == net::address(network_host(Role::Services(copy.host)))
                    && picked.port() == copy.port
            };
            record.picked = self.log.with(|log| log.copies.iter().rposition(is_picked));
        }
        let exchange = Exchange { order, record, cookie: &mut self.cookie };
        if order.kind.is_grpc() {
            return exchange.over_http2(stream).await;
        }
        exchange.over_http1(kept.insert(Connection::open(stream).await?)).await
    }
}
