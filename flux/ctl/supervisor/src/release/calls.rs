//! Calls between services: the settings of `--internal` and `--tcp-port`, and the variables of `--uses`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use flux_client::{Client, Error, Instance, SettingsChange};
use flux_input::command;
use flux_probe::{Definition, Kind};
use flux_records::calls::PORT_HEADER;
use flux_records::internal::{MARK_HISTORY_KEY, MARK_KEY, Mark, SUFFIX};
use flux_session::Session;
use flux_session::files::dotenv::Variable;
use flux_session::flags::calls;
use flux_session::host::internal_listener::{self, URL_VARIABLE};
use futures_util::future::{LocalBoxFuture, join_all};
use proto::registry::v1 as wire;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::container::Image;
use crate::settings::flags::{Run, variable_prefix};
use crate::settings::launch::Launch;
use crate::state::files;

/// How long a start waits for the registry to describe a used service.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(1);

/// The same for the internal listener. A balancer that has just started waits this long for its first catalog.
const LISTENER_TIMEOUT: Duration = Duration::from_secs(7);

/// The most that is read of the listener's reply.
const REPLY_BYTES_MAX: u64 = 16 << 10;

/// Makes the service of `flags` internal unless it is, and returns the mark for its instances. Without `replaces_port`, a
/// TCP port that the service has already stays as it is.
pub fn make_internal<'a>(
    client: &'a Client,
    flags: &'a Run,
    replaces_port: bool,
) -> LocalBoxFuture<'a, Result<Mark, Error>> {
    Box::pin(async move {
        let service = &flags.instance.service;
        let mut answer = client.service_settings(service).await?;
        let (stored, mut change) =
            (answer.value.services.remove(service).unwrap_or_default(), SettingsChange::default());
        change.internal = (!stored.internal).then_some(true);
        let is_other = |port: &u16| {
            *port != stored.calls.tcp_port
                || flags.tcp_tag.as_ref().is_some_and(|tag| *tag != stored.calls.tcp_tag)
        };
        if let Some(port) =
            flags.tcp_port.filter(|port| is_other(port) && (replaces_port || stored.calls.tcp_port == 0))
        {
            change.calls.tcp_port = Some(port);
            change.calls.tcp_tag.clone_from(&flags.tcp_tag);
        }
        if change != SettingsChange::default() {
            answer = Box::pin(calls::store(client, service, change)).await?;
        }
        Ok(Mark { cluster_id: answer.cluster_id, revision: answer.value.revision })
    })
}

/// Makes the service internal, and returns the metadata that keeps its instances private if the registry loses the setting.
pub(crate) async fn internal_marks(client: &Client, launch: &Launch) -> Result<Vec<(String, String)>, Error> {
    // `install` has stored the port. A later start of its unit must not undo an operator's change.
    let mark = make_internal(client, &launch.flags, !launch.is_installed()).await?;
    let (service, mut marks) =
        (&launch.flags.instance.service, vec![(MARK_KEY.to_owned(), mark.to_string())]);
    let mut request = wire::GetSettingsRequest::default();
    request.service.clone_from(service);
    let history = flux_client::internal::call(client, request).await?.value.history;
    marks.extend((!history.is_empty()).then(|| (MARK_HISTORY_KEY.to_owned(), history)));
    Ok(marks)
}

/// Returns the variables of `--uses`, apart from those that the user has set.
pub(crate) async fn variables(
    session: &Session<'_>,
    launch: &Launch,
    image: Option<&Image>,
    is_set: impl Fn(&str) -> bool,
) -> Result<Vec<Variable>, String> {
    let (mut variables, uses) = (Vec::new(), &launch.flags.uses);
    let (address, ports) = match address(session, launch, image).await {
        Err(_) if uses.iter().all(|service| is_set(&format!("{}_URL", variable_prefix(service)))) => {
            return Ok(variables);
        }
        found => found?,
    };
    for service in uses {
        let values = match ports.get(service) {
            Some(&port) => [
                ("HOST", address.ip().to_string()),
                ("PORT", port.to_string()),
                ("ADDR", SocketAddr::new(address.ip(), port).to_string()),
            ],
            None => [
                ("URL", format!("http://{address}/{service}")),
                ("ADDR", address.to_string()),
                ("AUTHORITY", format!("{service}{SUFFIX}")),
            ],
        };
        let prefix = variable_prefix(service);
        variables.extend(values.map(|(end, value)| Variable {
            name: format!("{prefix}_{end}"),
            value,
            ..Variable::default()
        }));
    }
    variables.retain(|variable| !is_set(&variable.name));
    Ok(variables)
}

