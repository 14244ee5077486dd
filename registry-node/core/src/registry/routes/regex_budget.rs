//! Limits the memory that the regexes of stored routes take in every balancer. A restore is exempt.

use std::collections::BTreeSet;

use flux_routes::regex_memory::{self, CLUSTER_BYTES_MAX, SERVICE_BYTES_MAX};
use registry_catalog::{
    ServiceName,
    routes::{Route, route_key},
    tables::Rows,
};

use crate::registry::{Error, refused};

/// Fails if these routes, as JSON, are too much for one service.
pub fn check_regex_memory<'a>(routes: impl Iterator<Item = &'a [u8]>) -> Result<(), Error> {
    check(total(routes), SERVICE_BYTES_MAX, "the routes of one service")
}

/// Fails if storing `put` and removing the ids in `remove` adds regexes, and exceeds a limit.
pub fn check_change(
    table: &Rows,
    service: &ServiceName,
    put: &[Route],
    remove: &[String],
) -> Result<(), Error> {
    let ids = put.iter().map(|route| &route.id).chain(remove);
    let keys = BTreeSet::from_iter(ids.map(|id| route_key(service, id)));
    let added = total(put.iter().map(|route| &*route.json));
    let freed = total(keys.iter().filter_map(|key| table.get(key)).map(|row| &*row.value));
    if added <= freed {
        return Ok(());
    }
    let after = |prefix: &str| {
        total(table.with_prefix(prefix).map(|(_, row)| &*row.value)).saturating_add(added - freed)
    };
    check(after(&route_key(service, "")), SERVICE_BYTES_MAX, "the routes of one service")?;
    check(after(""), CLUSTER_BYTES_MAX, "all stored routes")
}

fn total<'a>(routes: impl Iterator<Item = &'a [u8]>) -> usize {
    routes.map(regex_memory::of).fold(0, usize::saturating_add)
}

fn check(bytes: usize, bytes_max: usize, whose: &str) -> Result<(), Error> {
    if bytes <= bytes_max {
        return Ok(());
    }
    Err(refused(format!(
        "the regexes would take about {} MiB in each balancer, and the limit for {whose} is {} MiB: use prefixes, or + \
         instead of large repetition counts",
        bytes.div_ceil(1 << 20),
        bytes_max >> 20
    )))
}
