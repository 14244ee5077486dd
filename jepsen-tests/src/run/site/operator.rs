//! The operators of a site: they execute the planned steps, write to the registry and run `doctor`.

use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::time::Duration;

use tokio::sync::RwLock;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::context::Site;
use super::{app, ctl};
use crate::checker::site::{DEATH_NOTICED, has_min_ready, may_be_drained};
use crate::plan::site::{Invocation, Step, drain_host, resume_host, rollback};
use crate::site_log::{
    Action, Diagnosis, Edit, Host, Instance, MAIL_HOSTS, NEW_HOST, Problem, Role, Service, Setting, Write,
};

const WRITE_EVERY: Duration = Duration::from_secs(3);
const DOCTOR_EVERY: Duration = Duration::from_secs(5);
/// Every second write needs several large packets.
const WRITE_BYTES: [usize; 2] = [10, 3_000];
const RETRY: Duration = Duration::from_secs(1);
/// The time for which a host stays drained while another host's copies are dead.
const SURVIVOR_DRAINED: Duration = Duration::from_secs(2);

/// Executes `steps` until `stop`. A command that replaces copies shares `deploys`, and a restore takes it alone,
/// because the manual forbids a deploy during a restore. No outage begins while `is_cautious` holds.
pub(super) async fn work(
    site: &Site<'_>,
    steps: &[Step],
    deploys: &RwLock<()>,
    is_cautious: impl Fn() -> bool,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    // The file of the last snapshot, and the time at which its command began.
    let mut snapshot: Option<(String, u64)> = None;
    // The operator still ends an outage after `stop`.
    let is_due = |step: &&Step| !stop.is_cancelled() || matches!(step, Step::Wait(_) | Step::Insist(_));
    for (number, step) in steps.iter().take_while(is_due).enumerate() {
        match step {
            Step::Wait(time) => drop(stop.run_until_cancelled(sleep(*time)).await),
            Step::Run(Invocation { action: Action::Set(_, setting), .. })
                if setting.is_outage() && is_cautious() => {}
            Step::Run(command) => run(site, command, deploys).await?,
            // A release may lack the command.
            Step::Apply(..) if ctl::help(site, "apply").await?.is_empty() => {}
            Step::Apply(service, command) => {
                let file = site.dir.join(format!("{service}.yaml"));
                std::fs::write(&file, format!("services:\n  {service}: {{ command: [app] }}\n"))?;
                run(site, &command.clone().with(format!("--file={}", file.display())), deploys).await?;
            }
            Step::Insist(command) => {
                while ctl::invoke(site, command).await? != Some(0) && !stop.is_cancelled() {
                    sleep(RETRY).await;
                }
            }
            Step::Edit { service, crashes } => edit(site, *service, *crashes)?,
            Step::Drain(service, host, command) => drain(site, *service, *host, command).await?,
            Step::Up(service, host) => {
                up(site, *service, *host, &instances(site).await.unwrap_or_default()).await?;
            }
            Step::DrainHost(host, command) => {
                let is_well = |it: &Instance| it.is_up || it.service == Service::Mail;
                if !command.has("--force") || instances(site).await.is_ok_and(|all| all.iter().all(is_well)) {
                    change_host(site, *host, command).await?;
                }
            }
            Step::DrainSurvivor(service) => {
                let Some(host) = survivor(site, *service) else { continue };
                if change_host(site, host, &drain_host(host)).await? != Some(6) {
                    sleep(SURVIVOR_DRAINED).await;
                    resume(site, host, &resume_host(host), stop).await?;
                }
            }
            Step::ResumeHost(host, command) => resume(site, *host, command, stop).await?,
            Step::Save(command) => {
                let file = format!("saved-{number}");
                let mut saved =
                    ctl::execute(site, &Invocation { operands: vec![file.clone()], ..command.clone() })
                        .await?;
                saved.action = Action::Save { is_written: site.dir.join(&file).exists() };
                if saved.has_succeeded() && command.verb != "backup" {
                    snapshot = Some((file, saved.during.start));
                }
                site.log.with(|log| log.commands.push(saved));
            }
            Step::Restore(command) => {
                let Some((file, saved)) = snapshot.clone() else { continue };
                let Some(_alone) = stop.run_until_cancelled(deploys.write()).await else { continue };
                if ctl::read(site, &["deploys"])
                    .await
                    .is_ok_and(|all| Service::SUPERVISED.iter().all(|it| !is_deploying(&all, *it)))
                {
                    let action = Action::Restore { saved };
                    ctl::invoke(site, &Invocation { action, operands: vec![file], ..command.clone() })
                        .await?;
                }
            }
        }
    }
    Ok(())
}

