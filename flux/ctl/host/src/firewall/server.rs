//! `flux-firewall.service`, which keeps the table current. It runs as root, with its listening socket as standard input.

use std::io;
use std::os::fd::AsFd;
use std::pin::pin;
use std::time::Duration;

use flux_client::internal::{Sources, TokenSource};
use flux_client::{Client, Code};
use flux_runtime::systemd;
use flux_session::host::layout::{self, Layout};
use flux_session::{CliError, Session};
use flux_supervisor::firewall::{Request, Response, is_claimed, listeners_by_port};
use futures_util::future::OptionFuture;
use futures_util::{Stream, StreamExt, stream};
use tokio::io::AsyncReadExt;
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use super::ports::Listeners;
use super::state::{self, Cluster, Status};
use super::table::{self, Notices, Rules, Table};
use crate::service;

/// How often the ports of copies that have ended are opened again, and a failed `nft` is repeated.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// How often the table is compared with the rules, although the kernel has reported no change.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The pause after a round, which limits the cost of another program's stream of changes.
const ROUND_PAUSE: Duration = Duration::from_millis(20);
/// The pause after the registry has rejected this host's token. Each rejection is a line in its audit log.
const REJECTED_PAUSE: Duration = Duration::from_secs(10);

/// One for each service that a host can have, because all start at once.
const CALLERS_MAX: usize = 256;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_BYTES_MAX: u64 = 256 << 10;

/// Lower ports need a privilege, which the caller may lack.
const UNPRIVILEGED_PORT_MIN: u16 = 1_024;

struct Caller {
    stream: UnixStream,
    is_root: bool,
    request: Request,
}

struct Server<'a> {
    layout: &'a Layout,
    cluster: Cluster,
    status: Status,
    table: Table,
    checked_at: Instant,
}

/// Runs until it is stopped. The table then stays, so that a restart opens no port.
pub(crate) async fn run(session: &Session<'_>, layout: &Layout) -> Result<(), CliError> {
    let listener =
        listener().map_err(|error| CliError::Other(format!("cannot use flux-firewall.socket: {error}")))?;
    // It fails where the kernel has no nftables, which `nft` then reports.
    let notices = Notices::subscribe().ok();
    let mut server = Server {
        layout,
        cluster: state::load(layout, state::CLUSTER),
        status: state::load(layout, state::STATUS),
        table: Table::default(),
        checked_at: Instant::now(),
    };
    let mut callers = pin!(callers(&listener).ready_chunks(CALLERS_MAX));
    let mut clusters = pin!(follow_cluster(session, layout));
    let mut sweeps = interval(SWEEP_INTERVAL);
    sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
    server.round(session, Vec::new(), true).await;
    systemd::ready();
    loop {
        let changed = OptionFuture::from(notices.as_ref().map(Notices::changed));
        let (batch, is_in_doubt) = tokio::select! {
            Some(batch) = callers.next() => (batch, true),
            Some(()) = changed => (Vec::new(), true),
            Some(cluster) = clusters.next() => {
                if !server.learn(session, cluster) {
                    continue;
                }
                (Vec::new(), false)
            }
            _ = sweeps.tick() => (Vec::new(), server.checked_at.elapsed() >= CHECK_INTERVAL),
        };
        server.round(session, batch, is_in_doubt).await;
        systemd::notify("WATCHDOG=1");
        sleep(ROUND_PAUSE).await;
    }
}

