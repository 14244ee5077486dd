//! Calls between services: the setting of `--internal`, and the variables of `--uses`.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use flux_client::{Client, Error, SettingsChange};
use flux_records::internal::{MARK_HISTORY_KEY, MARK_KEY, Mark, SUFFIX};
use futures_util::future::join_all;
use proto::registry::v1 as wire;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::container::Image;
use super::flags::variable_prefix;
use super::launch::Launch;
use crate::Session;
use crate::dotenv::Variable;
use crate::internal_listener::{self, URL_VARIABLE};

/// How long a start waits to learn whether the used services are internal.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Makes `service` internal unless it is, and returns the mark for its instances.
pub(crate) async fn make_internal(client: &Client, service: &str) -> Result<Mark, Error> {
    let mut answer = client.service_settings(service).await?;
    if !answer.value.services.get(service).is_some_and(|settings| settings.internal) {
        answer = client.set_service_settings(service, SettingsChange::default().internal(true)).await?;
    }
    Ok(Mark { cluster_id: answer.cluster_id, revision: answer.value.revision })
}

/// Makes `service` internal, and returns the metadata that keeps its instances private if the registry loses the setting.
pub(super) async fn internal_marks(client: &Client, service: &str) -> Result<Vec<(String, String)>, Error> {
    let mut marks = vec![(MARK_KEY.to_owned(), make_internal(client, service).await?.to_string())];
    let mut request = wire::GetSettingsRequest::default();
    service.clone_into(&mut request.service);
    let history = flux_client::internal::call(client, request).await?.value.history;
    marks.extend((!history.is_empty()).then(|| (MARK_HISTORY_KEY.to_owned(), history)));
    Ok(marks)
}

/// Returns the variables of `--uses`, apart from those that the user has set.
pub(super) async fn variables(
    session: &Session<'_>,
    launch: &Launch,
    image: Option<&Image>,
    is_set: impl Fn(&str) -> bool,
) -> Result<Vec<Variable>, String> {
    let (mut variables, uses) = (Vec::new(), &launch.flags.uses);
    let address = match address(session, launch, image).await {
        Err(_) if uses.iter().all(|service| is_set(&format!("{}_URL", variable_prefix(service)))) => {
            return Ok(variables);
        }
        found => found?,
    };
    for service in uses {
        let values = [
            ("URL", format!("http://{address}/{service}")),
            ("ADDR", address.to_string()),
            ("AUTHORITY", format!("{service}{SUFFIX}")),
        ];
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

/// Returns the address at which the program reaches the internal listener, and warns of calls that will fail.
async fn address(
    session: &Session<'_>,
    launch: &Launch,
    image: Option<&Image>,
) -> Result<SocketAddr, String> {
    let file = session.root.unwrap_or(Path::new("/")).join("etc/flux/client.env");
    let of_host = std::fs::read_to_string(file).unwrap_or_default();
    let given = launch.variable(URL_VARIABLE).and_then(|url| url.to_str()).filter(|url| !url.is_empty());
    let url = given.or_else(|| internal_listener::url_in(&of_host)).ok_or_else(|| {
        format!("--uses needs an internal listener; set {URL_VARIABLE} to its URL, or run `registryctl hosts internal`")
    })?;
    let mut address = internal_listener::parse_url(url)?;
    warn_unless_internal(session, &launch.flags.uses, Some(address)).await;
    if address.ip().is_loopback() {
        let mut remedy = internal_listener::NOT_LISTENING_REMEDY.to_owned();
        if let Some(image) = image.filter(|image| !image.words.has_host_network()) {
            let bridge = image.bridge().await.map_err(|why| format!("--uses: {why}; use another network"))?;
            address.set_ip(bridge.gateway.into());
            let network = image.words.network().unwrap_or("bridge");
            remedy = format!("run `registryctl hosts internal --network {network}`");
        }
        if !internal_listener::is_listening(address) {
            session.log(&format!("warning: --uses: nothing listens on {address}; {remedy}"));
        }
    }
    Ok(address)
}

/// Asks the registry, or else the `listener`, because a service's token cannot read other services.
pub(super) async fn warn_unless_internal(
    session: &Session<'_>,
    services: &[String],
    listener: Option<SocketAddr>,
) {
    let check = async |service: &String| {
        let is_internal = match (session.client.service_settings(service).await, listener) {
            (Ok(answer), _) => answer.value.services.get(service).is_some_and(|settings| settings.internal),
            (Err(_), Some(listener)) => is_served(listener, service).await.unwrap_or(true),
            (Err(_), None) => return,
        };
        if !is_internal {
            session.log(&format!("warning: {service} is not internal, so calls to it get 404; check the name, start it with --internal, or run `registryctl service set {service} --internal`, after which only routes that name it serve the public"));
        }
    };
    let _ = timeout(LOOK_UP_TIMEOUT, join_all(services.iter().map(check))).await;
}

/// The balancer answers this request itself.
async fn is_served(listener: SocketAddr, service: &str) -> std::io::Result<bool> {
    let (mut stream, mut start) = (TcpStream::connect(listener).await?, [0; 12]);
    let request = format!("OPTIONS /{service} HTTP/1.1\r\nhost: localhost\r\nmax-forwards: 0\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.read_exact(&mut start).await?;
    Ok(!start.ends_with(b" 404"))
}