async fn run(site: &Site<'_>, command: &Invocation, deploys: &RwLock<()>) -> anyhow::Result<()> {
    let is_setting = matches!(command.action, Action::Set(..) | Action::Other);
    let _shared = if is_setting { None } else { Some(deploys.read().await) };
    let exit = ctl::invoke(site, command).await?;
    // An earlier deploy is in the way, and would block all further releases.
    if let (Action::Deploy(service) | Action::Restart(service), Some(6)) = (command.action, exit) {
        ctl::invoke(site, &rollback(service)).await?;
    }
    Ok(())
}

/// Finds a service in the result of `deploys`.
pub(super) fn deploys_of(all: &serde_json::Value, service: Service) -> &serde_json::Value {
    let mut services = all["services"].as_array().into_iter().flatten();
    services.find(|it| it["service"] == service.name()).unwrap_or(&serde_json::Value::Null)
}

pub(super) fn is_deploying(all: &serde_json::Value, service: Service) -> bool {
    deploys_of(all, service)["deploys"]
        .as_array()
        .into_iter()
        .flatten()
        .any(|deploy| deploy["phase"] != "done")
}

/// Gives the service new variables on all hosts. The first ones have the generation 0.
pub(super) fn edit(site: &Site<'_>, service: Service, crashes: bool) -> std::io::Result<()> {
    let generation =
        site.log.with(|log| log.edits.iter().filter(|edit| edit.service == service).count() as u32);
    let mut edit = Edit { service, generation, crashes, at: 0 };
    for host in (1..=site.layout.hosts).chain([NEW_HOST]) {
        let file = site.variables_file(host, service);
        std::fs::write(file.with_extension("new"), app::variables(&edit))?;
        std::fs::rename(file.with_extension("new"), file)?;
    }
    edit.at = site.log.now();
    site.log.with(|log| log.edits.push(edit));
    Ok(())
}

/// Lists the registered instances, oldest first.
pub(super) async fn instances(site: &Site<'_>) -> anyhow::Result<Vec<Instance>> {
    let mut records =
        ctl::read(site, &["instances"]).await?["instances"].as_array().cloned().unwrap_or_default();
    records.sort_by_key(|record| record["reg_rev"].as_u64());
    let instance = |record: &serde_json::Value| {
        // The record of an expired instance that was drained has only a URL.
        let (address, port) = record["url"].as_str()?.strip_prefix("http://")?.split_once(':')?;
        let is_at = |host: &Host| address == site.address(Role::Services(*host)).to_string();
        let is_host_drained = record["metadata"]["flux.maintenance"] == "host";
        Some(Instance {
            id: ctl::text(&record["id"]),
            service: Service::named(record["service"].as_str()?)?,
            host: (1..=site.layout.hosts).chain(MAIL_HOSTS).chain([NEW_HOST]).find(is_at)?,
            port: port.parse().ok()?,
            is_up: record["status"] == "up",
            is_in_maintenance: record["status"] == "maintenance" && !is_host_drained,
            is_host_drained,
        })
    };
    Ok(records.iter().filter_map(instance).collect())
}

fn set_status(instance: &Instance, is_up: bool, command: &Invocation) -> Invocation {
    let status = Setting::Status { host: instance.host, port: instance.port, is_up };
    Invocation {
        action: Action::Set(instance.service, status),
        operands: vec![instance.id.clone()],
        ..command.clone()
    }
}

/// Unless `minReady` guards the command, a careful operator drains an instance only if some are on another host, and all
/// are up. Those on its own host may be in maintenance.
async fn drain(site: &Site<'_>, service: Service, host: Host, command: &Invocation) -> anyhow::Result<()> {
    let mut instances = instances(site).await.unwrap_or_default();
    instances.retain(|instance| instance.service == service);
    let hosts: BTreeSet<Host> = instances.iter().map(|instance| instance.host).collect();
    let is_well = |it: &Instance| it.is_up || it.host == host && (it.is_in_maintenance || it.is_host_drained);
    let is_safe = hosts.len() > 1 && instances.iter().all(is_well);
    let now = site.log.now();
    let is_guarded = command.has("--wait")
        && !command.has("--force")
        && site.log.with(|log| has_min_ready(log, service, now..now));
    if let Some(instance) = instances.iter().rfind(|instance| instance.host == host)
        && (is_safe || is_guarded)
    {
        ctl::invoke(site, &set_status(instance, false, command)).await?;
    }
    Ok(())
}

