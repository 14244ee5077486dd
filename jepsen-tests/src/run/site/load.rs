//! The clients of a site. Each request has its own connection, and does not wait for the previous one.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::Context as _;
use cluster::in_netns;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpSocket;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

use super::app::{BALANCER, COPY, IN_FLIGHT, WORK_MS};
use super::context::{HTTP_PORT, INTERNAL_PORT, Log, Site};
use crate::site_log::{Client, Host, Page, REQUEST_TIMEOUT, Request, Role, Service};

/// Each balancer gets ten requests a second.
const EVERY: Duration = Duration::from_millis(100);
/// The requests of one round, which takes two seconds.
const ROUND: [(Client, Page); 20] = {
    let (front, call) = ((Client::Allowed, Page::Front), (Client::Local, Page::Internal));
    let (admin, pay) = (Page::Guarded(Service::Web), Page::Guarded(Service::Pay));
    let [a, b] = [(Client::Allowed, admin), (Client::Allowed, pay)];
    let [c, d] = [(Client::Outsider, admin), (Client::Outsider, pay)];
    let [e, f] = [(Client::Outsider, Page::Any), (Client::Outsider, Page::Internal)];
    [
        front, call, front, a, front, c, front, call, front, e, front, b, front, call, front, d, front, f,
        front, call,
    ]
};
/// The time that a copy works on a request for the front page. One copy then has half a request in flight from each
/// balancer, which is within the lowest `--max-requests`.
const WORK: Duration = Duration::from_millis(100);
/// The body of every seventh request. It needs several large packets.
const LARGE_BYTES: usize = 3_000;

pub(super) struct Response {
    pub status: u16,
    head: String,
    pub body: String,
}

impl Response {
    fn number(&self, header: &str) -> Option<usize> {
        self.head.lines().find_map(|line| line.strip_prefix(header)?.strip_prefix(':')?.trim().parse().ok())
    }
}

/// Sends a request from a network namespace. `head` is its request line and headers, without the last line break.
pub(super) async fn send(
    namespace: &str,
    to: SocketAddr,
    head: &str,
    body_bytes: usize,
) -> anyhow::Result<Response> {
    let mut stream = in_netns(namespace, TcpSocket::new_v4)??.connect(to).await?;
    let body = "x".repeat(body_bytes);
    stream
        .write_all(
            format!("{head}\r\nconnection: close\r\ncontent-length: {body_bytes}\r\n\r\n{body}").as_bytes(),
        )
        .await?;
    let mut text = String::new();
    // A server that has not read the body may reset the connection after its response.
    let read = stream.read_to_string(&mut text).await;
    let Some((head, body)) = text.split_once("\r\n\r\n") else {
        read?;
        anyhow::bail!("the connection was closed");
    };
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).context("invalid response")?;
    Ok(Response { status, head: head.to_ascii_lowercase(), body: body.to_owned() })
}

/// Returns the name and the task of each balancer's clients. A task ends when its last request has, after `stop`.
pub(super) fn clients(
    site: &Site<'_>,
    stop: &CancellationToken,
) -> Vec<(String, impl Future<Output = ()> + use<>)> {
    let of_balancer = |host: Host| {
        let public = SocketAddr::new(site.address(Role::Balancer(host)), HTTP_PORT);
        let round = ROUND.map(|(client, page)| {
            let (from, to) = match client {
                Client::Allowed => (Role::Operator, public),
                Client::Outsider => (Role::Outsider, public),
                Client::Local => (Role::Balancer(host), (Ipv4Addr::LOCALHOST, INTERNAL_PORT).into()),
            };
            Visit { balancer: host, client, page, namespace: site.namespace(from), to }
        });
        (
            format!("the clients of {}", Role::Balancer(host)),
            repeat(round.to_vec(), site.log.clone(), stop.clone()),
        )
    };
    (1..=site.layout.hosts).map(of_balancer).collect()
}

async fn repeat(round: Vec<Visit>, log: Log, stop: CancellationToken) {
    let mut ticks = interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut open = JoinSet::new();
    for (number, visit) in round.iter().cycle().enumerate() {
        if stop.run_until_cancelled(ticks.tick()).await.is_none() {
            break;
        }
        open.spawn(visit.clone().make(number, log.clone()));
    }
    open.join_all().await;
}

#[derive(Clone)]
struct Visit {
    balancer: Host,
    client: Client,
    page: Page,
    namespace: String,
    to: SocketAddr,
}

impl Visit {
    async fn make(self, number: usize, log: Log) {
        let Self { balancer, client, page, namespace, to } = self;
        let body_bytes =
            if number.is_multiple_of(7) { LARGE_BYTES } else { usize::from(number.is_multiple_of(3)) };
        let is_post = body_bytes > 0;
        let (method, (host, path)) = (if is_post { "POST" } else { "GET" }, page.address());
        let work_ms = if page == Page::Front { WORK.as_millis() } else { 0 };
        let head = format!(
            "{method} {path} HTTP/1.1\r\nhost: {host}\r\n{BALANCER}: {balancer}\r\n{WORK_MS}: {work_ms}"
        );
        let begun = log.now();
        let sent =
            timeout(Duration::from_nanos(REQUEST_TIMEOUT), send(&namespace, to, &head, body_bytes)).await;
        let during = begun..log.now();
        let mut request = Request {
            balancer,
            client,
            page,
            is_post,
            during,
            status: None,
            copy: None,
            in_flight: 0,
            error: String::new(),
        };
        match sent.context("timed out").flatten() {
            Ok(response) => {
                request.status = Some(response.status);
                request.copy = response.number(COPY);
                request.in_flight = response.number(IN_FLIGHT).unwrap_or_default() as u32;
                if !request.is_served() {
                    request.error = response.body.trim().chars().take(120).collect();
                }
            }
            Err(error) => request.error = error.to_string(),
        }
        log.with(|log| log.requests.push(request));
    }
}
