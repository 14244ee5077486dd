//! Injects the planned faults of a site test.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context as _;
use cluster::Pid;
use nix::sys::signal::Signal;
use tokio::time::{sleep, timeout};
use tracing::info;

use super::context::{Site, network_host};
use super::load::Visit;
use super::{changes, ctl, hosts};
use crate::history::{Phase, Target};
use crate::plan::links::Rule;
use crate::plan::machines::Machine;
use crate::plan::site::Planned;
use crate::site_log::{Action, Damage, Departure, Effect, Fault, Host, HostState, NEVER, Role, Service};

/// A link that loses large packets still passes those of this size, which include every heartbeat.
const SMALL_PACKET_BYTES: usize = 1_200;
/// The time for which a machine is down when it returns to a copy of its disk.
const REBOOT: Duration = Duration::from_secs(1);
/// A node checks a token when a stream opens, so an expired token begins with this time of connection resets.
const RESETS: Duration = Duration::from_secs(2);
/// The time for which a cut-off host keeps running after its removal, during which it must get no requests.
const RUNNING_AFTER_REMOVAL: Duration = Duration::from_secs(10);
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// The name under which the coverage check requires the fault.
pub(super) fn coverage_name(effect: &Effect) -> String {
    format!("{}-{}", effect.name(), scope(effect))
}

fn scope(effect: &Effect) -> &'static str {
    effect.roles().last().map_or("", |role| role.kind())
}

type Links = Vec<(Role, Role)>;

pub(super) struct Nemesis<'a> {
    site: &'a Site<'a>,
    /// The rules in force, by the number of their fault. Several faults may share a link.
    rules: Mutex<BTreeMap<usize, (Rule, Links)>>,
    /// Held while a host leaves or joins, because the manual removes a host before it adds the replacement.
    membership: tokio::sync::Mutex<()>,
}

impl<'a> Nemesis<'a> {
    pub fn new(site: &'a Site<'a>) -> Self {
        Self { site, rules: Mutex::default(), membership: tokio::sync::Mutex::default() }
    }

    /// Waits for the time of the fault, which counts from `origin`. Returns when the fault has ended.
    pub async fn inject(&self, origin: u64, planned: &Planned) -> anyhow::Result<()> {
        let (site, log) = (self.site, &self.site.log);
        let [start, mut end] =
            [planned.during.start, planned.during.end].map(|it| origin + it.as_nanos() as u64);
        log.sleep_until(start).await;
        let leader = if planned.aims_at_leader { self.leader().await } else { None };
        let mut effect = planned.effect.exchange_nodes(1, leader.unwrap_or(1));
        if let Effect::Rewind { roles, copied } = &mut effect {
            *copied = log.now();
            self.copy_data(roles).await?;
            log.sleep_until(end - REBOOT.as_nanos() as u64).await;
            end = log.now() + REBOOT.as_nanos() as u64;
        }
        let _alone = match effect {
            Effect::Leave { .. } | Effect::Join { .. } => Some(self.membership.lock().await),
            _ => None,
        };
        if let Effect::Leave { host, how, .. } = effect {
            site.departure.cancel();
            // The drain precedes the fault, so that the fault excuses nothing meanwhile.
            if how == Departure::Drained {
                Box::pin(changes::drain_for_good(site, host, end)).await?;
            }
        }
        info!("fault: {effect}");
        let number = log.with(|content| {
            content.faults.push(Fault { effect: effect.clone(), during: log.now()..NEVER });
            content.faults.len() - 1
        });
        let nodes = effect.roles().iter().map(Role::to_string).collect();
        let (scope, rule) = (scope(&effect).to_owned(), Some(effect.to_string()));
        let target = Target { fault: number as u64 + 1, scope, nodes, rule, ..Target::default() };
        log.recorder.nemesis(effect.name().to_owned(), target.clone(), Phase::Installed);
        Box::pin(self.apply(number, &effect, end))
            .await
            .with_context(|| format!("cannot inject {effect}"))?;
        site.log.with(|content| content.faults[number].during.end = log.now());
        log.recorder.nemesis(effect.name().to_owned(), target, Phase::Healed);
        info!("healed: {effect}");
        Ok(())
    }

