//! Passes the TCP connections at the port of a stopped copy on to a running one.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::LazyLock;
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::settings::host_address::is_own;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Limits the connections of all relays. Each has two descriptors, and half of the descriptors are left for the supervisor.
static CONNECTIONS: LazyLock<Semaphore> = LazyLock::new(|| {
    let descriptors = getrlimit(Resource::RLIMIT_NOFILE).map_or(1_024, |(soft, _)| soft.min(1 << 20));
    Semaphore::new(descriptors as usize / 4)
});

/// Whose connections a relay accepts, and where it sends them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayRoute {
    /// The addresses of the balancers.
    pub clients: Vec<IpAddr>,
    /// Where the copy listens.
    pub target: SocketAddr,
}

impl RelayRoute {
    /// Returns whether a connection from `peer` to the address `local` is that of a client.
    fn accepts(&self, peer: IpAddr, local: IpAddr) -> bool {
        // A balancer on this machine reaches the registry and a copy from different addresses.
        let is_from_this_machine =
            [local, Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()].contains(&peer);
        self.clients.contains(&peer)
            || is_from_this_machine && self.clients.iter().any(|client| is_own(*client))
    }
}

/// Listens on `port` at the address of the target, until the handle is dropped. Open connections outlast that.
pub(crate) fn listen(port: u16, route: watch::Receiver<RelayRoute>) -> io::Result<AbortOnDropHandle<()>> {
    let listener = std::net::TcpListener::bind((route.borrow().target.ip(), port))?;
    listener.set_nonblocking(true)?;
    Ok(AbortOnDropHandle::new(tokio::spawn(accept(TcpListener::from_std(listener)?, route))))
}

async fn accept(listener: TcpListener, route: watch::Receiver<RelayRoute>) {
    loop {
        let Ok((mut client, peer)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let is_accepted =
            |local: SocketAddr| route.borrow().accepts(peer.ip().to_canonical(), local.ip().to_canonical());
        if !client.local_addr().is_ok_and(is_accepted) {
            continue;
        }
        let permit = CONNECTIONS.acquire().await.expect("the semaphore is never closed");
        let target = route.borrow().target;
        tokio::spawn(async move {
            if pass_on(&mut client, target).await.is_err() {
                // A regular close would look like the end of a response.
                let _ = client.set_zero_linger();
            }
            drop(permit);
        });
    }
}

async fn pass_on(client: &mut TcpStream, target: SocketAddr) -> io::Result<()> {
    let mut copy = timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await??;
    client.set_nodelay(true)?;
    copy.set_nodelay(true)?;
    tokio::io::copy_bidirectional(client, &mut copy).await.map(drop)
}
