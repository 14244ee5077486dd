//! Admits a host that has an invitation, and the first host, which is in the seed.

use std::{fs, net::IpAddr, path::Path};

use flux_input::command;
use proto::registry::v1 as pb;
use registry_catalog::{
    Catalog, Invalid, ROOT, TokenHash,
    tables::{RowWrite, Table},
};
use tracing::info;

use super::{
    HostFiles,
    invitations::{HOST_NAME_BYTES_MAX, confine, id_of, invitation_writes, new_invitation},
    narrowing::narrow,
    nodes::Nodes,
    not_initialised, refused,
    rows::{
        self, BALANCER, CLUSTER, ClusterRow, HOST, HostRow, INVITATION, InvitationRow, NODE, ROLES, SEALED,
        has,
    },
    tokens::{hash, is_name, service_token},
    unreadable,
};
use crate::{
    access,
    registry::{Answer, Caller, Error, Gate},
};

/// The number of nodes from which a host takes that role only if its invitation names it.
const NODES_BY_DEFAULT: usize = 3;
/// The shortest secret of a host's token.
const SECRET_BYTES_MIN: usize = 32;
/// How far a host's clock may be from the node's. Certificates and expiry dates depend on it.
const CLOCK_SKEW_MS_MAX: u64 = 300_000;

/// The decision to admit a host.
pub(super) struct Admission {
    pub row: HostRow,
    /// Empty if the host has joined before.
    pub writes: Vec<RowWrite>,
    /// The lost hosts with its name or address, which must be removed before the writes.
    pub replaced: Vec<HostRow>,
}

impl Gate {
    /// Adds the host of `request`, which came from `address`, and returns the files of its roles.
    pub async fn join_host(
        &self,
        request: &pb::JoinHostRequest,
        address: Option<IpAddr>,
    ) -> Result<Answer<pb::JoinHostResponse>, Error> {
        let (registry, core) = self.internal(address);
        let files = core.host_files()?.clone();
        let (new, balancer) = new_host(request)?;
        let sha256 = TokenHash::of(&request.secret).to_hex();
        let is_invited = |catalog: &Catalog| {
            let (row, _) = invitation(catalog, &sha256, &new, access::now_ms())?;
            let pb::Invitation { id, created_by, .. } = &row.invitation;
            if registry.has_valid_creator(catalog, &row) {
                return Ok(());
            }
            Err(refused(format!(
                "invitation {id} has been revoked, because the token that created it ({created_by}) is no longer \
                 valid: create another with `registryctl invite`"
            )))
        };
        core.read_fresh(&is_invited).await?.value.inspect_err(|_| registry.deny_invitation())?;
        check_clock(request.now_ms, access::now_ms())?;
        // Before the invitation is used, in case a file is missing.
        let [ca_pem, ca_key_pem, root_token] = core.run_blocking(move || read(&files)).await??;

        let (nodes, mut response) = (Nodes::of(core), pb::JoinHostResponse::default());
        let caller = Caller { by: format!("host {}", request.name), ..Caller::default() };
        let plan = |catalog: &Catalog| {
            is_invited(catalog)?;
            admit(catalog, &nodes, &sha256, new.clone(), request.former.as_ref(), access::now_ms())
        };
        if !request.check_only {
            let replaced = core.watchable.read(plan)?.replaced;
            for old in replaced {
                let is_due = |other: &InvitationRow| other.is_known_to(&old.host) && other.sha256 != sha256;
                registry.revoke_invitations(core, &is_due, &caller).await?;
                Box::pin(registry.retire_host(core, &old, &caller)).await?;
                response.replaced.push(old.host);
            }
        }
        let decide = |catalog: &Catalog| {
            let Admission { row, writes, .. } = plan(catalog)?;
            let sealed = catalog.table(Table::Hosts).get(&format!("{SEALED}{}", row.host.invitation));
            let sealed = sealed.map(|sealed| sealed.value.to_vec()).unwrap_or_default();
            Ok(((row, sealed), if request.check_only { Vec::new() } else { writes }))
        };
        let (row, sealed) = registry.update_hosts(core, "join_host", &caller, decide).await?;
        if !request.check_only {
            registry.add_host_tokens(core, &row, balancer, &caller).await?;
            info!(
                host = row.host.name,
                address = row.host.address,
                roles = row.host.roles.join(","),
                "admitted a host"
            );
            (response.endpoints, response.ca_pem) = (core.endpoints(), ca_pem);
            response.peer = self.status().node.peer;
            if has(&row.host.roles, NODE) {
                (response.ca_key_pem, response.root_token) = (ca_key_pem, root_token);
            }
            if has(&row.host.roles, BALANCER) {
                response.sealed = sealed;
            }
        }
        let cluster = core.watchable.read(|catalog| rows::get::<ClusterRow>(catalog, CLUSTER));
        response.automatic_certificates = cluster.is_some_and(|(cluster, _)| cluster.automatic_certificates);
        response.host = Some(row.host);
        response.is_narrowed = request.former.is_some();
        Ok(core.answer(response))
    }

