//! Reads which hosts are drained.

use std::collections::BTreeMap;

use flux_client::tables::Table;
use flux_client::{Client, Error, Instance};
use flux_records::drain::{HostDrain, KEY_PREFIX};
use flux_records::host_of_url;
use futures_util::future::LocalBoxFuture;

/// The rows of all hosts with their `mod_rev`, by name, and the revision of their table.
pub(super) struct Rows {
    pub by_host: BTreeMap<String, (HostDrain, u64)>,
    pub revision: u64,
}

impl Rows {
    pub async fn read(client: &Client) -> Result<Rows, Error> {
        let table = Box::pin(client.read_table(Table::Pauses, KEY_PREFIX)).await?;
        let by_host = table.rows.into_iter().filter_map(|(key, row)| {
            Some((
                HostDrain::host_of(&key)?.to_owned(),
                row.map(|it| (HostDrain::decode(&it.value), it.mod_rev))?,
            ))
        });
        Ok(Rows { by_host: by_host.collect(), revision: table.position.revision })
    }

    pub fn mod_rev(&self, host: &str) -> u64 {
        self.by_host.get(host).map_or(0, |it| it.1)
    }

    pub fn drained(&self) -> BTreeMap<String, HostDrain> {
        let drained = self.by_host.iter().filter(|(_, (drain, _))| drain.is_drained());
        drained.map(|(name, (drain, _))| (name.clone(), drain.clone())).collect()
    }
}

/// Returns whether `instance` belongs to the host of `drain`.
pub(super) fn covers(drain: &HostDrain, instance: &Instance) -> bool {
    drain.covers(&instance.service, address(instance))
}

/// Returns the IP address or host name of `instance`.
pub(super) fn address(instance: &Instance) -> &str {
    if instance.host.is_empty() { host_of_url(&instance.url) } else { &instance.host }
}

/// Returns the drained hosts by name, or none if they cannot be read.
pub fn drained(client: &Client) -> LocalBoxFuture<'_, BTreeMap<String, HostDrain>> {
    Box::pin(async move { Rows::read(client).await.map(|rows| rows.drained()).unwrap_or_default() })
}
