//! Writes for instances that use Consul's or Eureka's API, on any node: registrations and the reports of TTL checks.

use std::sync::Arc;

use registry_catalog::{CheckKind, Health, InstanceId, Record, Role, ServiceName, Spec};
use tokio::time::Instant;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    access::{Need, REGISTER},
    consensus,
    health::{CheckCall, Probes, Report, has_deadlines},
    leader::{Call, Response},
    registry::{Answer, Caller, Consistency, Core, Error, Registry, unexpected},
    sim_context::scoped,
};

/// How often a report looks up its instance. The first look may be stale, and a later one is repeated only if the
/// instance registers again at that moment.
const REPORT_ATTEMPTS: usize = 4;

impl Registry {
    /// Enforces TTL checks and removal delays while this node leads, until `stop` is cancelled. Returns the handle for
    /// running HTTP and TCP checks. This handle must come from [`Registry::new`].
    pub fn start_checks(&self, tracker: &TaskTracker, stop: CancellationToken) -> Probes {
        let core = self.authorize("start", Need::Admin).expect("the handle is unrestricted");
        let probes = Probes::new(&core.checks);
        tracker.spawn(scoped(stop.run_until_cancelled_owned(core.checks.clone().run())));
        probes
    }

    /// Sets the health of a TTL check and restarts its TTL. Only a change of health is written to the log, together with
    /// the start of `output`. Fails with [`Error::NotFound`] if there is no such instance or check.
    pub async fn report_check(
        &self,
        id: InstanceId,
        check: &str,
        health: Health,
        output: &str,
        caller: Caller,
    ) -> Result<Answer<()>, Error> {
        let core = self.authorize("report_check", Need::OneOf(REGISTER, None))?;
        let cause = self.cause(caller.by, caller.why);
        for attempt in 0..REPORT_ATTEMPTS {
            let is_fresh = attempt > 0;
            if is_fresh {
                core.fresh(Consistency::Linearizable, 0).await?;
            }
            let record = core.watchable.read(|catalog| catalog.get(&id).cloned());
            let found = record.as_ref().and_then(|record| record.spec.check(check));
            match (&record, found.map(|check| &check.kind)) {
                // An incarnation never changes its service, so naming it keeps the report within the caller's grants.
                (Some(record), Some(CheckKind::Ttl { .. }))
                    if self.identity().allows(Role::Register, record.service()) =>
                {
                    let report = Report::new(record, check, health, output, cause.clone());
                    if let (revision, true) = core.call_check_keeper(CheckCall::Report(report)).await? {
                        return Ok(core.answer_at(revision, ()));
                    }
                }
                _ if !is_fresh => {}
                (Some(record), _) if !self.identity().allows(Role::Register, record.service()) => {
                    return Err(self.lacks("report_check", Need::OfRecord(REGISTER, Some(record.service()))));
                }
                (_, None) => return Err(Error::NotFound { id: id.to_string() }),
                (_, Some(_)) => {
                    let why = format!("{check} is not a TTL check: only those accept reports");
                    return Err(Error::Invalid { field: "check".into(), why });
                }
            }
        }
        let why = format!("instance {id} was registered again during each attempt: repeat the report");
        Err(consensus::Error::NotReady { why }.into())
    }

    /// Fails unless the caller may register the service `name`. It is for other names under which clients find an instance.
    pub fn require_register(&self, name: &str) -> Result<(), Error> {
        if self.identity().allows_all(Role::Register) {
            return Ok(());
        }
        self.require("register", Need::Service(Role::Register, &ServiceName::new(name)?))
    }

    /// Registers a spec that has [`Spec::foreign`]. The catalog ignores a registration that changes nothing, so the
    /// leader is also told to restart the instance's timers. If the record expires first, a conditional registration
    /// fails with [`Error::Precondition`].
    pub(in crate::registry) async fn register_foreign(
        &self,
        spec: Arc<Spec>,
        expected: Option<u64>,
        caller: Caller,
    ) -> Result<Answer<Arc<Record>>, Error> {
        let core = self.authorize("register", Need::OneOf(REGISTER, Some(&spec.service)))?;
        self.require_hosts(core, &spec).await?;
        let answer = self.propose_registration(spec.clone(), expected, caller.clone()).await?;
        if core.restart_timers(&answer.value).await.map_err(in_doubt)? {
            return Ok(answer);
        }
        if expected.is_some() {
            return Err(Error::Precondition { current: None });
        }
        // The stored record was about to expire. This attempt creates a new incarnation with new timers.
        self.propose_registration(spec, None, caller).await.map_err(in_doubt)
    }
}

impl Core {
    /// Restarts the lease, TTLs and removal delays of an incarnation. Returns `false` if it has ended.
    async fn restart_timers(&self, record: &Record) -> Result<bool, Error> {
        let (id, reg_rev) = (record.spec.id.clone(), record.reg_rev);
        if !record.spec.is_persistent() {
            let deadline = Instant::now() + self.limits.call_timeout;
            if self.keeper.renew(&[(id.clone(), Some(reg_rev))], deadline).await? != [true] {
                return Ok(false);
            }
        }
        Ok(!has_deadlines(&record.spec)
            || self.call_check_keeper(CheckCall::Restart { id, reg_rev }).await?.1)
    }

    /// Returns the leader's revision, and whether it found the incarnation and the check.
    async fn call_check_keeper(&self, call: CheckCall) -> Result<(u64, bool), Error> {
        let mut sent = false;
        match Box::pin(self.ask_leader(Call::Check(call), Instant::now(), &mut sent)).await {
            Ok((revision, Response::Checked { found })) => Ok((revision, found)),
            Ok(_) => Err(unexpected()),
            Err(error) => Err(if sent { in_doubt(error) } else { error }),
        }
    }
}

/// Converts an error that would claim to have had no effect, although an earlier step of the call may have had one.
fn in_doubt(error: Error) -> Error {
    match error {
        Error::Consensus(cause) if !matches!(cause, consensus::Error::Unknown { .. }) => {
            consensus::Error::Unknown { why: format!("{cause}; repeat the call") }.into()
        }
        other => other,
    }
}
