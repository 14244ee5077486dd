//! What `registryctl` needs beyond the SDK's methods. It is not part of the stable API.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use flux_records::deadline::DrainDeadline;
use flux_records::drain::{MAINTENANCE_KEY, MaintenanceOwner};
use flux_records::slot::RETIRING_KEY;

pub use crate::client::SLOW_CALL_TIMEOUT;
pub use crate::deploys::participant::{Following, OtherClusters};
pub use crate::env::{
    ADDRESS_VARIABLE, ENDPOINTS_VARIABLE, LISTEN_VARIABLE, SERVICE_VARIABLE, is_unset, source_address,
};
use crate::instances::registration::deadline::drain_within;
pub use crate::instances::watch::feed::{Feed, Position, Step};
pub use crate::instances::withdrawn::withdrawn;
pub use crate::nodes::backoff::retry_pause;
use crate::nodes::credentials::Bearer;
pub use crate::nodes::credentials::{Secret, Sources, TokenFile, TokenSource};
pub use crate::nodes::failover::final_error;
use crate::nodes::leader_hint::Node;
pub use crate::nodes::leader_hint::is_loopback;
pub use crate::nodes::network::{Duplex, Network, Tunnel};
pub use crate::nodes::transport::call::Call;
pub use crate::nodes::transport::connector::resolve;
use crate::{Answer, BarrierReport, Builder, Client, Error, Instance, Participant, Registration, Status};

/// Configures a client that makes one write at a time, and so can number its writes and repeat them. While a node is slow,
/// its timeouts grow up to `slow_timeout`.
pub fn for_operator(mut builder: Builder, credentials: Sources, slow_timeout: Duration) -> Builder {
    builder.slow_call_timeout = slow_timeout;
    builder.credentials = credentials;
    builder.numbers_writes = true;
    builder
}

/// Configures a client that can be built on a machine without CA certificates. Only its calls over TLS fail there.
pub fn without_system_ca(mut builder: Builder) -> Builder {
    builder.may_lack_ca = true;
    builder
}

/// Configures a client that reaches its nodes through `network`.
pub fn over(mut builder: Builder, network: Arc<dyn Network>) -> Builder {
    builder.network = Some(network);
    builder
}

/// Returns whether `url` is a valid endpoint.
pub fn is_endpoint(url: &str) -> bool {
    Node::parse_with_default(url, "http").is_ok()
}

/// Returns whether only the drain of its host keeps `instance` in maintenance.
pub fn is_drained_with_host(instance: &Instance) -> bool {
    let owner = instance.metadata.get(MAINTENANCE_KEY).and_then(|label| MaintenanceOwner::from_label(label));
    instance.status == Status::Maintenance && owner == Some(MaintenanceOwner::Host)
}

/// Returns the status that `instance` would have if its host were not drained.
pub fn own_status(instance: &Instance) -> Status {
    if is_drained_with_host(instance) { Status::Up } else { instance.status }
}

/// Returns whether the owner of `instance` is about to stop it.
pub fn is_retiring(instance: &Instance) -> bool {
    instance.status != Status::Up && instance.metadata.contains_key(RETIRING_KEY)
}

/// Like [`Registration::drain`] with the service's deadline, but for at most `limit`. With `force`, it ignores `min_ready`.
/// Also returns the time that the drain was given.
pub async fn retire(
    client: &Client,
    registration: &Registration,
    (deadline, limit): (DrainDeadline, Duration),
    force: bool,
    progress: &dyn Fn(&BarrierReport),
) -> (Result<BarrierReport, Error>, Duration) {
    let given = std::cell::Cell::new(Duration::ZERO);
    let drain = |time: Duration| {
        let time = time.min(limit - given.get());
        given.update(|sum| sum + time);
        registration.retire(time, force, progress)
    };
    let result = drain_within(&client.dispatcher, &registration.instance().service, deadline, drain).await;
    (result, given.get())
}

/// Returns whether a balancer has a body that is still moving at the draining `instance`.
pub async fn has_moving_body(client: &Client, instance: &Instance) -> bool {
    crate::instances::registration::deadline::has_moving_body(&client.dispatcher, instance).await
}

/// Joins the roster as the balancer `name`. `directory` identifies its state directory.
pub fn participate(client: &Client, name: &str, directory: Option<u32>) -> Participant {
    Participant::begin(Arc::clone(&client.dispatcher), name, "", directory)
}

/// Sends any call with failover, within the client's timeout.
pub async fn call<C: Call>(client: &Client, request: C) -> Result<Answer<C::Reply>, Error> {
    client.dispatcher.call(request).await
}

/// Asks the addresses that are not members of the client's cluster, so that the client moves if it is with a minority.
pub async fn survey(client: &Client) -> Result<(), Error> {
    Box::pin(client.dispatcher.review_members()).await
}

/// Returns the timeout `usual` for a wait that depends on the registry, lengthened if a node is slow.
pub fn lengthen(client: &Client, usual: Duration) -> Duration {
    client.dispatcher.lengthen(usual)
}

/// Awaits `work`, which depends on the registry, for the time `usual`, or longer if a node is slow.
pub async fn within<T>(client: &Client, usual: Duration, work: impl Future<Output = T>) -> Option<T> {
    client.dispatcher.within(usual, work).await
}

/// Returns the actor that is recorded for the client's writes.
pub fn actor(client: &Client) -> &str {
    &client.dispatcher.name
}

/// Returns the client's certificates, if it uses TLS.
pub fn tls(client: &Client) -> Option<&flux_tls::Client> {
    client.dispatcher.credentials().tls.as_ref().map(|tls| &*tls.0)
}

/// Returns the body of a GET of `path` from the first configured node.
pub async fn fetch(client: &Client, path: &str) -> Result<Bytes, Error> {
    client.dispatcher.fetch(path, &client.dispatcher.credentials().bearer()).await
}

/// Like [`fetch`], without the client's token.
pub async fn fetch_anonymously(client: &Client, path: &str) -> Result<Bytes, Error> {
    client.dispatcher.fetch(path, &Bearer::default()).await
}

/// Returns the longest response timeout of the requests at a draining instance of `service`, or zero if it is unknown.
pub async fn response_timeout(client: &Client, service: &str) -> Duration {
    crate::instances::registration::deadline::response_timeout(&client.dispatcher, service).await
}
