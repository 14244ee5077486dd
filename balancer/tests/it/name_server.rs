//! A DNS server on loopback that answers queries for IPv4 addresses. The resolver's unit tests use it too.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

use tokio::net::UdpSocket;
use tokio_util::task::AbortOnDropHandle;

const TYPE_A: [u8; 2] = [0, 1];
const NXDOMAIN: u8 = 3;

pub struct NameServer {
    pub address: SocketAddr,
    zone: Arc<Mutex<Zone>>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Default)]
struct Zone {
    /// The addresses of each name, and their TTL in seconds.
    names: HashMap<String, (Vec<IpAddr>, u32)>,
    is_silent: bool,
    /// The name in each query for an A record.
    queries: Vec<String>,
}

impl NameServer {
    pub async fn start() -> NameServer {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let (address, zone) = (socket.local_addr().unwrap(), Arc::<Mutex<Zone>>::default());
        let served = zone.clone();
        let task = tokio::spawn(async move {
            let mut query = [0; 512];
            loop {
                let Ok((length, client)) = socket.recv_from(&mut query).await else { continue };
                let response = served.lock().unwrap().respond(&query[..length]);
                if let Some(response) = response {
                    let _ = socket.send_to(&response, client).await;
                }
            }
        });
        NameServer { address, zone, _task: AbortOnDropHandle::new(task) }
    }

    /// Sets the addresses of `name`. Without any, the name does not exist.
    pub fn set(&self, name: &str, ips: &[IpAddr], ttl_seconds: u32) {
        self.zone.lock().unwrap().names.insert(name.to_owned(), (ips.to_vec(), ttl_seconds));
    }

    /// Stops responding.
    pub fn silence(&self) {
        self.zone.lock().unwrap().is_silent = true;
    }

    /// Returns the names that were looked up, in order.
    pub fn queries(&self) -> Vec<String> {
        self.zone.lock().unwrap().queries.clone()
    }
}

impl Zone {
    /// Builds the response in the format of RFC 1035 §4.1.
    fn respond(&mut self, query: &[u8]) -> Option<Vec<u8>> {
        let (mut labels, mut at) = (Vec::new(), 12);
        while query[at] > 0 {
            let end = at + 1 + usize::from(query[at]);
            labels.push(String::from_utf8_lossy(&query[at + 1..end]).to_lowercase());
            at = end;
        }
        let (name, is_a) = (labels.join("."), query[at + 1..at + 3] == TYPE_A);
        let (ips, ttl) = self.names.get(&name).cloned().unwrap_or_default();
        self.queries.extend(is_a.then_some(name));
        let code = if ips.is_empty() { NXDOMAIN } else { 0 };
        let answers = if is_a { ips } else { Vec::new() };
        let mut response =
            vec![query[0], query[1], 0x85, 0x80 | code, 0, 1, 0, answers.len() as u8, 0, 0, 0, 0];
        response.extend(&query[12..at + 5]);
        for ip in answers {
            let IpAddr::V4(ip) = ip else { panic!("{ip} is not an IPv4 address") };
            response
                .extend([&[0xc0, 12, 0, 1, 0, 1][..], &ttl.to_be_bytes(), &[0, 4], &ip.octets()].concat());
        }
        (!self.is_silent).then_some(response)
    }
}
