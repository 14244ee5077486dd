//! Adds traffic to the lists of services and instances, and states and copies to the former.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use flux_client::internal::within;
use flux_client::{Answer, Instance, ServiceSummary, ServiceTraffic, TrafficQuery, TrafficSummary};
use flux_records::Cause;
use flux_session::Session;
use flux_session::output::{Output, instance_rows, line, service_rows, table};
use proto::registry::v1::{Job, ListRotationRequest, ServiceState, rotation::State, service_state};
use serde_json::{Value, json};

use crate::availability::{Availability, Services};
use crate::jobs;
use crate::states::{self, States};

/// The list is useful without its traffic, so it does not wait longer for that.
const TIMEOUT: Duration = Duration::from_secs(3);

const COLUMNS: [&str; 3] = ["RATE", "FAILED", "P95"];

/// The number of problems that a row of `services` names.
const PROBLEMS_MAX: usize = 3;

/// Returns the services that have had traffic in the last minute. It warns and returns none if the call fails.
pub(crate) async fn read(session: &mut Session<'_>, query: TrafficQuery) -> Vec<ServiceTraffic> {
    let problem = match within(&session.client, TIMEOUT, Box::pin(session.client.traffic(query))).await {
        Some(Ok(Answer { value: mut traffic, .. })) => {
            if traffic.more {
                session.log(
                    "the traffic of some versions or instances is not shown, because there are too many",
                );
            }
            traffic.services.retain(|service| service.summary.attempts > 0);
            return traffic.services;
        }
        Some(Err(error)) => error.to_string(),
        None => "the leader did not respond in time".to_owned(),
    };
    session.log(&format!("traffic is not shown: {problem}"));
    Vec::new()
}

/// Why a balancer gives an instance that is up less traffic or none, or refuses requests for it.
pub(crate) struct Note {
    /// Starts with the balancer's name.
    pub text: String,
    /// Whether requests are the cause. Otherwise the instance may only be starting.
    pub is_degraded: bool,
}

/// Notes by instance id.
pub(crate) type Notes = BTreeMap<String, Note>;

/// Returns the notes of `service`, or of all if it is empty. Returns none without a leader, which [`read`] reports.
pub(crate) async fn notes(session: &Session<'_>, service: &str) -> Notes {
    let call = Box::pin(session.call(ListRotationRequest { service: service.to_owned() }));
    let Some(Ok(answer)) = within(&session.client, TIMEOUT, call).await else { return Notes::new() };
    let notes = answer.value.instances.into_iter().filter_map(|summary| {
        let at = summary.exception.filter(|it| matches!(it.state(), State::InRotation | State::NotReady))?;
        let is_ejected = Cause::named(&at.cause) == Cause::Ejected;
        let is_degraded = at.state() == State::InRotation || is_ejected;
        let text = format!("{}: {}", if at.name.is_empty() { at.id } else { at.name }, at.reason);
        Some((summary.instance_id, Note { text, is_degraded }))
    });
    notes.collect()
}

/// A service that `states` lacks is unknown.
pub(crate) fn services(
    output: &Output,
    answer: &Answer<Vec<ServiceSummary>>,
    traffic: &[ServiceTraffic],
    expected: &Services,
    states: &States,
) -> String {
    let by_name: HashMap<&str, &ServiceTraffic> =
        traffic.iter().map(|of| (of.service.as_str(), of)).collect();
    let traffic: Vec<_> =
        answer.value.iter().map(|service| by_name.get(service.name.as_str()).copied()).collect();
    let expected: Vec<_> = answer.value.iter().map(|service| expected.get(&service.name)).collect();
    let mut unknown = ServiceState::default();
    unknown.set_state(service_state::State::Unknown);
    let states =
        Vec::from_iter(answer.value.iter().map(|service| states.get(&service.name).unwrap_or(&unknown)));
    if output.json {
        let mut services = with_traffic(json!(answer.value), traffic.iter().map(|of| of.map(|of| json!(of))));
        for ((object, of), state) in services.as_array_mut().into_iter().flatten().zip(expected).zip(states) {
            object["state"] = json!(states::name(state.state()));
            object["problems"] = state.problems.iter().map(states::problem_to_json).collect();
            if let Some(job) = &state.job {
                object["job"] = jobs::summary_to_json(job);
            }
            let Some(Availability { placements, unserved }) = of else { continue };
            object["placements"] = json!(placements);
            if let Some(routes) = unserved {
                object["unserved_routes"] = json!({"count": routes.count, "problem": routes.problem});
            }
        }
        return line(&json!({"revision": answer.revision, "services": services}));
    }
    let (mut header, mut rows) = service_rows(&answer.value);
    header.push("STATE");
    rows.iter_mut().zip(&states).for_each(|(row, state)| row.push(states::name(state.state())));
    if traffic.iter().any(Option::is_some) {
        header.extend(COLUMNS.into_iter().chain(["VERSIONS"]));
        for ((row, traffic), of) in rows.iter_mut().zip(traffic).zip(&expected) {
            row.extend(cells(traffic.map(|traffic| &traffic.summary)));
            row.push(traffic.map(versions).or_else(|| of.map(Availability::versions)).unwrap_or_default());
        }
    }
    let column = |cell: fn(&Availability) -> String| {
        Vec::from_iter(expected.iter().map(|of| of.map(cell).unwrap_or_default()))
    };
    let of_jobs = |cell: fn(&Job) -> String| {
        Vec::from_iter(states.iter().map(|state| state.job.as_ref().map(cell).unwrap_or_default()))
    };
    let copies = expected.iter().zip(&states).map(|(of, state)| of.map(|of| of.copies(state.job.is_some())));
    for (title, column) in [
        ("COPIES", copies.map(Option::unwrap_or_default).collect()),
        ("LAST RUN", of_jobs(jobs::last_run)),
        ("NEXT RUN", of_jobs(jobs::next_run)),
        ("RESTARTS", column(Availability::restarts)),
        ("HUNG", column(Availability::hangs)),
        ("PROBLEM", states.iter().copied().map(problems).collect()),
    ] {
        if column.iter().any(|text| !text.is_empty()) {
            header.push(title);
            rows.iter_mut().zip(column).for_each(|(row, text)| row.push(text));
        }
    }
    table(&header, rows)
}