    /// Keeps the effect in force until the time `end`, unless it ends by itself.
    async fn apply(&self, number: usize, effect: &Effect, end: u64) -> anyhow::Result<()> {
        let (site, processes, ends) = (self.site, &self.site.processes, self.site.log.sleep_until(end));
        match effect {
            Effect::Links(damage, links) => {
                let rule = match damage {
                    Damage::Cut => Rule::CUT,
                    Damage::LosesLargePackets => {
                        Rule { bytes_max: Some(SMALL_PACKET_BYTES), ..Rule::default() }
                    }
                    Damage::Delay { ms } => Rule { delay: Duration::from_millis(*ms), ..Rule::default() },
                };
                self.set_rule(number, rule, links);
                ends.await;
                self.set_rule(number, Rule::default(), links);
            }
            Effect::Crash(roles) => {
                processes.kill(roles);
                ends.await;
                processes.start(roles)?;
            }
            Effect::Freeze(role) => {
                processes.signal(&[*role], Signal::SIGSTOP);
                ends.await;
                processes.signal(&[*role], Signal::SIGCONT);
            }
            Effect::KillCopies(service, host) => site.log.with(|log| {
                let running =
                    log.copies.iter().filter(|it| (it.service, it.host, it.ended) == (*service, *host, None));
                for pid in running.filter_map(|copy| Pid::of(copy.pid)) {
                    pid.signal(Signal::SIGKILL);
                }
            }),
            Effect::HangCopy(host) => {
                let now = site.log.now();
                let pid = site.log.with(|log| {
                    let mut copies = log.copies.iter_mut();
                    let copy = copies
                        .rfind(|copy| (copy.service, copy.host, copy.ended) == (Service::Web, *host, None))?;
                    copy.hung = Some(now);
                    Pid::of(copy.pid)
                });
                let pid = pid.context("the host runs no copy")?;
                pid.signal(Signal::SIGSTOP);
                pid.wait_exit(Duration::from_nanos(end.saturating_sub(now))).await;
            }
            Effect::FatalRequest(host, kind) => drop(Visit::new(site, *host, *kind).make().await),
            Effect::Restart(host) => processes.restart(Role::Balancer(*host)).await?,
            Effect::Upgrade(host) => processes.upgrade(Role::Balancer(*host)).await?,
            Effect::StopCopy(host) => processes.restart(Role::Services(*host)).await?,
            Effect::CallerExit => hosts::run_exiting_caller(site).await?,
            Effect::HungDisk(role) => {
                let machine = &site.machines[role];
                anyhow::ensure!(machine.clock_reads() > 0, "choose a --dir that is not mounted noexec");
                machine.set(Machine { sync_late: Duration::MAX, ..Machine::default() });
                ends.await;
                machine.set(Machine::default());
            }
            Effect::FullDisk(host) => {
                site.disks[host].fill(0)?;
                ends.await;
                site.disks[host].empty()?;
            }
            Effect::Rewind { roles, .. } => {
                processes.kill(roles);
                for role in roles {
                    copy(&site.dir.join(format!("copy-of-{role}")), &site.data(*role)).await?;
                }
                ends.await;
                processes.start(roles)?;
            }
            Effect::Stranger(host) => {
                processes.kill(&[Role::Node(*host)]);
                let stranger =
                    hosts::start_stranger(site, *host, &format!("stranger-{}", number + 1)).await?;
                ends.await;
                drop(stranger);
                processes.start(&[Role::Node(*host)])?;
            }
            Effect::ExpiredToken(role) => {
                let mut valid = Vec::new();
                for file in site.token_files(*role) {
                    valid.push((std::fs::read(&file)?, file.clone()));
                    replace(&file, &std::fs::read(site.expired_token_file())?)?;
                }
                let links: Links = site.layout.node_roles().into_iter().map(|node| (*role, node)).collect();
                self.set_rule(number, Rule { reset: 100, ..Rule::default() }, &links);
                sleep(RESETS).await;
                self.set_rule(number, Rule::default(), &links);
                ends.await;
                valid.iter().try_for_each(|(token, file)| replace(file, token))?;
            }
            Effect::Stop { host, .. } => {
                processes.stop(Role::Balancer(*host)).await;
                let stopped = Effect::Stop { host: *host, exited: site.log.now() };
                site.log.with(|log| log.faults[number].effect = stopped);
                ends.await;
                processes.start(&[Role::Balancer(*host)])?;
            }
            Effect::Wipe { host, is_removed } => {
                let role = Role::Balancer(*host);
                processes.kill(&[role]);
                changes::empty_directory(&site.data(role))?;
                if *is_removed {
                    site.log.sleep_until(site.log.now().midpoint(end)).await;
                    // The balancer returns on time even if the registry does not respond.
                    let left = Duration::from_nanos(end.saturating_sub(site.log.now()));
                    timeout(left, Box::pin(changes::remove_balancer(site, *host))).await.unwrap_or(Ok(()))?;
                }
                ends.await;
                processes.start(&[role])?;
            }
            Effect::ReusePorts(host) => Box::pin(changes::reuse_ports(site, *host, end)).await?,
            Effect::Leave { host, how, .. } => {
                Box::pin(self.leave(number, *host, &effect.roles(), *how, end)).await?;
            }
            Effect::Join { has_node } => {
                Box::pin(hosts::add_new_host(site, *has_node)).await?;
                site.arrival.cancel();
            }
        }
        Ok(())
    }

