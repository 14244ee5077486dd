//! Combines flags, the file and the defaults into a validated [`Config`].

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use flux_client::rotation::KEEP_EXPIRED;

use super::args::Flags;
use super::error::{Error, positive, within};
use super::file::File;
use super::listeners::{self, Listener};
use super::values::GoDuration;
use super::yaml::Problem;
use super::{
    Config, DebugHeaders, Limits, StateDir, forwarding, load_balancing, paths, registry, route_sources,
    routes, security, traces,
};
use crate::control::record::Probe;
use crate::control::state;
use crate::picker;
use crate::route::{self, Routes};
use crate::telemetry::access::Sink;

/// Returns the effective configuration, or the first error. Flags take precedence over the file.
pub fn resolve(flags: Flags, mut file: File) -> Result<Config, Error> {
    let mut warnings = std::mem::take(&mut file.warnings);
    let tracing =
        file.tracing.take().map(|keys| traces::settings(keys, &file.origin, &mut warnings)).transpose()?;
    let (rules, outlier) = (load_balancing::rules(&flags, &file)?, load_balancing::outliers(&file)?);
    let gateway_failures = load_balancing::counts_gateway_errors(&file);
    let defaults = Limits::default();
    let span = |key: &str, span: Option<GoDuration>, default| positive(key, span.map_or(default, |s| s.0));
    let route_limits = route::Limits::default();
    let route_limits = route::Limits {
        response_timeout: span("responseTimeout", file.response_timeout, route_limits.response_timeout)?,
        body_idle: span("bodyIdleTimeout", file.body_idle_timeout, route_limits.body_idle)?,
        download_pause: span("bodyIdleTimeout", file.body_idle_timeout, route_limits.download_pause)?,
        tunnel_idle: span("tunnelIdleTimeout", file.tunnel_idle_timeout, route_limits.tunnel_idle)?,
        total: None,
    };
    let load_balancing = load_balancing::settings(&flags, &file, &mut warnings)?;
    let name_servers = load_balancing::name_servers(&file)?;
    let credentials = security::credentials(&flags, &file)?;
    let admin_token_file = security::path(&flags.admin_token_file, &file.admin_token_file, &file);
    let upstream_networks = security::networks(&file, &mut warnings)?;
    let upstream_tls = security::upstream_tls(file.upstream_tls.take().unwrap_or_default(), &file.origin)?;
    let features = super::features::resolve(&mut file, &mut warnings)?;
    let compiled = compile(&file, &load_balancing, &route_limits, &features)?;
    warnings.extend(compiled.warnings.into_iter().map(|problem| match problem.at {
        Some(_) => Error::in_file(&file.origin, problem).to_string(),
        None => problem.message,
    }));
    let name = flags.name.clone().or(file.name.clone()).unwrap_or_else(|| "balancer".to_owned());
    let forwarding = forwarding::resolve(&file, &name)?;
    warnings.extend(forwarding::warnings(&forwarding));
    let protocols = file.protocols.into_iter().flatten().map(|(service, protocol)| (service, protocol.0));
    let routes = compiled
        .routes
        .with_protocols(protocols.collect())
        .with_forwarding(forwarding)
        .with_keep_expired(
            flags.keep_expired.or(file.keep_expired.map(|span| span.0)).unwrap_or(KEEP_EXPIRED),
        )
        .with_reconnect_after(
            flags
                .reconnect_after
                .or(file.reconnect_after.map(|span| span.0))
                .unwrap_or(route::RECONNECT_AFTER),
        )
        .with_entry(route::Entry {
            has_readiness_url: file.readiness_url.unwrap_or(true),
            floating_address: file.floating_address,
        })
        .with_features(&features);
    let (host, port) = (flags.host.or(file.host), flags.port.or(file.port));
    let mut listeners = match file.listeners {
        Some(_) if host.is_some() || port.is_some() => {
            let what = match file.host.is_some() || file.port.is_some() {
                true => "listeners cannot be combined with port or host; remove one of them",
                false => {
                    "listeners cannot be combined with --port, --host, BALANCER_PORT or BALANCER_HOST; remove one of them"
                }
            };
            return Err(Error::Value(what.into()));
        }
        Some(keys) => listeners::resolve(keys.into(), &file.origin, &mut warnings)?,
        None => {
            let host = host.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
            vec![Listener::plain(SocketAddr::new(host, port.unwrap_or(8080)))]
        }
    };
    listeners.extend(flags.internal.map(|address| Listener::internal(address, None)).transpose()?);
    warnings.extend(listeners.iter().flat_map(Listener::range_warnings));
    if file.floating_address.is_some() {
        listeners::check_for_floating_address(&listeners)?;
    }
    let tcp = listeners.iter().map(|listener| (listener.address, listener.tcp.clone())).collect();
    let inherited = route::Defaults {
        load_balancing: load_balancing.clone(),
        limits: route_limits,
        features: features.clone(),
    };
    let has_proxy = !routes.forwarding().trusted.ranges.is_empty();
    let mut routes = routes.with_schemes(listeners::schemes(&listeners, has_proxy));
    if listeners.iter().any(|listener| listener.internal.is_some()) {
        routes = routes.with_internal_listener(inherited.clone());
    }
    let routes = routes.with_tcp(tcp, &inherited).map_err(|why| Error::Value(format!("listeners: {why}")))?;
    let acme = super::acme::resolve(file.acme, &listeners, &file.origin, &mut warnings)?;
    let admin = flags.admin.or(file.admin).unwrap_or(SocketAddr::from(([127, 0, 0, 1], 8060)));
    listeners::check_conflicts(&listeners, admin)?;
    let urls = flags.registry.or(file.service_registry_url.map(Vec::from));
    let urls = urls.unwrap_or_else(|| vec!["127.0.0.1:8081".to_owned()]);
    let scheme_default = if credentials.has_tls_files() { "https" } else { "http" };
    let registry = registry::urls(&urls, scheme_default, &mut warnings)?;
    if credentials.has_tls_files() {
        registry::check_uses_tls(&registry, &mut warnings)?;
    }
    let is_sticky = |route: &route::Route| route.load_balancing.strategy == picker::Strategy::StickySessions;
    if flags.sticky_secret.is_some() && routes.sources().is_none() && !routes.all().iter().any(is_sticky) {
        warnings.push(
            "--sticky-secret has no effect without --strategy sticky_sessions, or a route with that strategy"
                .into(),
        );
    }
    registry::check_client(&registry, &name)?;
    let access_log = match flags.access_log {
        Some(text) => sink(&text, "")?,
        None => sink(file.access_log.as_deref().unwrap_or("off"), &file.origin)?,
    };
    let state_dir = flags.state_dir.or(file.state_dir.map(|dir| paths::existing(dir, &file.origin)));
    let buffering_keys = file.request_buffering.unwrap_or_default();
    let request_buffering =
        super::request_buffering::resolve(buffering_keys, state_dir.as_deref(), &file.origin)?;
    let state_dir = state_dir.map_or_else(|| StateDir::of_user(&registry, &listeners), StateDir::Configured);
    let cores = std::thread::available_parallelism().map_or(2, usize::from);
    let health = state::Policy::default();
    Ok(Config {
        name,
        listeners,
        acme,
        admin,
        metrics: file.metrics,
        admin_token_file,
        registry,
        credentials,
        upstream_networks,
        upstream_tls,
        log_format: flags.log_format.or(file.log_format.map(|format| format.0)).unwrap_or_default(),
        load_balancing,
        routes: Arc::new(routes),
        features,
        route_lines: compiled.lines,
        digests: Default::default(),
        warnings: warnings.iter().map(|warning| flux_config::shorten(warning)).collect(),
        workers: within("workers", flags.workers.or(file.workers).unwrap_or(cores.max(2)), 1, 1024)?,
        io_uring: file.io_uring.unwrap_or(true),
        state_dir,
        request_buffering,
        name_servers,
        pid_file: flags.pid_file,
        upgrade_timeout: span("upgradeTimeout", file.upgrade_timeout, Duration::from_secs(30))?,
        probe_timeout: span("healthCheckTimeout", file.health_check_timeout, Duration::from_secs(2))?,
        probe_method: file.health_check_type.map_or(Probe::Http, |kind| kind.0),
        probe_statuses: statuses(file.healthy_statuses.map_or_else(|| vec![200], Vec::from))?,
        health: state::Policy {
            interval: span("healthCheckInterval", file.health_check_interval, health.interval)?,
            health_path: health_path(file.backend_health_path.unwrap_or(health.health_path.clone()))?,
            rise: within("healthCheckRise", file.health_check_rise.unwrap_or(health.rise), 1, 100)?,
            fall: within("healthCheckFall", file.health_check_fall.unwrap_or(health.fall), 1, 100)?,
            slow_start: file.slow_start.map_or(health.slow_start, |s| s.0),
            outlier,
            rules,
            ..health
        },
        limits: Limits {
            header_timeout: span("headerTimeout", file.header_timeout, defaults.header_timeout)?,
            keep_alive: span("keepAliveTimeout", file.keep_alive_timeout, defaults.keep_alive)?,
            connect_timeout: span("connectTimeout", file.connect_timeout, defaults.connect_timeout)?,
            upstream_idle: span("upstreamIdleTimeout", file.upstream_idle_timeout, defaults.upstream_idle)?,
            buffer_bytes_max: within(
                "maxHeaderBytes",
                file.max_header_bytes.map_or(defaults.buffer_bytes_max, |size| size.0),
                1024,
                1 << 20,
            )?,
            fields_max: within("maxHeaders", file.max_headers.unwrap_or(defaults.fields_max), 16, 4096)?,
            streams_max: within(
                "maxConcurrentStreams",
                file.max_concurrent_streams.unwrap_or(defaults.streams_max),
                1,
                10_000,
            )?,
            gateway_failures,
            drain_grace: file.drain_grace.map_or(defaults.drain_grace, |s| s.0),
            connections_max: within(
                "maxConnections",
                file.max_connections.unwrap_or(defaults.connections_max),
                1,
                10_000_000,
            )?,
            ..defaults
        },
        access_log,
        debug_config: DebugHeaders {
            debug_headers: file.debug_headers.unwrap_or_default(),
            server_timing: file.server_timing.unwrap_or_default(),
        },
        tracing,
    })
}

