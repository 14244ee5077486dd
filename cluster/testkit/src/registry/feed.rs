//! The fake registry's feed for a participant.

use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use proto::registry::v1::{self as wire, sync_response::Kind, watch_response};
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::grpc::PROGRESS_EVERY;
use super::node::{Answer, Node, refused};

const POLL_INTERVAL: Duration = Duration::from_millis(2);

impl Node {
    pub(super) async fn sync(
        self,
        request: wire::SyncRequest,
    ) -> Answer<impl Stream<Item = Result<wire::SyncResponse, Status>>> {
        self.open_feed(&request)?;
        let token = self.settings().token;
        let steps = stream::unfold((self, request, token), async |(node, mut request, token)| {
            let step = node.next_step(&mut request).await;
            let settings = node.settings();
            let is_open = settings.token == token && settings.foreign_responses.is_none();
            is_open.then(|| (stream::iter(step).map(Ok), (node, request, token)))
        });
        Ok(steps.flatten().into())
    }

    pub(super) fn open_feed(&self, request: &wire::SyncRequest) -> Result<(), Status> {
        self.enter()?;
        match self.is_behind(&request.cluster_id, request.min_revision) {
            true => Err(refused(tonic::Code::Unavailable, "NOT_READY", "the node is behind min_revision")),
            false => Ok(()),
        }
    }

    /// Returns the messages of the step that follows `request`, and moves `request` to its end.
    pub(super) async fn next_step(&self, request: &mut wire::SyncRequest) -> Vec<wire::SyncResponse> {
        let end = Instant::now() + PROGRESS_EVERY;
        loop {
            let step = self.step(request);
            let is_idle = matches!(
                step[..],
                [wire::SyncResponse { kind: Some(Kind::Progress(_)), settings: None, .. }]
            );
            if !is_idle || Instant::now() >= end {
                return step;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// A cursor has the revisions of the settings, the routes and the pauses.
    fn step(&self, request: &mut wire::SyncRequest) -> Vec<wire::SyncResponse> {
        let is_same_cluster = request.cluster_id == self.catalog.lock().cluster_id;
        let mut held =
            request.cursor.split('.').map(|number| number.parse().ok().filter(|_| is_same_cluster));
        let after = (!request.cursor.is_empty()).then_some(request.after_revision);
        let wire::WatchResponse { header, kind } = self.message(&request.cluster_id, after, &request.service);
        let kind = kind.map(|kind| match kind {
            watch_response::Kind::Reset(reset) => Kind::Reset(reset),
            watch_response::Kind::Events(events) => Kind::Events(events),
            watch_response::Kind::Progress(progress) => Kind::Progress(progress),
        });
        let mut settings = self.catalog.deploys().roster().settings.clone();
        let mut revisions = vec![settings.len()];
        let settings = (held.next().flatten() != Some(settings.len())).then(|| wire::SyncSettings {
            settings_revision: settings.len() as u64,
            settings: Vec::from_iter(settings.pop()),
        });
        let plain = wire::SyncResponse { header: header.clone(), continues: true, ..Default::default() };
        let mut step = vec![wire::SyncResponse { kind, settings, ..plain.clone() }];
        for table in ["routes", "pauses"] {
            let changes = self.catalog.tables().0.borrow().changes(table).to_vec();
            let new = held.next().flatten().and_then(|after| changes.get(after..));
            revisions.push(changes.len());
            if new.is_none_or(|new| !new.is_empty()) {
                let rows = Some(wire::SyncRows {
                    table: table.to_owned(),
                    reset_rows: new.is_none(),
                    rows: new.unwrap_or(&changes).to_vec(),
                    table_revision: changes.len() as u64,
                });
                let kind = Some(Kind::Progress(wire::WatchProgress {}));
                step.push(wire::SyncResponse { kind, rows, ..plain.clone() });
            }
        }
        let header = header.unwrap_or_default();
        (request.cluster_id, request.after_revision) = (header.cluster_id, header.revision);
        request.cursor = Vec::from_iter(revisions.iter().map(usize::to_string)).join(".");
        let last = step.last_mut().expect("a step has a message");
        (last.continues, last.cursor) = (false, request.cursor.clone());
        step
    }
}
