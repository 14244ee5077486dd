//! Turns observations of a cluster into findings with remedies. Does no I/O.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use flux_client::internal::is_loopback;
use flux_client::{
    Code, Error, Identity, Member, NodeStatus, ParticipantInfo, ParticipantState, Role, TokenInfo,
};
use flux_input::command;
use flux_records::wording::count;
use flux_session::output::time;
use serde::Serialize;

use self::Severity::{Problem, Warning};

/// A node that is this many log entries behind is reported. The nodes are asked at slightly
/// different times, so a busy cluster always shows some lag.
const LAG_MAX: u64 = 10_000;

/// A node without leader contact for this long is reported. Heartbeats arrive several times a second.
const LEADER_SILENCE_MAX: Duration = Duration::from_secs(3);

/// Less free space than this, in MiB, is a warning.
const DISK_FREE_MIB_MIN: f64 = 1_024.0;

const DAY_MS: u64 = 86_400_000;

/// A certificate or token that expires within this many days is a warning.
const EXPIRY_WARNING_DAYS: u64 = 30;

/// A certificate that expires within this many days is a problem.
const EXPIRY_PROBLEM_DAYS: u64 = 7;

/// What `doctor` has read from a cluster.
pub(super) struct Observations {
    pub(super) now_ms: u64,
    pub(super) cluster_id: String,
    pub(super) nodes: Vec<(Member, Result<NodeFacts, Error>)>,
    /// Whether another node was asked about the nodes that do not respond to this machine.
    pub(super) asked_peers: bool,
    /// The cluster id at each configured endpoint that is not a member's URL.
    pub(super) endpoints: Vec<(String, Result<String, Error>)>,
    pub(super) balancers: Result<Vec<ParticipantInfo>, Error>,
    pub(super) tokens: Vec<TokenInfo>,
    /// Whether `init` made the cluster, which decides the remedies. `None` if the hosts cannot be listed.
    pub(super) has_hosts: Option<bool>,
    /// The path and expiry of each of this client's certificate files.
    pub(super) own_certificates: Vec<(String, u64)>,
}

/// What one node reports about itself.
pub(super) struct NodeFacts {
    pub(super) status: NodeStatus,
    /// Why this machine cannot reach the node, if another node has relayed its status.
    pub(super) unreachable: Option<Error>,
    pub(super) cluster_id: String,
    /// The time since its last contact with a leader.
    pub(super) age: Duration,
    pub(super) identity: Result<Identity, Error>,
    /// The grants of a request from this machine that has no token.
    pub(super) anonymous_grants: Vec<String>,
    pub(super) metrics: Result<BTreeMap<String, f64>, Error>,
}

#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) check: &'static str,
    #[serde(skip)]
    pub(super) about: About,
    pub(super) severity: Severity,
    pub(super) message: String,
    /// Empty if the check passed.
    pub(super) remedy: String,
}

/// Whether the absence of a host can explain a finding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum About {
    /// It cannot.
    Cluster,
    /// A program on the host with this name or address.
    Host(String),
    /// The finding follows if all hosts with these addresses are absent.
    LossOfAll(Vec<String>),
    /// It may follow from the absence of any host.
    LossOfAny,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Severity {
    Ok,
    Warning,
    Problem,
}

/// The findings of one check.
struct Report {
    check: &'static str,
    findings: Vec<Finding>,
}

/// A check. It adds its findings to the report, and returns the message for the case that there are none.
type Check = fn(&Observations, &mut Report) -> String;

/// Returns at least one finding for each check.
pub(super) fn judge(cluster: &Observations) -> Vec<Finding> {
    let checks: [(&str, Check); 8] = [
        ("reachability", reachability),
        ("quorum", quorum),
        ("versions", versions),
        ("lag", lag),
        ("disk", disk),
        ("certificates", certificates),
        ("balancers", balancers),
        ("access", access),
    ];
    // If no node reports its status, the other checks would pass for lack of facts.
    let checks = if cluster.responding().next().is_some() { &checks[..] } else { &checks[..1] };
    let run = |&(check, examine): &(&'static str, Check)| {
        let mut report = Report { check, findings: Vec::new() };
        let summary = examine(cluster, &mut report);
        if report.findings.is_empty() {
            report.add(Severity::Ok, summary, "");
        }
        report.findings
    };
    checks.iter().flat_map(run).collect()
}

