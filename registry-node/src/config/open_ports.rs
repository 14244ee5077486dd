//! Refuses a port that would serve every machine without authentication.

use std::net::SocketAddr;

use registry_core::config::TlsMode;

use crate::cli::Args;

/// A port beyond loopback that has no authentication.
#[derive(Debug, thiserror::Error)]
#[error(
    "{flag} {address} would let every machine that reaches it {effect}: {remedy}, or name the trusted networks with \
     --open-to (openTo), such as 10.0.0.0/24"
)]
pub struct OpenPort {
    flag: &'static str,
    address: SocketAddr,
    effect: &'static str,
    remedy: &'static str,
}

/// Returns whether other machines may reach a listener at `address`.
pub fn is_beyond_loopback(address: SocketAddr) -> bool {
    !address.ip().to_canonical().is_loopback()
}

/// Says how the peer port gets authentication.
pub fn peer_remedy(args: &Args) -> &'static str {
    match args.security.tls_ca {
        Some(_) => "finish the migration with --peer-tls-mode require",
        None => "set --tls-cert, --tls-key and --tls-ca",
    }
}

/// Fails unless each port is on loopback, has authentication, or is limited by `--open-to`.
pub fn check(args: &Args) -> Result<(), OpenPort> {
    const EVERYTHING: &str = "read and change everything";
    const TOKENS: &str = "set --root-token-file";
    let (security, adapters) = (&args.security, &args.adapters);
    let has_tokens = security.root_token_file.is_some();
    let has_client_certificates =
        security.tls_client_ca.is_some() && security.client_mode() == Some(TlsMode::Require);
    let knows_clients = has_tokens || has_client_certificates;
    let knows_peers = security.peer_mode() == Some(TlsMode::Require);
    let ports = [
        ("--rest", Some(args.rest), knows_clients, EVERYTHING, TOKENS),
        ("--grpc", Some(args.grpc), knows_clients, EVERYTHING, TOKENS),
        ("--consul", adapters.consul, knows_clients, EVERYTHING, TOKENS),
        ("--eureka", adapters.eureka, knows_clients, EVERYTHING, TOKENS),
        ("--dns", adapters.dns, has_tokens, "look up every service", TOKENS),
        ("--peer", Some(args.peer), knows_peers, EVERYTHING, peer_remedy(args)),
    ];
    for (flag, address, is_authenticated, effect, remedy) in ports {
        if let Some(address) = address
            && is_beyond_loopback(address)
            && !is_authenticated
            && security.open_to.is_empty()
        {
            return Err(OpenPort { flag, address, effect, remedy });
        }
    }
    Ok(())
}
