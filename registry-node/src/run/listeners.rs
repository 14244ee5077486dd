//! Opens the client ports, and connects them to the registry once the node has started.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
};

use anyhow::Context as _;
use registry_core::{
    config::{Config, Limits},
    metrics::Metrics,
};
use tokio::net::TcpListener;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{info, warn};

use crate::{
    adapters::{self, Context, HttpAdapter, Settings},
    api, checks,
    http::{overload::REJECTIONS_MAX, serve::serve, shedding::Shedder},
};

/// File descriptors reserved for the store, peer connections and the process itself.
const FILES_RESERVED: usize = 256;

/// The open client ports. Until [`Listeners::finish`], they answer that the node is starting.
pub struct Listeners {
    pub startup: api::Startup,
    /// The listeners and their connections.
    pub tasks: TaskTracker,
    context: Arc<OnceLock<Context>>,
    inherited: api::Inherited,
}

impl Listeners {
    /// Binds every client port and serves it until `stop` is cancelled.
    pub async fn open(
        config: &Config,
        settings: &Settings,
        limits: &Arc<Limits>,
        metrics: &Arc<Metrics>,
        stop: &CancellationToken,
    ) -> anyhow::Result<Listeners> {
        let (startup, tasks, context) = (api::Startup::default(), TaskTracker::new(), Arc::default());
        let mut ports =
            vec![("REST", config.rest, startup.handler()), ("gRPC", config.grpc, startup.handler())];
        for (what, address, adapter) in [
            ("Consul's API", settings.consul, HttpAdapter::Consul),
            ("Eureka's API", settings.eureka, HttpAdapter::Eureka),
        ] {
            let handler = || adapter.handler(Arc::clone(&context));
            ports.extend(address.map(|address| (what, address, handler())));
        }
        let shedder = Shedder::new(metrics.clone());
        tasks.spawn(stop.clone().run_until_cancelled_owned(shedder.clone().run()));
        for (what, address, handler) in ports {
            let handler = shedder.shed_reads(handler, api::is_sheddable_read);
            let (listener, port) =
                (listen(what, address).await?, (limits.clone(), config.tls.clone(), shedder.clone()));
            tasks.spawn(serve(listener, handler, port, metrics.clone(), stop.clone(), tasks.clone()));
        }
        if let Some(address) = settings.dns {
            let tcp = listen("DNS", address).await?;
            let udp = adapters::dns::Socket::bind(tcp.local_addr()?).await;
            let udp = udp.with_context(|| format!("cannot listen on {address} for DNS over UDP"))?;
            tasks.spawn(adapters::dns::serve(udp, tcp, Arc::clone(&context), stop.clone()));
        }
        // A listener on another address may be meant for fewer clients than a new node's would reach.
        let consul = settings.consul.filter(|address| address.ip() == config.rest.ip());
        let inherited = api::Inherited {
            consul_port: consul.map(|address| address.port()),
            run_checks: settings.run_checks,
        };
        Ok(Listeners { startup, tasks, context, inherited })
    }

    /// Passes all later requests to the registry.
    pub fn finish(&self, context: Context) {
        let Context { gate, limits, metrics, settings, .. } = context.clone();
        // First, so that the adapters work once `/readyz` succeeds.
        self.context.get_or_init(|| context);
        self.startup.finish(api::handler(gate, metrics, limits, self.inherited));
        for (adapter, address) in
            [("consul", settings.consul), ("eureka", settings.eureka), ("dns", settings.dns)]
        {
            if let Some(address) = address {
                info!(adapter, %address, "serving an adapter");
            }
        }
    }
}

/// Binds a TCP port. `what` names it in the error.
pub async fn listen(what: &str, address: SocketAddr) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address} for {what}"))
}

/// Raises the open file limit to its maximum, and lowers the client connection limit if necessary to leave descriptors
/// for the store, the peers, DNS and health checks.
pub fn apply_file_limit(limits: Limits, settings: &Settings) -> Limits {
    let files = flux_runtime::raise_open_files();
    let ports = 2 + settings.consul.iter().chain(&settings.eureka).count();
    let reserved = FILES_RESERVED
        + settings.dns.map_or(0, |_| adapters::dns::TCP_CONNECTIONS_MAX + adapters::dns::LOOKUPS_MAX)
        + if settings.run_checks { checks::PROBES_MAX } else { 0 };
    // Each port also needs descriptors for the connections that it is rejecting.
    let each = (files.saturating_sub(reserved) / ports).saturating_sub(REJECTIONS_MAX);
    if each < limits.connections_max {
        warn!(
            files,
            connections = each,
            "the open file limit reduces the maximum connections per client port"
        );
    }
    Limits { connections_max: limits.connections_max.min(each.max(1)), ..limits }
}
