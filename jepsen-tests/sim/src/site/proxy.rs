//! Runs a shipped balancer under a steady load, and starts it again whenever it ends.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use balancer::config::{Config, Task};
use balancer::control::probe::Probes;
use balancer::control::state::{ProbeOrder, ProbeResult};
use balancer::embedded::{Attempt, Embedded};
use balancer::pool::Endpoint;
use clap::Parser;
use flux_probe::IdleConnections;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::StatusCode;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::links::Party;
use super::ports::Ports;
use super::truth::{Condition, Order, Proxy, Service, Signals, Site};
use super::{hangs, operator, rules};

/// The settings of `registryctl init` that affect picks.
const SETTINGS: &str = "registryRoutes: true\n";

/// How long a request and a probe wait for a hung copy. The former and the slowest response fit into the deadline of a drain.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn run(site: Rc<Site>, proxy: Rc<Proxy>, token: String) {
    let name = format!("lb-{}", proxy.party.0);
    let is_in_container = !proxy.is_of_host && site.one_in(2);
    loop {
        site.note(proxy.party, "the balancer starts");
        let signals = Signals::default();
        let config = configure(&name, &site.links.endpoints().join(","));
        signals.kill.run_until_cancelled(Box::pin(serve(&site, &proxy, &config, &token, &signals))).await;
        proxy.process.take();
        proxy.is_cut_off.set(false);
        for slot in site.units.iter().flat_map(|unit| &unit.slots) {
            slot.serves.borrow_mut().remove(&proxy.party);
        }
        let downtime = if site.one_in(3) { 10_000..30_000 } else { 100..3_000 };
        proxy.faults.during(async { _ = site.pause(downtime).await }).await;
        if is_in_container {
            site.count("balancers moved");
            site.links.move_address(proxy.party);
        } else if site.one_in(6) {
            site.note(proxy.party, "the balancer's state is lost");
            std::fs::remove_dir_all(&name).expect("the balancer has created it");
        }
    }
}

fn configure(name: &str, registry: &str) -> Config {
    std::fs::write("config.yaml", SETTINGS).expect("the directory is writable");
    let words = ["balancer", "--name", name, "--state-dir", name, "--registry", registry, "--workers", "1"];
    match balancer::Args::parse_from(words).task().expect("the settings are valid") {
        Task::Run(loaded) => loaded.config,
        Task::Checked(..) => unreachable!("the command is not `check`"),
    }
}

/// Starts a balancer on the link of `party`. Its connections end when the guard is dropped.
fn start(
    site: &Site,
    party: Party,
    config: &Config,
    token: &str,
    tasks: &mut JoinSet<()>,
) -> (Embedded, DropGuard) {
    let gone = CancellationToken::new();
    let client = site.links.attach(config.registry_client().token(token), party, &gone);
    let address = site.links.address_of(party).into();
    let probes = Arc::new(SimProbes { ports: site.ports.clone(), address, idle: IdleConnections::new(0) });
    (Embedded::start(config, client, probes, tasks).expect("the settings are valid"), gone.drop_guard())
}

/// Runs a second process of `proxy`, which gets no requests. It serves during `serving`, and shuts down during `closing`.
pub async fn run_predecessor(
    site: &Site,
    proxy: &Proxy,
    serving: impl Future<Output = ()>,
    closing: impl Future<Output = ()>,
) {
    let token = operator::create_token(site, "predecessor", "balance").await;
    let config = configure(&format!("lb-{}", proxy.party.0), &site.links.endpoints().join(","));
    let mut tasks = JoinSet::new();
    let (balancer, _end) = start(site, Party::PREDECESSOR, &config, &token, &mut tasks);
    serving.await;
    balancer.shut_down(closing).await;
}

