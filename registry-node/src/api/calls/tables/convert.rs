//! Conversions between the messages of the `Tables` service and the domain types.

use std::mem::take;

use flux_records::calls::{SELECTIVE_BYTES_MAX, SELECTIVE_ROUTES_MAX, SELECTIVE_TARGETS_MAX};
use flux_records::history::EARLIER_HISTORIES_MAX;
use flux_records::{NOTICE_BYTES_MAX, Notice};
use proto::registry::v1::{self as pb, table_problem::Kind};
use registry_catalog::ServiceName;
use registry_catalog::tables::{Change, KEY_BYTES_MAX, RowChange, RowWrite, Table, WRITES_MAX};
use registry_core::registry::{Error, Header, Histories};
use registry_deploys::barriers::{
    Details, Extension, FileRoute, ParticipantReport, Problem, ProblemKind, Target,
};

use crate::api::{calls::traffic, convert::barriers::participant, convert::invalid};

/// The limits of a participant's features, and of the reason of a problem.
const FEATURES_MAX: usize = 32;
const FEATURE_BYTES_MAX: usize = 64;
const REASON_BYTES_MAX: usize = 512;

pub fn row(change: Change) -> pb::TableRow {
    let mut row = pb::TableRow::default();
    (row.key, row.mod_rev, row.deleted) = (change.key.to_string(), change.revision, change.value.is_none());
    row.value = change.value.map(|value| value.to_vec()).unwrap_or_default();
    row
}

pub fn write(write: pb::RowWrite) -> Result<RowWrite, Error> {
    let change = match (write.value, write.delete) {
        (Some(_), true) => {
            return Err(invalid("delete", "is set together with value; send only one of them"));
        }
        (Some(value), false) => RowChange::Put(value.into()),
        (None, true) => RowChange::Delete,
        (None, false) if write.expected.is_some() => RowChange::Keep,
        (None, false) => return Err(invalid("writes", "has an entry without value, delete or expected")),
    };
    Ok(RowWrite { key: write.key.into(), expected: write.expected, change })
}

fn check_features(field: &str, features: &[String]) -> Result<(), Error> {
    check_list(field, features, FEATURES_MAX, FEATURE_BYTES_MAX)
}

pub fn check_keys(keys: &[String]) -> Result<(), Error> {
    check_list("keys", keys, WRITES_MAX, KEY_BYTES_MAX)
}

fn check_list(field: &str, texts: &[String], count_max: usize, bytes_max: usize) -> Result<(), Error> {
    if texts.len() > count_max || texts.iter().any(|text| text.len() > bytes_max) {
        return Err(invalid(
            field,
            format!("may have at most {count_max} entries of up to {bytes_max} bytes"),
        ));
    }
    Ok(())
}

/// Takes the history positions out of a report.
pub fn histories(request: &mut pb::ReportRequest) -> Result<Histories, Error> {
    if request.earlier_histories.len() > EARLIER_HISTORIES_MAX {
        return Err(invalid(
            "earlier_histories",
            format!("may have at most {EARLIER_HISTORIES_MAX} entries"),
        ));
    }
    let table = |it: &mut pb::TablePosition| Some((it.table.parse().ok()?, take(&mut it.history)));
    Ok(Histories {
        feed: take(&mut request.history),
        tables: request.tables.iter_mut().filter_map(table).collect(),
        earlier: take(&mut request.earlier_histories),
    })
}

