//! The `doctor` command, which examines a live cluster and prints its findings. `checks` judges what this module reads.

mod absent_hosts;
mod acme;
mod backups;
mod checks;
mod entry;
mod history;
mod hosts;
mod instances;
mod key_store;
mod policies;
mod routes;
mod seal_keys;
mod services;
mod settings;
mod stale_balancers;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use clap::Args;
use flux_client::internal;
use flux_client::{Client, Code, Error, Member};
use flux_records::wording;
use flux_session::output::console::printable;
use flux_session::output::{line, unix_ms};
use flux_session::registry::host_list;
use flux_session::ssh::SshTunnel;
use flux_session::{CliError, Session};
use futures_util::future::{LocalBoxFuture, TryFutureExt as _, join_all};
use proto::registry::v1 as wire;
use serde_json::json;

use self::absent_hosts::Entry;
use self::checks::{About, Finding, NodeFacts, Observations, Severity};
use crate::certs::overview::Overview;
use crate::peer_view::PeerViews;
use crate::{drains, states};

pub(crate) const HELP: &str = "Examples:
  registryctl doctor
  registryctl doctor --strict -o json

The command changes nothing.";

/// A node that does not respond within this time counts as unreachable. A slow node gets longer once its first bytes have
/// arrived.
const NODE_TIMEOUT_MAX: Duration = Duration::from_secs(4);

/// How often the checks run if their [`Basis`] changes meanwhile.
const EXAMINATIONS_MAX: usize = 2;

/// The number of consequences that the text has below a finding. JSON has all.
const CONSEQUENCES_MAX: usize = 8;

#[derive(Debug, Default, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct Doctor {
    /// Also exit with 1 on a warning.
    #[arg(long)]
    strict: bool,
}

/// A finding about the files and services of the host on which the command runs.
pub struct HostFinding(Finding);

impl HostFinding {
    /// Creates a finding that does not make `doctor` fail.
    pub fn warning(message: String, remedy: String) -> HostFinding {
        HostFinding(Finding {
            check: "host",
            about: About::Cluster,
            severity: Severity::Warning,
            message,
            remedy,
        })
    }

    /// Creates a finding that makes `doctor` exit with 1.
    pub fn problem(message: String, remedy: String) -> HostFinding {
        HostFinding(Finding {
            check: "host",
            about: About::Cluster,
            severity: Severity::Problem,
            message,
            remedy,
        })
    }
}

/// Checks the cluster, and prints its findings together with those `of_host`.
pub fn run<'a>(
    session: &'a mut Session<'_>,
    what: &'a Doctor,
    of_host: Vec<HostFinding>,
) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        let mut findings = Box::pin(examine(session, Severity::Warning)).await;
        findings.extend(of_host.into_iter().map(|finding| finding.0.into()));
        let count = |severity| findings.iter().filter(|entry| entry.finding.severity == severity).count();
        let (problems, warnings) = (count(Severity::Problem), count(Severity::Warning));
        if session.output.json {
            session
                .print(&line(&json!({"problems": problems, "warnings": warnings, "findings": findings})))?;
        } else {
            let report: String = findings.iter().map(describe).collect();
            let (problems, warnings) =
                (wording::count(problems, "problem"), wording::count(warnings, "warning"));
            session.print(&format!("{report}\n{problems}, {warnings}\n"))?;
        }
        if problems > 0 || (what.strict && warnings > 0) { Err(CliError::Exit(1)) } else { Ok(()) }
    })
}

/// Returns the problems of the cluster as a whole, without those of this host's files. Services that cannot be checked are one.
pub fn problems<'a>(session: &'a Session<'_>) -> LocalBoxFuture<'a, Vec<String>> {
    Box::pin(async move {
        let findings =
            Box::pin(examine(session, Severity::Problem)).await.into_iter().map(|entry| entry.finding);
        findings
            .filter(|finding| finding.severity == Severity::Problem)
            .map(|finding| finding.message)
            .collect()
    })
}

/// What must not change during the checks, because results from both sides of the change could miss a lasting fault.
#[derive(Default, PartialEq)]
struct Basis {
    /// A check that fails during an election reports nothing, and a new leader does not yet know which programs are silent.
    term: u64,
    /// A drain turns a host's problems into warnings, and other checks then report the harm to the site.
    drained_hosts: Vec<String>,
}

