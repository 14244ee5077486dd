//! Creating and revoking invitations.

use proto::registry::v1 as pb;
use registry_catalog::{
    Catalog, GRANTS_MAX, Invalid, ROOT, Role, TokenHash,
    tables::{RowWrite, Table},
};

use super::{
    not_initialised, refused,
    rows::{
        self, BALANCER, CLUSTER, ClusterRow, HOST, HostRow, INTERNAL, INVITATION, InvitationRow, NODE, ROLES,
        SEALED, SERVICES, has,
    },
    tokens::{grants_for, hash, host_token_name},
    unreadable,
};
use crate::{
    access::{self, Need},
    registry::{Answer, Caller, Core, Error, Registry},
};

/// The number of digits of a secret's hash that form the invitation's id.
const ID_DIGITS: usize = 12;
/// The most hosts that one invitation admits.
const USES_MAX: u32 = 1_000;
/// The longest lifetime: one day.
const TTL_MS_MAX: u64 = 86_400_000;
/// The maximum size of an invitation's limits. They share a log entry with its encrypted settings.
const LIMITS_BYTES_MAX: usize = 2_048;
/// The maximum size of the encrypted settings.
const SEALED_BYTES_MAX: usize = 24 << 10;
/// The longest name of a host. The name of its token contains it.
pub(super) const HOST_NAME_BYTES_MAX: usize = 48;
/// How often a change is attempted while others change the same records.
const ATTEMPTS_MAX: usize = 16;

impl Registry {
    /// Stores an invitation, unless it exists.
    pub async fn create_invitation(
        &self,
        request: &pb::CreateInvitationRequest,
        caller: Caller,
    ) -> Result<Answer<pb::CreateInvitationResponse>, Error> {
        let core = self.authorize("create_invitation", Need::Admin)?;
        let certificate = core.host_files()?.certificate.clone();
        if !self.identity().has_token() {
            return Err(self.needs_token("create_invitation"));
        }
        let mut row = new_invitation(request, self.identity().name(), access::now_ms())?;
        row.creator_sha256 = self.token_hash().map(|hash| hash.to_hex());
        let token_ends_ms = self.identity().expires_at_ms().unwrap_or(u64::MAX);
        row.invitation.expires_at_ms = row.invitation.expires_at_ms.min(token_ends_ms);
        let chain = core
            .run_blocking(move || flux_tls::pem::certificates(&certificate))
            .await?
            .map_err(unreadable)?;
        let [_, .., ca] = &chain[..] else {
            return Err(unreadable("its certificate is not followed by the CA's"));
        };
        let decide = |catalog: &Catalog| {
            if let Some((known, _)) =
                rows::get::<InvitationRow>(catalog, &format!("{INVITATION}{}", row.invitation.id))
            {
                let taken = || refused("another invitation has the same id: make a new secret".into());
                return (known.sha256 == row.sha256)
                    .then_some((known.invitation, Vec::new()))
                    .ok_or_else(taken);
            }
            let (mut cluster, mod_rev) =
                rows::get::<ClusterRow>(catalog, CLUSTER).ok_or_else(not_initialised)?;
            let roles = &row.invitation.roles;
            if cluster.automatic_certificates
                && request.sealed.is_empty()
                && (roles.is_empty() || has(roles, BALANCER))
            {
                let why = "a new balancer needs the settings of the automatic certificates: run `registryctl invite` as \
                           root on a host with a balancer, or give --roles without balancer";
                return Err(refused(why.into()));
            }
            if !request.sealed.is_empty() {
                cluster.automatic_certificates = request.automatic_certificates;
            }
            let mut writes = invitation_writes(&row, &request.sealed);
            writes.push(rows::put(CLUSTER, &cluster, mod_rev));
            Ok((row.invitation.clone(), writes))
        };
        let response = pb::CreateInvitationResponse {
            invitation: Some(self.update_hosts(core, "create_invitation", &caller, decide).await?),
            endpoints: core.endpoints(),
            ca_sha256: TokenHash::of(ca).to_hex(),
            ..Default::default()
        };
        Ok(core.answer(response))
    }

