//! The leader's side of scheduled jobs: commits the changes that its [`Scheduler`] chooses.

use futures_util::future::join_all;
use registry_catalog::{Catalog, Outcome, Refusal, ServiceName, tables::Table};
use registry_deploys::jobs::{Change, Claim, Decision, Now, Scheduler};
use serde_json::json;
use tokio::time::Instant;
use tracing::{info, warn};

use super::{Inner, message::DeployResponse};
use crate::{access, cause::registry_cause, consensus::Error};

/// The most decisions for one call. It makes up to three changes, and others may overtake them.
const DECISIONS_MAX: usize = 8;

fn now() -> Now {
    Now { instant: Instant::now().into_std(), ms: access::now_ms() }
}

impl Inner {
    pub(super) async fn claim_run(
        &self,
        term: u64,
        service: &ServiceName,
        claim: &Claim,
        owner: &str,
    ) -> Result<DeployResponse, Error> {
        self.decide(term, Some(owner), |scheduler, catalog| scheduler.claim(catalog, service, claim, now()))
            .await
    }

    /// The node that has received the request writes its audit line.
    pub(super) async fn request_run(
        &self,
        term: u64,
        service: &ServiceName,
        request_id: &str,
    ) -> Result<DeployResponse, Error> {
        self.decide(term, None, |scheduler, catalog| scheduler.request(catalog, service, request_id, now()))
            .await
    }

    /// Records the runs that are lost. After a failure, the next search proposes them again.
    pub(super) async fn sweep_jobs(&self) {
        let Some(term) = self.consensus.confirmed_term() else { return };
        let changes =
            self.look(term, |term, catalog| term.scheduler.sweep(catalog, now())).unwrap_or_default();
        let commits = changes.into_iter().map(|change| self.change_job(change, Some("registry")));
        for error in join_all(commits).await.into_iter().filter_map(Result::err) {
            warn!(%error, "failed to change a job, will retry");
        }
    }

    async fn decide(
        &self,
        term: u64,
        identity: Option<&str>,
        decide: impl Fn(&mut Scheduler, &Catalog) -> Decision,
    ) -> Result<DeployResponse, Error> {
        // A deposed leader must not renew a claim that its successor is about to end.
        self.confirm(term).await?;
        for _ in 0..DECISIONS_MAX {
            match self.look(term, |term, catalog| decide(&mut term.scheduler, catalog))? {
                Decision::Reply(reply) => return Ok(DeployResponse::Run(Box::new(reply))),
                Decision::Refuse(why) => return Ok(DeployResponse::Refused(why)),
                Decision::Change(change) => {
                    if self.change_job(change, identity).await? == Outcome::Refused(Refusal::Full) {
                        let why = "the registry's jobs have reached their size limit: uninstall unused ones";
                        return Ok(DeployResponse::Refused(why.to_owned()));
                    }
                }
            }
        }
        Err(Error::Overloaded { what: "changes to a job".to_owned() })
    }

    /// Proposes a change. With an `identity`, it also writes the audit line.
    async fn change_job(&self, change: Change, identity: Option<&str>) -> Result<Outcome, Error> {
        let Change { operation, write, run } = change;
        let service = write.key.clone();
        let outcome =
            self.write(Table::Jobs, vec![write], registry_cause("a job has advanced").now()).await?;
        if let Outcome::RowsWritten(_) = outcome {
            let (id, state, host) =
                (run.as_ref().map(|run| run.id), run.as_ref().map(|run| run.state), run.map(|run| run.host));
            info!(service = &*service, operation, run = id, ?state, host, "changed a job");
            if let Some((audit, identity)) = self.audit.get().zip(identity) {
                let line = || {
                    json!({
                        "operation": operation, "identity": identity, "service": &*service, "run": id, "state": state,
                        "host": host,
                    })
                };
                audit.change(line).finish_as("ok");
            }
        }
        Ok(outcome)
    }
}
