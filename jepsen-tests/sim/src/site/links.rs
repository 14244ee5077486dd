//! Carries the bytes of the SDK's connections to the nodes' client API. HTTP/2 and its pings run on top, as they do over TCP.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::Router;
use flux_client::internal::{Duplex, Network, SLOW_CALL_TIMEOUT, Sources, for_operator, over};
use flux_client::{Builder, Client};
use flux_session::Session;
use flux_session::output::{Output, console::Console};
use futures_util::future::BoxFuture;
use http::{HeaderValue, header::AUTHORIZATION};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use registry_core::access::{Access, AccessConfig};
use registry_core::registry::{Gate, HostFiles};
use registry_core::sim_context::SimContext;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::cluster::{Cluster, Process, metrics};
use crate::net::{Net, NetworkConditions};
use crate::trace::Trace;

pub const ROOT_TOKEN: &str = "the-root-token-of-a-simulated-site-0123456789";
const ROOT_TOKEN_FILE: &str = "root.token";

/// The capacity of each direction of a connection.
const BUFFER_BYTES: usize = 64 << 10;

/// The delay in each direction for hosts in another region, which one site in five has.
const DISTANT_DELAY: Duration = Duration::from_millis(100);

/// A machine that calls the registry. The number is above those of the nodes, and ends its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Party(pub u8);

impl Party {
    pub const OPERATOR: Party = Party(99);
    /// The old process of a balancer that is upgraded in place. A fault can hit the connections of only one process.
    pub const PREDECESSOR: Party = Party(98);
    /// The numbers of the hosts that run services.
    pub const HOSTS: Range<u8> = 101..104;
    /// The hosts that run the scheduled job.
    pub const JOB_HOSTS: [Party; 3] = [Party(95), Party(96), Party(97)];

    pub fn address(self) -> Ipv4Addr {
        Ipv4Addr::new(192, 0, 2, self.0)
    }
}

/// What can be wrong between a party and the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkFault {
    Cut,
    Slow,
    /// The nodes do not recognise its token.
    Denied,
}

/// The links of all parties. Cheap to clone.
#[derive(Clone)]
pub struct Links {
    /// Its faults are independent of those between the nodes.
    net: Net,
    has_distant_hosts: bool,
    cluster: Cluster,
    trace: Trace,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The API of each node's last process, with the token that its end cancels.
    routers: BTreeMap<u64, (CancellationToken, Router)>,
    faults: BTreeMap<Party, LinkFault>,
    /// The addresses that have replaced the first ones.
    moved: BTreeMap<Party, Ipv4Addr>,
}