async fn serve(site: &Rc<Site>, proxy: &Rc<Proxy>, config: &Config, token: &str, signals: &Signals) {
    let (mut tasks, mut requests) = (JoinSet::new(), JoinSet::new());
    let (balancer, _end) = start(site, proxy.party, config, token, &mut tasks);
    let balancer = Rc::new(balancer);
    proxy.process.replace(Some((balancer.clone(), signals.clone())));
    while signals.stop.run_until_cancelled(sleep(site.millis(1..300))).await.is_some() {
        while requests.try_join_next().is_some() {}
        for service in site.services.iter().filter(|service| !service.is_worker && balancer.is_open()) {
            requests.spawn_local(request(site.clone(), proxy.clone(), balancer.clone(), service.clone()));
        }
    }
    balancer.shut_down(timeout(config.limits.drain_grace, requests.join_all()).map(drop)).await;
    // The control task saves the catalog meanwhile.
    sleep(Duration::from_millis(10)).await;
}

async fn request(site: Rc<Site>, proxy: Rc<Proxy>, balancer: Rc<Embedded>, service: Rc<Service>) {
    let head = format!("{} / HTTP/1.1\r\nhost: {}.test\r\n\r\n", site.pick(&["GET", "POST"]), service.name);
    let was_received = std::cell::Cell::new(false);
    let transmit = |endpoint: &Endpoint| {
        was_received.update(|before| before || site.reach(proxy.party, &endpoint.authority).is_some());
        let service = service.clone();
        let note =
            move |result: &Attempt| service.note_result(matches!(result, Attempt::Answered(StatusCode::OK)));
        attempt(site.clone(), proxy.party, endpoint.authority.clone()).inspect(note).boxed_local()
    };
    let began = Instant::now();
    let result = balancer.request(&head, &transmit).await;
    site.count("requests");
    // A request that a copy has received fails only with that copy, and the rule Drained judges its stop.
    if let Err(status) = result
        && !was_received.get()
    {
        service.note_result(false);
        rules::check_refusal(&site, &proxy, &service, status, began);
    }
}

async fn attempt(site: Rc<Site>, party: Party, address: Arc<str>) -> Attempt {
    let Some(copy) = site.reach(party, &address) else {
        sleep(Duration::from_millis(1)).await;
        return Attempt::Refused;
    };
    if copy.is_established.get()
        && copy.place().order.get() == Order::Up
        && copy.unit.host_order.get() == Order::Up
        && !copy.unit.is_stopping()
        && site.is_undisturbed(Instant::now())
    {
        copy.place().serves.borrow_mut().insert(party);
    }
    let _open = copy.requests[&party].clone();
    if copy.condition.get() == Condition::BeforeStream {
        let sent = copy.exited.run_until_cancelled(hangs::stream(&site, &copy)).await;
        return sent.map_or(Attempt::Broke, |()| Attempt::Answered(StatusCode::OK));
    }
    if timeout(RESPONSE_TIMEOUT, hangs::wait_while(&copy, &[Condition::Hung])).await.is_err() {
        return Attempt::TimedOut;
    }
    let usual = if site.one_in(25) { 500..5_000 } else { 1..100 };
    let duration = site.millis(if site.has_long_requests.get() { 25_000..28_000 } else { usual });
    match copy.exited.run_until_cancelled(sleep(duration)).await {
        None => Attempt::Broke,
        Some(()) if copy.is_broken() => Attempt::Answered(StatusCode::INTERNAL_SERVER_ERROR),
        Some(()) => Attempt::Answered(StatusCode::OK),
    }
}

struct SimProbes {
    ports: Ports,
    /// The balancer's own.
    address: IpAddr,
    idle: IdleConnections,
}

impl Probes for SimProbes {
    fn send<'a>(&'a self, order: &'a ProbeOrder) -> BoxFuture<'a, ProbeResult> {
        Box::pin(async {
            sleep(Duration::from_millis(2)).await;
            match self.ports.connect(self.address, &order.endpoint.authority) {
                Some(listener) if listener.is_hung => {
                    sleep(PROBE_TIMEOUT).await;
                    ProbeResult::Unhealthy("timed out".to_owned())
                }
                Some(_) => ProbeResult::Healthy,
                None => ProbeResult::Refused,
            }
        })
    }

    fn idle(&self) -> &IdleConnections {
        &self.idle
    }
}