/// Sets the newest instances on `host` to up, because a copy inherits the status of the one that it replaces. Older
/// instances may be draining for a deploy, so only their maintenance ends. Returns whether there was anything to do.
pub(super) async fn up(
    site: &Site<'_>,
    service: Service,
    host: Host,
    instances: &[Instance],
) -> anyhow::Result<bool> {
    let passed_over = || site.passed_over.lock().unwrap_or_else(PoisonError::into_inner);
    let was_drained = passed_over().contains(&(service, host))
        || site.log.with(|log| may_be_drained(log, service, host, site.log.now()));
    let copies = site.layout.copies_per_host(service);
    let drained = |instances: &[Instance]| -> Vec<Invocation> {
        let newest = instances.iter().rev().filter(|it| (it.service, it.host) == (service, host));
        let own = newest.enumerate().filter(|(age, it)| (*age < copies || it.is_in_maintenance) && !it.is_up);
        own.map(|(_, it)| set_status(it, true, &Invocation::new(Action::Other, "up", &[]))).collect()
    };
    let commands = if was_drained { drained(instances) } else { Vec::new() };
    for command in &commands {
        ctl::invoke(site, command).await?;
    }
    if !commands.is_empty() {
        if instances.iter().filter(|it| (it.service, it.host) == (service, host) && !it.is_up).count()
            > commands.len()
        {
            passed_over().insert((service, host));
        }
        // A replacement may have inherited the status since the instances were listed.
        for command in drained(&self::instances(site).await.unwrap_or_default()) {
            ctl::invoke(site, &command).await?;
        }
    }
    Ok(!commands.is_empty())
}

/// Returns `None` if the registry does not respond.
pub(super) async fn is_drained(site: &Site<'_>, host: Host) -> Option<bool> {
    let all = ctl::read(site, &["hosts"]).await.ok()?;
    let own = all["hosts"].as_array()?.iter().find(|it| it["name"] == format!("host-{host}"))?;
    Some(own["drained"] == true)
}

/// Runs `hosts drain` or `hosts resume`, unless the host is leaving. Returns the exit code.
async fn change_host(site: &Site<'_>, host: Host, command: &Invocation) -> anyhow::Result<Option<i32>> {
    if site.is_leaving(host) {
        return Ok(None);
    }
    let _running = site.host_command.lock().await;
    ctl::invoke(site, command).await
}

async fn resume(
    site: &Site<'_>,
    host: Host,
    command: &Invocation,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    while !site.is_leaving(host) && is_drained(site, host).await != Some(false) && !stop.is_cancelled() {
        change_host(site, host, command).await?;
        sleep(RETRY).await;
    }
    Ok(())
}

/// If the copies of `service` on some host have been dead for a while, returns the last host that has one.
fn survivor(site: &Site<'_>, service: Service) -> Option<Host> {
    let now = site.log.now();
    site.log.with(|log| {
        let is_alive = |host: &Host| {
            let mut copies = log.copies.iter().filter(|it| it.service == service && it.host == *host);
            copies.any(|copy| copy.ended.is_none_or(|ended| now < ended + DEATH_NOTICED))
        };
        let (alive, dead): (Vec<Host>, Vec<Host>) =
            log.hosts_running(service, now).into_iter().partition(is_alive);
        if dead.is_empty() { None } else { alive.last().copied() }
    })
}

/// Writes one new key after another until `stop`.
pub(super) async fn write(site: &Site<'_>, stop: &CancellationToken) {
    for (number, bytes) in WRITE_BYTES.into_iter().cycle().enumerate().take_while(|_| !stop.is_cancelled()) {
        let key = format!("probe/{number}");
        if let Ok(output) = ctl::run(site, &["kv", "put", &key, &"x".repeat(bytes)], ctl::PATIENCE).await {
            let write = Write { key, is_acknowledged: output.exit == Some(0), during: output.during };
            site.log.with(|log| log.writes.push(write));
        }
        stop.run_until_cancelled(sleep(WRITE_EVERY)).await;
    }
}

pub(super) async fn watch_doctor(site: &Site<'_>, stop: &CancellationToken) {
    while !stop.is_cancelled() {
        // The coverage check notices if `doctor` cannot be started.
        drop(doctor(site).await);
        stop.run_until_cancelled(sleep(DOCTOR_EVERY)).await;
    }
}

/// Runs `doctor`, and records its result.
pub(super) async fn doctor(site: &Site<'_>) -> anyhow::Result<Diagnosis> {
    let output = ctl::run(site, &["doctor"], ctl::PATIENCE).await?;
    let findings = output.json()["findings"].as_array().cloned().unwrap_or_default();
    let problem = |it: &serde_json::Value| {
        let [check, message, remedy] = ["check", "message", "remedy"].map(|key| ctl::text(&it[key]));
        Problem { check, message, remedy }
    };
    let mut problems: Vec<Problem> =
        findings.iter().filter(|it| it["severity"] == "problem").map(problem).collect();
    if problems.is_empty() && output.exit != Some(0) {
        let message = ctl::complaint(&output.stderr);
        problems.push(Problem { check: "no result".into(), message, remedy: String::new() });
    }
    let diagnosis = Diagnosis { during: output.during, exit: output.exit, problems };
    site.log.with(|log| log.diagnoses.push(diagnosis.clone()));
    Ok(diagnosis)
}