/// Examines the cluster on one [`Basis`].
///
/// `unchecked` is the severity if that does not succeed, or if the services cannot be read.
async fn examine(session: &Session<'_>, unchecked: Severity) -> Vec<Entry> {
    let mut entries = Vec::new();
    for _ in 0..EXAMINATIONS_MAX {
        let first;
        (entries, first) = Box::pin(examine_once(session, unchecked)).await;
        if entries.iter().any(|entry| entry.finding.severity == Severity::Problem) {
            return entries;
        }
        let (status, drained) =
            tokio::join!(Box::pin(session.client.status()), drains::drained(&session.client));
        let term = status.ok().filter(|status| status.value.leader_id != 0).map(|status| status.value.term);
        if term.is_some_and(|term| first == Basis { term, drained_hosts: drained.into_keys().collect() }) {
            return entries;
        }
    }
    let finding = Finding {
        check: "quorum",
        about: About::Cluster,
        severity: unchecked,
        message: "some checks are incomplete: while they ran, the leader changed or stopped responding, or a host was drained or resumed"
            .to_owned(),
        remedy: "run doctor again; if this persists, see the nodes' logs".to_owned(),
    };
    entries.push(finding.into());
    entries
}

/// Also returns the basis at the start of the checks.
async fn examine_once(session: &Session<'_>, unchecked: Severity) -> (Vec<Entry>, Basis) {
    // Where clusters are mixed, the one with most of the addresses is examined, and the others are named.
    let members = internal::survey(&session.client).and_then(|()| session.client.members());
    match Box::pin(members).await {
        Ok(members) => {
            // This may wait after an election, which would outdate the other observations.
            let services = Box::pin(states::read_known(session)).await;
            let (cluster, certificates, drained) = tokio::join!(
                Box::pin(observe(session, members.cluster_id, members.value)),
                // Reading them needs the grant `certificates` and a current registry.
                Box::pin(Overview::read(&session.client)),
                drains::drained(&session.client),
            );
            let mut findings = checks::judge(&cluster);
            findings.extend(history::judge(&cluster));
            findings.extend(backups::judge(&cluster));
            findings.extend(key_store::judge(&cluster));
            findings.extend(services::judge(&services, unchecked));
            let mut states = Vec::new();
            // Without a leader, which `quorum` reports, each further check would only wait for its timeout.
            if services.is_ok() || cluster.responding().any(|(_, facts)| facts.status.ready) {
                findings.extend(Box::pin(hosts::examine(session, &drained)).await);
                findings.extend(
                    Box::pin(stale_balancers::examine(
                        &session.client,
                        cluster.balancers.as_deref().unwrap_or_default(),
                    ))
                    .await,
                );
                findings.extend(Box::pin(instances::examine(&session.client, &drained)).await);
                findings
                    .extend(certificates.iter().flat_map(|overview| acme::judge(overview, cluster.now_ms)));
                findings.extend(Box::pin(seal_keys::examine(&session.client)).await);
                findings.extend(Box::pin(routes::examine(&session.client)).await);
                findings.extend(Box::pin(policies::examine(&session.client)).await);
                findings.extend(Box::pin(settings::examine(session)).await);
                findings.extend(Box::pin(entry::examine(session, &drained)).await);
                findings.extend(Box::pin(history::examine(&session.client)).await);
                // This comes last, so that it knows of each host whose absence another check has noticed.
                states = host_list::states(session).await;
            }
            let leaders = cluster.responding().filter(|(_, facts)| facts.status.leader_id != 0);
            let term = leaders.map(|(_, facts)| facts.status.term).max();
            let basis = Basis { term: term.unwrap_or(0), drained_hosts: drained.into_keys().collect() };
            (absent_hosts::group(findings, &states), basis)
        }
        Err(error) => {
            let is_silent = matches!(error.code(), Code::Unavailable | Code::Timeout);
            let (_, message, mut remedy) =
                CliError::call("cannot list the nodes", error).explain(&session.endpoints);
            if let Some(of_ssh) = session.ssh.as_ref().and_then(SshTunnel::remedy).filter(|_| is_silent) {
                of_ssh.clone_into(&mut remedy);
            } else if is_silent {
                remedy += ". On a node from `init` or `join`, see `systemctl status flux-registry`";
            }
            let finding = Finding {
                check: "reachability",
                about: About::Cluster,
                severity: Severity::Problem,
                message,
                remedy,
            };
            (vec![finding.into()], Basis::default())
        }
    }
}

