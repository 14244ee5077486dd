//! Compares a balancer's sealing keys with those that the cluster's certificates need.

use std::collections::BTreeSet;
use std::time::SystemTime;

use flux_client::certificates::{STATUS_PREFIX, Status};
use flux_client::tables::Table;
use flux_client::{Client, Error};
use futures_util::future::LocalBoxFuture;

use crate::output::unix_ms;

/// The ids of a cluster's sealing keys.
pub struct SealKeys {
    /// The keys of the certificates that are valid and in use.
    needed: BTreeSet<String>,
    /// The name and the keys of each balancer that has reported them.
    pub balancers: Vec<(String, Vec<String>)>,
}

impl SealKeys {
    /// Needs the grant `certificates`.
    pub fn read(client: &Client) -> LocalBoxFuture<'_, Result<SealKeys, Error>> {
        Box::pin(async move {
            let statuses = Box::pin(client.read_table(Table::Certificates, STATUS_PREFIX)).await?;
            let mut reports = Box::pin(client.certificate_reports()).await?;
            reports.retain(|report| report.follows == Some(true));
            let now_ms = unix_ms(SystemTime::now());
            let needed = statuses.rows.into_iter().filter_map(|(key, row)| {
                let is_used = reports.is_empty() || reports.iter().any(|report| report.uses(&key));
                let certificate = Status::decode(&row?.value).certificate?;
                (is_used && certificate.expires_ms > now_ms).then_some(certificate.seal_key)
            });
            let balancers = reports.iter().filter_map(|report| {
                let ids = report.seal_keys()?.into_iter().map(str::to_owned);
                Some((report.holder.name.clone(), ids.collect()))
            });
            Ok(SealKeys { needed: needed.collect(), balancers: balancers.collect() })
        })
    }

    /// Says why a balancer with the keys `own` cannot serve HTTPS. The text follows the name of their holder.
    pub fn flaw(&self, own: &[String]) -> Option<String> {
        if let Some(id) = self.needed.iter().find(|id| !own.contains(id)) {
            return Some(format!("lacks the sealing key {id}, which the stored certificates need"));
        }
        // Without certificates, the first balancer that orders one decides the key.
        let (other, _) = self.balancers.iter().find(|(_, ids)| !ids.iter().any(|id| own.contains(id)))?;
        self.needed.is_empty().then(|| format!("has no sealing key in common with the balancer {other}"))
    }
}
