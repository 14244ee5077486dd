//! Follows tables of the registry for the control task, and reports what the balancer serves of them.

use std::collections::BTreeMap;
use std::time::Duration;

use flux_client::certificates::NEW_ROUTES;
use flux_client::tables::{Position, Problem, ProblemKind, Table, TableUpdate, TableWatch};
use flux_records::{EncodedNotice, Notice};
use futures_util::future::select_all;
use tokio_util::sync::CancellationToken;

/// The features that this balancer declares, whether or not its configuration uses them. A barrier that needs another
/// one fails and names this balancer.
const FEATURES: &[&str] = &[
    "certificates",
    // The extended acknowledgement itself.
    "reports",
    "routes",
    "deploys",
    "pauses",
    "standby",
    flux_records::internal::FEATURE,
    flux_records::calls::FEATURE,
    flux_records::drain::FEATURE,
];

/// The followed tables, and what is still to be acknowledged about them.
pub struct Tables {
    client: flux_client::Client,
    participant: flux_client::Participant,
    watches: BTreeMap<Table, TableWatch>,
    /// The positions of the updates since the last acknowledgement.
    positions: BTreeMap<Table, Position>,
    /// The sets of problems since then. Each replaces all problems of its table.
    all_problems: BTreeMap<Table, Vec<(String, Problem)>>,
    /// The later changes to single problems.
    problems: BTreeMap<(Table, String), Option<Problem>>,
}

impl Tables {
    /// Declares the balancer's features. Call [`Tables::follow`] before the task first yields, or a barrier could pass
    /// without this balancer.
    pub fn new(client: flux_client::Client, participant: flux_client::Participant) -> Tables {
        participant.report(|report| FEATURES.iter().for_each(|feature| report.support(feature)));
        let (watches, positions, all_problems, problems) = Default::default();
        Tables { client, participant, watches, positions, all_problems, problems }
    }

    /// Returns the time `usual` of a wait for a table, lengthened if the registry is slow.
    pub fn lengthen(&self, usual: Duration) -> Duration {
        flux_client::internal::lengthen(&self.client, usual)
    }

    /// Starts following a table, unless it is followed. Its barriers wait for this balancer from now on.
    pub fn follow(&mut self, table: Table) {
        self.watches.entry(table).or_insert_with(|| self.client.watch_table(table, ""));
        self.participant.report(|report| report.follow_table(table));
    }

    /// Returns a token that is cancelled if the registry will not send a followed table.
    pub fn refusal(&self, table: Table) -> CancellationToken {
        self.watches.get(&table).map(TableWatch::refusal).unwrap_or_default()
    }

    /// Stops following a table.
    pub fn unfollow(&mut self, table: Table) {
        self.watches.remove(&table);
        self.positions.remove(&table);
        self.participant.report(|report| report.unfollow_table(table));
    }

    /// Waits for an update of any followed table, which the caller must apply before the next acknowledgement. This
    /// method is cancel-safe.
    pub async fn next(&mut self) -> TableUpdate {
        if self.watches.is_empty() {
            return std::future::pending().await;
        }
        let update = select_all(self.watches.values_mut().map(|watch| Box::pin(watch.next()))).await.0;
        self.positions.insert(update.position.table, update.position.clone());
        update
    }

    /// Sets or ends the problem of one row, from the next acknowledgement.
    pub fn set_problem(&mut self, table: Table, key: &str, problem: Option<Problem>) {
        self.problems.insert((table, key.to_owned()), problem);
    }

    /// Reports a notice, from the next acknowledgement.
    pub fn add_notice(&mut self, notice: &Notice<'_>) {
        let EncodedNotice { table, key, text } = notice.encode();
        self.problems.insert((table, key), Some(Problem { kind: ProblemKind::Notice, reason: text }));
    }

    /// Ends a notice, from the next acknowledgement.
    pub fn remove_notice(&mut self, notice: &Notice<'_>) {
        let EncodedNotice { table, key, .. } = notice.encode();
        self.problems.insert((table, key), None);
    }

    /// Replaces all problems of a table, from the next acknowledgement.
    pub fn set_problems(&mut self, table: Table, problems: impl IntoIterator<Item = (String, Problem)>) {
        self.problems.retain(|(of, _), _| *of != table);
        self.all_problems.insert(table, problems.into_iter().collect());
    }

    /// Holds back the barriers for certificates until the `acme` task has reported on the hosts of new routes.
    pub fn await_certificates(&self) {
        let problem = Problem { kind: ProblemKind::Pending, reason: "reading the new routes".to_owned() };
        self.participant.report(|report| report.set_problem(Table::Certificates, NEW_ROUTES, Some(problem)));
    }

    /// Adds the positions and problems to a report. The workers must have the result of every update so far.
    pub fn acknowledge(&mut self, report: &mut flux_client::Report) {
        for (table, problems) in std::mem::take(&mut self.all_problems) {
            report.set_problems(table, problems);
        }
        for ((table, key), problem) in std::mem::take(&mut self.problems) {
            report.set_problem(table, &key, problem);
        }
        std::mem::take(&mut self.positions).values().for_each(|position| report.set_table_position(position));
    }
}