impl Links {
    pub fn new(cluster: &Cluster, mut rng: fastrand::Rng, trace: &Trace) -> Links {
        std::fs::write(ROOT_TOKEN_FILE, ROOT_TOKEN).expect("the directory is writable");
        Links {
            has_distant_hosts: rng.u8(..5) == 0,
            net: Net::new(rng, trace.clone()),
            cluster: cluster.clone(),
            trace: trace.clone(),
            state: Arc::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("mutex poisoned")
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.cluster.ids().into_iter().map(|id| Cluster::member(id).rest).collect()
    }

    /// Gives `party` another address, as Docker does to a container that starts again.
    pub fn move_address(&self, party: Party) {
        let mut state = self.state();
        let address = state.moved.entry(party).or_insert(Ipv4Addr::new(10, party.0, 0, 0));
        *address = Ipv4Addr::from_bits(address.to_bits() + 1);
    }

    pub fn has_fault(&self, party: Party, fault: LinkFault) -> bool {
        self.state().faults.get(&party) == Some(&fault)
    }

    /// Replaces the fault of `party`.
    pub fn set_fault(&self, party: Party, fault: Option<LinkFault>) {
        let own = u64::from(party.0);
        self.state().faults.remove(&party);
        self.state().faults.extend(fault.map(|fault| (party, fault)));
        for node in self.cluster.ids() {
            self.net.heal_among(&[own, node]);
            match fault {
                Some(LinkFault::Cut) => {
                    self.net.cut(own, node);
                    self.net.cut(node, own);
                }
                Some(LinkFault::Slow) => {
                    let delay_max = Duration::from_millis(400);
                    self.net.set_link(
                        own,
                        node,
                        NetworkConditions { delay_max, lost: 50, ..NetworkConditions::FAIR },
                    );
                }
                Some(LinkFault::Denied) | None => {}
            }
        }
    }

    /// Puts a client on the link of `party`. Its connections end with its process, when `gone` is cancelled.
    pub fn attach(&self, builder: Builder, party: Party, gone: &CancellationToken) -> Builder {
        over(builder, Arc::new(Socket { links: self.clone(), party, gone: gone.clone() }))
    }

    /// Runs `work` as a `registryctl` process of `party`, whose output goes to the trace. Dropping the future kills it.
    pub async fn in_session<T>(
        &self,
        party: Party,
        token: &str,
        work: impl AsyncFnOnce(&mut Session<'_>) -> T,
    ) -> T {
        let (endpoints, gone) = (self.endpoints(), CancellationToken::new());
        let _end = gone.drop_guard_ref();
        let builder =
            for_operator(Client::builder(&endpoints), Sources::default(), SLOW_CALL_TIMEOUT).token(token);
        let [mut out, mut err] = [(); 2].map(|()| Log(self.trace.clone(), party));
        let mut session = Session {
            client: self.attach(builder, party, &gone).build().expect("the settings are valid"),
            endpoints: endpoints.clone(),
            credentials: Sources::default(),
            ssh: None,
            root: None,
            timeout: Duration::from_secs(5),
            slow_timeout: SLOW_CALL_TIMEOUT,
            output: Output { json: false },
            out: &mut out,
            console: Console::new(&mut err, false),
            stop: CancellationToken::new(),
        };
        work(&mut session).await
    }

    /// Waits until a segment has arrived. Only the programs give up on a silent connection.
    async fn cross(&self, way: (u64, u64)) {
        if self.has_distant_hosts && Party::HOSTS.contains(&(way.0.max(way.1) as u8)) {
            tokio::time::sleep(DISTANT_DELAY).await;
        }
        while !self.net.carry(way, "segment", 0, drop).await {}
    }

    async fn pump(
        &self,
        way: (u64, u64),
        mut from: ReadHalf<DuplexStream>,
        mut to: WriteHalf<DuplexStream>,
        sender_gone: &CancellationToken,
    ) {
        let mut bytes = Vec::with_capacity(BUFFER_BYTES);
        while let Some(Ok(1..)) = sender_gone.run_until_cancelled(from.read_buf(&mut bytes)).await {
            self.cross(way).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
            bytes.clear();
        }
        self.cross(way).await;
        let _ = to.shutdown().await; // the other side may have closed first
    }

    fn router(&self, node: &Process) -> Router {
        let mut state = self.state();
        state.routers.retain(|_, (gone, _)| !gone.is_cancelled());
        let (_, router) = state.routers.entry(node.id).or_insert_with(|| {
            let config =
                AccessConfig { root_token_file: Some(ROOT_TOKEN_FILE.into()), ..AccessConfig::default() };
            let gate = Gate::start(
                node.registry.clone(),
                Access::open(&config, metrics()).expect("the token is valid"),
            );
            // Only `join` reads these files.
            let [ca, ca_key, certificate, root_token] = Default::default();
            tokio::spawn(node.scope.run(gate.manage_hosts(HostFiles {
                ca,
                ca_key,
                certificate,
                root_token,
            })));
            (node.gone.clone(), registry_node::router(gate, metrics(), Arc::default()))
        });
        router.clone()
    }

    /// Returns the address from which `party` now connects.
    pub fn address_of(&self, party: Party) -> Ipv4Addr {
        self.state().moved.get(&party).copied().unwrap_or(party.address())
    }

    async fn serve(self, node: Process, party: Party, stream: DuplexStream) {
        let router = self.router(&node);
        let connection = registry_node::Connection {
            peer: SocketAddr::from((self.address_of(party), 1)),
            stop: CancellationToken::new(),
            streams: Arc::new(Semaphore::new(Semaphore::MAX_PERMITS)),
            tls: false,
        };
        let service = hyper::service::service_fn(move |mut request: http::Request<Incoming>| {
            request.extensions_mut().insert(connection.clone());
            if self.has_fault(party, LinkFault::Denied) {
                request
                    .headers_mut()
                    .insert(AUTHORIZATION, HeaderValue::from_static("Bearer an-unknown-token"));
            }
            router.clone().oneshot(request.map(axum::body::Body::new))
        });
        let server = hyper_util::server::conn::auto::Builder::new(InNode(node.scope));
        let _ = server.serve_connection(TokioIo::new(stream), service).await; // the client sees the failure
    }
}

/// The network of one process.
#[derive(Clone)]
struct Socket {
    links: Links,
    party: Party,
    gone: CancellationToken,
}

impl Network for Socket {
    fn connect(&self, host: &str) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>> {
        let Socket { links, party, gone } = self.clone();
        let id = host.trim_start_matches("node-").parse().expect("it is a node's name");
        let (there, back) = ((party.0.into(), id), (id, party.0.into()));
        Box::pin(async move {
            // A background task of the SDK can outlive the future of its killed process.
            if gone.is_cancelled() {
                return std::future::pending().await;
            }
            links.cross(there).await;
            links.cross(back).await;
            let node = links.cluster.process(id).ok_or(io::ErrorKind::ConnectionRefused)?;
            let [(client, near), (server, far)] = [BUFFER_BYTES; 2].map(tokio::io::duplex);
            tokio::spawn(node.scope.run(links.clone().serve(node.clone(), party, server)));
            tokio::spawn(async move {
                let [(from_client, to_client), (from_node, to_node)] = [near, far].map(tokio::io::split);
                tokio::join!(
                    links.pump(there, from_client, to_node, &gone),
                    links.pump(back, from_node, to_client, &node.gone)
                );
            });
            Ok(Box::new(client) as Box<dyn Duplex>)
        })
    }
}

impl std::fmt::Debug for Socket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.party.fmt(f)
    }
}

/// Runs the tasks of a connection as part of a node, so that they are paused and killed with it.
#[derive(Clone)]
struct InNode(SimContext);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for InNode {
    fn execute(&self, task: F) {
        tokio::spawn(self.0.run(task));
    }
}

struct Log(Trace, Party);

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.note(&[self.1.0.into()], String::from_utf8_lossy(bytes).trim_end());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
