//! Gives each host that is down one finding, and moves the findings that follow from it below that one. Does no I/O.

use flux_input::command;
use proto::registry::v1::HostStatus;
use proto::registry::v1::host_status::State;
use serde::Serialize;

use super::checks::{About, Finding, Severity};

/// A finding as it is printed and counted.
#[derive(Debug, Serialize)]
pub(super) struct Entry {
    #[serde(flatten)]
    pub finding: Finding,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub consequences: Vec<Finding>,
}

impl From<Finding> for Entry {
    fn from(finding: Finding) -> Entry {
        Entry { finding, consequences: Vec::new() }
    }
}

/// Returns the entries of the absent hosts, and then those of the findings that they do not explain.
pub(super) fn group(findings: Vec<Finding>, hosts: &[HostStatus]) -> Vec<Entry> {
    let mut absent =
        Vec::from_iter(hosts.iter().filter_map(|host| Some((host, Entry::from(judge(host, &findings)?)))));
    let mut others = Vec::new();
    for finding in findings {
        match cause(&finding, &absent) {
            Some(index) => absent[index].1.consequences.push(finding),
            None => others.push(finding.into()),
        }
    }
    for (_, entry) in &mut absent {
        // The text may omit the last ones, so the harm to the site comes first.
        entry.consequences.sort_by_key(|finding| {
            (finding.severity != Severity::Problem, matches!(finding.about, About::Host(_)))
        });
    }
    absent.into_iter().map(|(_, entry)| entry).chain(others).collect()
}

/// Returns the index of the host that explains `finding`. A drain excuses the host's own programs, but no harm to the site.
fn cause(finding: &Finding, absent: &[(&HostStatus, Entry)]) -> Option<usize> {
    let position = |place: &String| absent.iter().position(|(host, _)| is_at(host, place));
    let is_as_severe = |index: &usize| absent[*index].1.finding.severity >= finding.severity;
    match &finding.about {
        About::Cluster => None,
        About::Host(place) => position(place),
        About::LossOfAll(places) => {
            places.iter().map(position).collect::<Option<Vec<_>>>()?.into_iter().find(is_as_severe)
        }
        About::LossOfAny => (0..absent.len()).find(is_as_severe),
    }
}

fn is_at(host: &HostStatus, place: &String) -> bool {
    host.name == *place || host.addresses.contains(place)
}

fn judge(host: &HostStatus, findings: &[Finding]) -> Option<Finding> {
    let HostStatus { name, silent, .. } = host;
    let is_rolled_back = findings.iter().any(|finding| finding.check == "rollback");
    // After a reboot, its programs report to the registry before their copies are ready.
    let is_unready = findings.iter().any(|finding| {
        finding.severity == Severity::Problem
            && matches!(&finding.about, About::Host(place) if is_at(host, place))
    });
    let start =
        format!("start {name} or repair its network; if it runs, see `systemctl status 'flux-*'` there");
    let resume =
        format!("once it is back, run `{resume}`", resume = command!("registryctl hosts resume {}", name));
    let remove = match is_rolled_back {
        true => "keep its data, which may have the only copy of some writes".to_owned(),
        false => format!(
            "only if it is lost for good, run `{remove}`",
            remove = command!("registryctl hosts remove {}", name),
        ),
    };
    let (severity, state, remedy) = match host.state() {
        State::Down => (
            Severity::Problem,
            "is down",
            format!(
                "{start}; if it stays off for a while, run `{drain}`; {remove}",
                drain = command!("registryctl hosts drain {}", name),
            ),
        ),
        State::Off if host.may_be_absent => (Severity::Warning, "is drained and off", resume),
        State::Off => (
            Severity::Problem,
            "is off, and was drained more than 30 minutes ago",
            format!("{start}; {resume}; {remove}"),
        ),
        State::Drained if host.may_be_absent && (is_unready || !silent.is_empty()) => {
            (Severity::Warning, "is drained and not ready", resume)
        }
        _ => return None,
    };
    let message = match silent.is_empty() {
        true => format!("{name} {state}"),
        false => format!("{name} {state}: the registry does not hear from {silent}"),
    };
    Some(Finding { check: "hosts", about: About::Cluster, severity, message, remedy })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absence_explains_a_hosts_findings_but_a_drain_hides_no_outage() {
        let places = |places: &[&str]| About::LossOfAll(places.iter().map(ToString::to_string).collect());
        let all = [
            ("node", About::Host("b".to_owned())),
            ("copy", About::Host("10.0.0.2".to_owned())),
            ("route", places(&["10.0.0.2"])),
            ("shared", places(&["10.0.0.1", "10.0.0.2"])),
            ("unplaced", places(&[])),
        ];
        for (state, may_be_absent, expected) in [
            (State::Down, false, "hosts shared unplaced"),
            (State::Off, false, "hosts shared unplaced"),
            (State::Off, true, "route shared unplaced"),
            (State::Drained, true, "route shared unplaced"),
            (State::Drained, false, "node copy route shared unplaced"),
            (State::Degraded, false, "node copy route shared unplaced"),
        ] {
            let host = HostStatus {
                name: "b".to_owned(),
                addresses: vec!["10.0.0.2".to_owned()],
                may_be_absent,
                state: state.into(),
                ..Default::default()
            };
            let problem = |(check, about)| Finding {
                check,
                about,
                severity: Severity::Problem,
                message: String::new(),
                remedy: String::new(),
            };
            let entries = group(all.clone().map(problem).into(), &[host]);
            let problems = entries.iter().filter(|entry| entry.finding.severity == Severity::Problem);
            assert_eq!(
                Vec::from_iter(problems.map(|entry| entry.finding.check)).join(" "),
                expected,
                "{state:?}"
            );
        }
    }
}
