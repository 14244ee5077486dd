//! The nemesis: injects the scheduled faults into processes, links and machines, and heals them.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::Context as _;
use cluster::Cluster;
use futures_util::StreamExt as _;
use futures_util::future::{LocalBoxFuture, join_all};
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};
use tracing::info;

use super::POLL_TIMEOUT;
use super::hosts::Hosts;
use super::net::Network;
use super::node_faults::Environment;
use super::recorder::Recorder;
use super::rest::Rest;
use super::verdict::RuleViolation;
use crate::history::{self, Phase, Target};
use crate::plan::faults::Fault;
use crate::plan::links::{CLIENTS, Host, Link, Rule};
use crate::plan::machines::Machine;
use crate::plan::targets::Targets;

/// A fault that finds no target within this time (no leader, or too many faulty nodes) is skipped. The run is then
/// inconclusive, unless another fault of that name is installed. The long final fault is always required.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The interval between attempts to find the leader.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Executes a fault schedule.
pub(super) struct Nemesis<'a> {
    environment: Environment<'a>,
    /// The simulated network, if the profile has one.
    network: Option<&'a Network>,
    /// The nodes' names and REST addresses.
    nodes: &'a [(String, String)],
    targets: Targets,
    rng: fastrand::Rng,
    /// The active faults, by id.
    open: HashMap<u64, Open>,
    /// Heals in progress.
    healing: FuturesUnordered<LocalBoxFuture<'a, anyhow::Result<Healed>>>,
}

/// A healed fault and its targets.
type Healed = (Fault, Target);

/// A fault in effect.
struct Open {
    until: Instant,
    fault: Fault,
    target: Target,
    links: Vec<Link>,
}

