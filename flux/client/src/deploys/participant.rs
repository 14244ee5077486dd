//! Takes part in deploy barriers: joins the roster, acknowledges what this process has applied, and leaves.

pub mod attempts;
mod following;
mod notices;
pub(crate) mod position;
mod report;
mod tables;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use flux_records::{Notice, Topic};
use proto::registry::v1 as wire;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use wire::acknowledge_response::Result as Acknowledged;

pub use self::following::{Following, OtherClusters};
pub use self::report::Report;
use crate::log::{debug, info, warn};
use crate::nodes::access_failures::AccessFailures;
use crate::nodes::backoff::{Backoff, retry_pause, retry_timeout, should_log};
use crate::nodes::credentials::Bearer;
use crate::nodes::failover::Dispatcher;
use crate::{Code, Error};

/// The interval between acknowledgements when nothing changes. After a change of leader, barriers wait up to this long.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);

/// Acknowledgements are sent at most this often on average, so that a busy catalog does not flood the leader.
const ACK_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The number of acknowledgements that may be sent without that interval.
const ACK_BURST: u32 = 10;

/// The timeout of one call to join or acknowledge.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout for leaving, and the shorter one that applies if the registry was already unavailable.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
const LEAVE_TIMEOUT_UNAVAILABLE: Duration = Duration::from_millis(250);

/// How long a feed waits for the join. A registry that cannot write can often still serve a catalog.
const JOIN_WAIT: Duration = Duration::from_millis(1_500);

/// The pause before joining again.
const REJOIN_PAUSE: Duration = Duration::from_millis(100);

/// The pause after an access error.
const ACCESS_RETRY: Backoff = Backoff { base: Duration::from_millis(200), cap: Duration::from_secs(2) };

/// The pause after an error that a retry is unlikely to fix.
const ERROR_PAUSE: Duration = Duration::from_secs(1);

/// A balancer, or a client that balances by itself, on the roster of deploy barriers. Created by
/// [`Client::participate`](crate::Client::participate).
///
/// Apply the steps of [`Participant::feed`], and pass the result to [`Participant::report`]. A background task
/// sends it to the registry, and joins again when necessary. Dropping the last clone leaves the roster, if the runtime
/// keeps running for long enough.
#[derive(Clone, Debug)]
pub struct Participant {
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) shared: Arc<Shared>,
    _leave_on_drop: Arc<DropGuard>,
}

/// The state that the handles, the task and the feed share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) join: wire::JoinRequest,
    report: Mutex<Report>,
    changed: Notify,
    stage: watch::Sender<Stage>,
    /// Set while the registry denies the join.
    pub(crate) denial: watch::Sender<Option<Error>>,
    leaving: CancellationToken,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Joining,
    Joined,
    Left,
}

impl Participant {
    pub(crate) fn begin(
        dispatcher: Arc<Dispatcher>,
        name: &str,
        service: &str,
        directory: Option<u32>,
    ) -> Participant {
        dispatcher.start_member_refresh();
        let name = name[..name.floor_char_boundary(200)].to_owned();
        let id = flux_records::participant::id(&name, fastrand::u64(..1 << 48), directory);
        let mut report = Report::default();
        report.positions = Arc::clone(&dispatcher.positions);
        let shared = Arc::new(Shared {
            join: wire::JoinRequest { id, name, service: service.to_owned() },
            report: Mutex::new(report),
            changed: Notify::new(),
            stage: watch::Sender::new(Stage::Joining),
            denial: watch::Sender::new(None),
            leaving: CancellationToken::new(),
        });
        let task = Task {
            dispatcher: Arc::clone(&dispatcher),
            shared: Arc::clone(&shared),
            seq: 0,
            failures: 0,
            bearer: Bearer::default(),
            access_failures: AccessFailures::default(),
        };
        tokio::spawn(task.run());
        Participant { dispatcher, _leave_on_drop: Arc::new(shared.leaving.clone().drop_guard()), shared }
    }

    /// Returns the id on the roster: the name and a random suffix.
    pub fn id(&self) -> &str {
        &self.shared.join.id
    }

    /// Waits until this participant is on the roster. There is no timeout.
    pub async fn joined(&self) {
        let _ = self.shared.stage.subscribe().wait_for(|stage| *stage != Stage::Joining).await;
    }

    /// Changes what is acknowledged. The registry sees all changes of one call together. Does not wait.
    pub fn report(&self, change: impl FnOnce(&mut Report)) {
        let mut report = self.shared.report();
        change(&mut report);
        if report.has_changes() {
            self.shared.changed.notify_one();
        }
    }

    /// Leaves the roster, within 2 s unless a node is slow. Call it after the last request to an instance has finished.
    pub async fn leave(&self) {
        self.shared.leaving.cancel();
        let _ = self.shared.stage.subscribe().wait_for(|stage| *stage == Stage::Left).await;
    }
}

impl Shared {
    pub(crate) fn report(&self) -> MutexGuard<'_, Report> {
        self.report.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn has_joined(&self) -> bool {
        *self.stage.borrow() == Stage::Joined
    }

    /// Waits a short time for the join. A feed that starts afterwards sees every drain that was confirmed without this
    /// participant.
    pub(crate) async fn wait_for_join(&self) {
        let _ = timeout(JOIN_WAIT, self.stage.subscribe().wait_for(|stage| *stage != Stage::Joining)).await;
    }
}

