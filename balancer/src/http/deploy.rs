//! The state of a request whose route leads to a service that is being deployed, or that asks for an asset of one
//! with a version on standby. Other requests have none.
//!
//! [`Deploy`] has the rules. This module applies them to a pick and to a response, and `exchange::repeat` repeats what
//! the new version fails.

use std::sync::Arc;
use std::time::Duration;

use balancer_http1::{Name, Request, Response};
use http::Method;

use super::asset::Asset;
use super::headers::accepts_html;
use crate::attempts::{Observed, Role};
use crate::grpc::CallEnd;
use crate::net::deadline::Deadline;
use crate::picker::{self, GOLDEN_STEP, PickError, PickRequest, Settings, Strategy};
use crate::pool::{
    Deploy, DeployPhase, Endpoint, Entry, PIN_COOKIE_PREFIX, Pool, RequestTraits, Side, Split,
};
use crate::route::Route;
use crate::table::Table;

/// The lifetime of the cookie in seconds. Each page renews it, and the end of the deploy makes it meaningless.
const COOKIE_AGE: u32 = 600;

/// The least time after which an attempt is overdue. Without this, a release that hangs could pass a whole step before
/// its first response timeout.
pub const OVERDUE_MIN: Duration = Duration::from_secs(5);

/// Returns what the head `response` says, or `None` for a 5xx.
pub fn classify(response: &Response) -> Option<Observed> {
    match response.status.as_u16() {
        500.. => None,
        400..=499 => Some(Observed::Refused),
        300..=303 | 305..=399 => Some(Observed::Redirected),
        _ if CallEnd::of(response.fields.get_all(b"grpc-status").next()) != CallEnd::Ok => {
            Some(Observed::Refused)
        }
        _ => Some(Observed::Succeeded),
    }
}

/// Whether `request` can be sent twice without an effect. A tunnel or an authenticated connection outlives its request.
pub fn is_safe(request: &Request) -> bool {
    matches!(request.method, Method::GET | Method::HEAD)
        && !request.has_body()
        && !request.authenticates_connection
        && request.upgrade().is_none()
}

/// Returns the pools of the versions of `service`, if it has shares.
pub fn split<'t>(table: &'t Table, service: &str) -> Option<&'t Split> {
    table.services.get(service)?.splits().get(service).map(|split| &**split)
}

/// Returns the deploy of `service` and the pools of its versions.
pub fn running<'t>(table: &'t Table, service: &str) -> Option<(&'t Deploy, &'t Split)> {
    let split = split(table, service)?;
    Some((split.deploy.as_ref()?, split))
}

/// Whether `service` is being deployed, and its old version can take a request.
pub fn has_old_version(table: &Table, service: &str) -> bool {
    let old = running(table, service).and_then(|(deploy, split)| split.pool(&deploy.old));
    old.is_some_and(|old| old.rotation_len() > 0)
}

/// Whether `endpoint` is on standby, or belongs to a new version that must not get unsafe requests.
pub fn is_off_limits(pool: &Pool, endpoint: &Endpoint) -> bool {
    let Some(split) = pool.splits().get(&endpoint.service) else { return false };
    split.is_standby(endpoint)
        || split.deploy.as_ref().is_some_and(|deploy| {
            !matches!(deploy.phase, DeployPhase::Step(_))
                && deploy.is_new(endpoint)
                && split.healthy_pool(&deploy.old).is_some()
        })
}

/// One request's part in a deploy.
#[derive(Default)]
pub struct DeployState {
    /// What the rules know about the request.
    pub traits: RequestTraits,
    /// The path that the endpoint gets.
    path: String,
    /// Present if the other version answers after a 404.
    pub asset: Option<Asset>,
    /// The endpoint that sent that 404.
    pub missing_at: Option<Arc<Endpoint>>,
    /// The client's pinning cookies, as `NAME=VALUE`.
    cookies: Vec<Vec<u8>>,
    /// Set once the new version of this service has failed the request. Only the old version gets further attempts.
    pub repeats_at: Option<Arc<str>>,
    /// Expires when a response body or a TCP connection counts as silent.
    pub timer: Option<Deadline>,
}

impl DeployState {
    /// Returns the state for `request`, if `route`, which is in `table`, leads to a service that `latest` is deploying.
    pub fn of(table: &Table, latest: &Table, route: &Route, request: &Request) -> Option<Box<DeployState>> {
        let pools = || route.targets(0).map(|target| table.pool(target.selector, latest));
        if !pools().any(|pool| pool.has_deploy() || pool.has_standby()) {
            return None;
        }
        let fields = &request.fields;
        let destination = fields.get_all(b"sec-fetch-dest").next().unwrap_or_default();
        let asset = Asset::of(request, destination).filter(|_| is_safe(request));
        if asset.is_none() && !pools().any(|pool| pool.has_deploy()) {
            return None;
        }
        let mut path = route.rewrite.target(request.target()).unwrap_or_else(|| request.path().to_owned());
        path.truncate(path.find('?').unwrap_or(path.len()));
        let traits = RequestTraits {
            is_safe: is_safe(request),
            has_affinity: matches!(
                route.load_balancing.strategy,
                Strategy::StickySessions | Strategy::ConsistentHash
            ),
            // Some libraries accept HTML in their background requests, which browsers mark as `empty`.
            is_page: accepts_html(request) && destination != b"empty",
            is_page_code: matches!(destination, b"script" | b"style"),
        };
        let pairs =
            fields.all(Name::Cookie).flat_map(|line| line.split(|&b| b == b';')).map(<[u8]>::trim_ascii);
        let cookies =
            pairs.filter(|pair| pair.starts_with(PIN_COOKIE_PREFIX.as_bytes())).map(Vec::from).collect();
        Some(Box::new(DeployState { traits, path, asset, cookies, ..DeployState::default() }))
    }

