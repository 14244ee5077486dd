//! The sections for large catalogs: instances that no route selects, and many that are routed.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
    time::{Instant, sleep},
};

use super::{
    AT_RATE, CPU, LATENCY, RATE, RATES, Run, at_most,
    baselines::{Proxy, Registry, Setup},
    churn::Services,
    load::GET,
    of_side, ratios,
    rounds::{self, Sample, Side},
};
use crate::{
    machine,
    report::{Bound, Line, median, quantile, with_unit},
};

const UNROUTED: usize = 20_000;
const ROUTED: usize = 50_000;

/// The time allowed for registering a catalog and checking it once.
pub(super) const SETUP_TIME: Duration = Duration::from_secs(90);

/// The time for the balancer to finish with the last changes before a quiet measurement.
pub(super) const SETTLE: Duration = Duration::from_secs(1);

impl Run<'_> {
    /// Measures a balancer that routes one service while all other instances refuse connections.
    pub(super) async fn unrouted(
        &mut self,
        dir: &Path,
        addresses: &[SocketAddr],
        small: &Proxy,
    ) -> Result<()> {
        // This socket never listens. It keeps other programs from listening on its port.
        let refusing = TcpSocket::new_v4()?;
        refusing.bind((Ipv4Addr::UNSPECIFIED, 0).into())?;
        let (proxy, registry) = Box::pin(Proxy::ours(dir, Setup::OneRouted, addresses)).await?;
        Services::register(registry, refusing.local_addr()?, UNROUTED).await?;
        sleep(SETTLE).await;
        let mut percents = Vec::new();
        for _ in 0..self.args.rounds {
            let (before, begun) = (machine::tree_cpu_time(proxy.pid), Instant::now());
            sleep(self.window()).await;
            let used = machine::tree_cpu_time(proxy.pid).saturating_sub(before);
            percents.push(100.0 * used.div_duration_f64(begun.elapsed()));
        }
        let what = "20 000 unrouted instances that refuse connections";
        let idle = Line::info(CPU, format!("idle, with {what}: share of a core"), percents, "%");
        self.line(idle.with_bound(at_most(2.0, 2.0)));
        let rounds = self.rounds(&[Side::from(&proxy), small.into()], &GET).await?;
        let rates = [0, 1].map(|side| of_side(&rounds, side, Sample::rate));
        let [with, without] = rates.each_ref().map(|rates| with_unit(median(rates), "/s"));
        let line =
            Line::info(RATES, format!("GET 1 KiB with {what}: vs none"), ratios(&rates[0], &rates[1]), "x");
        let shown = format!("with {with}, without {without}; the two balancers share the CPUs");
        self.line(line.with_bound(Bound::AtLeast { must: 0.95, goal: 0.95 }).with_detail(shown));
        self.progress("with unrouted instances");
        proxy.shutdown().await
    }

    /// Compares windows that have one scrape, 100 changes a second or both with a quiet one. They are not interleaved,
    /// because a scrape outlasts a slice. The same changes in another registry show the share of the registry and its client,
    /// which run on the same CPUs.
    pub(super) async fn scrapes(&mut self, dir: &Path, addresses: &[SocketAddr]) -> Result<()> {
        let (proxy, registry) = Box::pin(Proxy::ours(dir, Setup::AllRouted, addresses)).await?;
        let (services, admin) = (Services::register(registry, addresses[0], ROUTED).await?, proxy.admin()?);
        let (elsewhere, standalone) = Box::pin(Registry::standalone(&dir.join("scrapes"))).await?;
        let unwatched = Services::register(standalone, addresses[0], ROUTED).await?;
        let deadline = Instant::now() + SETUP_TIME;
        while endpoints_up(&scrape(admin).await?) < ROUTED {
            ensure!(Instant::now() < deadline, "the balancer has not checked {ROUTED} endpoints in time");
            sleep(SETTLE).await;
        }
        let (proxies, window) = ([&proxy], self.window());
        // Each case says whether it has a scrape, and which services change. The first is the baseline.
        let cases = [
            ("", false, None),
            ("100 changes/s in another registry", false, Some(&unwatched)),
            ("100 changes/s", false, Some(&services)),
            ("a scrape", true, None),
            ("a scrape and 100 changes/s", true, Some(&services)),
        ];
        let mut p99 = cases.map(|_| Vec::new());
        for _ in 0..self.args.rounds {
            for ((_, scrapes, changes), p99) in cases.iter().zip(&mut p99) {
                sleep(SETTLE).await;
                let (churn, scraping) =
                    (changes.map(Services::change), scrapes.then(|| tokio::spawn(scrape(admin))));
                let millis = rounds::round_at_rate(&proxies, &AT_RATE, RATE, window, |_| ()).await?;
                p99.push(quantile(&millis[0], 0.99));
                if let Some(churn) = churn {
                    churn.end().await?;
                }
                if let Some(scraping) = scraping {
                    scraping.await??;
                }
            }
        }
        let up_to = |must| Some(at_most(must, 1.5));
        for (case, baseline, bound) in
            [(1, 0, None), (2, 0, up_to(3.5)), (2, 1, up_to(1.8)), (3, 0, up_to(1.5)), (4, 0, up_to(5.0))]
        {
            let (with, without) = (&p99[case], &p99[baseline]);
            let versus = if baseline == 0 { "quiet" } else { "the same in another registry" };
            let what =
                format!("{}, 50 000 routed endpoints, {}: p99 vs {versus}", AT_RATE.what, cases[case].0);
            let shown = format!("with {:.2} ms, without {:.2} ms", median(with), median(without));
            let line = Line::info(LATENCY, what, ratios(with, without), "x").with_detail(shown);
            self.line(bound.into_iter().fold(line, Line::with_bound));
        }
        self.progress("with a scrape of many endpoints");
        elsewhere.shutdown().await?;
        proxy.shutdown().await
    }
}

/// Returns the start of the response to a scrape, and discards the rest. Storing megabytes would stall the load generator.
async fn scrape(admin: SocketAddr) -> Result<Vec<u8>> {
    let (mut stream, mut response) = (TcpStream::connect(admin).await?, Vec::new());
    stream
        .write_all(format!("GET /metrics HTTP/1.1\r\nhost: {admin}\r\nconnection: close\r\n\r\n").as_bytes())
        .await?;
    let read = async {
        (&mut stream).take(64 * 1024).read_to_end(&mut response).await?;
        while stream.read(&mut [0; 8192]).await? > 0 {
            tokio::task::yield_now().await;
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(SETUP_TIME, Box::pin(read)).await.context("a scrape timed out")??;
    ensure!(response.starts_with(b"HTTP/1.1 200 "), "a scrape failed");
    Ok(response)
}

fn endpoints_up(scrape: &[u8]) -> usize {
    let text = String::from_utf8_lossy(scrape);
    let count = text.lines().find_map(|line| line.strip_prefix("balancer_endpoints{state=\"up\"} "));
    count.and_then(|count| count.parse().ok()).unwrap_or(0)
}