impl Report {
    fn add(&mut self, severity: Severity, message: String, remedy: &str) {
        self.add_about(About::Cluster, severity, message, remedy);
    }

    fn add_about(&mut self, about: About, severity: Severity, message: String, remedy: &str) {
        self.findings.push(Finding {
            check: self.check,
            about,
            severity,
            message,
            remedy: remedy.to_owned(),
        });
    }
}

impl Observations {
    /// Returns the remedy that suits the way in which the cluster was set up.
    fn remedy(&self, after_init: &str, by_hand: &str) -> String {
        match self.has_hosts {
            Some(true) => after_init.to_owned(),
            Some(false) => by_hand.to_owned(),
            None => format!("{after_init}. In a cluster that was set up by hand, {by_hand}"),
        }
    }

    /// Iterates over the nodes that report their status, except those that belong to another cluster.
    pub(super) fn responding(&self) -> impl Iterator<Item = (&Member, &NodeFacts)> {
        let all = self.nodes.iter().filter_map(|(member, facts)| Some((member, facts.as_ref().ok()?)));
        all.filter(|(_, facts)| facts.cluster_id == self.cluster_id)
    }
}

impl NodeFacts {
    /// Returns the facts of a node that another node reaches, although this machine gets `error`.
    pub(super) fn relayed(status: NodeStatus, cluster_id: String, error: Error) -> NodeFacts {
        NodeFacts {
            status,
            cluster_id,
            age: Duration::ZERO,
            identity: Err(error.clone()),
            anonymous_grants: Vec::new(),
            metrics: Err(error.clone()),
            unreachable: Some(error),
        }
    }

    /// Returns whether the node's alarm is about a rollback, which has a check of its own.
    pub(super) fn is_rolled_back(&self) -> bool {
        self.metric("registry_rolled_back") == Some(1.0)
    }

    fn metric(&self, name: &str) -> Option<f64> {
        self.metrics.as_ref().ok()?.get(name).copied()
    }
}

fn reachability(cluster: &Observations, report: &mut Report) -> String {
    let has_majority = cluster.responding().any(|(_, facts)| facts.status.ready);
    // Without the metrics, any alarm may be that of a rollback.
    let is_rolled_back = cluster.responding().any(|(_, facts)| {
        facts.is_rolled_back() || (facts.metrics.is_err() && !facts.status.alarm.is_empty())
    });
    for (Member { id, name, rest, .. }, facts) in &cluster.nodes {
        let remove_host = format!(
            "replace the host: `{remove}`, `registryctl invite`, and `join` on the new one",
            remove = command!("registryctl hosts remove {}", name),
        );
        match facts {
            Ok(facts) if facts.cluster_id != cluster.cluster_id => report.add(
                Problem,
                format!(
                    "the node at {rest} belongs to cluster {}, not to {}",
                    facts.cluster_id, cluster.cluster_id
                ),
                &cluster.remedy(
                    &format!(
                        "if `registryctl recover` was run on {name}, keep that host, which has the current data: run \
                         `registryctl reset --force` on the nodes that were lost, and `join` them with an invitation \
                         from {name}. Only if its data is not needed, {remove_host}"
                    ),
                    &format!(
                        "if node {id} was recovered, keep it and stop the nodes that were lost; otherwise start node {id} \
                         with its own data directory, or if that is lost, replace the node with `registryctl cluster replace {id} \
                         URL`. Keep the directory that it uses now"
                    ),
                ),
            ),
            Ok(NodeFacts { unreachable: None, .. }) => {}
            Ok(NodeFacts { unreachable: Some(error), .. }) => {
                let remedy = client_remedy(cluster, name, error);
                // Clients with the same CA cannot use the node from anywhere.
                let severity = if error.code() == Code::Certificate { Problem } else { Warning };
                report.add(
                    severity,
                    format!("node {id} runs, but this machine cannot reach it at {rest}: {error}"),
                    &remedy.unwrap_or_else(|| {
                        "if clients here should call it directly, check the route and the firewalls to that address".to_owned()
                    }),
                );
            }
            Err(error) => {
                let (start, start_by_hand) = (format!("run `systemctl start flux-registry` on {name}"), "start the node");
                // Only a majority that works without this node is known to have every acknowledged write.
                let remedy = client_remedy(cluster, name, error).unwrap_or_else(|| match (cluster.asked_peers, has_majority && !is_rolled_back) {
                    (true, true) => cluster.remedy(
                        &format!("{start}, or repair its network; only if it is lost for good, {remove_host}"),
                        &format!(
                            "{start_by_hand}, or repair its network; only if it is lost for good, replace it with \
                             `registryctl cluster replace {id} URL`"
                        ),
                    ),
                    (true, false) => format!(
                        "{}, or repair its network. Keep its data directory, which may have the only copy of some writes",
                        cluster.remedy(&start, start_by_hand)
                    ),
                    (false, _) => format!(
                        "check on {name} whether the node runs, because no other node could be asked about it; if it does \
                         not, {}",
                        cluster.remedy(&start, start_by_hand)
                    ),
                });
                let from = if cluster.asked_peers { "this machine or to the nodes that respond" } else { "this machine" };
                let message = format!("node {id} does not report its status to {from}: {error}");
                report.add_about(About::Host(name.clone()), Problem, message, &remedy);
            }
        }
    }
    for (url, cluster_id) in &cluster.endpoints {
        let remedy = &cluster.remedy(
            "on a host, run `registryctl hosts refresh`; elsewhere, repeat `registryctl login` with a \
                 current node in --endpoints",
            "correct --endpoints or REGISTRY_ENDPOINTS",
        );
        match cluster_id {
            Ok(id) if *id != cluster.cluster_id => {
                report.add(Problem, format!("the endpoint {url} belongs to another cluster, {id}"), remedy);
            }
            Err(error) if !error.is_denial() => {
                let about = About::Host(flux_records::host_of_url(url).to_owned());
                report.add_about(
                    about,
                    Warning,
                    format!("the endpoint {url} does not respond: {error}"),
                    remedy,
                );
            }
            _ => {}
        }
    }
    format!("{} responded", count(cluster.nodes.len(), "node"))
}