    /// Returns the state for a GET that the balancer sends for its own purposes.
    pub fn of_subrequest() -> DeployState {
        DeployState {
            traits: RequestTraits { is_safe: true, ..RequestTraits::default() },
            ..DeployState::default()
        }
    }

    /// Whether the request is repeated on the old version if `endpoint` fails it.
    pub fn may_repeat(&self, table: &Table, endpoint: &Endpoint) -> bool {
        self.traits.is_safe
            && self.repeats_at.is_none()
            && self.missing_at.is_none()
            && running(table, &endpoint.service).is_some_and(|(deploy, _)| deploy.is_new(endpoint))
            && has_old_version(table, &endpoint.service)
    }

    /// Corrects `picked`, which the traffic shares have selected from `pool`. `turn_of` is as for
    /// [`picker::pick_with_splits`].
    pub fn steer<'a>(
        &self,
        settings: &Settings,
        pool: &'a Pool,
        request: &PickRequest<'_>,
        turn_of: &dyn Fn(&Pool) -> usize,
        picked: Result<&'a Entry, PickError>,
    ) -> Result<&'a Entry, PickError> {
        let pick =
            |pool: &'a Pool| picker::pick(settings, pool, &PickRequest { turn: turn_of(pool), ..*request });
        if let Some(split) = self.repeats_at.as_ref().and_then(|service| pool.splits().get(service))
            && let Some(deploy) = &split.deploy
        {
            return match picked {
                Ok(entry) if split.is_of(&deploy.old, &entry.endpoint) => picked,
                _ => pick(split.pool(&deploy.old).ok_or(PickError::NoEndpoint)?),
            };
        }
        let endpoint = &picked?.endpoint;
        let Some(split) = pool.splits().get(&endpoint.service) else { return picked };
        let Some(deploy) = &split.deploy else { return picked };
        let cookie = self.cookie(deploy, &endpoint.service);
        let draw = (request.turn as u64).wrapping_mul(GOLDEN_STEP);
        if let Some(version) = deploy.side_for(&self.traits, cookie, draw).map(|side| deploy.version(side)) {
            if split.is_of(version, endpoint) {
                return picked;
            }
            // If that version is unhealthy or full, the other one is better than an error.
            if let Some(Ok(entry)) = split.healthy_pool(version).map(pick) {
                return Ok(entry);
            }
        }
        // The shares allow the new version for a session, and for a retry that has tried every old endpoint.
        match split.pool(&deploy.old) {
            Some(old) if is_off_limits(pool, endpoint) => pick(old),
            _ => picked,
        }
    }

    /// Returns what an attempt at `endpoint` means to the judge.
    pub fn role(&self, table: &Table, endpoint: &Endpoint) -> Role {
        let Some((deploy, split)) = running(table, &endpoint.service) else { return Role::Plain };
        let is_health_check = self.path.starts_with("/grpc.health.v1.Health/")
            || (self.traits.is_safe && split.health_paths.contains(self.path.trim_matches('/')));
        if is_health_check || self.missing_at.is_some() {
            Role::Ignored
        } else if self.repeats_at.is_some() {
            Role::Plain
        } else if deploy.exempts(&self.traits, self.cookie(deploy, &endpoint.service))
            && !deploy.is_new(endpoint)
        {
            Role::Exempt
        } else {
            Role::Judged
        }
    }

    /// Returns the version of `service` that the client's cookie names.
    pub fn cookie(&self, deploy: &Deploy, service: &str) -> Option<Side> {
        [Side::Old, Side::New].into_iter().find(|side| {
            !self.cookies.is_empty() && self.cookies.contains(&deploy.cookie(service, *side).into_bytes())
        })
    }

    /// Returns the `Set-Cookie` value for a response from `endpoint`, if it gets one.
    pub fn set_cookie(&self, table: &Table, endpoint: &Endpoint, is_https: bool) -> Option<String> {
        let (deploy, _) =
            running(table, &endpoint.service).filter(|(deploy, _)| deploy.sets_cookie(&self.traits))?;
        let pair =
            deploy.cookie(&endpoint.service, if deploy.is_new(endpoint) { Side::New } else { Side::Old });
        let secure = if is_https { "; Secure" } else { "" };
        Some(format!("{pair}; Path=/; Max-Age={COOKIE_AGE}; HttpOnly; SameSite=Lax{secure}"))
    }
}