/// Returns the address at which the program reaches the internal listener, and the TCP ports of the used services. Warns of
/// calls that will fail.
async fn address(
    session: &Session<'_>,
    launch: &Launch,
    image: Option<&Image>,
) -> Result<(SocketAddr, BTreeMap<String, u16>), String> {
    let file = session.root.unwrap_or(Path::new("/")).join("etc/flux/client.env");
    let of_host = std::fs::read_to_string(file).unwrap_or_default();
    let given = launch.variable(URL_VARIABLE).and_then(|url| url.to_str()).filter(|url| !url.is_empty());
    let url = given.or_else(|| internal_listener::url_in(&of_host)).ok_or_else(|| {
        format!("--uses needs an internal listener; set {URL_VARIABLE} to its URL, or run `registryctl hosts internal`")
    })?;
    let mut address = internal_listener::parse_url(url)?;
    let ports = Box::pin(tcp_ports(session, launch, address)).await;
    if address.ip().is_loopback() {
        let mut remedy = internal_listener::NOT_LISTENING_REMEDY.to_owned();
        if let Some(image) = image.filter(|image| !image.words.has_host_network()) {
            let bridge = image.bridge().await.map_err(|why| format!("--uses: {why}; use another network"))?;
            address.set_ip(bridge.gateway.into());
            let network = image.words.network().unwrap_or("bridge");
            remedy = format!(
                "run `{internal}`",
                internal = command!("registryctl hosts internal --network {}", network),
            );
        }
        if !internal_listener::is_listening(address) {
            session.log(&format!("warning: --uses: nothing listens on {address}; {remedy}"));
        }
    }
    Ok((address, ports))
}

/// How a used service is reached.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach {
    NotInternal,
    Http,
    Tcp(u16),
}

/// Returns the ports of the used services that have one. It asks the registry, or else the `listener`, because a service's
/// token cannot read other services. If neither knows a service, the answer of the last start applies.
async fn tcp_ports(session: &Session<'_>, launch: &Launch, listener: SocketAddr) -> BTreeMap<String, u16> {
    let look_up = async |service: &String| match ask_registry(session, service).await {
        Some(reach) => Some(reach),
        None => timeout(LISTENER_TIMEOUT, ask_listener(listener, service)).await.ok()?.ok(),
    };
    let (uses, last) = (&launch.flags.uses, files::last_used_ports(launch));
    let mut ports = BTreeMap::new();
    for (service, reach) in uses.iter().zip(join_all(uses.iter().map(look_up)).await) {
        if reach == Some(Reach::NotInternal) {
            warn_not_internal(session, service);
        }
        let port = match reach {
            Some(Reach::Tcp(port)) => Some(port),
            Some(Reach::Http) => None,
            Some(Reach::NotInternal) | None => last.get(service).copied(),
        };
        ports.extend(port.map(|port| (service.clone(), port)));
    }
    if ports != last {
        files::keep_used_ports(session, launch, &ports).await;
    }
    ports
}

/// Warns about the used `services` that a program could not reach with its variables.
pub async fn preview(session: &Session<'_>, services: &[String]) {
    for service in services {
        match ask_registry(session, service).await {
            Some(Reach::NotInternal) => warn_not_internal(session, service),
            Some(Reach::Http) => {}
            Some(Reach::Tcp(_)) | None => continue,
        }
        let instances = timeout(REGISTRY_TIMEOUT, Box::pin(session.client.list(Some(service)))).await;
        let instances = instances.ok().and_then(Result::ok).map(|answer| answer.value).unwrap_or_default();
        let may_lack_http = |it: &Instance| {
            Definition::from_metadata(&it.metadata).kind == Some(Kind::Tcp)
                && !it.metadata.contains_key("protocol")
        };
        if !instances.is_empty() && instances.iter().all(may_lack_http) {
            session.log(&format!(
                "warning: {service} has only a TCP health check and no TCP port, so the program gets an HTTP address in \
                 {}_URL; if {service} is not HTTP, run `{set}`, and restart the program",
                variable_prefix(service),
                set = command!("registryctl service set {} --internal --tcp-port PORT", service),
            ));
        }
    }
}

fn warn_not_internal(session: &Session<'_>, service: &str) {
    session.log(&format!(
        "warning: {service} is not internal, so calls to it get 404; check the name, start it with --internal, or run \
         `{set}`, after which only routes that name it serve the public. If it then has a --tcp-port, restart this program",
        set = command!("registryctl service set {} --internal", service),
    ));
}

async fn ask_registry(session: &Session<'_>, service: &str) -> Option<Reach> {
    let mut answer =
        timeout(REGISTRY_TIMEOUT, Box::pin(session.client.service_settings(service))).await.ok()?.ok()?;
    let settings = answer.value.services.remove(service).unwrap_or_default();
    Some(match settings.calls.tcp_port {
        _ if !settings.internal => Reach::NotInternal,
        0 => Reach::Http,
        port => Reach::Tcp(port),
    })
}

/// The balancer answers this request itself.
async fn ask_listener(listener: SocketAddr, service: &str) -> std::io::Result<Reach> {
    let (mut stream, mut reply) = (TcpStream::connect(listener).await?, String::new());
    let request = format!(
        "OPTIONS /{service} HTTP/1.1\r\nhost: localhost\r\nmax-forwards: 0\r\nconnection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await?;
    stream.take(REPLY_BYTES_MAX).read_to_string(&mut reply).await?;
    let port =
        reply.lines().find_map(|line| line.strip_prefix(PORT_HEADER)?.strip_prefix(':')?.trim().parse().ok());
    match reply.split(' ').nth(1) {
        Some("200") => Ok(port.map_or(Reach::Http, Reach::Tcp)),
        Some("404") => Ok(Reach::NotInternal),
        _ => Err(std::io::ErrorKind::InvalidData.into()),
    }
}
