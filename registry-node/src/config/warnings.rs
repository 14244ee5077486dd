//! Finds settings that are valid, but leave the node open or make clients fail.

use std::net::SocketAddr;

use clap::CommandFactory;
use flux_tls::rustls::{client::verify_server_name, server::ParsedCertificate};
use registry_core::config::{Config, TlsMode};

use super::open_ports::{is_beyond_loopback, peer_remedy};
use crate::cli::Args;

/// Returns the warnings for a node that runs with `config` and the access settings of `args`.
pub fn of(args: &Args, config: &Config) -> Vec<String> {
    let (security, tls) = (&args.security, config.tls.as_deref());
    let adapters = &args.adapters;
    let is_reachable = |address: &SocketAddr| is_beyond_loopback(*address);
    let client_ports =
        [[config.rest, config.grpc].into_iter().find(is_reachable), adapters.consul, adapters.eureka];
    let has_tokens = security.root_token_file.is_some();
    let clients_need_tls = tls.is_some_and(|tls| tls.client_mode == TlsMode::Require);
    let peers_need_tls = tls.is_some_and(|tls| tls.peer_mode == Some(TlsMode::Require));
    let has_client_ca = security.tls_client_ca.is_some();
    let mut warnings = Vec::new();
    if has_tokens && !clients_need_tls {
        warnings.extend(client_ports.into_iter().flatten().filter(is_reachable).map(|address| {
            format!(
                "{address} accepts tokens in plain text, which others on the network can read: use TLS with --tls-mode require"
            )
        }));
    }
    if let Some(address) = adapters.dns.filter(|_| has_tokens && security.anonymous.is_empty()) {
        warnings.push(format!(
            "DNS on {address} resolves no service, because DNS clients have no token: set --anonymous NETWORK=read"
        ));
    }
    if has_tokens && !peers_need_tls {
        let remedy = peer_remedy(args);
        warnings.push(format!(
            "the peer port {} accepts plain text, so a client on this machine or in --open-to bypasses tokens: {remedy}",
            config.peer
        ));
    }
    if has_client_ca && !clients_need_tls {
        warnings.push(
            "--tls-client-ca does not restrict clients that use plain text: set --tls-mode require".into(),
        );
    }
    warnings.extend(unnamed_host(config));
    warnings.extend(unused_flags(args));
    warnings
}

/// Warns about the settings of listeners that are off. Nodes with different listeners may share them.
fn unused_flags(args: &Args) -> impl Iterator<Item = String> {
    let (adapters, command) = (&args.adapters, Args::command());
    let is_changed = |flag: &str| {
        let arg = command.get_arguments().find(|arg| arg.get_long() == Some(flag)).expect("the flag exists");
        let defaults = arg.get_default_values().iter().map(|value| value.to_os_string());
        !defaults.eq(args.sources.values(arg.get_id().as_str()))
    };
    let needs = [
        ("dns-domain", "--dns", adapters.dns),
        ("dns-recursors", "--dns", adapters.dns),
        ("datacenter", "--consul or --dns", adapters.consul.or(adapters.dns)),
    ];
    let warnings = needs.map(|(flag, other, listener)| {
        (listener.is_none() && is_changed(flag)).then(|| format!("--{flag} has no effect without {other}"))
    });
    warnings.into_iter().flatten()
}

/// Warns if clients that follow the advertised URL would refuse the certificate.
fn unnamed_host(config: &Config) -> Option<String> {
    let configs = config.tls.as_ref()?.certificates.config();
    let url: http::Uri = config.advertise.grpc.parse().ok()?;
    let name = flux_tls::server_name(url.host()?).ok()?;
    let certificate = ParsedCertificate::try_from(&configs.identity.key.cert[0]).ok()?;
    verify_server_name(&certificate, &name).err()?;
    let (path, host) = (configs.identity.path.display(), name.to_str());
    Some(format!(
        "{path} is not valid for the advertised host {host}, so clients will refuse it: issue it with --host {host}"
    ))
}
