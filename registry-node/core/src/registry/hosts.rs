//! The hosts of a cluster that `registryctl init` has set up: listing them.
//!
//! | Module | Job |
//! |---|---|
//! | `rows` | The records in the table `hosts` |
//! | `tokens` | The tokens of a host, its balancer and its services |
//! | `invitations`, `admission` | Creating invitations, and using them |
//! | `narrowing` | The roles and limits of a host that restores a backup |
//! | `nodes` | Which hosts count as nodes, and which are lost |
//! | `backups` | The key and the results of the hosts' backups |
//! | `drains` | The instances and the leadership of drained hosts |
//! | `states` | Which servers a host should run, and whether it does |
//! | `removal` | Removing a host |
//! | `keeper` | The leader's task that adds and promotes the nodes of new hosts |
//!
//! Callers make all secrets, so every call can be repeated. A call that changes both the table and the tokens orders its
//! steps so that a repetition completes it.

mod admission;
mod backups;
mod drains;
mod invitations;
mod keeper;
mod narrowing;
mod nodes;
mod removal;
mod rows;
mod states;
#[cfg(test)]
mod tests;
mod tokens;

use std::path::PathBuf;

use proto::registry::v1 as pb;
use registry_catalog::{Catalog, Role};

use self::rows::{HOST, HostRow, INVITATION, InvitationRow};
use super::{Answer, Core, Error, Registry};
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
            for row in states::listed(catalog) {
                let services = installed.remove(&*tokens::host_token_name(&row)).unwrap_or_default();
                let mut host = row.host;
                host.installed = services.into_iter().collect();
                // Release 0.1.2 recorded it only in the invitation.
                let used =
                    || rows::get::<InvitationRow>(catalog, &format!("{INVITATION}{}", host.invitation));
                host.invited_by = row.invited_by.or_else(|| Some(used()?.0.invitation.created_by));
                list.hosts.push(host);
            }
            let invitations = rows::all::<InvitationRow>(catalog, INVITATION);
            list.invitations = invitations
                .filter(|row| row.obstacle(now_ms).is_none() && self.has_valid_creator(catalog, row))
                .map(|row| row.invitation)
                .collect();
            list
        })
        .await
    }

    /// Returns the state of each host, in name order.
    pub async fn host_states(&self) -> Result<Vec<pb::HostStatus>, Error> {
        self.authorize_brief_list().await?.host_states().await
    }

    async fn authorize_brief_list(&self) -> Result<&Core, Error> {
        let core = self.authorize("list_hosts", Need::Authenticated)?;
        if !self.identity().allows_all(Role::Read) && self.calling_host(core).await.is_err() {
            self.require("list_hosts", Need::OneOf(&[Role::Read], None))?;
        }
        Ok(core)
    }

    /// Lists where the hosts are and what they run.
    pub async fn brief_hosts(&self) -> Result<Answer<pb::ListHostsResponse>, Error> {
        let core = self.authorize_brief_list().await?;
        core.read_fresh(|catalog| {
            let (mut list, mut installed) = (pb::ListHostsResponse::default(), tokens::installed(catalog));
            for row in states::listed(catalog) {
                let mut host = pb::Host::default();
                host.installed.extend(installed.remove(&*tokens::host_token_name(&row)).unwrap_or_default());
                let pb::Host { name, address, roles, services, .. } = row.host;
                (host.name, host.address, host.roles, host.services) = (name, address, roles, services);
                list.hosts.push(host);
            }
            list
        })
        .await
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

/// Returns whether there is a host `name` that runs a balancer, which has the same name.
pub(super) fn has_balancer(catalog: &Catalog, name: &str) -> bool {
    let row = rows::get::<HostRow>(catalog, &format!("{HOST}{name}"));
    row.is_some_and(|(row, _)| {
        row.host.roles.iter().any(|role| role == rows::BALANCER || role == rows::INTERNAL)
    })
}