/// The background task of a participant.
struct Task {
    dispatcher: Arc<Dispatcher>,
    shared: Arc<Shared>,
    seq: u64,
    /// Consecutive failures of any call.
    failures: u32,
    /// The token that joined. Only its identity may acknowledge and leave, so it stays in use after a rotation until the
    /// registry denies it.
    bearer: Bearer,
    access_failures: AccessFailures,
}

impl Task {
    async fn run(mut self) {
        let leaving = self.shared.leaving.clone();
        let participate = Box::pin(async {
            loop {
                self.join().await;
                self.acknowledge_while_joined().await;
                warn!(id = self.shared.join.id, "no longer on the roster of deploy barriers, joining again");
                sleep(REJOIN_PAUSE).await;
            }
        });
        leaving.run_until_cancelled(participate).await;
        self.leave().await;
        self.shared.stage.send_replace(Stage::Left);
    }

    async fn join(&mut self) {
        loop {
            self.bearer = self.dispatcher.credentials().bearer();
            let limit = retry_timeout(CALL_TIMEOUT, self.failures);
            match self.dispatcher.call_as(&mut self.bearer, &self.shared.join, limit).await {
                Ok(_) => break,
                Err(error) => {
                    if error.is_denial() {
                        self.shared.denial.send_replace(Some(error.clone()));
                    }
                    self.failed("failed to join the roster of deploy barriers, retrying", &error).await
                }
            }
        }
        info!(id = self.shared.join.id, "joined the roster of deploy barriers");
        self.failures = 0;
        self.access_failures.clear("participant");
        self.shared.denial.send_replace(None);
        self.shared.stage.send_replace(Stage::Joined);
    }

    /// Sends acknowledgements until the registry reports that this participant is not on the roster.
    async fn acknowledge_while_joined(&mut self) {
        let (mut base_seq, mut next_allowed) = (0, Instant::now());
        loop {
            let now = Instant::now();
            if next_allowed > now + ACK_INTERVAL_MIN * ACK_BURST {
                sleep_until(next_allowed - ACK_INTERVAL_MIN * ACK_BURST).await;
            }
            next_allowed = next_allowed.max(now) + ACK_INTERVAL_MIN;
            let result = self.acknowledge(base_seq).await;
            base_seq = 0;
            match result {
                Ok(Acknowledged::Accepted) => {
                    (base_seq, self.failures) = (self.seq, 0);
                    self.access_failures.clear("participant");
                    let _ = timeout_at(now + KEEPALIVE_INTERVAL, self.changes()).await;
                }
                Ok(Acknowledged::SendAll | Acknowledged::Unspecified) => {}
                Ok(Acknowledged::NotJoined) => return,
                Err(error) => self.failed("failed to acknowledge the catalog, retrying", &error).await,
            }
        }
    }

    async fn acknowledge(&mut self, base_seq: u64) -> Result<Acknowledged, Error> {
        let request = self.next_request(base_seq);
        let limit = retry_timeout(CALL_TIMEOUT, self.failures);
        let answer = self.dispatcher.call_as(&mut self.bearer, &request, limit).await;
        let result = answer.map(|answer| answer.value.result());
        let is_settled = match &result {
            Ok(result) => *result == Acknowledged::Accepted,
            // A batch that the registry rejects must not block the acknowledgements.
            Err(error) => error.code() == Code::InvalidArgument,
        };
        if is_settled {
            self.shared.report().attempts.finish();
            self.dispatcher.positions.forget_earlier(&request.earlier_histories);
        }
        result
    }

    fn next_request(&mut self, base_seq: u64) -> wire::ReportRequest {
        self.seq += 1;
        let mut report = self.shared.report();
        if base_seq == 0 {
            report.resend_all();
        }
        let strangers = self.dispatcher.home.strangers();
        let notices = strangers
            .into_iter()
            .map(|(node, cluster_id)| Notice::OtherCluster { address: node.rest.to_string(), cluster_id });
        report.set_notices(Topic::OtherClusters, notices);
        let mut request = report.take();
        request.traffic = report.attempts.batch(Instant::now());
        let acknowledgement = request.acknowledgement.get_or_insert_default();
        acknowledgement.id.clone_from(&self.shared.join.id);
        (acknowledgement.seq, acknowledgement.base_seq) = (self.seq, base_seq);
        request
    }

    async fn changes(&self) {
        while !self.shared.report().has_changes() {
            self.shared.changed.notified().await;
        }
    }

    async fn failed(&mut self, what: &str, error: &Error) {
        self.failures += 1;
        if error.is_access_error() {
            self.access_failures.log("participant", error);
            let pause = ACCESS_RETRY.wait(self.failures, &mut fastrand::Rng::new());
            return sleep(pause).await;
        }
        if should_log(self.failures) {
            warn!(failures = self.failures, %error, "{what}");
        }
        sleep(if error.is_retryable() { retry_pause(self.failures) } else { ERROR_PAUSE }).await;
    }

    async fn leave(&mut self) {
        let limit = match *self.shared.stage.borrow() {
            Stage::Joined if self.failures == 0 => LEAVE_TIMEOUT,
            _ => LEAVE_TIMEOUT_UNAVAILABLE,
        };
        let wire::JoinRequest { id, name, .. } = self.shared.join.clone();
        let request = wire::LeaveRequest { id, by: name, why: "shut down".to_owned() };
        match self.dispatcher.call_as(&mut self.bearer, &request, limit).await {
            Ok(_) => debug!("left the roster of deploy barriers"),
            Err(error) => {
                warn!(%error, "failed to leave the roster; deploys wait for this participant until it times out")
            }
        }
    }
}
