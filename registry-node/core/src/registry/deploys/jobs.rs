//! The calls for scheduled jobs, on any node. A job is read here, and everything else goes to the leader.

use std::time::Duration;

use registry_catalog::{Role, ServiceName, tables::JOBS_LEVEL};
use registry_deploys::jobs::{Claim, Job, Reply};
use serde_json::json;

use crate::{
    access::Need,
    consensus,
    leader::{DeployCall, DeployResponse},
    registry::{Answer, Caller, Core, Error, Registry, refused, unexpected},
};

const FEATURE: &str = "scheduled jobs";

impl Registry {
    /// Returns a job with its recent runs, if `service` is one. The read is linearizable.
    pub async fn job(&self, service: &ServiceName) -> Result<Answer<Option<Job>>, Error> {
        let core = self.authorize("get_job", Need::Service(Role::Read, service))?;
        core.read_fresh(|catalog| Job::read(catalog, service)).await
    }

    /// Adds a run that starts as soon as no other is running.
    pub async fn request_run(
        &self,
        service: ServiceName,
        request_id: String,
        caller: Caller,
    ) -> Result<Answer<Reply>, Error> {
        let core = self.authorize("request_run", Need::Service(Role::Deploy, &service))?;
        self.require_level(JOBS_LEVEL, FEATURE).await?;
        let mut entry = self.audit(
            "request_run",
            || json!({ "service": service.as_str(), "by": caller.by, "why": caller.why }),
        );
        let result = core.ask_scheduler(DeployCall::RequestRun { service, request_id }).await;
        entry.set("run", result.as_ref().ok().and_then(|answer| Some(answer.value.run.as_ref()?.id)));
        entry.record(result)
    }

    /// Passes a supervisor's claim to the leader, and returns its run.
    pub async fn claim_run(&self, service: ServiceName, claim: Claim) -> Result<Answer<Reply>, Error> {
        let core = self.authorize("claim_run", Need::Service(Role::Register, &service))?;
        self.require_level(JOBS_LEVEL, FEATURE).await?;
        let owner = self.identity().name().to_string();
        core.ask_scheduler(DeployCall::ClaimRun { service, claim, owner }).await
    }
}

impl Core {
    async fn ask_scheduler(&self, call: DeployCall) -> Result<Answer<Reply>, Error> {
        let mut sent = false;
        match self.ask_engine(call, Duration::ZERO, &mut sent).await {
            Ok((revision, DeployResponse::Run(reply))) => Ok(self.answer_at(revision, *reply)),
            Ok((_, DeployResponse::Refused(why))) => Err(refused(why)),
            Ok(_) => Err(unexpected()),
            Err(Error::Consensus(
                cause @ (consensus::Error::NoLeader | consensus::Error::NotReady { .. }),
            )) if sent => {
                Err(consensus::Error::Unknown { why: format!("{cause}; the call is safe to repeat") }.into())
            }
            Err(error) => Err(error),
        }
    }
}
