//! The hosts of a cluster that `registryctl init` has set up: listing and removing them.
//!
//! | Module | Job |
//! |---|---|
//! | `rows` | The records in the table `hosts` |
//! | `tokens` | The tokens of a host, its balancer and its services |
//! | `invitations`, `admission` | Creating invitations, and using them |
//! | `keeper` | The leader's task that adds and promotes the nodes of new hosts |
//!
//! Callers make all secrets, so every call can be repeated. A call that changes both the table and the tokens orders its
//! steps so that a repetition completes it.

mod admission;
mod invitations;
mod keeper;
mod rows;
#[cfg(test)]
mod tests;
mod tokens;

use std::path::PathBuf;

use proto::registry::v1 as pb;
use registry_catalog::{
    Catalog, Command,
    tables::{RowWrite, Table},
};

use self::rows::{HOST, HostRow, INVITATION, InvitationRow};
use super::{Answer, Caller, Core, Error, Registry};
use crate::{
    access::{self, Need},
    consensus,
};

/// The files that a node passes on to the hosts that join.
#[derive(Clone, Debug)]
pub struct HostFiles {
    /// The CA file.
    pub ca: PathBuf,
    /// The CA's key.
    pub ca_key: PathBuf,
    /// The node's certificate, followed by its CA's.
    pub certificate: PathBuf,
    /// The root token file.
    pub root_token: PathBuf,
}

impl Registry {
    /// Lists the hosts, and the invitations that can still be used.
    pub async fn hosts(&self) -> Result<Answer<pb::ListHostsResponse>, Error> {
        let core = self.authorize("list_hosts", Need::Admin)?;
        let now_ms = access::now_ms();
        core.read_fresh(|catalog| {
            let (mut list, mut installed) = (pb::ListHostsResponse::default(), tokens::installed(catalog));
            for row in rows::all::<HostRow>(catalog, HOST) {
                let services = installed.remove(&*tokens::host_token_name(&row)).unwrap_or_default();
                let mut host = row.host;
                host.installed = services.into_iter().collect();
                list.hosts.push(host);
            }
            let invitations = rows::all::<InvitationRow>(catalog, INVITATION);
            list.invitations =
                invitations.filter(|row| row.obstacle(now_ms).is_none()).map(|row| row.invitation).collect();
            list
        })
        .await
    }

    /// Revokes a host's tokens, and removes what it has registered with them and then its record. Fails while its node
    /// is a member. A host may remove itself.
    pub async fn remove_host(
        &self,
        name: &str,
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
        let Some((row, mod_rev)) =
            core.read_fresh(|catalog| rows::get::<HostRow>(catalog, &key)).await?.value
        else {
            return Ok(core.answer(response));
        };
        if core.consensus.members().iter().any(|member| member.id == row.host.node_id && member.name == name)
        {
            let id = row.host.node_id;
            return Err(refused(format!(
                "host {name} is node {id} of the cluster: remove that member first"
            )));
        }
        let (owner, caller) = (tokens::host_token_name(&row), Caller { repeats: true, ..caller });
        // The host's own token goes first, so that it cannot add others meanwhile.
        response.revoked = self.revoke_all(core, vec![owner.clone()], &caller).await?;
        let owned = |catalog: &Catalog| {
            tokens::owned_by(catalog, &owner).map(|token| token.name.to_string()).collect()
        };
        let owned: Vec<String> = core.read_fresh(owned).await?.value;
        response.revoked.extend(self.revoke_all(core, owned.clone(), &caller).await?);
        for command in core.read_fresh(|catalog| withdrawals(catalog, &owned)).await?.value {
            self.propose(core, command, caller.clone()).await?;
        }
        let delete = vec![RowWrite::delete(key).expecting(mod_rev)];
        match self
            .write_rows(core, "remove_host", Table::Hosts, delete, Caller { repeats: false, ..caller })
            .await
        {
            // Another call has removed it.
            Ok(_) | Err(Error::RowChanged { .. }) => response.found = true,
            Err(error) => return Err(error),
        }
        Ok(core.answer(response))
    }
}

impl Core {
    /// Fails unless this node can admit hosts.
    fn host_files(&self) -> Result<&HostFiles, Error> {
        self.host_files.get().ok_or_else(not_initialised)
    }

    /// Returns the REST URLs of the members.
    fn endpoints(&self) -> Vec<String> {
        self.consensus.members().into_iter().map(|member| member.rest).collect()
    }
}

/// Returns the commands that remove the instances and the participants of these tokens.
fn withdrawals(catalog: &Catalog, tokens: &[String]) -> Vec<Command> {
    let is_theirs = |identity: &str| tokens.iter().any(|token| token == identity);
    let instances = catalog.records().filter(|record| is_theirs(&record.changed.identity));
    let instances = instances
        .map(|record| Command::Deregister { id: record.spec.id.clone(), reg_rev: Some(record.reg_rev) });
    let participants = catalog.roster().iter().filter(|(_, participant)| is_theirs(&participant.owner));
    instances.chain(participants.map(|(id, _)| Command::Leave { id: id.clone() })).collect()
}

fn not_initialised() -> Error {
    let why = "this cluster was not set up by `registryctl init`, so it has no hosts or invitations: add its nodes, \
               balancers and tokens by hand";
    refused(why.to_owned())
}

fn refused(why: String) -> Error {
    consensus::Error::Refused { why }.into()
}

/// Returns the error for a file that this node cannot pass on. Another node may be able to.
fn unreadable(why: impl std::fmt::Display) -> Error {
    consensus::Error::NotReady { why: format!("it cannot read one of its TLS or token files: {why}") }.into()
}
