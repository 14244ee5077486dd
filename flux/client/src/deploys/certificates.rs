//! The rows of the table `certificates`, and what balancers report about them. Not a stable API.

use std::collections::BTreeMap;
use std::time::Duration;

pub use flux_records::Notice;
pub use flux_records::certificates::*;
use flux_records::{NoticeKey, Topic};
use proto::registry::v1 as wire;

use crate::deploys::notices::{notices, notices_request};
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
    /// Its problems, by host name.
    pub problems: BTreeMap<String, Problem>,
    notices: BTreeMap<NoticeKey, Notice>,
}

impl BalancerReport {
    /// Iterates over its notices.
    pub fn notices(&self) -> impl Iterator<Item = &Notice> {
        self.notices.values()
    }

    /// Returns the notice that would replace `like`, because it is of the same kind and has the same subject.
    fn find(&self, like: Notice) -> Option<&Notice> {
        self.notices.get(&like.key())
    }

    /// Returns the ids of the balancer's sealing keys, in the order of its file, if the report includes them.
    pub fn seal_keys(&self) -> Option<Vec<&str>> {
        match self.find(Notice::SealKeys { ids: Vec::new() })? {
            Notice::SealKeys { ids } => Some(ids.iter().map(String::as_str).collect()),
            _ => None,
        }
    }

    /// Returns why the balancer orders no certificate for `host`.
    pub fn exclusion(&self, host: &str) -> Option<&str> {
        match self.find(Notice::ExcludedHost { host: host.to_owned(), reason: String::new() })? {
            Notice::ExcludedHost { reason, .. } => Some(reason),
            _ => None,
        }
    }

    /// Returns why the balancer cannot use or order a certificate for `host`, whatever the authority does.
    pub fn own_failure(&self, host: &str) -> Option<&str> {
        match self.find(Notice::BlockedRenewal { host: host.to_owned(), reason: String::new() }) {
            Some(Notice::BlockedRenewal { reason, .. }) => Some(reason),
            _ => self
                .problems
                .get(host)
                .filter(|problem| problem.kind == ProblemKind::Failed)
                .map(|problem| &*problem.reason),
        }
    }

    /// Returns whether `host` has no certificate yet, and no order for it has failed.
    pub fn is_ordering(&self, host: &str) -> bool {
        self.find(Notice::Ordering { host: host.to_owned() }).is_some()
    }

    /// Returns the Unix time by which the certificate file of `host` needs a successor.
    pub fn file_expiry_ms(&self, host: &str) -> Option<u64> {
        match self.find(Notice::ExpiringFile { host: host.to_owned(), expires_ms: 0 })? {
            Notice::ExpiringFile { expires_ms, .. } => Some(*expires_ms),
            _ => None,
        }
    }

    /// Returns whether the balancer needs the certificate whose [`Status`] has this key.
    pub fn uses(&self, status_key: &str) -> bool {
        let id = status_key.strip_prefix(STATUS_PREFIX).unwrap_or(status_key);
        self.find(Notice::UnusedCertificate { id: id.to_owned() }).is_none()
    }
}

impl Client {
    /// Lists the balancers that are not lost, with what they report about certificates.
    #[doc(hidden)]
    pub async fn certificate_reports(&self) -> Result<Vec<BalancerReport>, Error> {
        let table = Table::Certificates.to_string();
        let request = wire::ListReportsRequest { table, ..notices_request(Topic::Certificates, None) };
        Ok(self
            .dispatcher
            .call(request)
            .await?
            .value
            .reports
            .into_iter()
            .filter_map(balancer_report)
            .collect())
    }
}

fn balancer_report(report: wire::ParticipantReport) -> Option<BalancerReport> {
    let notices = notices(&report).map(|notice| (notice.key(), notice)).collect();
    let participant = report.participant?;
    if participant.state() == wire::participant::State::Lost || !participant.service.is_empty() {
        return None;
    }
    let problem = |problem: wire::TableProblem| {
        let kind = match problem.kind() {
            wire::table_problem::Kind::Pending => ProblemKind::Pending,
            _ => ProblemKind::Failed,
        };
        (problem.key, Problem { kind, reason: problem.reason })
    };
    let follows = report.tables.iter().any(|position| position.table == Table::Certificates.as_str());
    Some(BalancerReport {
        holder: Holder { id: participant.id, name: participant.name },
        silent: Duration::from_millis(participant.silent_ms),
        follows: report.reported.then_some(follows),
        problems: report.problems.into_iter().map(problem).collect(),
        notices,
    })
}
