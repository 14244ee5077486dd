//! The calls for the output of programs, on any node. They meet at the leader, and nothing is stored.

use std::time::Duration;

use registry_catalog::{Role, ServiceName};
use tokio::time::Instant;

use crate::{
    access::Need,
    leader::{Call, HOLD_MAX, LogCall, LogQuery, LogSource, PAGE_WAIT, Response},
    registry::{Answer, Core, Error, Registry, unexpected},
};

impl Registry {
    /// Lists the supervisors of `service` that offer their output.
    pub async fn log_sources(&self, service: ServiceName) -> Result<Answer<Vec<LogSource>>, Error> {
        let core = self.authorize("list_log_sources", Need::Service(Role::Logs, &service))?;
        match self.ask_relay(core, service, LogCall::List, Duration::ZERO).await? {
            (revision, Response::LogSources(sources)) => Ok(core.answer_at(revision, sources)),
            _ => Err(unexpected()),
        }
    }

    /// Fetches an encoded page from a supervisor. Returns `None` if that does not respond.
    pub async fn read_logs(
        &self,
        service: ServiceName,
        source: String,
        position: u64,
    ) -> Result<Answer<Option<Vec<u8>>>, Error> {
        let core = self.authorize("read_logs", Need::Service(Role::Logs, &service))?;
        match self.ask_relay(core, service, LogCall::Read { source, position }, PAGE_WAIT).await? {
            (revision, Response::LogPage(page)) => Ok(core.answer_at(revision, page)),
            _ => Err(unexpected()),
        }
    }

    /// Delivers a supervisor's `answer`, which is a query's id and its encoded page, and waits for the next query.
    pub async fn serve_logs(
        &self,
        service: ServiceName,
        source: LogSource,
        answer: Option<(u64, Vec<u8>)>,
        wait: Duration,
    ) -> Result<Answer<Option<LogQuery>>, Error> {
        let core = self.authorize("serve_logs", Need::Service(Role::Register, &service))?;
        let hold = wait.min(HOLD_MAX);
        match self.ask_relay(core, service, LogCall::Serve { source, answer, hold }, hold).await? {
            (revision, Response::LogQuery(query)) => Ok(core.answer_at(revision, query)),
            _ => Err(unexpected()),
        }
    }

    async fn ask_relay(
        &self,
        core: &Core,
        service: ServiceName,
        call: LogCall,
        hold: Duration,
    ) -> Result<(u64, Response), Error> {
        let _permit = core.deploys.log_polls.try_acquire().map_err(|_| core.too_many_watchers())?;
        let (call, mut sent) = (Call::Logs(service, Box::new(call)), false);
        self.while_valid(Box::pin(core.ask_leader(call, Instant::now() + hold, &mut sent))).await
    }
}
