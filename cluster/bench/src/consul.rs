//! The Consul baseline: three local servers, and the HTTP and DNS clients that measure both systems.

use std::{
    net::SocketAddr,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use http::{Method, Request, Response, header};
use http_body_util::{BodyExt as _, Full};
use hyper::{
    body::{Bytes, Incoming},
    client::conn::http1::{self, SendRequest},
};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::{
    net::{TcpStream, UdpSocket},
    time::{sleep, timeout},
};
use tonic::Status;

use super::{external::spawn, load::Caller, machine, net::free_addresses};

/// Time for the servers to elect a leader.
const READY_WITHIN: Duration = Duration::from_secs(30);
/// Interval between checks for a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of a DNS query.
const DNS_TIMEOUT: Duration = Duration::from_secs(5);
/// The EDNS payload size. It holds the addresses of 100 instances.
const DNS_BYTES: u16 = 4_096;

/// Returns Consul's version, or `None` if it is not installed.
pub(crate) fn version() -> Option<String> {
    let output = Command::new("consul").arg("version").stderr(Stdio::null()).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    Some(text.lines().next()?.rsplit(' ').next()?.trim_start_matches('v').to_owned())
}

/// The addresses of one server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Server {
    pub http: SocketAddr,
    pub dns: SocketAddr,
}

/// A cluster of three Consul servers, which is killed on drop.
#[derive(Debug)]
pub(crate) struct Consul {
    processes: Vec<Child>,
    /// The leader comes first.
    pub servers: Vec<Server>,
}

impl Consul {
    /// Starts three servers on free loopback ports and waits for a leader.
    pub async fn launch(dir: &Path) -> Result<Self> {
        let addresses = free_addresses(12)?;
        let (servers, _) = addresses.as_chunks::<4>();
        let join: Vec<String> = servers.iter().map(|[_, gossip, ..]| gossip.to_string()).collect();
        let mut consul = Self { processes: Vec::new(), servers: Vec::new() };
        std::fs::create_dir_all(dir)?;
        for (n, &[raft, gossip, http, dns]) in servers.iter().enumerate() {
            let config = json!({
                "node_name": format!("c{n}"),
                "server": true,
                "bootstrap_expect": 3,
                "data_dir": dir.join(format!("c{n}")),
                "bind_addr": "127.0.0.1",
                "client_addr": "127.0.0.1",
                "ports": {
                    "server": raft.port(), "serf_lan": gossip.port(), "http": http.port(), "dns": dns.port(),
                    "serf_wan": -1,
                },
                "retry_join": join,
                "retry_interval": "1s",
                "disable_update_check": true,
                "disable_host_node_id": true,
                "log_level": "warn",
                // Consul's recommended timing for production.
                "performance": { "raft_multiplier": 1 },
                "limits": { "http_max_conns_per_client": 20_000 },
            });
            let path = dir.join(format!("c{n}.json"));
            std::fs::write(&path, config.to_string())?;
            let args = vec!["agent".into(), format!("-config-file={}", path.display())];
            consul.processes.push(spawn("consul", args, &dir.join(format!("c{n}.log")))?);
            consul.servers.push(Server { http, dns });
        }
        let deadline = Instant::now() + READY_WITHIN;
        while Instant::now() < deadline {
            for (n, [raft, _, http, _]) in servers.iter().enumerate() {
                let leader = async { Http::connect(*http).await?.json("/v1/status/leader").await };
                if leader.await.is_ok_and(|(_, leader)| leader == raft.to_string()) {
                    consul.servers.swap(0, n);
                    return Ok(consul);
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        let output = std::fs::read_to_string(dir.join("c0.log")).unwrap_or_default();
        let last = output.lines().last().unwrap_or("(empty)").to_owned();
        bail!("Consul elected no leader within {READY_WITHIN:?}; last log line: {last}")
    }

    /// Returns the total CPU time of all servers.
    pub fn cpu_time(&self) -> Duration {
        self.processes
            .iter()
            .filter_map(|process| i32::try_from(process.id()).ok())
            .map(machine::cpu_time)
            .sum()
    }
}

impl Drop for Consul {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // This fails only if the process has already exited.
            drop(process.kill());
            drop(process.wait());
        }
    }
}

/// An HTTP/1.1 connection to Consul's API.
pub(crate) struct Http {
    sender: SendRequest<Full<Bytes>>,
    /// Whether requests accept gzip.
    pub gzip: bool,
}

impl Http {
    pub async fn connect(address: SocketAddr) -> Result<Self> {
        let stream =
            TcpStream::connect(address).await.with_context(|| format!("cannot connect to {address}"))?;
        stream.set_nodelay(true)?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Self { sender, gzip: false })
    }

