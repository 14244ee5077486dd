//! Combines flags, the file and the defaults into a validated [`Config`].

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use super::args::Flags;
use super::error::{Error, positive, within};
use super::file::{File, Tracing, parse_error};
use super::listeners::{self, Listener};
use super::values::{GoDuration, OneOrMany};
use super::{Config, DebugHeaders, Limits, forwarding, load_balancing, routes};
use crate::control::record::Probe;
use crate::control::state;
use crate::picker;
use crate::route::{self, Routes};
use crate::telemetry::access::Sink;
use crate::telemetry::trace;

/// Returns the effective configuration, or the first error. Flags take precedence over the file.
pub fn resolve(flags: Flags, file: File) -> Result<Config, Error> {
    let (rules, outlier) = (load_balancing::rules(&flags, &file)?, load_balancing::outliers(&file)?);
    let gateway_failures = load_balancing::counts_gateway_errors(&file);
    let defaults = Limits::default();
    let span = |key: &str, span: Option<GoDuration>, default| positive(key, span.map_or(default, |s| s.0));
    let route_limits = route::Limits::default();
    let route_limits = route::Limits {
        response_timeout: span("responseTimeout", file.response_timeout, route_limits.response_timeout)?,
        body_idle: span("bodyIdleTimeout", file.body_idle_timeout, route_limits.body_idle)?,
        tunnel_idle: span("tunnelIdleTimeout", file.tunnel_idle_timeout, route_limits.tunnel_idle)?,
        total: None,
    };
    let load_balancing = load_balancing::settings(&flags, &file)?;
    let name_servers = load_balancing::name_servers(&file)?;
    let mut compiled = compile(&file, &load_balancing, &route_limits)?;
    let name = flags.name.clone().or(file.name.clone()).unwrap_or_else(|| "balancer".to_owned());
    let forwarding = forwarding::resolve(&file, &name)?;
    compiled.warnings.extend(forwarding::warnings(&forwarding));
    let protocols = file.protocols.into_iter().flatten().map(|(service, protocol)| (service, protocol.0));
    let routes = compiled.routes.with_protocols(protocols.collect()).with_forwarding(forwarding);
    let (host, port) = (flags.host.or(file.host), flags.port.or(file.port));
    let listeners = match file.listeners {
        Some(_) if host.is_some() || port.is_some() => {
            let what = "listeners cannot be combined with port or host; remove one of them";
            return Err(Error::Value(what.into()));
        }
        Some(keys) => listeners::resolve(keys)?,
        None => {
            let host = host.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
            vec![Listener::plain(SocketAddr::new(host, port.unwrap_or(8080)))]
        }
    };
    compiled.warnings.extend(listeners.iter().flat_map(Listener::range_warnings));
    let admin = flags.admin.or(file.admin);
    let urls = match (flags.registry, file.service_registry_url) {
        (Some(urls), _) | (None, Some(OneOrMany::Many(urls))) => urls,
        (None, Some(OneOrMany::One(url))) => vec![url],
        (None, None) => vec!["http://127.0.0.1:8081".to_owned()],
    };
    let cores = std::thread::available_parallelism().map_or(2, usize::from);
    let health = state::Policy::default();
    Ok(Config {
        name,
        listeners,
        admin: admin.unwrap_or(SocketAddr::from(([127, 0, 0, 1], 8060))),
        registry: registry_urls(&urls)?,
        load_balancing,
        routes: Arc::new(routes),
        route_lines: compiled.lines,
        warnings: compiled.warnings,
        workers: within("workers", flags.workers.or(file.workers).unwrap_or(cores.max(2)), 1, 1024)?,
        io_uring: file.io_uring.unwrap_or(true),
        state_dir: flags.state_dir.or(file.state_dir),
        name_servers,
        probe_timeout: span("healthCheckTimeout", file.health_check_timeout, Duration::from_secs(2))?,
        probe_method: file.health_check_type.map_or(Probe::Http, |kind| kind.0),
        probe_statuses: statuses(file.healthy_statuses.unwrap_or_else(|| vec![200]))?,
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
        access_log: sink(flags.access_log.or(file.access_log))?,
        debug_config: DebugHeaders {
            debug_headers: file.debug_headers.unwrap_or_default(),
            server_timing: file.server_timing.unwrap_or_default(),
        },
        tracing: file.tracing.map(tracing).transpose()?,
    })
}

fn tracing(Tracing { endpoint, sample_ratio }: Tracing) -> Result<trace::Settings, Error> {
    let sample_ratio = within("tracing.sampleRatio", sample_ratio, 0.0, 1.0)?;
    let base = endpoint.trim_end_matches('/');
    // Accept the endpoint with or without the path, because OpenTelemetry settings use both forms.
    let url = format!("{}/v1/traces", base.strip_suffix("/v1/traces").unwrap_or(base));
    let is_valid = |uri: &http::Uri| uri.scheme_str() == Some("http") && uri.authority().is_some();
    match url.parse().ok().filter(is_valid) {
        Some(endpoint) => Ok(trace::Settings { endpoint, sample_ratio }),
        None => Err(Error::Value(format!(
            "tracing.endpoint {endpoint:?} is not a valid collector address; write http://host:4318 (for TLS, run a local collector)"
        ))),
    }
}

fn sink(text: Option<String>) -> Result<Option<Sink>, Error> {
    match text.as_deref() {
        None | Some("off") => Ok(None),
        Some("stdout") => Ok(Some(Sink::Stdout)),
        Some("") => Err(Error::Value("accessLog is empty; write off, stdout or a file path".into())),
        Some(path) => Ok(Some(Sink::File(path.into()))),
    }
}

/// Compiles the routes of `file`. Without any, returns one route to all instances.
fn compile(
    file: &File,
    load_balancing: &picker::Settings,
    limits: &route::Limits,
) -> Result<routes::Compiled, Error> {
    let (load_balancing, limits) = (load_balancing.clone(), limits.clone());
    match &file.routes {
        Some(list) => routes::compile(list, &routes::Defaults { load_balancing, limits })
            .map_err(|fail| parse_error(&file.origin, Some(fail.at), fail.message)),
        None => {
            let routes = Routes::catch_all(load_balancing, limits);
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

/// Splits comma-separated lists, drops paths, and adds `http://` where the scheme is missing, because legacy gRPC
/// configurations use `host:port`.
fn registry_urls(urls: &[String]) -> Result<Vec<String>, Error> {
    let parts = urls.iter().flat_map(|u| u.split(',')).map(str::trim).filter(|u| !u.is_empty());
    let urls = parts.map(registry_url).collect::<Result<Vec<_>, _>>()?;
    if urls.is_empty() {
        return Err(Error::Value("serviceRegistryURL is empty; write http://host:port".into()));
    }
    Ok(urls)
}

fn registry_url(text: &str) -> Result<String, Error> {
    let full = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
    let uri: Option<http::Uri> = full.parse().ok();
    match uri.as_ref().and_then(|u| Some((u.scheme_str()?, u.authority()?))) {
        Some((scheme @ ("http" | "https"), authority)) => Ok(format!("{scheme}://{authority}")),
        _ => Err(Error::Value(format!("{text:?} is not a registry URL; write http://host:port"))),
    }
}
