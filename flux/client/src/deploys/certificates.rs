//! The rows of the table `certificates`, and what balancers report about them. Not a stable API.

use std::collections::BTreeMap;
use std::time::Duration;

pub use flux_records::certificates::*;
pub use flux_records::{Notice, Topic};
use proto::registry::v1 as wire;

use crate::deploys::tables::{Problem, ProblemKind, Table};
use crate::{Client, Error};

/// What one balancer has reported about certificates.
#[derive(Clone, Debug)]
pub struct BalancerReport {
    /// The balancer.
    pub holder: Holder,
    /// The time since it last reported, or since the leader took office.
    pub silent: Duration,
    /// Whether it uses automatic certificates, or `None` if it has not reported to this leader yet.
    pub follows: Option<bool>,
    /// Its problems, by key.
    pub problems: BTreeMap<String, Problem>,
}

impl BalancerReport {
    /// Iterates over the notices among its problems.
    pub fn notices(&self) -> impl Iterator<Item = Notice<'_>> {
        self.problems
            .iter()
            .filter_map(|(key, problem)| Notice::decode(Table::Certificates, key, &problem.reason))
    }

    /// Returns the notice that would replace `like`, because it is of the same kind and has the same subject.
    fn find(&self, like: &Notice<'_>) -> Option<Notice<'_>> {
        let (key, problem) = self.problems.get_key_value(&like.encode().key)?;
        Notice::decode(Table::Certificates, key, &problem.reason)
    }

    /// Returns the ids of the balancer's sealing keys, in the order of its file, if the report includes them.
    pub fn seal_keys(&self) -> Option<Vec<&str>> {
        match self.find(&Notice::SealKeys { ids: Vec::new() })? {
            Notice::SealKeys { ids } => Some(ids),
            _ => None,
        }
    }

    /// Returns why the balancer orders no certificate for `host`.
    pub fn exclusion(&self, host: &str) -> Option<&str> {
        match self.find(&Notice::ExcludedHost { host, reason: "" })? {
            Notice::ExcludedHost { reason, .. } => Some(reason),
            _ => None,
        }
    }

    /// Returns the Unix time by which the certificate file of `host` needs a successor.
    pub fn file_expiry_ms(&self, host: &str) -> Option<u64> {
        match self.find(&Notice::ExpiringFile { host, expires_ms: 0 })? {
            Notice::ExpiringFile { expires_ms, .. } => Some(expires_ms),
            _ => None,
        }
    }

    /// Returns whether the balancer needs the certificate whose [`Status`] has this key.
    pub fn uses(&self, status_key: &str) -> bool {
        let id = status_key.strip_prefix(STATUS_PREFIX).unwrap_or(status_key);
        self.find(&Notice::UnusedCertificate { id }).is_none()
    }
}

impl Client {
    /// Lists the balancers that are not lost, with what they report on a topic about certificates.
    #[doc(hidden)]
    pub async fn certificate_reports(&self, topic: Topic<'_>) -> Result<Vec<BalancerReport>, Error> {
        let reports = self.reports_on(topic).await?;
        Ok(reports.into_iter().filter_map(balancer_report).collect())
    }
}

fn balancer_report(report: wire::ParticipantReport) -> Option<BalancerReport> {
    let participant = report.participant?;
    if participant.state() == wire::participant::State::Lost || !participant.service.is_empty() {
        return None;
    }
    let problem = |problem: wire::TableProblem| {
        let kind = match problem.kind() {
            wire::table_problem::Kind::Failed => ProblemKind::Failed,
            wire::table_problem::Kind::Pending => ProblemKind::Pending,
            _ => ProblemKind::Notice,
        };
        (problem.key, Problem { kind, reason: problem.reason })
    };
    let follows = report.tables.iter().any(|position| position.table == Table::Certificates.as_str());
    Some(BalancerReport {
        holder: Holder { id: participant.id, name: participant.name },
        silent: Duration::from_millis(participant.silent_ms),
        follows: report.reported.then_some(follows),
        problems: report.problems.into_iter().map(problem).collect(),
    })
}