    /// Stores the first host, its tokens and its invitation, unless the cluster has done so before.
    pub async fn seed_hosts(&self, seed: &pb::HostSeed) -> Result<(), Error> {
        let (registry, core) = self.internal(None);
        let is_seeded = |catalog: &Catalog| catalog.table(Table::Hosts).get(CLUSTER).is_some();
        // A cluster that has grown may have no leader yet.
        if core.consensus.members().len() > 1 || core.read_fresh(is_seeded).await?.value {
            return Ok(());
        }
        let request = seed.host.as_ref().ok_or_else(|| Invalid::new("host", "is missing"))?;
        let ((mut row, balancer), at_ms) = (new_host(request)?, request.now_ms);
        row.host.roles = ROLES.map(str::to_owned).into();
        (row.host.node_id, row.host.joined_at_ms) = (self.status().node.id, at_ms);
        row.cluster_id = core.header().cluster_id.to_string();
        let caller = Caller { by: "seed file".into(), ..Caller::default() };
        registry.add_host_tokens(core, &row, balancer, &caller).await?;
        for service in &seed.services {
            registry.add_owned(core, service_token(&row, service, None, at_ms)?, &caller).await?;
        }
        let mut cluster =
            ClusterRow { joins: 1, last_node_id: row.host.node_id, automatic_certificates: false };
        let mut writes = vec![rows::put(format!("{HOST}{}", row.host.name), &row, 0)];
        if let Some(request) = &seed.invitation {
            let first = InvitationRow {
                creator_sha256: registry.token_hash().map(|hash| hash.to_hex()),
                made_on: Some(row.host.name.clone()),
                ..new_invitation(request, ROOT, at_ms)?
            };
            writes.extend(invitation_writes(&first, &request.sealed));
            cluster.automatic_certificates = request.automatic_certificates;
        }
        if !seed.backup_public_key.is_empty() {
            writes.push(rows::put(rows::BACKUP_KEY, &seed.backup_public_key, 0));
        }
        writes.push(rows::put(CLUSTER, &cluster, 0));
        registry.write_rows(core, "seed_hosts", Table::Hosts, writes, caller).await?;
        info!(host = row.host.name, "stored the seed file");
        Ok(())
    }
}

/// Validates a request. Returns its host without roles, and the hash of its balancer's token.
pub(super) fn new_host(request: &pb::JoinHostRequest) -> Result<(HostRow, TokenHash), Error> {
    if !is_name(&request.name) || request.name.len() > HOST_NAME_BYTES_MAX {
        let why =
            "is not valid; use up to 48 letters, digits, '.', '_' and '-', and start with a letter or digit";
        return Err(Invalid::new("name", why).into());
    }
    let address = request.address.parse::<IpAddr>().ok().map(|address| address.to_canonical());
    let Some(address) = address.filter(|address| !address.is_unspecified() && !address.is_multicast()) else {
        return Err(Invalid::new("address", "must be the host's own IP address").into());
    };
    if request.host_token.len() < SECRET_BYTES_MIN {
        return Err(Invalid::new("host_token", "must have at least 32 characters").into());
    }
    let mut host = pb::Host::default();
    (host.name, host.address) = (request.name.clone(), address.to_string());
    let row =
        HostRow { host, token_sha256: TokenHash::of(&request.host_token).to_hex(), ..HostRow::default() };
    Ok((row, hash("balancer_token_sha256", &request.balancer_token_sha256)?))
}

/// Returns the invitation whose secret has the hash `sha256`, and its `mod_rev`, if `new` may use it or has done so.
fn invitation(
    catalog: &Catalog,
    sha256: &str,
    new: &HostRow,
    now_ms: u64,
) -> Result<(InvitationRow, u64), Error> {
    let id = id_of(sha256);
    let found = rows::get::<InvitationRow>(catalog, &format!("{INVITATION}{id}"))
        .filter(|(row, _)| row.sha256 == sha256);
    let Some((row, mod_rev)) = found else {
        let why = "this cluster does not know the invitation, which may have expired: create another with `registryctl invite`";
        return Err(refused(why.into()));
    };
    let has_used_it = rows::get::<HostRow>(catalog, &format!("{HOST}{}", new.host.name))
        .is_some_and(|(own, _)| own.token_sha256 == new.token_sha256 && own.host.invitation == id);
    match row.obstacle(now_ms) {
        Some(why) if row.revoked || !has_used_it => {
            Err(refused(format!("invitation {id} {why}: create another with `registryctl invite`")))
        }
        _ => Ok((row, mod_rev)),
    }
}