/// Converts and validates what a report adds to its acknowledgement. A revision of another cluster counts as 0.
pub fn extension(request: pb::ReportRequest, cluster_id: &str) -> Result<Extension, Error> {
    check_features("features", &request.features)?;
    check_features("listeners", &request.listeners)?;
    let position = |table: Table| {
        let position = request.tables.iter().find(|position| position.table == table.as_str())?;
        Some((table, if position.cluster_id == cluster_id { position.revision } else { 0 }))
    };
    let tables = Table::ALL.into_iter().filter_map(position).collect();
    let mut problems = Vec::new();
    for problem in request.problems {
        if problem.key.len() > KEY_BYTES_MAX || problem.reason.len() > REASON_BYTES_MAX {
            let why =
                format!("has a key above {KEY_BYTES_MAX} bytes or a reason above {REASON_BYTES_MAX} bytes");
            return Err(invalid("problems", why));
        }
        let kind = match Kind::try_from(problem.kind) {
            Ok(Kind::Unspecified | Kind::Notice) => None,
            Ok(Kind::Pending) => Some(ProblemKind::Pending),
            _ => Some(ProblemKind::Failed),
        };
        if let Ok(table) = problem.table.parse() {
            problems.push((table, problem.key, kind.map(|kind| Problem { kind, reason: problem.reason })));
        }
    }
    let traffic = request.traffic.map(traffic::batch).transpose()?;
    let details = Details { is_closing: request.closing, routes: file_routes(request.selective_routes)? };
    Ok(Extension {
        features: request.features,
        listeners: request.listeners,
        tables,
        problems,
        traffic,
        details,
        ended_notices: notices("ended_notices", &request.ended_notices)?,
        notices: notices("notices", &request.notices)?,
    })
}

fn notices(field: &str, texts: &[String]) -> Result<Vec<Notice>, Error> {
    if texts.iter().any(|text| text.len() > NOTICE_BYTES_MAX) {
        return Err(invalid(field, format!("has an entry above {NOTICE_BYTES_MAX} bytes")));
    }
    Ok(texts.iter().filter_map(|text| Notice::decode(text)).collect())
}

fn file_routes(routes: Vec<pb::SelectiveRoute>) -> Result<Vec<FileRoute>, Error> {
    if routes.len() > SELECTIVE_ROUTES_MAX
        || routes.iter().any(|route| route.targets.len() > SELECTIVE_TARGETS_MAX)
    {
        let why = format!(
            "may have at most {SELECTIVE_ROUTES_MAX} entries with {SELECTIVE_TARGETS_MAX} targets each"
        );
        return Err(invalid("selective_routes", why));
    }
    let mut converted = Vec::new();
    for route in routes {
        let texts = route.targets.iter().flat_map(|target| [&target.version, &target.tag]);
        if texts.chain([&route.name]).any(|text| text.len() > SELECTIVE_BYTES_MAX) {
            return Err(invalid("selective_routes", format!("has a text above {SELECTIVE_BYTES_MAX} bytes")));
        }
        // No instance can have an invalid name, and a mistake in one route must not block the acknowledgements.
        if let Ok(service) = ServiceName::new(route.service) {
            let targets = route.targets.into_iter().map(|it| Target { version: it.version, tag: it.tag });
            converted.push(FileRoute { name: route.name, service, targets: targets.collect() });
        }
    }
    Ok(converted)
}

/// Converts a participant's report. `header` has the leader's revision.
pub fn report(report: ParticipantReport, header: &Header) -> pb::ParticipantReport {
    let position = |(table, revision): (Table, u64)| {
        let mut position = pb::TablePosition::default();
        (position.table, position.revision) = (table.to_string(), revision);
        position.cluster_id = header.cluster_id.to_string();
        position
    };
    let problem = |(table, key, Problem { kind, reason }): (Table, String, Problem)| {
        let mut problem = pb::TableProblem::default();
        (problem.table, problem.key, problem.reason) = (table.to_string(), key, reason);
        problem.set_kind(match kind {
            ProblemKind::Failed => Kind::Failed,
            ProblemKind::Pending => Kind::Pending,
            ProblemKind::Notice => Kind::Notice,
        });
        problem
    };
    pb::ParticipantReport {
        participant: Some(participant(report.status, header.revision)),
        reported: report.reported,
        more_problems: report.more_problems,
        features: report.features,
        listeners: report.listeners,
        tables: report.tables.into_iter().map(position).collect(),
        problems: report.problems.into_iter().map(problem).collect(),
        notices: report.notices.iter().map(Notice::encode).collect(),
    }
}