/// Returns the remedy if `error` shows that this client's credentials or endpoints keep it from the node `name`.
fn client_remedy(cluster: &Observations, name: &str, error: &Error) -> Option<String> {
    Some(match error.code() {
        Code::Unauthenticated => "check that all nodes have the same root token file".to_owned(),
        Code::PermissionDenied => "run doctor with a token that has the grant read".to_owned(),
        Code::Certificate => cluster.remedy(
            &format!("check the clock of {name}, and that its /etc/flux/ca.pem is this client's CA"),
            "renew its certificate, or correct --ca-file",
        ),
        Code::InvalidArgument => "add the node to --endpoints".to_owned(),
        _ => return None,
    })
}

fn quorum(cluster: &Observations, report: &mut Report) -> String {
    let voters = cluster.nodes.iter().filter(|(member, _)| member.role != Role::Learner).count();
    let ready =
        cluster.responding().filter(|(member, facts)| member.role != Role::Learner && facts.status.ready);
    let (ready, majority) = (ready.count(), voters / 2 + 1);
    // A ready node has just reached a leader with a quorum, even if this machine cannot.
    let leader =
        cluster.responding().find(|(_, facts)| facts.status.ready).map(|(_, facts)| facts.status.leader_id);
    let running = cluster.responding().filter(|(member, _)| member.role != Role::Learner).count();
    match leader {
        None if running >= majority => report.add(
            Problem,
            format!("the cluster cannot accept writes: {running} of {voters} voters run, but none is ready"),
            "correct the cause that each node gives, and keep every data directory",
        ),
        None => report.add(
            Problem,
            format!("the cluster cannot accept writes: {ready} of {voters} voters are ready, and it needs {majority}"),
            &cluster.remedy(
                "run `systemctl start flux-registry` on the missing nodes; if a majority is lost for good, run \
                 `registryctl recover` on a survivor. Keep every survivor's data, which may be the only copy",
                "start the missing nodes; if a majority is lost for good, see `registry-node recover --help`. Keep every \
                 survivor's data, which may be the only copy",
            ),
        ),
        Some(_) if voters == 1 => report.add(
            Warning,
            "the cluster has one voter, so it tolerates no failure".to_owned(),
            &cluster.remedy(
                "grow to three nodes: repeat `registryctl init --on` with further hosts, or run `registryctl invite --max-uses 2`, \
                 and the `join` command that it prints on the new hosts",
                "add two nodes with `registryctl cluster join` and `registryctl cluster promote`",
            ),
        ),
        Some(_) if ready <= majority => report.add_about(
            About::LossOfAny,
            Warning,
            format!("{ready} of {voters} voters are ready, so one more failure may stop all writes"),
            "bring the cluster to 3 or 5 working voters before any maintenance",
        ),
        Some(_) if voters % 2 == 0 => report.add(
            Warning,
            format!("{voters} voters tolerate no more failures than {}", voters - 1),
            &cluster.remedy(
                "add a node with `registryctl invite --roles node,balancer,services` and `join`",
                "add or remove one node",
            ),
        ),
        Some(_) => {}
    }
    for (Member { id, name, .. }, facts) in cluster.responding() {
        let NodeStatus { alarm, ready, not_ready_reason, .. } = &facts.status;
        let remedy = cluster.remedy(
            &format!("see `journalctl -u flux-registry` on {name}"),
            &format!("see the log of node {id}, and its /readyz?verbose"),
        );
        if !alarm.is_empty() && !facts.is_rolled_back() && facts.metric("registry_disk_full") != Some(1.0) {
            report.add(Problem, format!("node {id} has an alarm: {alarm}"), &remedy);
        }
        // Without a majority, the finding above is the reason for every node.
        if !ready
            && (leader.is_some() || running >= majority)
            && (alarm.is_empty() || !not_ready_reason.contains(alarm.as_str()))
        {
            report.add_about(
                About::Host(name.clone()),
                Problem,
                format!("node {id} is not ready: {not_ready_reason}"),
                &remedy,
            );
        }
        if facts.metric("registry_expiry_brake") == Some(1.0) {
            report.add(
                Warning,
                format!("node {id} is delaying a mass expiry of leases"),
                "check the instances' network; if they are gone, run `registryctl leases release`",
            );
        }
    }
    format!("node {} leads, and {ready} of {voters} voters are ready", leader.unwrap_or_default())
}

