//! The section for HTTP/1 over TLS: with keep-alive, and with a new connection for each request.

use std::{net::SocketAddr, path::Path};

use anyhow::Result;

use super::{
    Run, at_most,
    baselines::Setup,
    certificate::Certificate,
    figures::Comparison,
    load::{self, GET, Workload},
    shut_down,
};
use crate::report::{Baseline, Bound, Line};

const EARLY_CLIENTS: u32 = 100;
const LATER_CLIENTS: u32 = 900;

impl Run<'_> {
    /// Clients that reconnect resume their sessions. They are few, because rustls keeps only eight tickets for a server.
    pub(super) async fn reconnects(
        &mut self,
        dir: &Path,
        addresses: &[SocketAddr],
        found: &[Baseline],
    ) -> Result<()> {
        let dir = dir.join("reconnects");
        let certificate = Certificate::issue(&dir.join("certificate"))?;
        let mut proxies = self.proxies(&dir, Setup::Tls(&certificate), addresses, found).await?;
        for proxy in &mut proxies {
            proxy.tls = Some(certificate.http1_client()?);
        }
        let kept = Workload { what: "GET 1 KiB with TLS, 64 connections", ..GET };
        self.compare_cpu(&proxies, &kept, Comparison::Better(at_most(0.9, 0.7))).await?;
        let work = Workload {
            what: "GET 1 KiB, one TLS connection per request",
            connections: 4,
            closes: true,
            ..GET
        };
        self.compare_cpu(&proxies, &work, Comparison::Nginx(at_most(0.9, 0.9))).await?;
        let resumed = Box::pin(resumed_sessions(proxies[0].http2, &certificate)).await?;
        let what = format!("sessions resumed after {LATER_CLIENTS} other clients, of {EARLY_CLIENTS}");
        let all = Bound::AtLeast { must: EARLY_CLIENTS.into(), goal: EARLY_CLIENTS.into() };
        self.line(Line::info("TLS", what, vec![resumed.into()], "").with_bound(all));
        shut_down(proxies).await
    }
}

/// Returns how many of the early clients resume their sessions after the later ones have connected.
async fn resumed_sessions(address: SocketAddr, certificate: &Certificate) -> Result<u32> {
    let mut early = Vec::new();
    for n in 0..EARLY_CLIENTS + LATER_CLIENTS {
        let client = certificate.http1_client()?;
        load::resumes(address, &client).await?;
        early.extend((n < EARLY_CLIENTS).then_some(client));
    }
    let mut resumed = 0;
    for client in early {
        resumed += u32::from(load::resumes(address, &client).await?);
    }
    Ok(resumed)
}