/// Decides the roles and the node id of `new`, which gets no more than the `former` host whose backup it restores.
pub(super) fn admit(
    catalog: &Catalog,
    nodes: &Nodes,
    sha256: &str,
    mut new: HostRow,
    former: Option<&pb::Host>,
    now_ms: u64,
) -> Result<Admission, Error> {
    let (mut used, used_rev) = invitation(catalog, sha256, &new, now_ms)?;
    let (mut cluster, cluster_rev) = rows::get::<ClusterRow>(catalog, CLUSTER).ok_or_else(not_initialised)?;
    let hosts: Vec<HostRow> = rows::all(catalog, HOST).collect();
    let pb::Host { name, address, .. } = &new.host;
    let is_rival = |row: &&HostRow| row.host.name.eq_ignore_ascii_case(name) || row.host.address == *address;
    // Release 0.1.2 stored limits with the default roles.
    confine(&mut used.invitation);
    let has_full_control = used.invitation.roles.is_empty() || has(&used.invitation.roles, NODE);
    let mut replaced = Vec::new();
    for old in hosts.iter().filter(is_rival) {
        let pb::Host { name: old_name, address: old_address, invitation, .. } = &old.host;
        if (&old.token_sha256, old_name, old_address, invitation)
            == (&new.token_sha256, name, address, &used.invitation.id)
            // A removed node must not fetch the secrets again, which may have been rotated.
            && (old.host.node_id == 0 || catalog.retired_node(old.host.node_id).is_none())
        {
            return Ok(Admission { row: old.clone(), writes: Vec::new(), replaced: Vec::new() });
        }
        if nodes.is_replaceable(catalog, old, has_full_control) {
            replaced.push(old.clone());
            continue;
        }
        return Err(refused(format!(
            "the cluster already has the host {old_name} at {old_address}: give another --name and --address, or first run \
             `{remove}` on another host",
            remove = command!("registryctl hosts remove {}", old_name),
        )));
    }
    let token = TokenHash::from_hex(&new.token_sha256)?;
    if catalog.tokens().is_revoked(&token) || catalog.tokens().find(&token).is_some() {
        return Err(refused(
            "this host has used the invitation before: create another with `registryctl invite`".into(),
        ));
    }
    let is_loopback = |address: &str| address.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    if is_loopback(address) && !hosts.iter().all(|row| is_loopback(&row.host.address)) {
        return Err(refused(format!(
            "the other hosts cannot reach {address}: give this host's own address in --address"
        )));
    }

    let ids = hosts.iter().map(|row| row.host.node_id).chain(nodes.members.keys().copied());
    let needs_node = nodes.count(catalog, &hosts, now_ms) < NODES_BY_DEFAULT;
    (new.cluster_id, new.invited_by) = (nodes.cluster_id.clone(), Some(used.invitation.created_by.clone()));
    let (host, invitation) = (&mut new.host, &mut used.invitation);
    host.roles.clone_from(&invitation.roles);
    if host.roles.is_empty() {
        let roles = ROLES.into_iter().filter(|role| *role != NODE || needs_node);
        host.roles = roles.map(str::to_owned).collect();
    }
    host.services.clone_from(&invitation.services);
    host.routes.clone_from(&invitation.routes);
    if let Some(former) = former {
        narrow(host, former)?;
    }
    if has(&host.roles, NODE) {
        host.node_id = ids.fold(cluster.last_node_id, u64::max).saturating_add(1);
        while catalog.retired_node(host.node_id).is_some() && host.node_id < u64::MAX {
            host.node_id += 1;
        }
        cluster.last_node_id = host.node_id;
    }
    (host.invitation, host.joined_at_ms) = (invitation.id.clone(), now_ms);
    invitation.used += 1;
    cluster.joins += 1;
    let writes = vec![
        rows::put(format!("{HOST}{}", new.host.name), &new, 0),
        rows::put(format!("{INVITATION}{}", used.invitation.id), &used, used_rev),
        rows::put(CLUSTER, &cluster, cluster_rev),
    ];
    Ok(Admission { row: new, writes, replaced })
}

pub(super) fn check_clock(host_ms: u64, node_ms: u64) -> Result<(), Error> {
    let (skew_ms, direction) =
        (host_ms.abs_diff(node_ms), if host_ms > node_ms { "ahead of" } else { "behind" });
    if skew_ms <= CLOCK_SKEW_MS_MAX {
        return Ok(());
    }
    Err(refused(format!(
        "this host's clock is {} s {direction} the node's: set both clocks, and try again",
        skew_ms / 1_000
    )))
}

fn read(files: &HostFiles) -> Result<[String; 3], Error> {
    let text = |path: &Path| {
        fs::read_to_string(path).map_err(|error| unreadable(format!("{}: {error}", path.display())))
    };
    Ok([text(&files.ca)?, text(&files.ca_key)?, text(&files.root_token)?])
}
