//! The findings about the balancers' certificates. Does no I/O.

use flux_input::command;
use flux_records::wording::count;
use flux_session::output::time;

use super::checks::{About, Finding, Severity};
use crate::certs::overview::{Entry, Overview, State};

/// The most names that get a finding of their own.
const NAMED_MAX: usize = 20;

/// A certificate that cannot be renewed is a problem once it has less than this time left, and less than a sixth of its
/// lifetime. Some last only 160 hours.
const URGENT_MS: u64 = 7 * 86_400_000;

/// Returns no finding for a cluster without automatic certificates or expired files.
pub(super) fn judge(overview: &Overview, now_ms: u64) -> Vec<Finding> {
    let finding = |severity, message, remedy: &str| Finding {
        check: "acme",
        about: About::Cluster,
        severity,
        message,
        remedy: remedy.into(),
    };
    let of_entry = |Entry { name, state, expires_ms, lifetime_ms, last_error, .. }: &Entry| {
        let urgent_ms = lifetime_ms.map_or(URGENT_MS, |lifetime| URGENT_MS.min(lifetime / 6));
        let urgency =
            |expiry: u64| if expiry < now_ms + urgent_ms { Severity::Problem } else { Severity::Warning };
        let error = last_error.as_deref()?;
        let retry = format!(
            "fix that, and run `{renew}` to skip the back-off",
            renew = command!("registryctl certs renew {}", name),
        );
        Some(match (state, expires_ms) {
            (State::Excluded, Some(expiry)) => finding(
                urgency(*expiry),
                format!(
                    "the certificate file of {name} is valid only until {}, and nothing replaces it: {error}",
                    time(*expiry)
                ),
                "renew the file, or change that setting on the balancers",
            ),
            (State::Excluded, None) => {
                let remedy =
                    "change that setting on the balancers, or give their listener a certificate file";
                finding(Severity::Warning, format!("{name} gets no certificate: {error}"), remedy)
            }
            (State::Failing, Some(expiry)) => finding(
                urgency(*expiry),
                format!("the certificate of {name} expires at {}: {error}", time(*expiry)),
                &retry,
            ),
            _ => finding(Severity::Problem, format!("{name} has no valid certificate: {error}"), &retry),
        })
    };
    let mut findings: Vec<Finding> = overview.certificates.iter().filter_map(of_entry).collect();
    for warning in overview.certificates.iter().filter_map(|entry| entry.warning.clone()) {
        findings.push(finding(
            Severity::Warning,
            warning,
            "have a balancer listen on that address, or remove its DNS record",
        ));
    }
    for file in &overview.expired_files {
        findings.push(finding(
            Severity::Problem,
            file.clone(),
            "renew the file, or give its listener tls.auto",
        ));
    }
    findings.sort_by_key(|finding| finding.severity != Severity::Problem);
    if let Some(first) = findings.get(NAMED_MAX) {
        let message = format!("{} with errors", count(findings.len() - NAMED_MAX, "more name"));
        let rest = finding(first.severity, message, "`registryctl certs` lists them");
        findings.splice(NAMED_MAX.., [rest]);
    }
    if findings.is_empty() && !overview.certificates.is_empty() {
        let valid = overview.certificates.iter().filter(|entry| entry.state == State::Valid).count();
        findings.push(finding(
            Severity::Ok,
            format!("{}, and no failed order", count(valid, "valid certificate")),
            "",
        ));
    }
    findings
}
