//! The leader's part in `registryctl hosts drain` and `hosts resume`, which only write the host's row. The catalog applies
//! that row to the instances. The leader moves the leadership, and keeps the row until the host's services are back.

use std::collections::BTreeSet;

use flux_records::drain::{DrainState, HostDrain, KEY_PREFIX};
use flux_records::{KEY_SEPARATOR, PlacementRow};
use registry_catalog::{
    Catalog, Command,
    tables::{RowWrite, Table},
};
use serde_json::json;
use tracing::info;

use super::rows::{self, HOST, HostRow};
use crate::registry::{Caller, Core, Error, Registry, Role};

/// The most services that a row lists, which keeps it within the size limit. While more are missing, it stays `Resuming`.
const AWAITED_MAX: usize = 24;

/// What one drained or resumed host needs next.
struct Step {
    host: String,
    is_drained: bool,
    /// The id of its node, or 0.
    node_id: u64,
    command: Option<Command>,
}

impl Registry {
    /// Applies the drains. A round whose catalog has changed meanwhile is corrected by the next.
    pub(super) async fn keep_drains(&self, core: &Core) -> Result<(), Error> {
        let steps: Vec<Step> = core.watchable.read(|catalog| {
            let rows = catalog.table(Table::Pauses).with_prefix(KEY_PREFIX);
            rows.map(|(key, row)| step(catalog, key, HostDrain::decode(&row.value), row.mod_rev)).collect()
        });
        let drained: Vec<u64> = steps.iter().filter(|it| it.is_drained).map(|it| it.node_id).collect();
        for Step { host, is_drained, command, .. } in steps {
            let why = format!("the host {host} is {}", if is_drained { "drained" } else { "resumed" });
            if let Some(command) = command {
                let caller = Caller { by: "registry".to_owned(), why: why.clone(), ..Caller::default() };
                self.propose(core, command, caller).await?;
            }
        }
        let consensus = &core.consensus;
        let members = consensus.members();
        if members.iter().any(|it| it.role == Role::Leader && drained.contains(&it.id)) {
            let others = members.iter().filter(|it| it.role != Role::Learner && !drained.contains(&it.id));
            if let Some(node) = others.map(|it| it.id).find(|id| consensus.has_caught_up(*id)) {
                self.audit("transfer", || json!({ "to": node }))
                    .record(consensus.transfer(Some(node)).await)?;
                info!(node, "transferred the leadership, because this host is drained");
            }
        }
        Ok(())
    }
}

fn step(catalog: &Catalog, key: &str, mut drain: HostDrain, mod_rev: u64) -> Step {
    let host = HostDrain::host_of(key).unwrap_or_default().to_owned();
    let write =
        |write: RowWrite| Command::WriteRows { table: Table::Pauses, writes: vec![write.expecting(mod_rev)] };
    let Some((row, _)) = rows::get::<HostRow>(catalog, &format!("{HOST}{host}")) else {
        return Step { host, is_drained: false, node_id: 0, command: Some(write(RowWrite::delete(key))) };
    };
    let stored = drain.clone();
    // The host may have moved to another address.
    drain.addresses.insert(row.host.address);
    let mut has_ended = false;
    if !drain.is_drained() {
        let awaited = awaited(catalog, &drain);
        has_ended = awaited.is_empty();
        if awaited.len() <= AWAITED_MAX {
            drain.state = DrainState::Awaiting(awaited);
        }
    }
    let command = if has_ended {
        Some(write(RowWrite::delete(key)))
    } else {
        (drain != stored).then(|| write(RowWrite::put(key, drain.encode())))
    };
    Step { host, is_drained: drain.is_drained(), node_id: row.host.node_id, command }
}

/// Returns the services that have fewer instances on the host than its placements ask for.
fn awaited(catalog: &Catalog, drain: &HostDrain) -> BTreeSet<String> {
    let placements = catalog.table(Table::Placements).with_prefix("").filter_map(|(key, row)| {
        let (service, address) = key.split_once(KEY_SEPARATOR)?;
        if !drain.covers(service, address) || !drain.holds(service) {
            return None;
        }
        let profile = PlacementRow::decode(&row.value).profile;
        let name = registry_catalog::ServiceName::new(service).ok()?;
        let registered = catalog.members(&name).filter(|it| it.spec.address() == address).count();
        (!profile.worker && registered < profile.copies as usize).then(|| service.to_owned())
    });
    placements.collect()
}
