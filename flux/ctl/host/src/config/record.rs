//! `host.json`: what `init` or `join` has made of this host, or is about to.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use clap::Args;
use flux_session::host::layout::{Layout, RECORD};
use flux_session::host::secret;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use serde::{Deserialize, Serialize};

use super::shared::Shared;
use crate::system::changes::Changes;
pub(crate) use flux_session::flags::values::is_name;

pub(crate) const NODE: &str = "node";
pub(crate) const BALANCER: &str = "balancer";
pub(crate) const SERVICES: &str = "services";
/// A balancer with only the internal listener.
pub(crate) const INTERNAL: &str = "internal";

pub(crate) const REST_PORT: u16 = 8081;
pub(crate) const GRPC_PORT: u16 = 9091;
pub(crate) const PEER_PORT: u16 = 7091;
pub(crate) const INTERNAL_PORT: u16 = 7090;
const ADMIN_PORT: u16 = 8060;

/// The longest name of a host that the registry accepts.
const NAME_BYTES_MAX: usize = 48;

/// The flags that `init` and `join` share.
#[derive(Debug, Default, Args)]
pub(crate) struct HostFlags {
    /// The IP address at which the other hosts reach this one [default: for `init`, this host's only address; for `join`,
    /// the address that reaches the cluster].
    #[arg(long, value_name = "IP", value_parser = address)]
    pub(crate) address: Option<IpAddr>,
    /// The name of the host, its node and its balancer [default: the host name].
    #[arg(long, value_parser = name)]
    pub(crate) name: Option<String>,
    /// The balancer's port for HTTP [default: 80].
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    http_port: Option<u16>,
    /// The balancer's port for HTTPS, in a cluster with automatic certificates [default: 443].
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    https_port: Option<u16>,
    /// The port of the balancer's internal listener, on loopback [default: 7090].
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    internal_port: Option<u16>,
    /// Whether `init --on` runs the command, and so prints its own summary.
    #[arg(skip)]
    pub(crate) is_sent: bool,
}

/// None of these types implements `Debug`, because they hold secrets.
#[derive(Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record {
    pub(crate) name: String,
    pub(crate) address: IpAddr,
    pub(crate) http_port: u16,
    pub(crate) https_port: u16,
    /// `None` on a host of an earlier release, until `hosts internal`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) internal_port: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) consul: Option<ConsulApi>,
    pub(crate) roles: Vec<String>,
    /// `None` on a host that an earlier release has set up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) limits: Option<Limits>,
    /// 0 without a node.
    pub(crate) node_id: u64,
    pub(crate) origin: Origin,
    /// Set until the command has succeeded.
    pub(crate) pending: Option<Pending>,
}

/// The services that a host may install, and the host names that those may route. An empty list allows all.
#[derive(Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Limits {
    pub(crate) services: Vec<String>,
    pub(crate) routes: Vec<String>,
}

impl Limits {
    pub(crate) fn of(host: &wire::Host) -> Limits {
        Limits { services: host.services.clone(), routes: host.routes.clone() }
    }
}

/// How the host's node serves Consul's API.
#[derive(Clone, Copy, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ConsulApi {
    pub(crate) port: u16,
    pub(crate) run_checks: bool,
}

#[derive(Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(crate) enum Origin {
    Init {
        invitation: String,
        expires_at_ms: u64,
        acme_email: Option<String>,
        acme_directory: Option<String>,
    },
    Join {
        invitation_id: String,
    },
}

/// What an unfinished command has generated.
#[derive(Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Pending {
    pub(crate) host_token: String,
    pub(crate) balancer_token: String,
    pub(crate) admin_token: String,
    pub(crate) node_key: String,
    /// Only for `init`.
    pub(crate) founding: Option<(Cluster, wire::HostSeed)>,
}

/// What a host takes over from its cluster.
#[derive(Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Cluster {
    pub(crate) endpoints: Vec<String>,
    /// The peer address through which a new node joins.
    pub(crate) peer: Option<String>,
    pub(crate) ca_pem: String,
    /// These two are empty without the role `node`.
    pub(crate) ca_key_pem: String,
    pub(crate) root_token: String,
    pub(crate) shared: Option<Shared>,
}

