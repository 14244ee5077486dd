//! The client's calls that deploy a version, and that follow deploys.

use std::sync::Arc;
use std::time::Duration;

use flux_records::supervision::Profile;
use proto::registry::v1 as wire;
use tokio::time::{Instant, sleep};

use super::Client;
use crate::{
    Answer, Code, Deploy, DeployChange, DeployOptions, DeployPhase, Error, Placement, ServiceDeploys,
    Supervision,
};

/// The interval at which a wait reads the deploy.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a wait tolerates a registry that is unavailable.
const OUTAGE_MAX: Duration = Duration::from_secs(120);
/// The interval at which a queued request is repeated, and how long it waits in all.
const QUEUE_INTERVAL: Duration = Duration::from_secs(2);
const QUEUE_MAX: Duration = Duration::from_hours(6);

/// Deploys of a version.
impl Client {
    /// Starts to deploy `version`, and returns at once. The registry completes the deploy by itself.
    ///
    /// If a deploy to that version is running, the result has that one. A refusal has [`Code::Precondition`], and says
    /// what to change.
    pub async fn deploy(
        &self,
        service: &str,
        version: &str,
        options: DeployOptions,
    ) -> Result<Answer<DeployChange>, Error> {
        let mut request = options.0;
        (request.service, request.version) = (service.to_owned(), version.to_owned());
        (request.by, request.why) = (self.dispatcher.name.clone(), self.why.to_string());
        request.request_id = format!("{:032x}", fastrand::u128(..));
        until_started(|waited_ms| {
            request.queued_ms = request.queued_ms.and(Some(waited_ms));
            self.dispatcher.call(request.clone())
        })
        .await
    }

    /// Starts to replace the copies of `service`, and returns at once. The restart is listed as a deploy. Of the options,
    /// `hold`, `checks`, `allow_status_change`, `start_timeout`, `queue` and `ignore_lost_balancers` apply.
    pub async fn restart(
        &self,
        service: &str,
        options: DeployOptions,
    ) -> Result<Answer<DeployChange>, Error> {
        let (mut request, options) = (wire::RestartServiceRequest::default(), options.0);
        (request.service, request.checks, request.no_checks) =
            (service.to_owned(), options.checks, options.no_checks);
        (request.allow_status_change, request.start_timeout_ms) =
            (options.allow_status_change, options.start_timeout_ms);
        (request.ignore_lost_balancers, request.hold_ms) = (options.ignore_lost_balancers, options.hold_ms);
        (request.by, request.why) = (self.dispatcher.name.clone(), self.why.to_string());
        request.request_id = format!("{:032x}", fastrand::u128(..));
        until_started(|waited_ms| {
            request.queued_ms = options.queued_ms.and(Some(waited_ms));
            self.dispatcher.call(request.clone())
        })
        .await
    }

    /// Lists the hosts that should run `service`, or any readable service, with the state of their copies.
    pub async fn placements(&self, service: Option<&str>) -> Result<Answer<Vec<Placement>>, Error> {
        let (mut request, mut all) = (wire::ListPlacementsRequest::default(), Vec::new());
        request.service = service.unwrap_or_default().to_owned();
        loop {
            let mut answer = self.dispatcher.call(request.clone()).await?;
            all.extend(answer.value.placements.drain(..).map(placement));
            if answer.value.next <= request.after {
                return Ok(answer.map(|_| all));
            }
            request.after = answer.value.next;
        }
    }

    /// Ends a placement, and returns whether it existed. A supervisor that still runs on `host` adds it again.
    pub async fn remove_placement(&self, service: &str, host: &str) -> Result<Answer<bool>, Error> {
        let mut request = wire::RemovePlacementRequest::default();
        (request.service, request.host) = (service.to_owned(), host.to_owned());
        (request.by, request.why) = (self.dispatcher.name.clone(), self.why.to_string());
        Ok(self.dispatcher.call(request).await?.map(|reply| reply.found))
    }

    /// Makes a deploy skip its remaining holds and any wait for a promotion. A `deploy_id` of 0 means the latest.
    pub async fn promote_deploy(&self, service: &str, deploy_id: u64) -> Result<Answer<DeployChange>, Error> {
        let mut request = wire::PromoteDeployRequest::default();
        (request.service, request.deploy_id) = (service.to_owned(), deploy_id);
        (request.by, request.why) = (self.dispatcher.name.clone(), self.why.to_string());
        Ok(self.dispatcher.call(request).await?.map(DeployChange::from))
    }

    /// Rolls back an undecided deploy, or starts a return to the version that a promoted one replaced, or to the earlier
    /// version `to`. A `deploy_id` of 0 means the latest. Undoing a deploy a second time changes nothing.
    pub async fn rollback(
        &self,
        service: &str,
        deploy_id: u64,
        to: Option<&str>,
    ) -> Result<Answer<DeployChange>, Error> {
        let mut request = wire::RollBackDeployRequest::default();
        (request.service, request.deploy_id) = (service.to_owned(), deploy_id);
        request.to = to.unwrap_or_default().to_owned();
        (request.by, request.why) = (self.dispatcher.name.clone(), self.why.to_string());
        Ok(self.dispatcher.call(request).await?.map(DeployChange::from))
    }

