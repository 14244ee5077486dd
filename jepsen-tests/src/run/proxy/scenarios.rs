//! Executes the scenarios of the proxy test, one after another.

use std::time::Duration;

use anyhow::Context as _;
use futures_util::future::join_all;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::info;

use super::super::net::Network;
use super::super::rest::Rest;
use super::super::{CALL_TIMEOUT, READY_WITHIN};
use super::admin_poller::{AdminStatus, Endpoint, POLL_INTERVAL};
use super::listener_config::{configure, connect, corrupt_certificate, install_certificate, tls_of};
use super::{ROUTES, Rig, SERVICE, Settings};
use crate::history::{Phase, Target};
use crate::plan;
use crate::plan::links::{Host, Link, Rule};
use crate::plan::scenario::{Scenario, possible, scenarios};

/// The fault-free time before each scenario.
const CALM: Duration = Duration::from_millis(1_500);
/// How long a killed process stays down: less than a lease, and long enough for the balancers to notice.
const DOWNTIME: Duration = Duration::from_secs(2);
/// How long a backend's responses are dropped before its host is lost. Nearly every client sends it a request in this
/// time.
const RESPONSES_DROPPED: Duration = Duration::from_secs(1);
/// How long the whole registry is down or unreachable. A balancer detects this after 3 s.
const SILENCE: Duration = Duration::from_secs(6);
/// How long a backend is partitioned, which exceeds the balancer's 2 s connect timeout. With TCP's exponential backoff,
/// data in flight arrives within twice this time, before the clients time out.
const CUT: Duration = Duration::from_secs(3);
/// The timeout for a restarted backend to be in rotation on every balancer.
const BACK_WITHIN: Duration = Duration::from_secs(30);

/// Routes with a different load balancing strategy.
const OTHER_ROUTES: &str = "- {service: hello, strategy: least_request}";
/// Routes with a typo. A balancer that applied them partially would send requests to the decoy service.
const INVALID_ROUTES: &str = "- {service: stranger}\n- {service: hello, stratgy: least_request}";
/// The balancers' counters of applied configurations, rejected configurations and rejected certificates.
const CONFIGURED: &str = "balancer_config_generation";
const CONFIG_REFUSED: &str = r#"balancer_config_reloads_total{result="failed"}"#;
const CERTIFICATE_REFUSED: &str = r#"balancer_tls_reloads_total{result="failed"}"#;

impl<'a> Rig<'a> {
    /// Runs scenarios until each has run once and the time limit has passed.
    pub(super) async fn disturb(&self, settings: &Settings) -> anyhow::Result<()> {
        let (began, mut rng) = (Instant::now(), plan::rng(settings.seed, "whom"));
        let deck = possible(self.network.is_some(), settings.scenario);
        let each = deck.len();
        for (number, scenario) in scenarios(settings.seed, deck).enumerate() {
            if number >= each && began.elapsed() >= settings.time_limit {
                return Ok(());
            }
            sleep(CALM).await;
            let targets = self.targets(scenario, &mut rng).await?;
            info!(%scenario, targets = targets.join(" "), "starting scenario");
            let (f, scope) = scenario.name();
            let target = |error| Target {
                fault: number as u64 + 1,
                scope: scope.to_owned(),
                nodes: targets.clone(),
                error,
                ..Target::default()
            };
            self.recorder.nemesis(f.to_owned(), target(None), Phase::Installed);
            self.carry_out(scenario, &targets).await.with_context(|| scenario.to_string())?;
            self.recorder.nemesis(f.to_owned(), target(None), Phase::Healed);
        }
        Ok(())
    }

    /// Chooses the processes that the scenario targets.
    async fn targets(&self, scenario: Scenario, rng: &mut fastrand::Rng) -> anyhow::Result<Vec<String>> {
        let all = |names: &mut dyn Iterator<Item = &String>| names.cloned().collect::<Vec<String>>();
        let nodes = all(&mut self.nodes.iter().map(|(name, _)| name));
        let balancers = all(&mut self.balancers.iter().map(|balancer| &balancer.name));
        let backends = all(&mut self.backends.iter().map(|(name, _)| name));
        let mut one = |names: Vec<String>| vec![names[rng.usize(..names.len())].clone()];
        Ok(match scenario {
            Scenario::RestartNodes | Scenario::KillRegistry => nodes,
            Scenario::RestartBalancers | Scenario::ReloadConfig | Scenario::RenewCertificate => balancers,
            Scenario::RestartBackends => backends,
            Scenario::KillBalancer | Scenario::CutBalancer => one(balancers),
            Scenario::KillBackend | Scenario::LoseBackend | Scenario::RemoveInstance => one(backends),
            Scenario::CutBackend => {
                let mut ends = [one(backends), one(balancers)].concat();
                // With only one name, the backend is partitioned from all hosts.
                ends.truncate(rng.usize(1..=2));
                ends
            }
            Scenario::KillLeader | Scenario::PauseLeader => vec![self.leader().await?],
        })
    }

