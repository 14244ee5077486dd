//! Asks the other version of a service for an asset that one version lacks.
//!
//! Assets often have a hash in their name, and a page may come from another version than the request for its script.

use std::sync::Arc;

use http::StatusCode;

use super::Exchange;
use crate::attempts::Observed;
use crate::clock;
use crate::http::deploy::{self, classify};
use crate::http::downstream::Downstream;
use crate::http::local_reply::LocalReply;
use crate::http::pick;
use crate::http::repetition::{self, Cause};
use crate::http::select::Selection;
use crate::pool::{Endpoint, Side};

impl<D: Downstream> Exchange<'_, D> {
    /// Starts an attempt at the other version after a 404 from `endpoint`, if there is one.
    pub(super) fn ask_other_version(&mut self, endpoint: &Arc<Endpoint>) -> Option<Selection> {
        let latest = self.context.worker.table.latest();
        let version = deploy::split(&latest.table, &endpoint.service)?.other_version(endpoint)?;
        if !repetition::ask(&self.context, endpoint, Cause::MissingAsset) {
            return None;
        }
        let requests_max = self.context.route().load_balancing.requests_max;
        let slot = pick::of_version(&self.context, &endpoint.service, version, requests_max)?;
        self.context.deploy.as_mut()?.missing_at = Some(endpoint.clone());
        Some(self.selector.repeat(
            &mut self.context,
            endpoint,
            Cause::MissingAsset,
            "responded with 404",
            Ok(slot),
        ))
    }

    /// Returns the reply that replaces the other version's response, unless the client gets that.
    pub(super) fn review_other_version(&self) -> Option<Selection> {
        let state = self.context.deploy.as_ref()?;
        let (asset, first) = (state.asset?, state.missing_at.as_ref()?);
        if classify(self.response) != Some(Observed::Succeeded) || !asset.may_be(self.response) {
            return (self.response.status != StatusCode::NOT_FOUND).then(not_found);
        }
        let (worker, latest) = (&self.context.worker, self.context.worker.table.latest());
        let (deploy, _) = deploy::running(&latest.table, &first.service).filter(|it| it.0.is_new(first))?;
        // The new version must have the assets of its own pages.
        if state.cookie(deploy, &first.service) == Some(Side::New) && first.try_sample(clock::now()) {
            worker.local_metrics.attempts.observe(first, |it| it.lost += 1);
        } else if asset.is_image {
            worker.local_metrics.attempts.observe(first, |it| it.missing_images += 1);
        }
        None
    }
}

/// Stands for the first version's 404. The other one may have the asset later, so no cache may keep it.
pub(super) fn not_found() -> Selection {
    let mut reply = LocalReply::plain(StatusCode::NOT_FOUND, "Not found");
    reply.headers.extend_from_slice(b"cache-control: no-store\r\n");
    Selection::LocalReply(reply)
}