    /// Registers a service with the agent.
    pub async fn register(&mut self, service: &Value) -> Result<()> {
        let response =
            self.send(Method::PUT, "/v1/agent/service/register", service.to_string().into()).await?;
        response.into_body().collect().await?;
        Ok(())
    }

    /// Sends a PUT, and returns the body of the response.
    pub async fn put(&mut self, path: &str, body: impl Into<Bytes>) -> Result<Value> {
        let response = self.send(Method::PUT, path, body.into()).await?;
        Ok(serde_json::from_slice(&response.into_body().collect().await?.to_bytes())?)
    }

    /// Returns the index, which is 0 if there is none, and the body.
    pub async fn json(&mut self, path: &str) -> Result<(u64, Value)> {
        let response = self.send(Method::GET, path, Bytes::new()).await?;
        let index = index(&response);
        Ok((index, serde_json::from_slice(&response.into_body().collect().await?.to_bytes())?))
    }

    /// Reads the whole response without parsing it, and returns its index.
    pub async fn get(&mut self, path: &str) -> Result<u64> {
        self.request(Method::GET, path).await
    }

    /// Like [`Http::get`], with any method.
    pub async fn request(&mut self, method: Method, path: &str) -> Result<u64> {
        let mut response = self.send(method, path, Bytes::new()).await?;
        while response.body_mut().frame().await.transpose()?.is_some() {}
        Ok(index(&response))
    }

    async fn send(&mut self, method: Method, path: &str, body: Bytes) -> Result<Response<Incoming>> {
        let request = Request::builder().method(method).uri(path).header(header::HOST, "localhost");
        let request = request.header(header::ACCEPT_ENCODING, if self.gzip { "gzip" } else { "identity" });
        self.sender.ready().await?;
        let response = self.sender.send_request(request.body(Full::new(body))?).await?;
        let status = response.status();
        if !status.is_success() {
            let body = response.into_body().collect().await?.to_bytes();
            bail!("{path}: status {status}: {}", String::from_utf8_lossy(&body));
        }
        Ok(response)
    }
}

fn index(response: &Response<Incoming>) -> u64 {
    response.headers().get("x-consul-index").and_then(|value| value.to_str().ok()?.parse().ok()).unwrap_or(0)
}

/// A caller that repeats one HTTP read.
pub(crate) struct Reader {
    pub http: Http,
    pub path: &'static str,
}

impl Caller for Reader {
    async fn call(&mut self, _: u64) -> Result<(), Status> {
        self.http.get(self.path).await.map(drop).map_err(|error| Status::unknown(format!("{error:#}")))
    }
}

/// A caller that repeats one DNS query over UDP.
pub(crate) struct Resolver {
    socket: UdpSocket,
    query: Vec<u8>,
    /// The number of records that every answer must have, so that both systems do the same work.
    records: u16,
    response: Vec<u8>,
}

impl Resolver {
    /// Prepares a query for `name` and the record type `kind`, with EDNS (RFC 6891).
    pub async fn connect(server: SocketAddr, name: &str, kind: u16, records: u16) -> Result<Self> {
        let socket = UdpSocket::bind("127.0.0.1:0").await?;
        socket.connect(server).await?;
        // The header: an id, no flags, one question and one additional record.
        let mut query = vec![0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 1];
        for label in name.split('.').chain([""]) {
            query.push(u8::try_from(label.len())?);
            query.extend(label.as_bytes());
        }
        query.extend([kind, 1].map(u16::to_be_bytes).as_flattened());
        // The OPT record: the root name, type 41, the payload size, no flags and no data.
        query.push(0);
        query.extend([41, DNS_BYTES, 0, 0, 0].map(u16::to_be_bytes).as_flattened());
        Ok(Self { socket, query, records, response: vec![0; DNS_BYTES.into()] })
    }

    async fn resolve(&mut self) -> Result<()> {
        self.query[..2].copy_from_slice(&fastrand::u16(..).to_be_bytes());
        self.socket.send(&self.query).await?;
        let bytes =
            timeout(DNS_TIMEOUT, self.socket.recv(&mut self.response)).await.context("no DNS response")??;
        ensure!(bytes >= 12 && self.response[..2] == self.query[..2], "the response is for another query");
        let records = u16::from_be_bytes([self.response[6], self.response[7]]);
        ensure!(records == self.records, "the answer has {records} records instead of {}", self.records);
        Ok(())
    }
}

impl Caller for Resolver {
    async fn call(&mut self, _: u64) -> Result<(), Status> {
        self.resolve().await.map_err(|error| Status::unknown(format!("{error:#}")))
    }
}