impl HostFlags {
    /// Returns the record of a host without roles, with new secrets. The ports default to those of the `former` host.
    pub(crate) fn record(
        &self,
        layout: &Layout,
        address: IpAddr,
        origin: Origin,
        former: Option<&Record>,
    ) -> Result<Record, CliError> {
        let pending = Pending {
            host_token: secret::token()?,
            balancer_token: secret::token()?,
            admin_token: secret::token()?,
            node_key: flux_tls::issue::new_key().map_err(|error| CliError::Other(error.to_string()))?,
            founding: None,
        };
        Ok(Record {
            name: self.name.clone().unwrap_or_else(|| default_name(layout, address)),
            address,
            http_port: self.http_port.or(former.map(|it| it.http_port)).unwrap_or(80),
            https_port: self.https_port.or(former.map(|it| it.https_port)).unwrap_or(443),
            internal_port: self.internal_port.or(former.map_or(Some(INTERNAL_PORT), |it| it.internal_port)),
            consul: None,
            roles: Vec::new(),
            limits: None,
            node_id: 0,
            origin,
            pending: Some(pending),
        })
    }

    /// Warns of a port on which the host of `record` does not listen.
    pub(crate) fn warn_about_ports(&self, session: &Session<'_>, record: &Record, has_tls: bool) {
        let ports = [("--http-port", self.http_port), ("--https-port", self.https_port)];
        if self.internal_port.is_some() && record.internal().is_none() {
            session.log("warning: --internal-port has no effect, because this host has no internal listener");
        }
        if !record.has(BALANCER) {
            for (flag, _) in ports.iter().filter(|(_, port)| port.is_some()) {
                session.log(&format!(
                    "warning: {flag} has no effect, because the invitation's --roles lack balancer"
                ));
            }
        } else if self.https_port.is_some() && !has_tls {
            session.log(
                "warning: --https-port has no effect in a cluster that was created without --acme-email",
            );
        }
    }

    /// Returns a flag that contradicts `record`, with the record's value.
    pub(crate) fn conflict(&self, record: &Record) -> Option<String> {
        fn differs<T: PartialEq + std::fmt::Display>(
            flag: &str,
            given: Option<&T>,
            own: &T,
        ) -> Option<String> {
            given.is_some_and(|given| given != own).then(|| format!("{flag} {own}"))
        }
        differs("--address", self.address.as_ref(), &record.address)
            .or_else(|| differs("--name", self.name.as_ref(), &record.name))
            .or_else(|| differs("--http-port", self.http_port.as_ref(), &record.http_port))
            .or_else(|| differs("--https-port", self.https_port.as_ref(), &record.https_port))
            .or_else(|| differs("--internal-port", self.internal_port.as_ref(), &record.internal_port?))
    }
}

impl Record {
    pub(crate) fn read(layout: &Layout) -> Result<Option<Record>, CliError> {
        // The parser's message could quote a secret.
        let damaged = |error: serde_json::Error| {
            CliError::Other(format!(
                "{} is damaged at line {}; restore it",
                layout.shown(RECORD),
                error.line()
            ))
        };
        layout.read(RECORD)?.map(|text| serde_json::from_str(&text).map_err(damaged)).transpose()
    }

    /// Reads the record of a host whose `init` or `join` has succeeded.
    pub(crate) fn complete(layout: &Layout) -> Result<Record, CliError> {
        match Record::read(layout)? {
            None => Err(layout.not_set_up()),
            Some(record) if record.pending.is_some() => Err(CliError::Refused {
                what: format!("`registryctl {}` has not finished on this host", record.command()),
                hint: "repeat that command".to_owned(),
            }),
            Some(record) => Ok(record),
        }
    }

    pub(crate) fn write(&self, changes: &mut Changes<'_>) -> Result<(), CliError> {
        let text = serde_json::to_string_pretty(self).expect("the record is valid JSON") + "\n";
        changes.write(RECORD, &text, 0o600, None).map(drop)
    }

