//! Removes a host, with its tokens, the invitations that it knows, its placements and what it has registered.

use std::collections::BTreeSet;

use flux_records::{ExpiredInstance, KEY_SEPARATOR, PlacementRow, host_of_url};
use proto::registry::v1 as pb;
use registry_catalog::{
    Catalog, Command,
    tables::{RowWrite, Table},
};

use super::{
    nodes::Nodes,
    refused,
    rows::{self, BALANCER, HOST, HostRow, InvitationRow},
    tokens,
};
use crate::{
    access::Need,
    registry::{Answer, Caller, Core, Error, Registry},
};

impl Registry {
    /// Removes a host. Fails while its node is a member. A host may remove itself.
    pub async fn remove_host(
        &self,
        name: &str,
        keeps_invitations: bool,
        caller: Caller,
    ) -> Result<Answer<pb::RemoveHostResponse>, Error> {
        let claims_to_be_it = self.identity().name().starts_with(&format!("host.{name}."));
        let core =
            self.authorize("remove_host", if claims_to_be_it { Need::Authenticated } else { Need::Admin })?;
        core.host_files()?;
        if claims_to_be_it && self.calling_host(core).await?.host.name != name {
            self.require("remove_host", Need::Admin)?;
        }
        let (key, mut response) = (format!("{HOST}{name}"), pb::RemoveHostResponse::default());
        let Some((row, _)) = core.read_fresh(|catalog| rows::get::<HostRow>(catalog, &key)).await?.value
        else {
            return Ok(core.answer(response));
        };
        if Nodes::of(core).has_member(&row) {
            let id = row.host.node_id;
            return Err(refused(format!(
                "host {name} is node {id} of the cluster: remove that member first"
            )));
        }
        if !keeps_invitations {
            let is_due = |invitation: &InvitationRow| invitation.is_known_to(&row.host);
            response.revoked_invitations = self.revoke_invitations(core, &is_due, &caller).await?;
        }
        (response.revoked, response.found) = (Box::pin(self.retire_host(core, &row, &caller)).await?, true);
        Ok(core.answer(response))
    }

    /// Revokes a host's tokens, and removes what it has registered and then its record. Returns the tokens' names.
    pub(super) async fn retire_host(
        &self,
        core: &Core,
        row: &HostRow,
        caller: &Caller,
    ) -> Result<Vec<String>, Error> {
        let (owner, repeating) = (tokens::host_token_name(row), Caller { repeats: true, ..caller.clone() });
        // The host's own token goes first, so that it cannot add others meanwhile.
        let mut revoked = self.revoke_all(core, vec![owner.clone()], &repeating).await?;
        let owned = |catalog: &Catalog| {
            let names = tokens::owned_by(catalog, &owner).map(|token| token.name.to_string());
            (Vec::from_iter(names), tokens::installed(catalog).remove(owner.as_str()).unwrap_or_default())
        };
        let (owned, installed) = core.read_fresh(owned).await?.value;
        revoked.extend(self.revoke_all(core, owned, &repeating).await?);
        let mut places = core.read_fresh(|catalog| placed(catalog, &row.host)).await?.value;
        places.extend(installed.into_iter().map(|service| (service, row.host.address.clone())));
        // A balancer does not know which token registered an expired instance, so the host's address is enough. This comes
        // before the removal of the placements, which a repetition would need.
        let is_there = |expired: &ExpiredInstance| {
            let address = host_of_url(&expired.url);
            address == row.host.address || places.contains(&(expired.service.clone(), address.to_owned()))
        };
        Box::pin(self.deregister_expired(core, "deregister", is_there, &repeating)).await?;
        for command in core.read_fresh(|catalog| withdrawals(catalog, &row.host, &places)).await?.value {
            self.propose(core, command, repeating.clone()).await?;
        }
        let key = format!("{HOST}{}", row.host.name);
        let current = core.watchable.read(|catalog| rows::get::<HostRow>(catalog, &key));
        // Another call may have removed it, and another host may have taken its name.
        let Some((_, mod_rev)) = current.filter(|(current, _)| current.token_sha256 == row.token_sha256)
        else {
            return Ok(revoked);
        };
        let delete = vec![
            RowWrite::delete(key).expecting(mod_rev),
            RowWrite::delete(format!("{}{}", rows::BACKUP, row.host.name)),
        ];
        match self
            .write_rows(core, "remove_host", Table::Hosts, delete, Caller { repeats: false, ..repeating })
            .await
        {
            Ok(_) | Err(Error::RowChanged { .. }) => Ok(revoked),
            Err(error) => Err(error),
        }
    }
}

/// Services, each with an address at which a host runs it.
type Places = BTreeSet<(String, String)>;

/// Returns whether `name` is that of a revoked token which `host` had for `purpose`.
fn was_token_of(catalog: &Catalog, host: &pb::Host, name: &str, purpose: &str) -> bool {
    let suffix = name.rsplit('.').next().unwrap_or_default();
    name == tokens::token_name(purpose, &host.name, suffix) && catalog.tokens().get(name).is_none()
}

/// Returns the placements that the revoked tokens of `host` have made. They outlast a token that was revoked earlier.
fn placed(catalog: &Catalog, host: &pb::Host) -> Places {
    let mut places = Places::new();
    for (key, row) in catalog.table(Table::Placements).with_prefix("") {
        if let Some((service, address)) = key.split_once(KEY_SEPARATOR)
            && was_token_of(catalog, host, &PlacementRow::decode(&row.value).owner, service)
        {
            places.insert((service.to_owned(), address.to_owned()));
        }
    }
    places
}

/// Returns the commands that remove the instances, participants and placements of a host whose tokens are revoked.
fn withdrawals(catalog: &Catalog, host: &pb::Host, places: &Places) -> Vec<Command> {
    let is_its_token = |name: &str, purpose: &str| was_token_of(catalog, host, name, purpose);
    let instances = catalog.records().filter(|record| {
        let service = record.spec.service.as_str();
        // The last change may be an operator's.
        is_its_token(&record.changed.identity, service)
            || places.contains(&(service.to_owned(), record.spec.host.to_string()))
    });
    let instances = instances
        .map(|record| Command::Deregister { id: record.spec.id.clone(), reg_rev: Some(record.reg_rev) });
    let participants = catalog.roster().iter().filter(|(_, participant)| {
        is_its_token(&participant.owner, BALANCER)
            || (participant.is_of_host() && participant.name == host.name)
    });
    let placements = catalog.table(Table::Placements).with_prefix("").filter(|(key, row)| {
        let (service, name) = key.split_once(KEY_SEPARATOR).unwrap_or_default();
        name == host.address || is_its_token(&PlacementRow::decode(&row.value).owner, service)
    });
    let placements = placements.map(|(key, _)| Command::WriteRows {
        table: Table::Placements,
        writes: vec![RowWrite::delete(key.clone())],
    });
    instances.chain(participants.map(|(id, _)| Command::Leave { id: id.clone() })).chain(placements).collect()
}