impl Server<'_> {
    /// Returns whether `cluster` is news.
    fn learn(&mut self, session: &Session<'_>, cluster: Cluster) -> bool {
        if cluster == self.cluster {
            return false;
        }
        if let Err(error) = state::save(self.layout, state::CLUSTER, &cluster) {
            session.log_error(error);
        }
        self.cluster = cluster;
        true
    }

    /// Brings the table up to date, and only then responds to the `callers`.
    async fn round(&mut self, session: &Session<'_>, callers: Vec<Caller>, is_in_doubt: bool) {
        let (before, listeners) = (self.status.clone(), listeners_by_port());
        self.status.ports.sweep(&listeners, is_claimed);
        let refusals = Vec::from_iter(callers.iter().map(|caller| self.accept(caller, &listeners).err()));

        let closed = self.status.ports.closed(&self.cluster.internal_services);
        let rules = Rules::new(self.layout, closed, &self.cluster);
        self.status.failure = self.table.apply(rules, is_in_doubt).await.err();
        if is_in_doubt {
            self.checked_at = Instant::now();
        }
        if self.status.failure != before.failure {
            session.log(self.status.failure.as_deref().unwrap_or("the table is in place"));
        }
        if self.status != before
            && let Err(error) = state::save(self.layout, state::STATUS, &self.status)
        {
            session.log_error(error);
        }

        let failure = self.status.failure.as_ref().filter(|_| table::public_address().is_some());
        for (caller, refusal) in callers.iter().zip(refusals) {
            let response = Response { warning: refusal.map(str::to_owned).or(failure.cloned()) };
            // The response fits into the socket's buffer, and a caller that has left needs none.
            let _ = socket2::SockRef::from(&caller.stream)
                .send(serde_json::json!(response).to_string().as_bytes());
        }
    }

    /// Records the ports of a request, or says why it does not.
    fn accept(&mut self, caller: &Caller, listeners: &Listeners) -> Result<(), &'static str> {
        for copy in caller.request.running.iter().filter(|_| caller.is_root) {
            self.status.ports.add_running(copy.clone(), listeners);
        }
        let Some(copy) = &caller.request.starting else { return Ok(()) };
        let is_installed = || service::ports::fixed(self.layout, &copy.service).as_ref() == Some(copy);
        if copy.port < UNPRIVILEGED_PORT_MIN && !caller.is_root && !is_installed() {
            return Err("only root or an installed service may close a port below 1024");
        }
        match self.status.ports.add_starting(copy.clone(), listeners) {
            true => Ok(()),
            false => Err("another program listens on that port, at another address; choose another port"),
        }
    }
}

fn listener() -> io::Result<UnixListener> {
    let listener = std::os::unix::net::UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    listener.local_addr()?; // fails unless it is a socket
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

/// Yields each valid request. The connection of any other is closed.
fn callers(listener: &UnixListener) -> impl Stream<Item = Caller> {
    let receive = async |stream: io::Result<UnixStream>| {
        let (mut limited, mut bytes) = (stream.ok()?.take(REQUEST_BYTES_MAX), Vec::new());
        timeout(REQUEST_TIMEOUT, limited.read_to_end(&mut bytes)).await.ok()?.ok()?;
        let stream = limited.into_inner();
        let is_root = stream.peer_cred().ok()?.uid() == 0;
        Some(Caller { stream, is_root, request: serde_json::from_slice(&bytes).ok()? })
    };
    let connections = stream::poll_fn(|context| {
        listener.poll_accept(context).map(|accepted| Some(accepted.map(|(stream, _)| stream)))
    });
    connections.map(receive).buffer_unordered(CALLERS_MAX).filter_map(std::future::ready)
}

/// Yields what the registry says, at the cluster's poll interval. It yields nothing while the registry is unavailable.
fn follow_cluster(session: &Session<'_>, layout: &Layout) -> impl Stream<Item = Cluster> {
    let connect = move || {
        let token = Some(TokenSource::File(layout.path(layout::HOST_TOKEN)));
        let sources = Sources { token, ca_file: Some(layout.path(layout::CA)), ..Sources::default() };
        flux_session::client(&layout.endpoints().ok()?, &sources, session.timeouts()).ok()
    };
    stream::unfold(
        (None, Duration::ZERO),
        move |(mut client, mut pause): (Option<Client>, Duration)| async move {
            loop {
                sleep(pause).await;
                pause = pause.max(SWEEP_INTERVAL);
                // After a failure, the host's files may name other nodes, another CA or another token.
                let Some(current) = client.take().or_else(connect) else { continue };
                match Box::pin(Cluster::fetch(&current)).await {
                    Ok(cluster) => {
                        let pause = cluster.poll_interval();
                        return Some((cluster, (Some(current), pause)));
                    }
                    Err(error) if error.code() == Code::Unauthenticated => pause = pause.max(REJECTED_PAUSE),
                    Err(_) => {}
                }
            }
        },
    )
}