fn versions(cluster: &Observations, report: &mut Report) -> String {
    let mut by_version: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for (member, facts) in cluster.responding() {
        by_version.entry(&facts.status.version).or_default().push(member.id);
    }
    let all: Vec<String> =
        by_version.iter().map(|(version, ids)| format!("{version} on {}", nodes(ids))).collect();
    if all.len() > 1 {
        let remedy = &cluster.remedy(
            "install the same package on every host, and run `registryctl upgrade` there",
            "finish the upgrade, one node at a time; new features stay off until then",
        );
        report.add(Warning, format!("the versions differ: {}", all.join("; ")), remedy);
    }
    all.concat()
}

fn lag(cluster: &Observations, report: &mut Report) -> String {
    let committed = cluster.responding().map(|(_, facts)| facts.status.committed_index).max().unwrap_or(0);
    let mut worst = 0;
    // A node that keeps lost writes has stopped following on purpose.
    for (Member { id, name, .. }, facts) in
        cluster.responding().filter(|(_, it)| it.status.ready || !it.is_rolled_back())
    {
        let behind = committed.saturating_sub(facts.status.applied_index);
        worst = worst.max(behind);
        let is_stuck = facts.metric("registry_raft_stalled_seconds").is_some_and(|seconds| seconds > 0.0);
        if facts.age > LEADER_SILENCE_MAX && is_stuck {
            let message =
                format!("node {id} is behind, and has applied nothing for {} s", facts.age.as_secs());
            report.add(Problem, message, "check its disk and its link to the leader");
        } else if facts.age > LEADER_SILENCE_MAX {
            let message = format!("node {id} has had no contact with a leader for {} s", facts.age.as_secs());
            report.add_about(
                About::Host(name.clone()),
                Problem,
                message,
                "check that the nodes can reach each other's peer ports",
            );
        } else if behind > LAG_MAX {
            let remedy = "if it does not catch up, check its disk, its CPU load and its link to the leader";
            report.add(Warning, format!("node {id} is {behind} log entries behind"), remedy);
        }
    }
    format!("no node is more than {worst} log entries behind")
}

