//! The program that calls services with `Client::discover`.
//!
//! It has a port for each service. For each connection, it picks an instance, sends the client one line with the URL or
//! the error, and relays the connection. It never tries a second instance, so the clients see every wrong pick.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use flux::{Client, Discovery};
use futures_util::future::{join_all, try_join_all};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::site_log::Service;

const FIRST_PORT: u16 = 7100;
/// The time for which a caller with `--exit` holds its picks. It joins the roster meanwhile.
const LIFETIME: Duration = Duration::from_secs(2);
/// How long that caller waits for a pick. A pause, or a deploy that stops first, can hold one for minutes.
const PICK_WAIT: Duration = Duration::from_secs(20);

/// The arguments of the program. Its environment names the registry.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Pick an instance of each service, and exit without `close`.
    #[arg(long)]
    exit: bool,
}

pub(super) fn address(service: Service) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, FIRST_PORT + service as u16).into()
}

/// Relays connections until the process is killed, unless it has `--exit`.
pub async fn run(args: &Args) -> anyhow::Result<()> {
    let client = Client::from_env()?;
    if args.exit {
        let services = Service::CALLED.map(|service| client.discover(service.name()));
        let _picks = join_all(services.iter().map(|service| timeout(PICK_WAIT, service.pick()))).await;
        sleep(LIFETIME).await;
        std::process::exit(0);
    }
    try_join_all(Service::CALLED.map(|service| accept(&client, service))).await.map(drop)
}

async fn accept(client: &Client, service: Service) -> anyhow::Result<()> {
    let discovery = client.discover(service.name());
    let listener = TcpListener::bind(address(service)).await?;
    loop {
        tokio::spawn(relay(listener.accept().await?.0, discovery.clone()));
    }
}

async fn relay(mut downstream: TcpStream, discovery: Discovery) -> std::io::Result<()> {
    downstream.set_nodelay(true)?;
    let picked = match discovery.pick().await {
        Ok(picked) => picked,
        Err(error) => return downstream.write_all(format!("{error}\n").as_bytes()).await,
    };
    downstream.write_all(format!("{}\n", picked.url).as_bytes()).await?;
    let Ok(mut upstream) = TcpStream::connect(picked.url.trim_start_matches("http://")).await else {
        picked.failed();
        return Ok(());
    };
    upstream.set_nodelay(true)?;
    copy_bidirectional(&mut downstream, &mut upstream).await.map(drop)
}

/// Reads the first line of a connection to the caller. Returns the address that it has picked, or its error.
pub(super) async fn read_pick(stream: &mut TcpStream) -> anyhow::Result<SocketAddr> {
    let mut line = String::new();
    // Nothing follows the line until the client has sent its request.
    BufReader::new(stream).read_line(&mut line).await?;
    let line = line.trim_end();
    line.trim_start_matches("http://").parse().map_err(|_| anyhow::anyhow!("no pick: {line}"))
}