    /// Returns the command that wrote the record.
    pub(crate) fn command(&self) -> &'static str {
        if matches!(self.origin, Origin::Init { .. }) { "init" } else { "join" }
    }

    /// Returns whether this host's `join` has not finished.
    pub(crate) fn is_joining(&self) -> bool {
        self.pending.is_some() && matches!(self.origin, Origin::Join { .. })
    }

    pub(crate) fn has(&self, role: &str) -> bool {
        self.roles.iter().any(|own| own == role)
    }

    /// Returns whether the host runs a balancer, public or not.
    pub(crate) fn has_balancer(&self) -> bool {
        self.has(BALANCER) || self.has(INTERNAL)
    }

    /// Returns the address of the internal listener. It is IPv4, because it is part of a unit's name.
    pub(crate) fn internal(&self) -> Option<SocketAddr> {
        let ip = Some(self.admin().ip()).filter(IpAddr::is_ipv4).unwrap_or(Ipv4Addr::LOCALHOST.into());
        self.internal_port.filter(|_| self.has_balancer()).map(|port| SocketAddr::new(ip, port))
    }

    pub(crate) fn at(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.address, port)
    }

    pub(crate) fn endpoint(&self) -> String {
        format!("https://{}", self.at(REST_PORT))
    }

    /// Returns the addresses of the balancer's listeners. Users often reach a host at another address than its peers do,
    /// so they take all addresses of both families, except on loopback, where several hosts can share a machine.
    pub(crate) fn listeners(&self, has_tls: bool) -> Vec<SocketAddr> {
        let address = match self.address {
            own if own.is_loopback() => own,
            IpAddr::V4(_) if UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_err() => {
                Ipv4Addr::UNSPECIFIED.into()
            }
            _ => Ipv6Addr::UNSPECIFIED.into(),
        };
        let ports = [self.http_port].into_iter().chain(has_tls.then_some(self.https_port));
        ports.map(|port| SocketAddr::new(address, port)).collect()
    }

    pub(crate) fn admin(&self) -> SocketAddr {
        if self.address.is_loopback() {
            self.at(ADMIN_PORT)
        } else {
            (Ipv4Addr::LOCALHOST, ADMIN_PORT).into()
        }
    }
}

impl Pending {
    /// Returns the request that adds the host of `record`, without an invitation.
    pub(crate) fn request(&self, record: &Record, now_ms: u64) -> wire::JoinHostRequest {
        let mut request = wire::JoinHostRequest::default();
        (request.name, request.address) = (record.name.clone(), record.address.to_string());
        (request.host_token, request.now_ms) = (self.host_token.clone(), now_ms);
        request.balancer_token_sha256 = secret::hash(&self.balancer_token);
        request
    }
}

/// A system below `--root` has its own host name, or is named after its address.
fn default_name(layout: &Layout, address: IpAddr) -> String {
    let file = if layout.is_system { "proc/sys/kernel/hostname" } else { "etc/hostname" };
    let text = layout.read(file).ok().flatten().unwrap_or_default();
    let own = name(text.trim().split('.').next().unwrap_or_default()).ok().filter(|name| name != "localhost");
    own.unwrap_or_else(|| format!("host-{}", address.to_string().replace(['.', ':'], "-")))
}

fn name(text: &str) -> Result<String, &'static str> {
    match is_name(text) && text.len() <= NAME_BYTES_MAX {
        true => Ok(text.to_owned()),
        false => Err("use up to 48 letters, digits, '.', '_' and '-', and start with a letter or digit"),
    }
}

pub(crate) fn address(text: &str) -> Result<IpAddr, &'static str> {
    match text.trim().trim_matches(['[', ']']).parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(address) if address.is_unspecified() || address.is_multicast() => {
            Err("give one of this host's own addresses")
        }
        Ok(address) => Ok(address),
        Err(_) => Err("expected an IP address such as 10.0.0.1, without a port or prefix length"),
    }
}