fn disk(cluster: &Observations, report: &mut Report) -> String {
    let mut least: Option<f64> = None;
    for (Member { id, .. }, facts) in cluster.responding() {
        let free = facts.metric("registry_disk_free_bytes").map(|bytes| bytes / f64::from(1 << 20));
        least = least.into_iter().chain(free).reduce(f64::min);
        let remedy = "free space on the disk of its data directory, or enlarge the disk";
        if facts.metric("registry_disk_full") == Some(1.0) {
            report.add(Problem, format!("the disk of node {id} is so full that it refuses writes"), remedy);
        } else if let Some(free) = free.filter(|free| *free < DISK_FREE_MIB_MIN) {
            report.add(Warning, format!("node {id} has only {free:.0} MiB free"), remedy);
        }
        if !facts.status.disk_slow.is_empty() {
            let message = format!("the disk of node {id} is slow: {}", facts.status.disk_slow);
            report.add(Warning, message, "give the node a disk of its own, or raise the election timeouts");
        }
        if let Err(error) = &facts.metrics {
            let message = format!("the disk and certificates of node {id} were not checked: {error}");
            report.add(Warning, message, "doctor must be able to read the node's /metrics");
        }
    }
    least.map_or("no node reports a slow or full disk".to_owned(), |free| {
        format!("every node has at least {:.1} GiB free", (free / 102.4).floor() / 10.0)
    })
}

fn certificates(cluster: &Observations, report: &mut Report) -> String {
    let mut all = cluster.own_certificates.clone();
    for (Member { id, .. }, facts) in cluster.responding() {
        for (label, name) in [("node", "the certificate"), ("ca", "the CA"), ("client_ca", "the client CA")] {
            let series = format!("registry_certificate_expiry_timestamp_seconds{{certificate=\"{label}\"}}");
            all.extend(facts.metric(&series).map(|at| (format!("{name} of node {id}"), (at * 1e3) as u64)));
        }
    }
    for (name, at_ms) in &all {
        let days = at_ms.saturating_sub(cluster.now_ms) / DAY_MS;
        if days < EXPIRY_WARNING_DAYS {
            report.add(
                if days < EXPIRY_PROBLEM_DAYS { Problem } else { Warning },
                format!("{name} {}", expires(*at_ms, cluster.now_ms)),
                &cluster.remedy(
                "nodes renew their own certificates, and `journalctl -u flux-registry` says why one has not; for \
                 a CA, follow \"Rotate the CA\" in /usr/share/doc/flux/docs/reference/hosts.md",
                "renew a certificate with `registryctl tls issue NAME --node-id ID --host HOST --force`, or rotate a CA; \
                 no restart is needed",
            ),
            );
        }
    }
    let first = all.iter().map(|(_, at_ms)| *at_ms).min();
    let is_checked = cluster.responding().any(|(_, facts)| facts.metrics.is_ok());
    let none = if is_checked { "the nodes use no certificates" } else { "no certificate could be read" };
    first.map_or(none.to_owned(), |at| format!("the first expires at {}", time(at)))
}

fn balancers(cluster: &Observations, report: &mut Report) -> String {
    let roster = match &cluster.balancers {
        Ok(roster) => roster,
        Err(error) => {
            let remedy = "the roster needs a leader, and a token with the grant read";
            report.add(Warning, format!("the balancers were not checked: {error}"), remedy);
            return String::new();
        }
    };
    // A caller that uses the SDK may exit without leaving the roster, which harms no one.
    let roster: Vec<_> = roster.iter().filter(|participant| participant.service.is_empty()).collect();
    for ParticipantInfo { id, name, state, silent, .. } in &roster {
        let message = format!("{id} is {}, and has been silent for {} s", state.as_str(), silent.as_secs());
        let remedy = format!(
            "it may be serving a stale catalog, so check its log; if it is gone, run `{remove}`",
            remove = command!("registryctl balancers remove {}", id),
        );
        let after_init = format!(
            "it may be serving a stale catalog, so see `journalctl -u flux-balancer` on {name}; if that host is gone, run \
             `{remove}`, and if only this process is, `{balancers_remove}`",
            remove = command!("registryctl hosts remove {}", name),
            balancers_remove = command!("registryctl balancers remove {}", id),
        );
        let remedy = cluster.remedy(&after_init, &remedy);
        match state {
            ParticipantState::Lost => report.add_about(About::Host(name.clone()), Problem, message, &remedy),
            ParticipantState::Unreachable => {
                report.add_about(About::Host(name.clone()), Warning, message, &remedy)
            }
            _ => {}
        }
    }
    format!("{} connected", count(roster.len(), "balancer"))
}