fn describe(Entry { finding, consequences }: &Entry) -> String {
    let Finding { check, severity, message, remedy, .. } = finding;
    let severity = match severity {
        Severity::Ok => "ok",
        Severity::Warning => "WARNING",
        Severity::Problem => "PROBLEM",
    };
    let mut below = Vec::from_iter(
        consequences.iter().take(CONSEQUENCES_MAX).map(|other| format!("- {}", other.message)),
    );
    if consequences.len() > CONSEQUENCES_MAX {
        below.push(format!("- and {} more, which `-o json` lists", consequences.len() - CONSEQUENCES_MAX));
    }
    below.extend((!remedy.is_empty()).then(|| format!("Remedy: {remedy}")));
    let below = Vec::from_iter(below.iter().map(|text| format!("{:23}{}\n", "", printable(text)))).concat();
    format!("{severity:9}{check:14}{}\n{below}", printable(message))
}

async fn observe(session: &Session<'_>, cluster_id: String, members: Vec<Member>) -> Observations {
    let (client, timeout) = (&session.client, session.timeout.min(NODE_TIMEOUT_MAX));
    let is_member = |url: &str| members.iter().any(|member| url == member.rest || url == member.grpc);
    let endpoints = session.endpoints.iter().filter(|url| !url.trim().is_empty() && !is_member(url));
    let endpoints = endpoints.map(|url| async move {
        let cluster_id = async { Ok(session.client_at(url, timeout)?.status().await?.cluster_id) };
        (url.clone(), cluster_id.await)
    });
    let nodes = members.iter().map(|member| observe_node(client, member.clone(), timeout));
    let (mut nodes, endpoints, balancers, tokens, hosts) = tokio::join!(
        join_all(nodes),
        join_all(endpoints),
        Box::pin(client.participants()),
        Box::pin(client.tokens()),
        Box::pin(session.call(wire::ListHostsRequest::default())),
    );
    let responding: Vec<_> = nodes.iter().map(|(member, facts)| (member, facts.is_ok())).collect();
    let views = Box::pin(PeerViews::read(session, &cluster_id, &responding, timeout)).await;
    for (member, facts) in &mut nodes {
        if let Err(error) = facts
            && !error.is_denial()
            && let Some((status, _)) = views.status_of(member.id)
        {
            *facts = Ok(NodeFacts::relayed(status, cluster_id.clone(), error.clone()));
        }
    }
    let tls = internal::tls(client).into_iter();
    let own_certificates = tls.flat_map(|tls| tls.expiries());
    Observations {
        now_ms: unix_ms(SystemTime::now()),
        cluster_id,
        nodes,
        asked_peers: views.has_any(),
        endpoints,
        balancers: balancers.map(|answer| answer.value),
        // Only an administrator may list them.
        tokens: tokens.map(|answer| answer.value).unwrap_or_default(),
        has_hosts: hosts.ok().map(|answer| !answer.value.hosts.is_empty()),
        own_certificates: own_certificates
            .map(|expiry| (expiry.path.display().to_string(), unix_ms(expiry.not_after)))
            .collect(),
    }
}

async fn observe_node(
    client: &Client,
    member: Member,
    timeout: Duration,
) -> (Member, Result<NodeFacts, Error>) {
    let facts = async {
        let client = client.for_member(&member, timeout)?;
        let status = Box::pin(client.status()).await?;
        let (identity, metrics, anonymous) = tokio::join!(
            Box::pin(client.whoami()),
            Box::pin(internal::fetch(&client, "/metrics")),
            Box::pin(internal::fetch_anonymously(&client, "/v1/whoami")),
        );
        let anonymous =
            anonymous.ok().and_then(|body| serde_json::from_slice::<wire::WhoAmIResponse>(&body).ok());
        Ok(NodeFacts {
            unreachable: None,
            age: status.age,
            cluster_id: status.cluster_id,
            status: status.value,
            identity: identity.map(|answer| answer.value),
            anonymous_grants: anonymous.map(|reply| reply.grants).unwrap_or_default(),
            metrics: metrics.map(|body| samples(&String::from_utf8_lossy(&body))),
        })
    };
    let facts = facts.await;
    (member, facts)
}

/// Returns the node's own samples in the Prometheus text format, by name and labels.
fn samples(text: &str) -> BTreeMap<String, f64> {
    let sample = |line: &str| {
        let (series, value) = line.rsplit_once(' ')?;
        Some((series.to_owned(), value.parse().ok()?))
    };
    text.lines().filter(|line| line.starts_with("registry_")).filter_map(sample).collect()
}
