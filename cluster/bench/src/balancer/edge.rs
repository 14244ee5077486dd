//! The sections for compression, TCP and a flood of wrong passwords.

use std::{net::SocketAddr, path::Path};

use anyhow::{Result, ensure};

use super::{
    AT_RATE, CPU, DOWNLOADS, LATENCY, RATE, Run, at_most,
    baselines::{Proxy, Setup},
    figures::{Comparison, Figures},
    flood::{self, Flood},
    load::{self, GET, PAGE, Workload},
    ratios,
    rounds::{self, Sample, Side},
    shut_down,
};
use crate::report::{Baseline, Line, median, quantile};

const GZIP: Workload =
    Workload { what: "GET 50 KiB with gzip, 16 connections", connections: 16, response_bytes: PAGE, ..GET };

impl Run<'_> {
    /// Measures only the CPU time of one workload.
    pub(super) async fn compare_cpu(
        &mut self,
        proxies: &[Proxy],
        work: &Workload,
        comparison: Comparison,
    ) -> Result<()> {
        let sides: Vec<Side<'_>> = proxies.iter().map(Side::from).collect();
        let rounds = self.rounds(&sides, work).await?;
        let rounds = rounds.iter().map(|round| round.iter().map(Sample::micros).collect()).collect();
        let figures = Figures { section: CPU, what: work.what.into(), unit: "µs", proxies, rounds };
        self.report.lines.extend(figures.lines(comparison));
        self.progress(work.what);
        Ok(())
    }

    /// Compares with nginx at its lowest gzip level whose output is at most 1 % larger than the balancer's.
    pub(super) async fn gzip(
        &mut self,
        dir: &Path,
        addresses: &[SocketAddr],
        found: &[Baseline],
    ) -> Result<()> {
        let mut proxies = vec![Box::pin(Proxy::ours(dir, Setup::Gzip(0), addresses)).await?.0];
        proxies.extend(self.other_build(dir, Setup::Gzip(0), addresses).await?);
        let ours = load::compressed_bytes(proxies[0].address, &GZIP).await?;
        let has_nginx = found.iter().any(|baseline| baseline.name == "nginx" && baseline.version.is_some());
        for level in (1..=9).filter(|_| has_nginx) {
            let nginx = Proxy::nginx(dir, Setup::Gzip(level), addresses).await?;
            let theirs = load::compressed_bytes(nginx.address, &GZIP).await?;
            if theirs <= ours + ours / 100 || level == 9 {
                let sizes = format!(
                    "the balancer's gzip response has {ours} bytes, and nginx's {theirs} at level {level}"
                );
                self.report.method.push(sizes);
                proxies.push(nginx);
                break;
            }
        }
        self.compare_cpu(&proxies, &GZIP, Comparison::Nginx(at_most(0.8, 0.8))).await?;
        shut_down(proxies).await
    }

    /// Sends HTTP requests through TCP listeners, which do not read them.
    pub(super) async fn tcp(
        &mut self,
        dir: &Path,
        addresses: &[SocketAddr],
        found: &[Baseline],
    ) -> Result<()> {
        let proxies = self.proxies(dir, Setup::Tcp, addresses, found).await?;
        let small = Workload { what: "TCP, 1 KiB messages, 64 connections", ..GET };
        for work in [small, Workload { what: "TCP, 1 MiB messages, 16 connections", ..DOWNLOADS }] {
            self.compare_cpu(&proxies, &work, Comparison::Haproxy(at_most(1.0, 1.0))).await?;
        }
        self.report.method.push("for TCP, haproxy has `option splice-auto`".into());
        shut_down(proxies).await
    }

    /// Compares the latency of an open route with and without a flood at a protected one. The windows are not interleaved,
    /// because the checks that a flood has queued outlast a slice.
    pub(super) async fn passwords(&mut self, dir: &Path, addresses: &[SocketAddr]) -> Result<()> {
        let (proxy, _) = Box::pin(Proxy::ours(dir, Setup::Passwords, addresses)).await?;
        let (mut with, mut without, mut checked, window) = (Vec::new(), Vec::new(), 0, self.window());
        for _ in 0..self.args.rounds {
            let flood = Flood::begin(proxy.address);
            with.push(quantile(
                &rounds::round_at_rate(&[&proxy], &AT_RATE, RATE, window, |_| ()).await?[0],
                0.99,
            ));
            checked += flood.end().await?;
            without.push(quantile(
                &rounds::round_at_rate(&[&proxy], &AT_RATE, RATE, window, |_| ()).await?[0],
                0.99,
            ));
        }
        ensure!(checked > 0, "the balancer checked no password");
        let what = format!(
            "{}, while {} clients guess passwords: p99 vs no guesses",
            AT_RATE.what,
            flood::CONNECTIONS
        );
        let shown = format!(
            "with {:.2} ms, without {:.2} ms; {checked} hashes of cost 10",
            median(&with),
            median(&without)
        );
        self.line(
            Line::info(LATENCY, what, ratios(&with, &without), "x")
                .with_bound(at_most(1.5, 1.5))
                .with_detail(shown),
        );
        self.progress("with a flood of wrong passwords");
        proxy.shutdown().await
    }
}