    /// Lists the versions and deploys of `service`, or of all services, up to 500 deploys. The read is linearizable.
    pub async fn deploys(&self, service: Option<&str>) -> Result<Answer<Vec<ServiceDeploys>>, Error> {
        self.list_deploys(service.unwrap_or_default(), 0).await
    }

    async fn list_deploys(&self, service: &str, limit: u32) -> Result<Answer<Vec<ServiceDeploys>>, Error> {
        let mut request = wire::ListDeploysRequest::default();
        (request.service, request.limit) = (service.to_owned(), limit);
        let answer = self.dispatcher.call(request).await?;
        Ok(answer.map(|reply| reply.services.into_iter().map(ServiceDeploys::from).collect()))
    }

    /// Waits until a deploy has ended or waits for a promotion, and passes each state before that to `progress`. It
    /// fails once the registry has been unavailable for two minutes.
    pub async fn wait_for_deploy(
        &self,
        service: &str,
        deploy_id: u64,
        mut progress: impl FnMut(&Deploy),
    ) -> Result<Deploy, Error> {
        let (mut answered, mut limit) = (Instant::now(), 1);
        loop {
            match self.list_deploys(service, limit).await {
                Ok(answer) => {
                    answered = Instant::now();
                    match answer.value.into_iter().flat_map(|it| it.deploys).find(|it| it.id == deploy_id) {
                        Some(deploy) if deploy.phase == DeployPhase::Done || deploy.awaits_promotion => {
                            return Ok(deploy);
                        }
                        Some(deploy) => progress(&deploy),
                        // Another deploy has followed it.
                        None if limit == 1 => limit = 0,
                        None => {
                            return Err(Error::new(
                                Code::NotFound,
                                format!("{service} has no deploy {deploy_id}"),
                            ));
                        }
                    }
                }
                Err(error) if error.is_retryable() && answered.elapsed() < OUTAGE_MAX => {}
                Err(error) => return Err(error),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Follows the deploys of `service`, for `registryctl run`. Users see it as `host`. It is not part of the stable API.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    #[doc(hidden)]
    pub fn supervise(&self, service: &str, host: &str, profile: Profile) -> Supervision {
        Supervision::begin(Arc::clone(&self.dispatcher), service, host, profile)
    }

    /// Like [`Client::supervise`], in the place of the supervisor `id`, which had a lower `generation`. The first has 0. It is
    /// not part of the stable API.
    #[doc(hidden)]
    pub fn supervise_as(
        &self,
        service: &str,
        host: &str,
        profile: Profile,
        id: &str,
        generation: u32,
    ) -> Supervision {
        Supervision::resume(Arc::clone(&self.dispatcher), service, host, profile, id.to_owned(), generation)
    }

    /// Keeps the lease of `record`, which has the `reg_rev` of an earlier registration. It is not part of the stable API.
    #[doc(hidden)]
    pub fn resume_registration(&self, record: crate::Instance) -> crate::Registration {
        crate::Registration::resume(Arc::clone(&self.dispatcher), record)
    }
}

/// Repeats a request while the registry queues it. `send` gets the milliseconds that have passed.
async fn until_started<F>(mut send: impl FnMut(u32) -> F) -> Result<Answer<DeployChange>, Error>
where
    F: Future<Output = Result<Answer<wire::DeployResponse>, Error>>,
{
    let (began, mut answered) = (Instant::now(), None::<Instant>);
    loop {
        match send(began.elapsed().as_millis() as u32).await {
            Ok(answer) if answer.value.queued_behind.is_empty() => return Ok(answer.map(DeployChange::from)),
            Ok(answer) if began.elapsed() >= QUEUE_MAX => {
                let why = format!("waited six hours for {}", answer.value.queued_behind);
                return Err(Error::new(Code::Precondition, why));
            }
            Ok(_) => answered = Some(Instant::now()),
            Err(error) if error.is_retryable() && answered.is_some_and(|at| at.elapsed() < OUTAGE_MAX) => {}
            Err(error) => return Err(error),
        }
        sleep(QUEUE_INTERVAL).await;
    }
}

fn placement(from: wire::Placement) -> Placement {
    let mut to = Placement::default();
    (to.service, to.host, to.installed, to.worker) = (from.service, from.host, from.installed, from.worker);
    (to.version, to.copies, to.ready, to.problem) = (from.version, from.copies, from.ready, from.problem);
    to.unreported = from.unreported;
    to.digests = from.digests.map(|it| flux_records::Digests {
        key: it.key,
        flags: it.flags,
        variables: it.variables,
    });
    (to.restarts, to.blocks_deploys) = (from.restarts, from.blocks_deploys);
    to.runs_command = from.runs_command;
    to.hung_copies = from.hung_copies;
    to.off = from.off;
    to
}