/// Returns the first problems of a service on one line.
fn problems(ServiceState { problems, .. }: &ServiceState) -> String {
    let named = problems.iter().take(PROBLEMS_MAX).map(|problem| problem.message.clone());
    let rest = problems.len().saturating_sub(PROBLEMS_MAX);
    Vec::from_iter(named.chain((rest > 0).then(|| format!("and {rest} more")))).join("; ")
}

pub(crate) fn instances(
    output: &Output,
    answer: &Answer<Vec<Instance>>,
    traffic: &[ServiceTraffic],
    notes: &Notes,
) -> String {
    let all = traffic.iter().flat_map(|service| &service.instances);
    let by_id: HashMap<&str, &TrafficSummary> = all.map(|of| (of.id.as_str(), &of.summary)).collect();
    let traffic: Vec<_> =
        answer.value.iter().map(|instance| by_id.get(instance.id.as_str()).copied()).collect();
    let notes: Vec<_> = answer.value.iter().map(|instance| notes.get(&instance.id)).collect();
    let has_notes = notes.iter().any(Option::is_some);
    if traffic.iter().all(Option::is_none) && !has_notes {
        return output.instances(answer);
    }
    if output.json {
        let mut instances =
            with_traffic(json!(answer.value), traffic.iter().map(|of| of.map(|of| json!(of))));
        for (object, note) in instances.as_array_mut().into_iter().flatten().zip(notes) {
            if let Some(note) = note {
                object["note"] = json!(note.text);
            }
        }
        return line(&json!({"revision": answer.revision, "instances": instances}));
    }
    let (mut header, mut rows) = instance_rows(&answer.value);
    header.extend(COLUMNS.into_iter().chain(["TRAFFIC"]));
    for ((row, summary), note) in rows.iter_mut().zip(traffic).zip(&notes) {
        row.extend(cells(summary));
        let state = match summary {
            None => "",
            Some(summary) if summary.failing => "failing",
            Some(_) if note.is_some_and(|note| note.is_degraded) => "degraded",
            Some(_) => "ok",
        };
        row.push(state.to_owned());
    }
    if has_notes {
        header.push("NOTE");
        rows.iter_mut()
            .zip(notes)
            .for_each(|(row, note)| row.push(note.map(|note| note.text.clone()).unwrap_or_default()));
    }
    table(&header, rows)
}

/// Adds the field `traffic` to those objects in `list` that have any.
fn with_traffic(mut list: Value, traffic: impl Iterator<Item = Option<Value>>) -> Value {
    for (object, traffic) in list.as_array_mut().into_iter().flatten().zip(traffic) {
        if let Some(traffic) = traffic {
            object["traffic"] = traffic;
        }
    }
    list
}

fn cells(summary: Option<&TrafficSummary>) -> [String; 3] {
    summary.map(|summary| [rate(summary), percent(summary), p95(summary)]).unwrap_or_default()
}

/// Names the versions that have had traffic, with their figures if there are several.
fn versions(traffic: &ServiceTraffic) -> String {
    let versions: Vec<_> = traffic.versions.iter().filter(|version| version.summary.attempts > 0).collect();
    if let [only] = versions[..] {
        return only.version.clone();
    }
    let described = versions.into_iter().map(|version| {
        let name = if version.version.is_empty() { "no version" } else { &version.version };
        let summary = &version.summary;
        let latency = summary.p95_ms.map(|_| format!(", p95 {}", p95(summary))).unwrap_or_default();
        format!("{name} ({}, {} failed{latency})", rate(summary), percent(summary))
    });
    described.collect::<Vec<_>>().join(", ")
}

fn rate(summary: &TrafficSummary) -> String {
    format!("{}/s", rounded(summary.rate))
}

fn percent(summary: &TrafficSummary) -> String {
    format!("{}%", rounded(summary.failure_share * 100.0))
}

fn p95(summary: &TrafficSummary) -> String {
    match summary.p95_ms {
        Some(ms) if ms >= 1_000.0 => format!("{}s", rounded(ms / 1_000.0)),
        Some(ms) => format!("{}ms", rounded(ms)),
        None => String::new(),
    }
}

/// Drops the decimals that the measurement does not support, but never rounds to 0.
fn rounded(number: f64) -> String {
    match number {
        ..=0.0 => "0".to_owned(),
        ..0.1 => format!("{:.2}", number.max(0.01)),
        ..9.95 => format!("{number:.1}"),
        _ => format!("{number:.0}"),
    }
}