/// Parses `accessLog`. A relative path may be beside the configuration file `origin`.
fn sink(text: &str, origin: &str) -> Result<Option<Sink>, Error> {
    match text.trim().to_ascii_lowercase().as_str() {
        "off" | "false" | "no" | "n" | "0" | "none" | "null" | "disable" | "disabled" => Ok(None),
        "stdout" | "true" | "on" | "yes" | "y" | "1" | "-" | "console" | "enable" | "enabled" => {
            Ok(Some(Sink::Stdout))
        }
        "stderr" => Ok(Some(Sink::Stderr)),
        "" => Err(Error::Value("accessLog is empty; write off, stdout, stderr or a file path".into())),
        _ => Ok(Some(Sink::File(paths::output(text.into(), origin)))),
    }
}

/// Compiles the routes of `file`. Without any source of routes, returns one route for all requests.
fn compile(
    file: &File,
    load_balancing: &picker::Settings,
    limits: &route::Limits,
    features: &route::Features,
) -> Result<routes::Compiled, Error> {
    let (load_balancing, limits) = (load_balancing.clone(), limits.clone());
    let (defaults, in_file) = (route::Defaults { load_balancing, limits, features: features.clone() }, |e| {
        Error::in_file(&file.origin, e)
    });
    let stored = file.registry_routes.unwrap_or_default();
    let mut of_registry = defaults.clone();
    if file.error_pages.is_none() {
        of_registry.features.error_pages = Some(Arc::default());
    }
    let sources = route_sources::resolve(stored, file.tag_routes.as_ref(), &of_registry).map_err(in_file)?;
    match (&file.routes, sources) {
        (list, Some(sources)) => {
            let compiled =
                routes::compile(list.as_deref().unwrap_or_default(), &defaults).map_err(in_file)?;
            Ok(routes::Compiled { routes: compiled.routes.with_sources(sources), ..compiled })
        }
        (Some(list), None) => {
            let mut compiled = routes::compile(list, &defaults).map_err(in_file)?;
            let message = list.is_empty().then(|| "routes is empty, so every request gets 404".to_owned());
            compiled.warnings.extend(message.map(|message| Problem { at: None, message }));
            Ok(compiled)
        }
        // No request could use that route, but its instances would be checked.
        (None, None) if file.listeners.as_ref().is_some_and(|all| all.iter().all(|it| it.internal)) => {
            routes::compile(&[], &defaults).map_err(in_file)
        }
        (None, None) => {
            let routes = Routes::catch_all(defaults.load_balancing, defaults.limits);
            // With `registryRoutes: false`, the operator has chosen one pool of all services.
            let takes_stored = file.registry_routes.is_none();
            let routes = match route_sources::resolve(takes_stored, None, &of_registry).map_err(in_file)? {
                Some(sources) => routes.with_sources(sources),
                None => routes,
            };
            Ok(routes::Compiled { routes, lines: Vec::new(), warnings: Vec::new() })
        }
    }
}

fn statuses(statuses: Vec<u16>) -> Result<Vec<u16>, Error> {
    if statuses.is_empty() {
        return Err(Error::Value(
            "healthyStatuses is empty, so no backend could be healthy; list at least one status".into(),
        ));
    }
    statuses.into_iter().map(|s| within("healthyStatuses", s, 100, 599)).collect()
}

fn health_path(path: String) -> Result<String, Error> {
    let uri = format!("/{}", path.trim_start_matches('/'));
    match uri.parse::<http::uri::PathAndQuery>() {
        Ok(_) => Ok(uri),
        Err(_) => {
            Err(Error::Value(format!("backendHealthPath {path:?} is not a path; write one like /health")))
        }
    }
}