fn access(cluster: &Observations, report: &mut Report) -> String {
    let (mut open, mut plain, mut plain_peer) = (Vec::new(), Vec::new(), Vec::new());
    let mut anonymous: BTreeMap<&[String], Vec<&Member>> = BTreeMap::new();
    let mut expiries: BTreeMap<&str, u64> =
        cluster.tokens.iter().filter_map(|token| Some((token.name.as_str(), token.expires_at_ms?))).collect();
    for (member, facts) in cluster.responding() {
        match &facts.identity {
            Ok(identity) if identity.authentication_enabled => {
                expiries.extend(identity.expires_at_ms.map(|at| (identity.name.as_str(), at)));
                plain.extend(Some(member).filter(|member| member.rest.starts_with("http:")));
                plain_peer.extend(Some(member).filter(|member| !member.peer.starts_with("https:")));
                if !facts.anonymous_grants.is_empty() {
                    anonymous.entry(&facts.anonymous_grants[..]).or_default().push(member);
                }
            }
            Err(error) => {
                let message = format!("access to node {} was not checked: {error}", member.id);
                let place =
                    if facts.unreachable.is_some() { "on a machine that reaches the node" } else { "again" };
                report.add(Warning, message, &format!("run doctor {place}"));
            }
            Ok(_) => open.push(member),
        }
    }
    let set = |keys: &str| {
        format!("set {keys} in /etc/flux/registry-node.yaml, remove any tlsMode, and restart flux-registry")
    };
    // A weakness of nodes that advertise only loopback addresses is a warning.
    let mut add = |members: &[&Member], severity, flaw: &str, remedy: &str| {
        let is_local = members.iter().all(|member| is_loopback(&member.rest) && is_loopback(&member.peer));
        let ids: Vec<u64> = members.iter().map(|member| member.id).collect();
        if !ids.is_empty() {
            report.add(if is_local { Warning } else { severity }, format!("{}: {flaw}", nodes(&ids)), remedy);
        }
    };
    add(
        &open,
        Problem,
        "authentication is off, so every client may change anything",
        &cluster.remedy(&set("rootTokenFile"), "set --root-token-file"),
    );
    add(
        &plain_peer,
        Problem,
        "the peer port has no mutual TLS, which bypasses tokens",
        &cluster.remedy(&set("tlsCa"), "set --tls-ca"),
    );
    add(
        &plain,
        Warning,
        "the client ports have no TLS, so tokens travel unencrypted",
        &cluster.remedy(&set("tlsCert and tlsKey"), "set --tls-cert and --tls-key"),
    );
    for (grants, members) in anonymous {
        let severity = if grants.iter().any(|grant| grant == "admin") { Problem } else { Warning };
        let flaw = format!("this machine has the grants {} without a token", grants.join(", "));
        add(&members, severity, &flaw, &cluster.remedy(
                "once the clients have tokens, narrow or remove `anonymous` in /etc/flux/registry-node.yaml, and \
                 run `systemctl reload flux-registry`",
                "narrow or remove --anonymous once the clients have tokens",
            ));
    }
    for (name, at_ms) in expiries {
        if at_ms < cluster.now_ms + EXPIRY_WARNING_DAYS * DAY_MS {
            let remedy = format!(
                "give its clients a new token, then run `{revoke}`",
                revoke = command!("registryctl token revoke {}", name),
            );
            report.add(Warning, format!("the token {name} {}", expires(at_ms, cluster.now_ms)), &remedy);
        }
    }
    "every node requires a token and advertises TLS".to_owned()
}

fn expires(at_ms: u64, now_ms: u64) -> String {
    format!("{} at {}", if at_ms <= now_ms { "expired" } else { "expires" }, time(at_ms))
}

/// Returns `node 1` or `nodes 1, 2`.
fn nodes(ids: &[u64]) -> String {
    let list: Vec<String> = ids.iter().map(u64::to_string).collect();
    format!("node{} {}", if ids.len() == 1 { "" } else { "s" }, list.join(", "))
}
