//! The TCP ports of internal services, with two balancers that share one machine.

use std::net::SocketAddr;

use cluster::{Cluster, Options};
use nix::sys::signal::Signal;
use testkit::ports::free_address;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use super::{expect, shows};
use crate::support::{TIMEOUT, eventually, options, with_cluster};

/// Starts a server that sends `greeting` and then waits for the end of each connection. Returns its port.
async fn server(greeting: u8) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let port = listener.local_addr().expect("it is bound").port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let _ = stream.write_u8(greeting).await;
                let _ = stream.read_u8().await;
            });
        }
    });
    port
}

async fn connect(address: SocketAddr) -> Option<(u8, TcpStream)> {
    let mut stream = TcpStream::connect(address).await.ok()?;
    Some((timeout(TIMEOUT, stream.read_u8()).await.ok()?.ok()?, stream))
}

/// Returns a connection once new ones reach the server with `greeting`.
async fn reach(address: SocketAddr, greeting: u8) -> TcpStream {
    let attempt = async || connect(address).await.filter(|(first, _)| *first == greeting);
    eventually("the port leads to the server", TIMEOUT, attempt).await.1
}

async fn ctl(cluster: &Cluster, code: i32, line: &str) -> String {
    expect(cluster, code, &Vec::from_iter(line.split(' '))).await
}

/// The internal listeners have the IP address of `address`.
fn site(name: &str, balancers: usize, address: SocketAddr) -> Options {
    let balancer_args = vec!["--internal".to_owned(), format!("{}:0", address.ip())];
    Options { nodes: 1, balancers, backends: 0, balancer_args, ..options(name) }
}

#[test]
fn port_follows_the_tag_and_names_what_keeps_it_closed() {
    let address = free_address();
    with_cluster(site("tcp_port_tag", 2, address), async |cluster| {
        let servers = [server(1).await, server(2).await];
        let register = async |number: usize, tag: &str| {
            let line = format!(
                "register db --id db-{number} --host 127.0.0.1 --port {} --ttl 10m --tag {tag}",
                servers[number]
            );
            ctl(cluster, 0, &line).await;
        };
        let set = format!("service set db --internal --tcp-port {} --wait", address.port());
        assert!(ctl(cluster, 6, &set.replace(" --internal", "")).await.contains("add --internal"));
        assert!(
            ctl(cluster, 2, "service set db --internal --tcp-port 8081").await.contains("flux uses itself")
        );
        let occupant = std::net::TcpListener::bind(address).expect("the port is free");
        assert!(ctl(cluster, 4, &set).await.contains("its TCP port is closed at the balancer lb-1"));
        shows(cluster, 1, "doctor", &["PROBLEM", &format!("cannot listen on {address}")]).await;
        drop(occupant);
        shows(cluster, 0, &set, &["TCP PORT"]).await;
        assert!(ctl(cluster, 6, &set.replace("db", "cache")).await.contains("belongs to db"));

        register(0, "primary").await;
        let mut before_the_tag = reach(address, 1).await;
        register(1, "replica").await;
        ctl(cluster, 0, "service set db --tcp-tag primary --wait").await;
        for _ in 0..10 {
            assert_eq!(connect(address).await.map(|(greeting, _)| greeting), Some(1));
        }
        register(0, "replica").await;
        register(1, "primary").await;
        assert!(
            timeout(TIMEOUT, before_the_tag.read_u8()).await.is_ok_and(|read| read.is_err()),
            "it is closed"
        );
        reach(address, 2).await;

        ctl(cluster, 0, "service set db --internal=false --wait").await;
        eventually("the port is closed", TIMEOUT, async || TcpStream::connect(address).await.is_err()).await;
    });
}

#[test]
fn port_outlasts_an_upgrade_a_restore_and_a_restart_without_the_registry() {
    let address = free_address();
    with_cluster(site("tcp_port_lasts", 1, address), async |cluster| {
        let file = cluster.dir().join("saved").display().to_string();
        let set = format!("service set db --internal --tcp-port {} --wait", address.port());
        ctl(cluster, 0, &set).await;
        ctl(cluster, 0, &format!("register db --host 127.0.0.1 --port {} --ttl 10m", server(1).await)).await;
        reach(address, 1).await;
        let running = cluster.running().expect("the state is readable");
        let old =
            running.into_iter().find(|(name, _)| name == "lb-1").and_then(|(_, pid)| pid).expect("it runs");
        old.signal(Signal::SIGUSR2);
        eventually("the old process exits", TIMEOUT, async || {
            assert!(connect(address).await.is_some(), "a connection fails during the upgrade");
            !old.is_running()
        })
        .await;

        expect(cluster, 0, &["snapshot", "save", &file]).await;
        ctl(cluster, 0, "service set db --tcp-port none").await;
        ctl(cluster, 0, &set.replace("db", "other")).await;
        let refused = expect(cluster, 0, &["snapshot", "restore", &file, "--replace", "--yes"]).await;
        assert!(refused.contains("belongs to other"), "{refused}");
        ctl(cluster, 0, "service set other --internal=false").await;
        expect(cluster, 0, &["snapshot", "restore", &file, "--replace", "--yes"]).await;
        ctl(cluster, 0, "service set db --min-ready 0 --wait").await;
        reach(address, 1).await;

        for name in ["lb-1", "node-1"] {
            cluster.kill(name).await.expect("the process runs");
        }
        cluster.start("lb-1").await.expect("the balancer starts");
        reach(address, 1).await;
    });
}