impl<'a> Nemesis<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        (network, hosts): (Option<&'a Network>, &'a Hosts),
        recorder: &'a Recorder,
        nodes: &'a [(String, String)],
        rng: fastrand::Rng,
    ) -> Self {
        let targets = Targets::new(nodes.iter().map(|(name, _)| name.clone()).collect());
        let (environment, healing) = (Environment { cluster, hosts, recorder }, FuturesUnordered::new());
        Self { environment, network, nodes, targets, rng, open: HashMap::new(), healing }
    }

    /// Executes `schedule` and returns when all faults are healed. The fault phase starts now and lasts for `limit`.
    /// Time spent installing a fault or waiting for an isolated one shifts all later faults, which preserves their
    /// spacing.
    pub(super) async fn run(&mut self, schedule: &[Fault], limit: Duration) -> anyhow::Result<()> {
        let mut began = Instant::now();
        for fault in schedule {
            self.heal_until(began + fault.at).await?;
            let planned = Instant::now();
            if fault.alone {
                self.heal_all().await?;
                let names: Vec<&str> = self.nodes.iter().map(|(name, _)| name.as_str()).collect();
                self.environment.cluster.wait_ready_of(&names).await?;
            }
            self.install(fault).await?;
            if fault.alone {
                self.heal_all().await?;
            }
            began += planned.elapsed();
        }
        self.heal_until(began + limit).await?;
        self.heal_all().await
    }

    /// Heals each active fault when it is due, then verifies that every node is running.
    async fn heal_all(&mut self) -> anyhow::Result<()> {
        while let Some(next) = self.next_heal() {
            self.heal_until(next).await?;
        }
        while let Some(healed) = self.healing.next().await {
            self.healed(healed?);
        }
        for (node, _) in self.nodes {
            self.environment.must_run(node).await?;
        }
        Ok(())
    }

    /// Waits until `deadline` and heals what is due by then.
    async fn heal_until(&mut self, deadline: Instant) -> anyhow::Result<()> {
        loop {
            let next = self.next_heal().filter(|next| *next <= deadline);
            tokio::select! {
                Some(healed) = self.healing.next() => self.healed(healed?),
                () = sleep_until(next.unwrap_or(deadline)) => match next {
                    Some(due) => self.heal(due),
                    None => return Ok(()),
                },
            }
        }
    }

    fn next_heal(&self) -> Option<Instant> {
        self.open.values().map(|open| open.until).min()
    }

    async fn install(&mut self, fault: &Fault) -> anyhow::Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        let (nodes, leader) = loop {
            let leader = self.leader().await;
            if let Some(nodes) =
                self.targets.choose((fault.action, fault.scope), leader.as_deref(), &mut self.rng)
            {
                break (nodes, leader);
            }
            if Instant::now() > deadline {
                info!(fault = fault.id, name = fault.name(), "skipped");
                let error = Some(format!("no eligible target within {TIMEOUT:?}"));
                self.record(fault, &Target { error, ..target(fault, Vec::new(), leader) }, Phase::Skipped);
                return Ok(());
            }
            self.heal_until(Instant::now() + POLL_INTERVAL).await?;
        };
        let links = fault
            .links(&nodes.iter().filter_map(|node| self.host(node)).collect::<Vec<_>>(), self.nodes.len());
        let nodes_said = nodes.join(" ");
        info!(fault = fault.id, name = fault.name(), nodes = nodes_said, lasts = ?fault.lasts, rule = %fault.rule, machine = %fault.machine, "install");
        let mut target = target(fault, nodes, leader);
        target.links = links.iter().map(|link| self.link_name(*link)).collect();
        let has_machine_fault = fault.machine != Machine::default();
        target.rule = match links.is_empty() {
            true => has_machine_fault.then(|| fault.machine.to_string()),
            false => Some(fault.rule.to_string()),
        };
        target.clock_percent = Some(fault.machine.clock_percent).filter(|percent| *percent != 100);
        self.record(fault, &target, Phase::Installed);
        if fault.action.is_exclusive() {
            self.targets.install(fault.id, fault.action, &target.nodes);
        }
        let details = self.inject(fault, target.nodes.clone()).await?;
        if !details.is_empty() {
            info!(fault = fault.id, details = details.join("; "), "done");
            target.rule = Some(details.join("; "));
        }
        let until = Instant::now() + fault.lasts;
        self.open.insert(fault.id, Open { until, fault: *fault, target, links });
        self.apply_faults();
        Ok(())
    }

    /// Injects a fault while continuing to heal others, because a slow injection may need those nodes.
    async fn inject(&mut self, fault: &Fault, nodes: Vec<String>) -> anyhow::Result<Vec<String>> {
        let (environment, action, draw) = (self.environment, fault.action, self.rng.u64(..));
        let mut struck = std::pin::pin!(environment.inject(action, &nodes, draw));
        loop {
            tokio::select! {
                struck = &mut struck => return struck,
                healed = self.heal_until(Instant::now() + POLL_INTERVAL) => healed?,
            }
        }
    }

    /// Starts healing the faults that are due.
    fn heal(&mut self, due: Instant) {
        let due: Vec<u64> =
            self.open.iter().filter(|(_, open)| open.until <= due).map(|(id, _)| *id).collect();
        for Open { fault, mut target, .. } in due.iter().filter_map(|fault| self.open.remove(fault)) {
            let environment = self.environment;
            self.healing.push(Box::pin(async move {
                let healed = environment.heal(fault.action, &target.nodes).await;
                target.went_on = healed.context(RuleViolation::new("C3", "a fault could not be healed"))?;
                Ok((fault, target))
            }));
        }
        self.apply_faults();
    }

    fn healed(&mut self, (fault, target): Healed) {
        self.targets.heal(fault.id);
        self.record(&fault, &target, Phase::Healed);
        info!(fault = fault.id, name = fault.name(), "healed");
    }

    /// Applies the combined effect of the active faults to every link and machine.
    fn apply_faults(&self) {
        self.environment.hosts.set(|node| {
            let concern = self.open.values().filter(|open| open.target.nodes.iter().any(|hit| hit == node));
            concern.fold(Machine::default(), |machine, open| machine.and(open.fault.machine))
        });
        let Some(network) = self.network else { return };
        let hosts = CLIENTS..=self.nodes.len();
        let pairs = hosts.clone().flat_map(|from| hosts.clone().map(move |to| (from, to)));
        network.set(pairs.map(|link| {
            let concern = self.open.values().filter(|open| open.links.contains(&link));
            (link, concern.fold(Rule::default(), |rule, open| rule.and(open.fault.rule)))
        }));
    }

    /// Returns the node that reports leadership in the highest term. Each node is queried from its own host, which
    /// bypasses link faults.
    async fn leader(&self) -> Option<String> {
        let healthy =
            self.nodes.iter().filter(|(name, _)| self.targets.healthy().any(|healthy| healthy == name));
        let extra_node = super::node_urls_of(self.environment.hosts.extra_node.as_slice());
        let says = healthy
            .chain(&extra_node)
            .map(async |(name, rest)| Some((self.leads(name, rest).await?, name.clone())));
        join_all(says).await.into_iter().flatten().max().map(|(_, name)| name)
    }

    async fn leads(&self, name: &str, rest: &str) -> Option<u64> {
        let root = self.environment.cluster.security().root().ok()?;
        let ask = async || Rest::with(&root, rest, POLL_TIMEOUT).leads().await.ok().flatten();
        match self.network.zip(self.host(name)) {
            None => ask().await,
            Some((network, host)) => tokio::task::block_in_place(|| {
                network
                    .on(host, || {
                        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                        runtime.ok()?.block_on(ask())
                    })
                    .ok()?
            }),
        }
    }

    fn host(&self, node: &str) -> Option<Host> {
        Some(self.nodes.iter().position(|(name, _)| name == node)? + 1)
    }

    fn link_name(&self, (from, to): Link) -> String {
        let name = |host: Host| match host.checked_sub(1) {
            None => history::CLIENTS,
            Some(node) => self.nodes[node].0.as_str(),
        };
        format!("{}>{}", name(from), name(to))
    }

    fn record(&self, fault: &Fault, target: &Target, phase: Phase) {
        self.environment.recorder.nemesis(fault.action.to_string(), target.clone(), phase);
    }
}

fn target(fault: &Fault, nodes: Vec<String>, leader: Option<String>) -> Target {
    let scope = fault.scope.to_string();
    Target { fault: fault.id, scope, nodes, leader, ..Target::default() }
}
