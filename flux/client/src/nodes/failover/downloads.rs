//! Fetches the responses that are not messages: a backup's stream, and the body of a GET.

use proto::registry::v1 as wire;
use tokio::time::{Instant, timeout};

use super::Dispatcher;
use super::attempt_log::AttemptLog;
use crate::nodes::credentials::Bearer;
use crate::nodes::transport::{ByteStream, Failure};
use crate::{Code, Error};

impl Dispatcher {
    /// Opens a backup stream on the first node that responds within the client's timeout.
    pub(crate) async fn backup(&self) -> Result<ByteStream, Error> {
        // A call finds a node that responds, and waits for the connection to a slow one.
        let began = Instant::now();
        if let Err(error) = self.call(wire::MembersRequest {}).await
            && error.is_retryable()
        {
            return Err(error);
        }
        let (order, limit) = (self.nodes().order(Instant::now()), self.lengthen(self.limit));
        // Each node is tried once, and a single node gets the whole timeout. A third of the timeout is enough to detect
        // that only REST works.
        let (deadline, part) = (began + limit, limit / order.len().min(3) as u32);
        let mut attempts = AttemptLog::new(true);
        for node in order {
            let attempt_timeout = part.min(deadline.saturating_duration_since(Instant::now()));
            if attempt_timeout.is_zero() {
                break;
            }
            let open = async {
                let transport = self.transport_for(&node).await?;
                let bearer = self.visiting(&node, &self.credentials().bearer());
                match self.connections.backup(&node, transport, &bearer).await {
                    Err(failure) if failure.error.is_denial() => {
                        self.credentials().check_token_file().await;
                        let replacement = self.credentials().after_denial(&bearer, failure.error);
                        let bearer = self.visiting(&node, &replacement.map_err(Failure::response)?);
                        Box::pin(self.connections.backup(&node, transport, &bearer)).await
                    }
                    result => result,
                }
            };
            match timeout(attempt_timeout, open).await {
                Ok(Ok(chunks)) => return Ok(chunks),
                Ok(Err(failure)) if failure.error.is_denial() => return Err(failure.error),
                Ok(Err(failure)) => attempts.record_failure(node, failure),
                Err(_) => attempts.record(
                    node,
                    Error::new(Code::Timeout, format!("no response within {attempt_timeout:?}")),
                ),
            }
        }
        Err(attempts.give_up(limit))
    }

    /// Returns the body of a GET of `path` from the first configured node, within the client's timeout.
    pub(crate) async fn fetch(&self, path: &str, bearer: &Bearer) -> Result<bytes::Bytes, Error> {
        let node = self.nodes().order_configured(Instant::now()).remove(0);
        let body = self.within(self.limit, self.connections.rest().get(&node, bearer, path)).await;
        body.ok_or_else(|| Failure::timed_out(self.lengthen(self.limit)).error)?
    }
}