    /// Turns a host off and removes it. The operator notices a dead or cut-off host at the time `noticed`.
    async fn leave(
        &self,
        number: usize,
        host: Host,
        roles: &[Role],
        how: Departure,
        noticed: u64,
    ) -> anyhow::Result<()> {
        let site = self.site;
        let removal = Action::SetHost(host, HostState::Removed);
        match how {
            Departure::Drained => {
                site.processes.stop(Role::Balancer(host)).await;
                site.processes.remove(roles);
                // The drain has already taken the host out of service.
                changes::remove_host(site, host, Action::Other).await?;
            }
            Departure::Dead => {
                site.processes.remove(roles);
                site.log.sleep_until(noticed).await;
                changes::remove_host(site, host, removal).await?;
            }
            Departure::CutOff => {
                let nodes = site.layout.node_roles().into_iter().filter(|node| !roles.contains(node));
                let links: Links = nodes
                    .flat_map(|node| roles.iter().flat_map(move |it| [(*it, node), (node, *it)]))
                    .collect();
                self.set_rule(number, Rule::CUT, &links);
                site.log.sleep_until(noticed).await;
                changes::remove_host(site, host, removal).await?;
                sleep(RUNNING_AFTER_REMOVAL).await;
                site.processes.remove(roles);
                self.set_rule(number, Rule::default(), &links);
            }
        }
        Ok(())
    }

    fn set_rule(&self, number: usize, rule: Rule, links: &Links) {
        let mut rules = self.rules.lock().unwrap_or_else(PoisonError::into_inner);
        rules.insert(number, (rule, links.clone()));
        self.site.network.set(links.iter().map(|link| {
            let on_link = rules.values().filter(|(_, links)| links.contains(link));
            let combined = on_link.fold(Rule::default(), |all, (rule, _)| all.and(*rule));
            ((network_host(link.0), network_host(link.1)), combined)
        }));
    }

    /// Copies the data of all `roles` at one moment, as a snapshot of their virtual machines would.
    async fn copy_data(&self, roles: &[Role]) -> anyhow::Result<()> {
        self.site.processes.signal(roles, Signal::SIGSTOP);
        for role in roles {
            copy(&self.site.data(*role), &self.site.dir.join(format!("copy-of-{role}"))).await?;
        }
        self.site.processes.signal(roles, Signal::SIGCONT);
        Ok(())
    }

    async fn leader(&self) -> Option<Host> {
        if self.site.layout.nodes == 1 {
            return None;
        }
        let status = ctl::run(self.site, &["cluster", "status"], LEADER_TIMEOUT).await.ok()?.json();
        let leader = status["members"].as_array()?.iter().find(|member| member["role"] == "leader")?;
        let host = leader["name"].as_str()?.strip_prefix("host-")?.parse().ok()?;
        // The new host lacks the means to inject faults of its disk.
        (host <= self.site.layout.nodes).then_some(host)
    }
}

/// Replaces the directory `to` with a copy of `from`.
async fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    if to.exists() {
        std::fs::remove_dir_all(to)?;
    }
    let output = tokio::process::Command::new("cp").arg("-a").arg(from).arg(to).output().await?;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

/// Replaces a file atomically, because its reader may read it at any time.
fn replace(file: &Path, content: &[u8]) -> std::io::Result<()> {
    let new = file.with_extension("new");
    std::fs::copy(file, &new)?;
    std::fs::write(&new, content)?;
    std::fs::rename(new, file)
}
