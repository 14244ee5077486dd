//! Checks a configuration against this machine: certificates, tokens, output paths and addresses.
//!
//! `balancer check`, startup and reloads all use it, so that they agree. It leaves no file or socket behind.

use std::fs::{self, OpenOptions};
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::net::SocketAddr;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use flux_routes::Host;
use nix::unistd::{AccessFlags, access};
use socket2::{Domain, Socket, Type};

use crate::acme;
use crate::admin_tokens::AdminTokens;
use crate::config::Config;
use crate::config::listeners::Listener;
use crate::net::tls::Certificates;
use crate::pool::UpstreamTls;
use crate::route::Routes;
use crate::telemetry::access::Sink;

/// The findings of [`check`].
#[derive(Default)]
pub struct Report {
    /// Reasons why the balancer cannot start.
    pub errors: Vec<String>,
    /// Problems that do not prevent a start.
    pub warnings: Vec<String>,
    /// Addresses on which a process listens. That may be the balancer that runs with this configuration.
    pub in_use: Vec<SocketAddr>,
}

pub fn check(config: &Config) -> Report {
    let mut report = Report::default();
    for listener in &config.listeners {
        match listener.tls.as_ref().map(Certificates::load) {
            Some(Ok(certificates)) => {
                report.warnings.extend(certificates.warnings());
                report.passthrough(listener, &certificates, &config.routes);
            }
            Some(Err(error)) => {
                report.errors.push(format!("cannot set up TLS on {}: {error}", listener.address))
            }
            None => {}
        }
        report.address(listener.address, "requests", listener.internal.is_some());
    }
    report.address(config.admin, "admin", false);
    let tokens = config.admin_token_file.as_deref().and_then(|path| AdminTokens::load(path).err());
    report.errors.extend(tokens);
    report.errors.extend(config.acme.as_ref().and_then(|settings| acme::check(settings).err()));
    let client = config.registry_client().build().err();
    report.errors.extend(client.map(|error| format!("cannot set up the registry client: {error}")));
    report
        .errors
        .extend(UpstreamTls::load(&config.upstream_tls).err().map(|error| format!("upstreamTls: {error}")));
    let tracing = config.tracing.as_ref().and_then(|tracing| tracing.load_tls().err());
    report.errors.extend(tracing.map(|error| format!("cannot set up TLS for tracing: {error}")));
    if let Some(directory) = config.state_dir.configured() {
        report.state_dir(directory);
    }
    if let Some(Sink::File(path)) = &config.access_log
        && let Err(error) = can_append(path, config.state_dir.configured())
    {
        let remedy = "choose a file in a directory that exists and is writable";
        report.errors.push(format!("accessLog: cannot open the access log {path:?}: {error}; {remedy}"));
    }
    report
}

impl Report {
    /// Warns about passed-through names whose requests may arrive on a connection that the listener has terminated.
    fn passthrough(&mut self, listener: &Listener, certificates: &Certificates, routes: &Routes) {
        let mut own: Vec<Host> =
            certificates.server_names().iter().filter_map(|name| Host::configured(name).ok()).collect();
        if listener.tls.as_ref().is_some_and(|tls| tls.auto) {
            own.extend(routes.wildcard_hosts().map(|name| Host::Wildcard(name.to_owned())));
        }
        for name in listener.tcp.passthrough.iter().flat_map(|target| &target.names) {
            if let Some(other) = own.iter().filter(|other| other.overlaps(name)).min() {
                self.warnings.push(format!(
                    "listeners: {}: the passthrough name {name} overlaps the certificate for {other}, so clients that \
                     reuse a connection get 421; keep the names of the listener's and the service's certificates apart",
                    listener.address
                ));
            }
        }
    }

    fn address(&mut self, address: SocketAddr, purpose: &str, may_be_absent: bool) {
        // The socket never listens, so it takes no connections from a running balancer.
        let bound = Socket::new(Domain::for_address(address), Type::STREAM, None).and_then(|socket| {
            socket.set_reuse_address(true)?;
            socket.bind(&address.into())
        });
        let Err(error) = bound else { return };
        let remedy = match error.kind() {
            ErrorKind::AddrInUse => return self.in_use.push(address),
            ErrorKind::AddrNotAvailable if may_be_absent && address.is_ipv4() => {
                return self
                    .warnings
                    .push(format!("listeners: {address} gets no calls until this machine has that address"));
            }
            // With socket activation, systemd has bound the port, and the balancer needs no privilege.
            ErrorKind::PermissionDenied if has_listener(address.port()) => return self.in_use.push(address),
            ErrorKind::PermissionDenied => {
                "use a port above 1023, grant CAP_NET_BIND_SERVICE, or start the socket unit"
            }
            _ => "use an address of this machine, or 0.0.0.0",
        };
        self.errors.push(format!("cannot listen on {address} for {purpose}: {error}; {remedy}"));
    }

    fn state_dir(&mut self, directory: &Path) {
        let existing = directory.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
        let Err(error) = can_create_in(existing) else { return };
        let message = format!("stateDir: cannot use the state directory {directory:?}: {error}");
        match directory.is_dir() {
            true => self.warnings.push(format!("{message}; endpoints will not be saved")),
            false => self.errors.push(format!("{message}; choose a writable directory")),
        }
    }
}

/// Whether any process listens on the TCP port `port`.
fn has_listener(port: u16) -> bool {
    const LISTEN: &str = "0A";
    let suffix = format!(":{port:04X}");
    ["tcp", "tcp6"].iter().filter_map(|table| fs::File::open(format!("/proc/self/net/{table}")).ok()).any(
        |file| {
            // The columns are a number, the local address, the remote address and the state. Listening sockets come first.
            let lines = BufReader::new(file).lines().map_while(Result::ok).skip(1);
            let mut listening = lines.take_while(|line| line.split_whitespace().nth(3) == Some(LISTEN));
            listening.any(|line| line.split_whitespace().nth(1).is_some_and(|local| local.ends_with(&suffix)))
        },
    )
}

/// `state_dir` is created before the log is opened, so the log may be inside it.
fn can_append(path: &Path, state_dir: Option<&Path>) -> io::Result<()> {
    let directory = path.parent().unwrap_or(Path::new("."));
    match fs::metadata(path) {
        // Opening and closing a FIFO would end its reader.
        Ok(metadata) if metadata.file_type().is_fifo() => Ok(access(path, AccessFlags::W_OK)?),
        Ok(_) => OpenOptions::new().append(true).open(path).map(drop),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        Err(_) if path.as_os_str().as_encoded_bytes().ends_with(b"/") => Err(ErrorKind::IsADirectory.into()),
        Err(_) if path.is_symlink() => can_append(&directory.join(fs::read_link(path)?), state_dir),
        Err(_) if directory.as_os_str().is_empty() => can_create_in(Path::new(".")),
        Err(_) if !directory.exists() && state_dir.is_some_and(|state| state.starts_with(directory)) => {
            Ok(())
        }
        Err(_) => can_create_in(directory),
    }
}

/// Creates and removes a file. Permission bits alone do not reveal a read-only or virtual file system.
pub fn can_create_in(directory: &Path) -> io::Result<()> {
    let probe = directory.join(format!(".balancer-{}", uuid::Uuid::new_v4().simple()));
    fs::File::create_new(&probe)?;
    // An append-only directory refuses the removal, but is usable.
    let _ = fs::remove_file(probe);
    Ok(())
}
