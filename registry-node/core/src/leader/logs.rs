//! Holds the calls of those who read programs' output, and of the supervisors that have it.

use std::time::Duration;

use registry_catalog::ServiceName;
use tokio::time::{Instant, timeout, timeout_at};

use super::{
    HOLD_MAX, Inner,
    message::{LogCall, Response},
};
use crate::consensus::Error;

/// How long a reader waits for a supervisor's page. It allows for a slow link, and is below the 5 s after which
/// clients of earlier releases give up.
pub(crate) const PAGE_WAIT: Duration = Duration::from_millis(4_500);

impl Inner {
    pub(super) async fn serve_logs(
        &self,
        term: u64,
        service: &ServiceName,
        call: &LogCall,
    ) -> Result<Response, Error> {
        match call {
            LogCall::List => self.read(|term, _, _| Response::LogSources(term.relay.sources(service))).await,
            LogCall::Read { source, position } => {
                let page = self.look(term, |term, _| term.relay.ask(service, source, *position))??;
                Ok(Response::LogPage(timeout(PAGE_WAIT, page).await.ok().and_then(Result::ok)))
            }
            LogCall::Serve { source, answer, hold } => {
                let answer = answer.clone();
                let (woken, supervisors) = self.look(term, |term, _| {
                    (term.relay.hear(service, source, answer, Instant::now()), term.engine.supervisor_count())
                })?;
                let until = self.end_of_hold(supervisors, Instant::now(), HOLD_MAX.min(*hold));
                let _ = timeout_at(until, woken?).await; // the end of the term also wakes it
                self.look(term, |term, _| Response::LogQuery(term.relay.query(service, &source.id)))
            }
        }
    }
}
