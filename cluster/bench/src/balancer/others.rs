//! The section for Traefik and Caddy. Like the other proxies, each has two threads, kept-alive connections to the
//! backends and no access log.

use std::{net::SocketAddr, path::Path};

use anyhow::{Context as _, Result};

use super::{
    Run,
    baselines::{self, Proxy, Setup},
    figures::Comparison,
    load::GET,
    shut_down,
};
use crate::{external::spawn, net::free_port, report::Baseline};

const NAMES: &[&str] = &["traefik", "caddy"];

impl Run<'_> {
    /// Compares with each of the programs that is in `PATH`.
    pub(super) async fn others(&mut self, dir: &Path, addresses: &[SocketAddr]) -> Result<()> {
        let dir = dir.join("others");
        let mut proxies = Vec::new();
        for &name in NAMES {
            let Some(version) = baselines::version(name, "version") else {
                (self.note)(&format!("{name} is not in PATH; measuring without it"));
                continue;
            };
            self.report.peers.push(Baseline { name, version: Some(version), package: name });
            proxies.push(start(name, &dir.join(name), addresses).await?);
        }
        if proxies.is_empty() {
            return Ok(());
        }
        proxies.insert(0, Box::pin(Proxy::ours(&dir, Setup::Bare, addresses)).await?.0);
        self.compare_cpu(&proxies, &GET, Comparison::Unbounded(NAMES)).await?;
        shut_down(proxies).await
    }
}

async fn start(name: &'static str, dir: &Path, backends: &[SocketAddr]) -> Result<Proxy> {
    std::fs::create_dir_all(dir)?;
    let (port, file, log) = (free_port()?, dir.join("config.yaml"), dir.join("log"));
    let home = dir.display();
    let mut args = vec![
        "GOMAXPROCS=2".into(),
        format!("XDG_DATA_HOME={home}"),
        format!("XDG_CONFIG_HOME={home}"),
        name.into(),
    ];
    let config = if name == "caddy" {
        args.extend(["run".into(), "--adapter=caddyfile".into(), format!("--config={}", file.display())]);
        let servers: String = backends.iter().map(|backend| format!(" {backend}")).collect();
        format!(
            "{{\nadmin off\nauto_https off\n}}\nhttp://:{port} {{\nbind 127.0.0.1\nreverse_proxy{servers} {{\n\
             lb_policy round_robin\ntransport http {{\nkeepalive_idle_conns_per_host 256\n}}\n}}\n}}\n"
        )
    } else {
        args.extend([
            format!("--entrypoints.web.address=127.0.0.1:{port}"),
            format!("--providers.file.filename={}", file.display()),
            "--serverstransport.maxidleconnsperhost=256".into(),
            "--global.checknewversion=false".into(),
        ]);
        let servers: Vec<String> =
            backends.iter().map(|backend| format!("{{url: 'http://{backend}'}}")).collect();
        format!(
            "http:\n  routers: {{all: {{rule: 'PathPrefix(`/`)', service: bench}}}}\n  services:\n    \
             bench: {{loadBalancer: {{servers: [{}]}}}}\n",
            servers.join(", ")
        )
    };
    std::fs::write(&file, config)?;
    let started =
        Proxy::theirs(name, Setup::Bare, [port; 2], spawn("env", args, &log)?, backends.len()).await;
    started.with_context(|| baselines::last_log_line(&log))
}
