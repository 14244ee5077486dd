//! The wires between nodes, which can be cut without root: for people who want to see what a partition does.
//!
//! A node that is started with [`CUTS_ENV`] sends what it has to say to another node through a relay in its own process.
//! The file that the variable names holds the ids of nodes that are cut off from all others; relays between the two sides carry
//! nothing, and go on where they were when it is gone. Connections stay open meanwhile, as with a cable that is pulled.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    io,
    net::{Ipv4Addr, TcpListener},
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
    sync::watch,
};
use tracing::debug;

#[cfg(test)]
mod tests;

/// Names the file that says who is cut off.
pub(crate) const CUTS_ENV: &str = "CLUSTER_CUTS";
/// That file, in the cluster's directory.
pub(crate) const CUTS: &str = "cuts";

/// How soon a cut is noticed.
const LOOK_EVERY: Duration = Duration::from_millis(20);
const BUFFER_BYTES: usize = 64 << 10;
/// Between failed accepts (no file descriptor left, say).
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Between a node and one that it talks to.
#[derive(Debug)]
struct Wire {
    /// Ids of both.
    ends: [u64; 2],
    /// Where the other one listens.
    to: String,
    listener: TcpListener,
}

/// Writes down who is cut off; nobody ends every cut.
pub(crate) fn cut(dir: &Path, nodes: &BTreeSet<u64>) -> io::Result<()> {
    let ids: Vec<String> = nodes.iter().map(u64::to_string).collect();
    // In one step: a relay reads it at any moment.
    let (new, file) = (dir.join(format!("{CUTS}.new")), dir.join(CUTS));
    std::fs::write(&new, ids.join(" "))?;
    std::fs::rename(new, file)
}

/// Lays the wires of a node that is about to start with these arguments, and gives the arguments that lead through them.
pub(crate) fn start(args: Vec<OsString>) -> io::Result<Vec<OsString>> {
    let Some(cuts) = std::env::var_os(CUTS_ENV).map(PathBuf::from) else { return Ok(args) };
    let mut wires = Vec::new();
    for (ends, to) in peers(&args) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        wires.push(Wire { ends, to, listener });
    }
    if wires.is_empty() {
        return Ok(args);
    }
    let through: Vec<String> = wires
        .iter()
        .map(|wire| Ok(format!("{}={}", wire.ends[1], wire.listener.local_addr()?)))
        .collect::<io::Result<_>>()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new().name("wires".into()).spawn(move || runtime.block_on(carry(wires, cuts)))?;
    Ok(args.into_iter().chain(["--peer-override".into(), through.join(",").into()]).collect())
}

/// Whom a node with these arguments talks to: both ids, and the other's address.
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

async fn carry(wires: Vec<Wire>, cuts: PathBuf) {
    let (now, looks) = watch::channel(BTreeSet::new());
    for wire in wires {
        tokio::spawn(serve(wire, looks.clone()));
    }
    loop {
        let off = std::fs::read_to_string(&cuts).unwrap_or_default();
        let off = off.split_whitespace().filter_map(|id| id.parse().ok()).collect();
        now.send_if_modified(|known| std::mem::replace(known, off) != *known);
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

type Cuts = watch::Receiver<BTreeSet<u64>>;

async fn serve(Wire { ends, to, listener }: Wire, cuts: Cuts) -> io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    loop {
        let near = match listener.accept().await {
            Ok((near, _)) => near,
            Err(error) => {
                debug!(%error, "cannot accept a connection to another node");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let (to, mut cuts) = (to.clone(), cuts.clone());
        tokio::spawn(async move {
            whole(&mut cuts, ends).await;
            let far = TcpStream::connect(to).await?;
            near.set_nodelay(true)?;
            far.set_nodelay(true)?;
            let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
            // Either end that breaks ends both.
            tokio::try_join!(pass(near_in, far_out, ends, cuts.clone()), pass(far_in, near_out, ends, cuts))
        });
    }
}

/// Carries one direction to its end.
async fn pass(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    ends: [u64; 2],
    mut cuts: Cuts,
) -> io::Result<()> {
    let mut bytes = vec![0; BUFFER_BYTES];
    loop {
        let read = from.read(&mut bytes).await?;
        whole(&mut cuts, ends).await;
        if read == 0 {
            return to.shutdown().await;
        }
        to.write_all(&bytes[..read]).await?;
    }
}

/// Waits while one of the ends is cut off and the other is not.
async fn whole(cuts: &mut Cuts, [one, other]: [u64; 2]) {
    // It fails when nobody looks any more, and then the process ends.
    drop(cuts.wait_for(|off| off.contains(&one) == off.contains(&other)).await);
}
