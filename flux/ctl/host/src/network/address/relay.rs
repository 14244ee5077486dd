//! Forwards connections from the only node's old address, which is all that the running programs know. They then keep
//! their leases, and can drain. TLS passes through, because a renewed certificate keeps its earlier names.

use std::io;
use std::net::{IpAddr, SocketAddr};

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::config::record::{GRPC_PORT, REST_PORT};

/// For each port. Both ports together stay below the usual limit of 1,024 open files.
const CONNECTIONS_MAX: usize = 200;

/// Forwards from those `old` addresses that the host still has, until the result is dropped.
pub(super) fn start(old: &[IpAddr], new: IpAddr) -> JoinSet<io::Result<()>> {
    let mut tasks = JoinSet::new();
    for old in old.iter().filter(|old| **old != new) {
        for port in [REST_PORT, GRPC_PORT] {
            tasks.spawn(forward(SocketAddr::new(*old, port), SocketAddr::new(new, port)));
        }
    }
    tasks
}

async fn forward(from: SocketAddr, to: SocketAddr) -> io::Result<()> {
    let listener = TcpListener::bind(from).await?;
    let mut connections = JoinSet::<io::Result<(u64, u64)>>::new();
    loop {
        if connections.len() == CONNECTIONS_MAX {
            connections.join_next().await;
        }
        let (mut client, _) = listener.accept().await?;
        connections.spawn(async move {
            let mut node = TcpStream::connect(to).await?;
            client.set_nodelay(true).and(node.set_nodelay(true))?;
            copy_bidirectional(&mut client, &mut node).await
        });
    }
}