    /// Revokes an invitation. Its record stays for a while, so that a host is told why it cannot join.
    pub async fn revoke_invitation(
        &self,
        id: &str,
        caller: Caller,
    ) -> Result<Answer<pb::RevokeInvitationResponse>, Error> {
        let core = self.authorize("revoke_invitation", Need::Admin)?;
        core.host_files()?;
        let response = pb::RevokeInvitationResponse {
            found: self.mark_revoked(core, id, &caller).await?,
            ..Default::default()
        };
        Ok(core.answer(response))
    }

    /// Returns whether the token that created an invitation is still valid. An invitation does not outlast it.
    pub(super) fn has_valid_creator(&self, catalog: &Catalog, row: &InvitationRow) -> bool {
        let name = row.invitation.created_by.as_str();
        let hash = match &row.creator_sha256 {
            Some(digits) => TokenHash::from_hex(digits).ok(),
            None if name == ROOT => return true,
            None => catalog.tokens().get(name).map(|token| token.hash),
        };
        hash.is_some_and(|hash| self.accepts(catalog, hash))
    }

    /// Revokes the invitations that the token `name` has created, or that its host knows. Those of release 0.1.2
    /// have no hash of their creator, so a join cannot check it.
    pub(in crate::registry) async fn revoke_invitations_of(
        &self,
        core: &Core,
        name: &str,
        caller: &Caller,
    ) -> Result<(), Error> {
        if core.host_files.get().is_none() {
            return Ok(());
        }
        let find =
            |catalog: &Catalog| rows::all::<HostRow>(catalog, HOST).find(|row| host_token_name(row) == name);
        let host = core.read_fresh(find).await?.value.map(|row| row.host);
        let is_due = |row: &InvitationRow| {
            row.invitation.created_by == name || host.as_ref().is_some_and(|host| row.is_known_to(host))
        };
        self.revoke_invitations(core, &is_due, caller).await.map(drop)
    }

    /// Revokes the invitations that are due and could still be used, and returns their ids.
    pub(super) async fn revoke_invitations(
        &self,
        core: &Core,
        is_due: &(dyn Fn(&InvitationRow) -> bool + Sync),
        caller: &Caller,
    ) -> Result<Vec<String>, Error> {
        let due = |catalog: &Catalog| {
            let all = rows::all::<InvitationRow>(catalog, INVITATION);
            let due = all.filter(|row| row.obstacle(access::now_ms()).is_none() && is_due(row));
            Vec::from_iter(due.map(|row| row.invitation.id))
        };
        let ids = core.read_fresh(due).await?.value;
        for id in &ids {
            Box::pin(self.mark_revoked(core, id, caller)).await?;
        }
        Ok(ids)
    }

    /// Returns whether the invitation exists.
    async fn mark_revoked(&self, core: &Core, id: &str, caller: &Caller) -> Result<bool, Error> {
        let key = format!("{INVITATION}{id}");
        let decide = |catalog: &Catalog| {
            let Some((row, mod_rev)) = rows::get::<InvitationRow>(catalog, &key) else {
                return Ok((false, Vec::new()));
            };
            let revoked = rows::put(key.as_str(), &InvitationRow { revoked: true, ..row }, mod_rev);
            Ok((true, vec![revoked, RowWrite::delete(format!("{SEALED}{id}"))]))
        };
        self.update_hosts(core, "revoke_invitation", caller, decide).await
    }

    /// Applies the writes that `decide` derives from the current catalog, and starts again if their records have changed.
    pub(super) async fn update_hosts<T: Send>(
        &self,
        core: &Core,
        operation: &'static str,
        caller: &Caller,
        decide: impl Fn(&Catalog) -> Result<(T, Vec<RowWrite>), Error> + Send + Sync,
    ) -> Result<T, Error> {
        for _ in 0..ATTEMPTS_MAX {
            let (value, writes) = core.read_fresh(&decide).await?.value?;
            if writes.is_empty() {
                return Ok(value);
            }
            match self.write_rows(core, operation, Table::Hosts, writes, caller.clone()).await {
                Err(Error::RowChanged { .. }) => {}
                written => return written.map(|_| value),
            }
        }
        Err(crate::consensus::Error::Overloaded { what: "concurrent changes of hosts".into() }.into())
    }
}

