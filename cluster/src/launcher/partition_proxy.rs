//! A TCP proxy between registry nodes that simulates network partitions without root privileges.
//!
//! A node that is started with [`PARTITION_ENV`] connects to its peers through proxies in its own process. The variable
//! names a file that lists the ids of the nodes on one side of the partition. Proxies between the two sides stop
//! forwarding, and continue where they stopped once the partition is removed. Connections stay open meanwhile, as they
//! do when a cable is unplugged.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    io,
    net::{Ipv4Addr, TcpListener},
    path::{Path, PathBuf},
    time::Duration,
};

use flux_input::output::Replacement;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
    sync::watch,
};
use tracing::debug;

#[cfg(test)]
mod tests;

/// The environment variable that holds the path of the partition file.
pub(crate) const PARTITION_ENV: &str = "CLUSTER_CUTS";
/// The name of the partition file in the cluster's directory.
pub(crate) const PARTITION_FILE: &str = "cuts";

/// Interval between reads of the partition file.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const BUFFER_BYTES: usize = 64 << 10;
/// Delay after a failed accept, for example when file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The proxy from this node to one peer.
#[derive(Debug)]
struct PeerProxy {
    /// The ids of this node and the peer.
    ends: [u64; 2],
    /// The peer's address.
    to: String,
    listener: TcpListener,
}

/// Writes the partition file. An empty set removes the partition.
pub(crate) fn set_partition(dir: &Path, nodes: &BTreeSet<u64>) -> io::Result<()> {
    let ids: Vec<String> = nodes.iter().map(u64::to_string).collect();
    // Replace the file atomically, because a proxy may read it at any time.
    Replacement::prepare(&dir.join(PARTITION_FILE), 0o666)?.commit(ids.join(" ").as_bytes())
}

/// Starts the proxies for a node with these arguments, and returns arguments that route peer traffic through them.
/// Returns `args` unchanged if [`PARTITION_ENV`] is not set.
pub(crate) fn start(args: Vec<OsString>) -> io::Result<Vec<OsString>> {
    let Some(partition) = std::env::var_os(PARTITION_ENV).map(PathBuf::from) else { return Ok(args) };
    let mut proxies = Vec::new();
    for (ends, to) in peers(&args) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        proxies.push(PeerProxy { ends, to, listener });
    }
    if proxies.is_empty() {
        return Ok(args);
    }
    let through: Vec<String> = proxies
        .iter()
        .map(|proxy| Ok(format!("{}={}", proxy.ends[1], proxy.listener.local_addr()?)))
        .collect::<io::Result<_>>()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new()
        .name("partition-proxy".into())
        .spawn(move || runtime.block_on(run(proxies, partition)))?;
    Ok(args.into_iter().chain(["--peer-override".into(), through.join(",").into()]).collect())
}

/// Returns, for each peer in a node's arguments, the ids of the node and the peer, and the peer's address.
fn peers(args: &[OsString]) -> Vec<([u64; 2], String)> {
    let value = |flag: &str| {
        let named = args.windows(2).find(|pair| pair[0] == flag)?;
        named[1].to_str()
    };
    let Some(id) = value("--id").and_then(|id| id.parse().ok()) else { return Vec::new() };
    let members = value("--members").unwrap_or_default().split(',');
    let members = members.filter_map(|member| member.split_once('='));
    let members = members.filter_map(|(other, at)| Some(([id, other.parse().ok()?], at.to_owned())));
    members.filter(|([id, other], _)| id != other).collect()
}

async fn run(proxies: Vec<PeerProxy>, partition: PathBuf) {
    let (sender, receiver) = watch::channel(BTreeSet::new());
    for proxy in proxies {
        tokio::spawn(serve(proxy, receiver.clone()));
    }
    loop {
        let isolated = std::fs::read_to_string(&partition).unwrap_or_default();
        let isolated = isolated.split_whitespace().filter_map(|id| id.parse().ok()).collect();
        sender.send_if_modified(|known| std::mem::replace(known, isolated) != *known);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

type Partition = watch::Receiver<BTreeSet<u64>>;

async fn serve(PeerProxy { ends, to, listener }: PeerProxy, partition: Partition) -> io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    loop {
        let local = match listener.accept().await {
            Ok((local, _)) => local,
            Err(error) => {
                debug!(%error, "cannot accept a connection to another node");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let (to, mut partition) = (to.clone(), partition.clone());
        tokio::spawn(async move {
            wait_connected(&mut partition, ends).await;
            let peer = TcpStream::connect(to).await?;
            local.set_nodelay(true)?;
            peer.set_nodelay(true)?;
            let ((local_in, local_out), (peer_in, peer_out)) = (local.into_split(), peer.into_split());
            // An error in either direction closes both.
            tokio::try_join!(
                forward(local_in, peer_out, ends, partition.clone()),
                forward(peer_in, local_out, ends, partition)
            )
        });
    }
}

/// Copies one direction of a connection until end of file.
async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    ends: [u64; 2],
    mut partition: Partition,
) -> io::Result<()> {
    let mut bytes = vec![0; BUFFER_BYTES];
    loop {
        let read = from.read(&mut bytes).await?;
        wait_connected(&mut partition, ends).await;
        if read == 0 {
            return to.shutdown().await;
        }
        to.write_all(&bytes[..read]).await?;
    }
}

/// Waits until both nodes are on the same side of the partition.
async fn wait_connected(partition: &mut Partition, [one, other]: [u64; 2]) {
    // This fails only if the task that reads the partition file has stopped, which happens at process exit.
    drop(partition.wait_for(|isolated| isolated.contains(&one) == isolated.contains(&other)).await);
}