    async fn leader(&self) -> anyhow::Result<String> {
        let end = Instant::now() + READY_WITHIN;
        loop {
            if let Some(leader) = self.cluster.leader().await? {
                return Ok(leader);
            }
            anyhow::ensure!(Instant::now() < end, "the registry has no leader");
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn carry_out(&self, scenario: Scenario, targets: &[String]) -> anyhow::Result<()> {
        let names: Vec<&str> = targets.iter().map(String::as_str).collect();
        match scenario {
            Scenario::RestartBackends | Scenario::RestartNodes | Scenario::RestartBalancers => {
                for name in names {
                    self.cluster.stop(name).await?;
                    self.back(&[name]).await?;
                }
                Ok(())
            }
            Scenario::KillBackend
            | Scenario::KillBalancer
            | Scenario::KillLeader
            | Scenario::KillRegistry => {
                let killed = join_all(names.iter().map(|name| self.cluster.kill(name))).await;
                killed.into_iter().collect::<Result<(), _>>()?;
                sleep(if scenario == Scenario::KillRegistry { SILENCE } else { DOWNTIME }).await;
                self.back(&names).await
            }
            Scenario::LoseBackend => {
                let cut = self.cut(scenario, targets)?;
                sleep(RESPONSES_DROPPED).await;
                self.cluster.kill(names[0]).await?;
                // The kernel would retransmit the buffered responses. Reset the connections, as a rebooted host would.
                cut.set(Rule { reset: 100, ..Rule::default() });
                sleep(DOWNTIME).await;
                drop(cut);
                self.back(&names).await
            }
            Scenario::PauseLeader => {
                self.cluster.pause(names[0]).await?;
                sleep(DOWNTIME).await;
                self.cluster.resume(names[0]).await?;
                Ok(self.cluster.wait_ready_of(&names).await?)
            }
            Scenario::RemoveInstance => self.remove(names[0]).await,
            Scenario::ReloadConfig => {
                // An invalid configuration must have no effect.
                self.wait_for_counter(CONFIG_REFUSED, || self.reroute(INVALID_ROUTES)).await?;
                self.wait_for_counter(CONFIGURED, || self.reroute(OTHER_ROUTES)).await?;
                self.wait_for_counter(CONFIGURED, || self.reroute(ROUTES)).await
            }
            Scenario::RenewCertificate => {
                self.wait_for_counter(CERTIFICATE_REFUSED, || Ok(corrupt_certificate(self.dir)?)).await?;
                self.renew().await
            }
            Scenario::CutBalancer => {
                let cut = self.cut(scenario, targets)?;
                sleep(SILENCE).await;
                // Verify that the partition affected exactly the intended balancer.
                let condition =
                    |status: &AdminStatus| status.registry.connected != targets.contains(&status.name);
                self.wait_for_status("the expected registry connection state", condition).await?;
                drop(cut);
                self.wait_for_status("a connection to the registry", |status| status.registry.connected).await
            }
            Scenario::CutBackend => {
                let cut = self.cut(scenario, targets)?;
                sleep(CUT).await;
                drop(cut);
                // Wait for TCP to retransmit the dropped segments.
                sleep(CUT).await;
                self.all_in_rotation().await
            }
        }
    }

    /// Partitions the targets until the returned guard is dropped.
    fn cut(&self, scenario: Scenario, targets: &[String]) -> anyhow::Result<Cut<'a>> {
        let network = self.network.context("partitions require a simulated network")?;
        let hit = self.hosts.iter().zip(1..).filter(|(name, _)| targets.contains(name));
        let hit: Vec<Host> = hit.map(|(_, host)| host).collect();
        let cut = Cut { network, links: scenario.links(&hit, self.nodes.len(), self.hosts.len()) };
        cut.set(Rule::CUT);
        Ok(cut)
    }

    /// Starts the processes and waits until all backends are in rotation on every balancer.
    async fn back(&self, names: &[&str]) -> anyhow::Result<()> {
        for name in names {
            self.cluster.start(name).await?;
        }
        self.cluster.wait_ready_of(names).await?;
        self.all_in_rotation().await
    }

    async fn all_in_rotation(&self) -> anyhow::Result<()> {
        let all = |status: &AdminStatus| {
            let takes = |it: &&Endpoint| it.service == SERVICE && it.in_rotation;
            status.endpoints.iter().filter(takes).count() == self.backends.len()
        };
        self.wait_for_status("all backends in rotation", all).await
    }

    /// Waits until every balancer's status satisfies `condition`.
    async fn wait_for_status(
        &self,
        what: &str,
        condition: impl Fn(&AdminStatus) -> bool,
    ) -> anyhow::Result<()> {
        let poller = self.poller()?;
        let say = async || {
            let looks = join_all(poller.balancers.iter().map(|balancer| poller.status(balancer))).await;
            looks.iter().all(|status| status.as_ref().is_some_and(&condition)).then_some(())
        };
        until(what, say).await
    }

    /// Applies `change` and waits until `series` has increased on every balancer.
    async fn wait_for_counter(
        &self,
        series: &str,
        change: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let poller = self.poller()?;
        let count = async || {
            let counts = poller.balancers.iter().map(|balancer| poller.count(balancer, series));
            join_all(counts).await.into_iter().collect::<Option<Vec<u64>>>()
        };
        let before = until("its metrics", async || count().await).await?;
        change()?;
        let more = async || {
            let now = count().await?;
            now.iter().zip(&before).all(|(now, before)| now > before).then_some(())
        };
        until(&format!("an increase in {series}"), more).await
    }

    /// Writes new `routes`. One balancer gets SIGHUP, and the others must detect the file change.
    fn reroute(&self, routes: &str) -> anyhow::Result<()> {
        for balancer in &self.balancers {
            configure(self.dir, &balancer.name, balancer.http, routes)?;
        }
        let pid = self.poller()?.pid(&self.balancers[0].name).context("the balancer is not running")?;
        Ok(kill(Pid::from_raw(pid), Signal::SIGHUP)?)
    }

    /// Installs a new certificate. Once all balancers serve it, the clients stop trusting the old ones.
    async fn renew(&self) -> anyhow::Result<()> {
        let trusted = vec![install_certificate(self.dir, &self.trusted)?];
        let is_shown = async || {
            let connected = self.balancers.iter().map(|it| connect(tls_of(it.http), &trusted));
            join_all(connected).await.iter().all(Result::is_ok).then_some(())
        };
        until("the new certificate", is_shown).await?;
        self.trusted.send_replace(trusted);
        Ok(())
    }

    /// Deregisters the backend's instance. The backend notices at its next heartbeat and registers again.
    async fn remove(&self, name: &str) -> anyhow::Result<()> {
        let (_, id) = self.backends.iter().find(|(known, _)| known == name).context("no such backend")?;
        let leader = self.leader().await?;
        let (_, url) = self.nodes.iter().find(|(known, _)| *known == leader).context("no such node")?;
        let removed = Rest::new(url, CALL_TIMEOUT).deregister(id, None).await;
        let removed = removed.map_err(|error| anyhow::anyhow!("cannot deregister {id}: {error:?}"))?;
        anyhow::ensure!(removed.value, "{id} was not registered");
        // Wait for the removal first, or the next wait would succeed immediately.
        let gone = |status: &AdminStatus| !status.endpoints.iter().any(|it| it.id == *id && it.in_rotation);
        self.wait_for_status(&format!("{id} out of rotation"), gone).await?;
        self.all_in_rotation().await
    }
}

/// Polls `check` until it returns a value. `what` describes the condition for the timeout error.
async fn until<T>(what: &str, check: impl AsyncFn() -> Option<T>) -> anyhow::Result<T> {
    let end = Instant::now() + BACK_WITHIN;
    loop {
        if let Ok(Some(found)) = timeout_at(end, check()).await {
            return Ok(found);
        }
        anyhow::ensure!(
            Instant::now() < end,
            "timed out after {BACK_WITHIN:?} waiting for every balancer to show {what}"
        );
        sleep(POLL_INTERVAL).await;
    }
}

/// Links that stay cut until this is dropped.
struct Cut<'a> {
    network: &'a Network,
    links: Vec<Link>,
}

impl Cut<'_> {
    fn set(&self, rule: Rule) {
        self.network.set(self.links.iter().map(|link| (*link, rule)));
    }
}

impl Drop for Cut<'_> {
    fn drop(&mut self) {
        self.set(Rule::default());
    }
}