/// Returns the id of the invitation whose secret has this hash.
pub(super) fn id_of(sha256: &str) -> String {
    format!("{sha256:.ID_DIGITS$}")
}

/// Validates a request, and returns its record.
pub(super) fn new_invitation(
    request: &pb::CreateInvitationRequest,
    identity: &str,
    now_ms: u64,
) -> Result<InvitationRow, Invalid> {
    let pb::CreateInvitationRequest { roles, services, routes, uses, ttl_ms, sealed, .. } = request;
    let sha256 = hash("secret_sha256", &request.secret_sha256)?.to_hex();
    let limits = || services.iter().chain(routes);
    let checks = [
        (
            roles.iter().all(|role| ROLES.contains(&role.as_str()) || role == INTERNAL),
            "roles",
            "may have only node, balancer, services and internal",
        ),
        ((1..=USES_MAX).contains(uses), "uses", "must be 1 to 1000"),
        ((1..=TTL_MS_MAX).contains(ttl_ms), "ttl_ms", "must be 1 ms to one day"),
        (services.len() <= GRANTS_MAX, "services", "has more than 32 entries: use a prefix such as shop-*"),
        (
            routes.len() <= GRANTS_MAX,
            "routes",
            "has more than 32 entries: use a wildcard such as *.example.com",
        ),
        (
            limits().map(String::len).sum::<usize>() <= LIMITS_BYTES_MAX,
            "services",
            "and routes exceed 2,048 bytes",
        ),
        (
            limits().count() == 0 || roles.is_empty() || has(roles, SERVICES),
            "roles",
            "needs services, which the limits apply to",
        ),
        (
            limits().count() == 0 || !has(roles, NODE),
            "roles",
            "has node, which gets the root token, so services and routes would not limit it: remove the role or the limits",
        ),
        (
            request.made_on.as_ref().is_none_or(|name| name.len() <= HOST_NAME_BYTES_MAX),
            "made_on",
            "exceeds 48 bytes",
        ),
        (sealed.len() <= SEALED_BYTES_MAX, "sealed", "exceeds 24 KiB"),
    ];
    if let Some((_, field, why)) = checks.into_iter().find(|(holds, ..)| !holds) {
        return Err(Invalid::new(field, why));
    }
    grants_for(Role::Register, "services", services)?;
    grants_for(Role::Route, "routes", routes)?;
    let mut invitation = pb::Invitation {
        id: id_of(&sha256),
        roles: ROLES
            .into_iter()
            .chain([INTERNAL])
            .filter(|role| has(roles, role))
            .map(str::to_owned)
            .collect(),
        services: services.clone(),
        routes: routes.clone(),
        ..Default::default()
    };
    confine(&mut invitation);
    (invitation.uses, invitation.expires_at_ms) = (*uses, now_ms.saturating_add(*ttl_ms));
    identity.clone_into(&mut invitation.created_by);
    Ok(InvitationRow {
        invitation,
        sha256,
        revoked: false,
        creator_sha256: None,
        made_on: request.made_on.clone(),
    })
}

/// Gives an invitation that has limits and no roles only the role that they confine.
pub(super) fn confine(invitation: &mut pb::Invitation) {
    if invitation.roles.is_empty() && !(invitation.services.is_empty() && invitation.routes.is_empty()) {
        invitation.roles = vec![SERVICES.to_owned()];
    }
}

/// Returns the writes that add an invitation.
pub(super) fn invitation_writes(row: &InvitationRow, sealed: &[u8]) -> Vec<RowWrite> {
    let id = &row.invitation.id;
    let mut writes = vec![rows::put(format!("{INVITATION}{id}"), row, 0)];
    writes.extend((!sealed.is_empty()).then(|| RowWrite::put(format!("{SEALED}{id}"), sealed.to_vec())));
    writes
}
